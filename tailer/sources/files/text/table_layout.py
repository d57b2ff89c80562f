"""Finds the layout of a text table: its delimiter, its header, and its first data row.

Only a fixed-size prefix of the file is examined, so the result never depends on read sizes.
"""

import csv
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from typing import Final

import pyarrow as pa

from alder.catalog.read_options import ReadOptions
from tailer.sources.files.text.table_header import Header, commonest, filled, find_header, is_value

HEAD_BYTES: Final = 1 << 20
_ROWS_MAX: Final = 1_000
_DELIMITERS: Final = {",": "comma", ";": "semicolon", "\t": "tab", "|": "pipe"}
_MOST: Final = 0.9
_LINE: Final = re.compile(r"[^\r\n]*(?:\r\n|\r|\n)|[^\r\n]+")
_ESCAPED_QUOTE: Final = re.compile(rb'(?:^|[,;\t|])"[^"\r\n]*\\"[^",;\t|\r\n]', re.MULTILINE)
"""Matches a backslash-escaped quote in a quoted field: no delimiter follows the quote."""
_EXCEL_HINT: Final = re.compile(r"sep=([^\r\n])(?:\r\n|\r|\n)", re.IGNORECASE)
_QUOTED: Final = r'"(?:[^"]|"")*"'


@dataclass(frozen=True, slots=True)
class Layout:
    """The delimiter, column names and quoting of a text table.

    ``begin`` is the UTF-8 byte offset of the first data row. ``unnamed`` has the columns without a
    name in the header. ``padded`` has the columns whose name starts with a space. ``quotes_all`` is
    true if all column names are quoted; the writer then quotes every field, so a quoted empty field
    is NULL. ``escapes_quotes`` is true if quotes are escaped with a backslash. ``notes`` are
    warnings about guesses.
    """

    delimiter: str
    names: tuple[str, ...]
    begin: int
    unnamed: frozenset[str] = frozenset()
    padded: frozenset[str] = frozenset()
    quotes_all: bool = False
    escapes_quotes: bool = False
    notes: tuple[str, ...] = ()


def find_layout(head: bytes, is_whole: bool, is_tabbed: bool, options: ReadOptions) -> Layout:
    """Detects the delimiter and header of a text table from ``head``, the file's first bytes.

    ``is_whole`` is true if ``head`` is the whole file. ``is_tabbed`` is true if the file's suffix
    implies tabs as the delimiter. Raises pa.ArrowInvalid if ``head`` contains no complete header
    row.
    """
    text = head.decode(errors="ignore")
    hint = _EXCEL_HINT.match(text)
    lines = islice(_LINE.finditer(text), max(options.skip or 0, 1 if hint else 0))
    begin = max((line.end() for line in lines), default=0)
    if options.delimiter:
        candidates = options.delimiter
    elif hint:
        candidates = hint[1]
    elif is_tabbed and "\t" in text:
        candidates = "\t"
    else:
        candidates = "".join(_DELIMITERS)
    tables = [_Table(text, begin, is_whole, delimiter, options) for delimiter in candidates]
    best = max(tables, key=_Table.rank)
    if not best.rows and not is_whole:
        raise pa.ArrowInvalid(f"no header ends in the first {HEAD_BYTES} bytes")
    layout = best.layout()
    return replace(layout, notes=(*layout.notes, *_other_delimiter(layout, tables)))


def escapes_quotes(head: bytes) -> bool:
    """Whether a CSV text escapes quotes inside fields with a backslash instead of doubling them."""
    return _ESCAPED_QUOTE.search(head) is not None


def unique_names(cells: Sequence[str]) -> tuple[str, ...]:
    """A unique name for each column; empty and duplicate names get the column's index."""
    names: dict[str, None] = {}
    for index, cell in enumerate(cells):
        name = cell or f"column{index}"
        while name in names:
            name = f"{name}_{index}"
        names[name] = None
    return tuple(names)


