"""Splits the text of a table into blocks of whole rows, and has pyarrow parse them into strings.

The offset of a record is its row number below the header, from 0. Blank lines don't count.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv as pcsv

from tailer.sources.files.text.table_layout import Layout, with_doubled_quotes
from tailer.sources.files.text_encoding import WINDOWS, begins_as_windows, count_line_feeds
from tailer.sources.model import RawBatch, ReadLimits

BLOCK_BYTES: Final = 4 << 20
_SEARCHED_BYTES: Final = 1 << 14
_NOT_UTF_8: Final = (
    "the row is not valid UTF-8; if the whole file has another encoding, use encoding=NAME"
)
_STRAY_QUOTE: Final = "a quote joins several lines, but closes in the middle of a field"


@dataclass
class Block:
    """Consecutive rows: their cells, and their ``text``, which begins on line number ``line``.

    ``refused`` has the reason for each offset whose row is not among the cells.
    """

    cells: RawBatch
    text: bytes
    line: int
    row_pattern: re.Pattern[bytes]
    refused: dict[int, str] = field(default_factory=dict)

    @cached_property
    def rows(self) -> dict[int, tuple[int, bytes]]:
        """The line number and the text of the row at each offset. Only errors need this."""
        rows, line = dict[int, tuple[int, bytes]](), self.line
        for text in self.row_pattern.findall(self.text):
            if row := text.rstrip(b"\r\n"):
                rows[self.cells.begin + len(rows)] = line, row
            line += len(text.splitlines())
        return rows

    def take_last_row(self) -> bytes:
        """Removes and returns a last row that has all its fields, but may be cut inside one."""
        last = self.cells.end - 1
        if last not in self.rows or self.refused.get(last, _NOT_UTF_8) != _NOT_UTF_8:
            return b""
        self.refused.pop(last, None)
        self.cells = self.cells.before(last)
        return self.rows[last][1]


class RowParser:
    """Parses the text of one table, from its first byte on."""

    def __init__(self, layout: Layout, limits: ReadLimits) -> None:
        self.is_windows = False
        """True once a block was read as Windows-1252."""
        self.is_at_end = False
        """True once it has yielded the last block."""
        self._layout = layout
        self._row_bytes_max = limits.record_size_bytes_max + BLOCK_BYTES
        self._offset = 0
        self._line = 1
        delimiter = re.escape(layout.delimiter)
        quoted = r'[^"\\]++|\\.|""' if layout.escapes_quotes else '[^"]++|""'
        # Only a quote that begins a field opens one.
        row = rf'(?:[^"\r\n]++|(?<=[^{delimiter}\r\n])"|"(?:{quoted})*+")*+'
        self._row = re.compile(rf"{row}(?:\r\n?|\n)|.+".encode(), re.DOTALL)
        self._whole_rows = re.compile(rf"(?:{row}(?:\r?\n|\r(?!\Z)))*+".encode(), re.DOTALL)
        closed = rf'"(?:{quoted})*+"(?= *(?:[{delimiter}\r\n]|\Z))'
        self._well_quoted = re.compile(
            rf'(?:[^"]++|(?<=[^{delimiter}\r\n])"|{closed})*+'.encode(), re.DOTALL
        )
        self._field_end = re.compile(rf'[^"\\{delimiter}\r\n]"(?=[{delimiter}\r\n])'.encode())

    def rows_end(self, text: bytes | memoryview, begin: int) -> int:
        """The end of the last whole row. ``begin`` must not be inside quotes."""
        rows = self._whole_rows.match(text, begin)
        return rows.end() if rows else begin

    def blocks(self, pieces: Iterable[bytes]) -> Iterator[Block]:
        """Parses the next rows, whose text may be cut anywhere. Raises pa.ArrowInvalid."""
        text = b""
        for piece in pieces if self._layout.names else ():
            if len(text) >= BLOCK_BYTES and (end := self._block_end(text)):
                yield self._parse(text[:end])
                text = text[end:]
            elif len(text) > self._row_bytes_max:
                raise pa.ArrowInvalid(f"the row on line {self._line} has no end; is a quote open?")
            text += piece
        self.is_at_end = True
        if text:
            yield self._parse(text)

    def _block_end(self, text: bytes) -> int:
        """Like :meth:`rows_end`, but skips to a late position that can't be inside quotes."""
        if (last_quote := text.rfind(b'"')) < 0:
            begin = max(text.rfind(b"\n"), 0)
        else:
            closing = self._field_end.search(text, max(last_quote - _SEARCHED_BYTES, 0))
            begin = closing.end() if closing else 0
        end = self.rows_end(text, begin)
        return end if end > begin else self.rows_end(text, 0)

    def _parse(self, text: bytes) -> Block:
        layout, line = self._layout, self._line
        self._line += count_line_feeds(text) or text.count(b"\r")
        if line <= layout.lines_above:
            above = re.match(rb"(?:[^\r\n]*+(?:\r\n?|\n)?){%d}" % layout.lines_above, text)
            text, line = text[above.end() if above else 0 :], layout.lines_above + 1
        is_valid = _is_utf_8(text)
        if not (is_valid or layout.encoding) and begins_as_windows(text, is_whole=True):
            text, is_valid, self.is_windows = text.decode(WINDOWS).encode(), True, True
        # pyarrow can't report a row that is not UTF-8.
        table, ragged = _read_csv(
            text if is_valid else text.decode(errors="replace").encode(), layout
        )
        begin, end = self._offset, self._offset + table.num_rows + len(ragged)
        offsets = np.delete(np.arange(begin, end), list(ragged))
        self._offset = end
        block = Block(RawBatch(begin, end, table, offsets, offsets), text, line, self._row)
        for row, count in ragged.items():
            block.refused[begin + row] = f"{count} fields where the header has {len(layout.names)}"
        damaged = {}
        if not is_valid:
            damaged = {at: _NOT_UTF_8 for at, (_, row) in block.rows.items() if not _is_utf_8(row)}
        if self._line - line > end - begin and not self._well_quoted.fullmatch(text):
            damaged |= {
                offset: _STRAY_QUOTE
                for offset, (_, row) in block.rows.items()
                if len(row.splitlines()) > 1 and not self._well_quoted.fullmatch(row)
            }
        if damaged:
            block.refused = damaged | block.refused
            block.cells = block.cells.where(~np.isin(offsets, list(damaged)))
        return block


