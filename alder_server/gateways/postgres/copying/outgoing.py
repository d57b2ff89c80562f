"""Encodes the protocol messages of COPY TO STDOUT.

Each row is one message. The messages for a whole batch of rows are built at once.
"""

from collections.abc import Sequence
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc
from pygwire import messages

from alder_server.gateways.postgres.copying.options import BINARY_HEADER, BINARY_TRAILER, Options
from alder_server.gateways.postgres.values import arrays
from alder_server.gateways.postgres.values.rows import BINARY, data_rows
from alder_server.gateways.postgres.values.text import concatenated, texts_of

_ESCAPES: Final = {"\\": "\\", "\b": "b", "\f": "f", "\n": "n", "\r": "r", "\t": "t", "\v": "v"}


class Writer:
    """Encodes the messages of one COPY TO STDOUT."""

    def __init__(self, options: Options) -> None:
        self._options = options
        self._binary = options.format == "binary"
        self._unsent_header = BINARY_HEADER

    def begin(self, names: list[str]) -> bytes:
        """Returns the messages that start the COPY, including the header row if requested."""
        begin = messages.CopyOutResponse(self._binary, [self._binary] * len(names)).to_wire()
        if self._options.header:
            return begin + text_message(names, self._options)
        return begin

    def rows(self, batch: pa.RecordBatch) -> bytes | memoryview:
        """Encodes a non-empty batch as one message per row."""
        return self.with_header(row_messages(batch, self._options))

    def with_header(self, data: bytes | memoryview) -> bytes | memoryview:
        """Adds the binary format's header to the first row, because clients expect it there."""
        if not (self._binary and self._unsent_header):
            return data
        header, self._unsent_header = self._unsent_header, b""
        length = int.from_bytes(data[1:5]) + len(header)
        return b"d" + length.to_bytes(4) + header + data[5:]

    def end(self) -> bytes:
        """Returns the messages that end the COPY."""
        trailer = messages.CopyData(self._unsent_header + BINARY_TRAILER).to_wire()
        return (trailer if self._binary else b"") + messages.CopyDone().to_wire()


def row_messages(batch: pa.RecordBatch, options: Options) -> bytes | memoryview:
    """The messages of a non-empty batch, without any header."""
    if options.format == "binary":
        return data_rows([BINARY], batch, b"d")
    protect = _quoted if options.format == "csv" else _escaped
    columns = [
        protect(texts_of(field, column), options).fill_null(options.null)
        for field, column in zip(batch.schema, batch.columns, strict=True)
    ]
    lines = pc.binary_join_element_wise(*columns, options.delimiter).view(pa.binary())
    lengths = arrays.packed((arrays.lengths(lines) + 5).astype(">i4"))
    return arrays.content(arrays.joined(b"d", lengths, lines, b"\n"))


def text_message(values: Sequence[str | None], options: Options) -> bytes:
    """The message for one row of strings."""
    column = pa.array(values, pa.string())
    if options.format == "binary":
        columns = [column[at : at + 1] for at in range(len(values))]
        return bytes(row_messages(pa.record_batch(columns, names=[""] * len(values)), options))
    protect = _quoted if options.format == "csv" else _escaped
    fields = (options.null if one is None else one for one in protect(column, options).to_pylist())
    return messages.CopyData(f"{options.delimiter.join(fields)}\n".encode()).to_wire()


def _escaped(values: pa.Array, options: Options) -> pa.Array:
    data = bytes(arrays.content(values))
    for character in dict.fromkeys([*_ESCAPES, options.delimiter]):
        if character.encode() in data:
            escape = "\\" + _ESCAPES.get(character, character)
            values = pc.replace_substring(values, character, escape)
    return values


def _quoted(values: pa.Array, options: Options) -> pa.Array:
    quote, data = options.quote, bytes(arrays.content(values))
    unclear = pc.is_in(values, pa.array([options.null, "\\."]))
    for character in (quote, options.delimiter, "\r", "\n"):
        if character.encode() in data:
            unclear = pc.or_(unclear, pc.match_substring(values, character))
    if not unclear.true_count:
        return values
    doubled = pc.replace_substring(values, quote, quote * 2)
    return pc.if_else(unclear, concatenated(quote, doubled, quote), values)
