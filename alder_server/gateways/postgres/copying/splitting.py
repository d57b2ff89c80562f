"""Splits the data of COPY FROM STDIN into columns of byte strings."""

import re
import struct
from contextlib import suppress
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import csv

from alder.catalog.model import COLUMNS_MAX
from alder_server.gateways.postgres.copying.options import BINARY_HEADER, BINARY_TRAILER, Options
from alder_server.gateways.postgres.errors import PgError, State
from alder_server.gateways.postgres.values.reading import sized_values
from alder_server.gateways.postgres.words import unescaped

ROW_BYTES_MAX: Final = 16 << 20
_END_MARK: Final = re.compile(rb"(?:\A|(?<=\n))\\\.\r?\n\Z")


class Splitter:
    """Splits the data of COPY FROM STDIN, which arrives in arbitrary chunks, into columns.

    ``names`` is the list of column names. If the list is empty, the names are read from the header
    line.
    """

    def __init__(self, options: Options, names: list[str]) -> None:
        self.names = names
        self._options = options
        self._rest = b""
        self._before_header = options.header or options.format == "binary"

    def columns(self, data: bytes, last: bool) -> list[pa.Array]:
        """Takes the next chunk of COPY data, and returns the rows completed so far as columns.

        Returns [] if no row is complete yet. Raises PgError if the data is malformed.
        """
        self._rest += data
        columns = self._binary(last) if self._options.format == "binary" else self._lines(last)
        if last and self._rest:
            raise _bad("the COPY data ends in the middle of a row or a quoted value")
        if len(self._rest) > ROW_BYTES_MAX:
            raise PgError(
                State.LIMIT,
                f"a row has more than {ROW_BYTES_MAX >> 20} MiB, or a quote is not closed",
            )
        return columns

    def _binary(self, last: bool) -> list[pa.Array]:
        data, place, count = self._rest, 0, len(self.names)
        if self._before_header:
            if not BINARY_HEADER.startswith(data[: len(BINARY_HEADER)]):
                raise _bad("the data does not begin with the binary COPY header")
            if len(data) < len(BINARY_HEADER):
                return []
            place, self._before_header = len(BINARY_HEADER), False
        rows = []
        with suppress(struct.error):  # the rest of the row comes with the next data
            while (found := struct.unpack_from("!h", data, place)[0]) != -1:
                if found != count:
                    raise _bad(f"a row has {found} values, but COPY expects {count}")
                row, place = sized_values(data, place + 2, count)
                rows.append(row)
        self._rest = data[place:].removeprefix(BINARY_TRAILER if last else b"")
        return [pa.array(values, pa.binary()) for values in zip(*rows, strict=True)]

    def _lines(self, last: bool) -> list[pa.Array]:
        if last and self._rest and not self._rest.endswith(b"\n"):
            self._rest += b"\n"
        data = self._rest
        codes = np.frombuffer(data, np.uint8)
        at_end = codes == ord("\n")
        if self._options.format == "csv":
            at_end &= ~np.logical_xor.accumulate(codes == ord(self._options.quote))
        if not at_end.any():
            return []
        begin, end = 0, len(data) - int(at_end[::-1].argmax())
        self._rest = data[end:]
        if self._before_header:
            begin, self._before_header = int(at_end.argmax()) + 1, False
            self.names = self.names or self._names_in(data[:begin])
        if mark := _END_MARK.search(data, max(end - 4, 0), end):
            end = mark.start()
        return self._split(data[begin:end], len(self.names)) if begin < end else []

    def _names_in(self, line: bytes) -> list[str]:
        if line.count(self._options.delimiter.encode()) >= COLUMNS_MAX:
            raise PgError(State.LIMIT, f"COPY takes at most {COLUMNS_MAX} columns")
        return [(one[0].as_py() or b"").decode(errors="replace") for one in self._split(line, 0)]

    def _split(self, lines: bytes, count: int) -> list[pa.Array]:
        """Parses complete lines of text or CSV into columns.

        ``count`` is the number of columns that each line must have, or 0 to accept any number.
        """
        options = self._options
        quoted, escaped_delimiter = options.format == "csv", b"\\" + options.delimiter.encode()
        if not quoted and escaped_delimiter in lines:
            octal = b"\\%03o" % ord(options.delimiter)
            parts = lines.split(b"\\\\")
            lines = b"\\\\".join(part.replace(escaped_delimiter, octal) for part in parts)
        if quoted and options.quotes_anywhere:
            lines = _with_outer_quotes(lines, options)
        names = [f"f{index}" for index in range(count or COLUMNS_MAX)]
        try:
            table = csv.read_csv(
                pa.BufferReader(lines),
                csv.ReadOptions(
                    use_threads=False,
                    block_size=len(lines) + 1,
                    column_names=names[:count],
                    autogenerate_column_names=not count,
                ),
                csv.ParseOptions(
                    delimiter=options.delimiter,
                    quote_char=quoted and options.quote,
                    newlines_in_values=quoted,
                    ignore_empty_lines=count != 1,
                ),
                csv.ConvertOptions(
                    column_types=dict.fromkeys(names, pa.binary()),
                    null_values=[options.null],
                    strings_can_be_null=True,
                    quoted_strings_can_be_null=False,
                ),
            )
        except pa.ArrowInvalid as error:
            raise _bad(str(error).removeprefix("CSV parse error: ")) from error
        columns = [column.combine_chunks() for column in table.columns]
        return columns if quoted else [_unescaped(column) for column in columns]


def _with_outer_quotes(lines: bytes, options: Options) -> bytes:
    """Moves quotes to the ends of their values, where alone Arrow's parser recognizes them."""
    quote, special = options.quote.encode(), f"{options.quote}{options.delimiter}\r\n".encode()
    codes = np.frombuffer(lines, np.uint8)
    opening = np.flatnonzero(codes == quote[0])[::2]
    if np.isin(codes[opening - 1], list(special)).all():
        return lines
    part = re.compile(b"Q((?:[^Q]|QQ)*+)Q".replace(b"Q", re.escape(quote)))
    value = re.compile(b"(?:[^%b]+|%b)+" % (re.escape(special), part.pattern))
    return value.sub(
        lambda one: quote + part.sub(rb"\1", one[0]) + quote if quote in one[0] else one[0], lines
    )


def _unescaped(column: pa.Array) -> pa.Array:
    escaped = pc.match_substring(column, "\\").fill_null(False)
    if not escaped.true_count:
        return column
    values = [unescaped(value) for value in column.filter(escaped).to_pylist()]
    return pc.replace_with_mask(column, escaped, pa.array(values, pa.binary()))


def _bad(message: str) -> PgError:
    return PgError(State.BAD_COPY_FORMAT, message)