def _is_utf_8(text: bytes) -> bool:
    try:
        return text.isascii() or bool(text.decode())
    except UnicodeDecodeError:
        return False


def _read_csv(text: bytes, layout: Layout) -> tuple[pa.Table, dict[int, int]]:
    """Returns the cells, and the number of fields of each row that has another than the header."""
    ragged = {}

    def skip_row(row: pcsv.InvalidRow) -> str:
        ragged[row.number - 1] = row.actual_columns
        return "skip"

    table = pcsv.read_csv(
        pa.BufferReader((with_doubled_quotes(text) if layout.escapes_quotes else text) or b"\n"),
        pcsv.ReadOptions(
            use_threads=False, block_size=2 * len(text) + 2, column_names=layout.names
        ),
        pcsv.ParseOptions(
            delimiter=layout.delimiter, newlines_in_values=True, invalid_row_handler=skip_row
        ),
        pcsv.ConvertOptions(
            check_utf8=False,
            column_types=dict.fromkeys(layout.names, pa.string()),
            null_values=[""],
            strings_can_be_null=True,
            quoted_strings_can_be_null=layout.quotes_all,
        ),
    )
    for name in layout.padded:
        bare = pc.ascii_ltrim(table[name], " ")
        cells = pc.if_else(pc.equal(bare, ""), None, bare)
        table = table.set_column(layout.names.index(name), name, cells)
    return table, ragged


def data_rows(cells: RawBatch) -> RawBatch:
    """Leaves out rows with only delimiters, and the header of a file that was appended."""
    columns, names = cells.records.columns, cells.records.column_names
    if len(names) > 1 and pc.any(is_header := pc.equal(columns[1], names[1])).as_py():
        for column, name in zip(columns, names, strict=True):
            is_header = pc.and_(is_header, pc.equal(pc.utf8_ltrim(column, "\ufeff"), name))
        cells = cells.where(~is_header.fill_null(False).to_numpy())
        columns = cells.records.columns
    if not all(column.null_count for column in columns):
        return cells
    return cells.where(np.any([column.is_valid().to_numpy() for column in columns], axis=0))