class _Table:
    """The start of a file, parsed with one candidate delimiter."""

    def __init__(
        self, text: str, begin: int, is_whole: bool, delimiter: str, options: ReadOptions
    ) -> None:
        self.rows = list(islice(_rows(text, begin, is_whole, delimiter), _ROWS_MAX))
        self._text = text
        self._begin = begin
        self.delimiter = delimiter
        self._header = self._find_header(options)
        self._below = [row for row, _ in self.rows[self._header.values :]]
        self._cells = self._named()

    def rank(self) -> tuple[bool, float, float, int]:
        """Scores this delimiter; the candidate with the highest score is chosen.

        The score is higher if more rows have as many fields as the header, and if more cells are
        numbers or times.
        """
        width = len(self._cells)
        fits = [row for row in self._below if len(row) == width]
        share = len(fits) / len(self._below) if self._below else 1.0
        if width < 2 or not fits:
            return width > 1 and share > 0, share, 0.0, width
        cells = [cell for row in fits for cell in row if cell]
        values = sum(map(is_value, cells)) / len(cells) if cells else 0.0
        return True, share, values, width

    def splits_rows(self) -> bool:
        """Whether nearly all rows have several fields."""
        several = sum(len(row) > 1 for row in self._below)
        return bool(several) and several >= _MOST * len(self._below)

    def layout(self) -> Layout:
        names = unique_names([cell.strip() for cell in self._cells])
        cells = dict(zip(names, self._cells, strict=True))
        return Layout(
            self.delimiter,
            names,
            len(self._text[: self._end(self._header.values)].encode()),
            frozenset(name for name, cell in cells.items() if not cell.strip()),
            frozenset(
                name for name, cell in cells.items() if cell.startswith(" ") and cell.strip()
            ),
            self._quotes_names(),
            notes=self._header.notes,
        )

    def _find_header(self, options: ReadOptions) -> Header:
        if options.header is False or not self.rows:
            return Header(None, 0)
        if options.skip is not None:
            return Header(0, 1)
        found = find_header([row for row, _ in self.rows])
        return Header(0, 1) if found.names is None and options.header else found

    def _end(self, row: int) -> int:
        """Returns the position in the text just after the row with index ``row - 1``."""
        return self.rows[row - 1][1] if row else self._begin

    def _named(self) -> list[str]:
        """Returns the header's cells, padded with empty names if the data rows are wider.

        The header is padded only if the extra fields are empty in all rows.
        """
        usual = commonest([len(row) for row in self._below])
        if self._header.names is None:
            return [""] * usual
        header = self.rows[self._header.names][0]
        if all(filled(row) <= len(header) for row in self._below):
            return header + [""] * (usual - len(header))
        return header

    def _quotes_names(self) -> bool:
        names = self._header.names
        if names is None:
            return False
        line = self._text[self._end(names) : self._end(names + 1)].strip("\r\n")
        pattern = f"{_QUOTED}(?:{re.escape(self.delimiter)} *{_QUOTED})*"
        return re.fullmatch(pattern, line) is not None


def _other_delimiter(layout: Layout, tables: Sequence[_Table]) -> Iterator[str]:
    """Yields a note if the table has one column, but another delimiter splits nearly all rows."""
    for table in tables if len(layout.names) == 1 else ():
        if table.delimiter != layout.delimiter and table.splits_rows():
            sign = _DELIMITERS[table.delimiter]
            yield (
                f"the file was read as one column, though nearly every row has a {sign}; "
                f"if it separates columns, use delimiter={sign}"
            )
            return


def _rows(text: str, begin: int, is_whole: bool, delimiter: str) -> Iterator[tuple[list[str], int]]:
    """Yields each non-empty row with its end position. Omits a last row that may be truncated."""
    end = begin

    def lines() -> Iterator[str]:
        nonlocal end
        for line in _LINE.finditer(text, begin):
            end = line.end()
            yield line[0]

    try:
        for cells in csv.reader(lines(), delimiter=delimiter):
            if cells and (is_whole or end < len(text)):
                yield cells, end
    except csv.Error:
        # A field exceeds the csv module's size limit, for example after an unclosed quote.
        return
