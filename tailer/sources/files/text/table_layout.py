"""Finds the layout of a text table: its delimiter, its header, and its first data row.

Python's csv module parses the file's start with each possible delimiter, and the most regular table
wins. The sniffers of DuckDB and Python are no alternative: one row with a missing field misleads
them, and DuckDB's splits ``1,5;2,5`` at the commas. CleverCSV takes 44 ms for a file. The layout
decides the offsets of the rows, which must never change for the files that sources have registered.
"""

import csv
import io
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from alder.catalog.read_options import ReadOptions
from tailer.sources.files.storage import StoredFile
from tailer.sources.files.streams import ByteStream, format_suffix
from tailer.sources.files.text.table_header import commonest, filled, find_header, is_value
from tailer.sources.files.text_encoding import (
    WINDOWS,
    begins_as_windows,
    marked_encoding,
    read_head,
)

HEAD_BYTES: Final = 1 << 20
_ROWS_MAX: Final = 1_000
_DELIMITERS: Final = {",": "comma", ";": "semicolon", "\t": "tab", "|": "pipe"}
_MOST: Final = 0.9
_ESCAPED_QUOTE: Final = re.compile(rb'(?:^|[,;\t|])"[^"\r\n]*\\"[^",;\t|\r\n]', re.MULTILINE)
"""Matches a backslash-escaped quote in a quoted field: no delimiter follows the quote."""
_EXCEL_HINT: Final = re.compile(r"sep=([^\r\n])[\r\n]", re.IGNORECASE)
_QUOTED: Final = r'"(?:[^"]|"")*"'


@dataclass(frozen=True, slots=True)
class Layout:
    """The dialect and the header of a text table.

    - ``encoding``: None if the text may be UTF-8 or Windows-1252.
    - ``names``: empty if the text has no row, or if ``problem`` says why none was found.
    - ``lines_above``: the number of lines above the first data row.
    - ``unnamed`` and ``padded``: the columns whose name is missing, or starts with a space.
    - ``quotes_all``: the writer quotes every field, so that a quoted empty field is NULL.
    - ``escapes_quotes``: quotes inside fields follow a backslash instead of being doubled.
    """

    encoding: str | None
    delimiter: str
    names: tuple[str, ...]
    lines_above: int
    unnamed: frozenset[str]
    padded: frozenset[str]
    quotes_all: bool
    escapes_quotes: bool
    notes: tuple[str, ...]
    problem: str


def read_layout(file: StoredFile, options: ReadOptions) -> Layout:
    """Detects the layout from the start of a file. Raises OSError."""
    with ByteStream(file) as stream:
        encoding = options.encoding or marked_encoding(stream.read(HEAD_BYTES))
    with ByteStream(file) as stream:
        head = read_head(stream, HEAD_BYTES, encoding)[:HEAD_BYTES]
    is_whole = len(head) < HEAD_BYTES and not stream.broken
    escapes_quotes = b'\\"' in head and _ESCAPED_QUOTE.search(head) is not None
    is_windows = encoding is None and begins_as_windows(head, is_whole=True)
    head = with_doubled_quotes(head) if escapes_quotes else head
    text = head.decode(WINDOWS if is_windows else "utf-8", "replace")
    hint = _EXCEL_HINT.match(text)
    is_tabbed = format_suffix(file.name) in (".tsv", ".tab") and "\t" in text
    delimiters = options.delimiter or (hint[1] if hint else "\t" if is_tabbed else _DELIMITERS)
    lines = io.StringIO(text, newline="").readlines()
    skip = min(max(options.skip or 0, 1 if hint else 0), len(lines))
    tables = [_Table(lines, skip, is_whole, delimiter, options) for delimiter in delimiters]
    best = max(tables, key=_Table.rank)
    names = _unique_names([cell.strip() for cell in best.cells])
    cells = dict(zip(names, best.cells, strict=True))
    notes = best.header.notes
    if len(names) == 1 and (other := next(filter(_Table.splits_rows, tables), best)) is not best:
        sign = _DELIMITERS[other.delimiter]
        notes += (
            f"the file was read as one column, though nearly every row has a {sign}; "
            f"if it separates columns, use delimiter={sign}",
        )
    return Layout(
        encoding,
        best.delimiter,
        names,
        lines_above=best.ends[best.header.values],
        unnamed=frozenset(name for name, cell in cells.items() if not cell.strip()),
        padded=frozenset(name for name, cell in cells.items() if cell[:1] == " " and cell.strip()),
        quotes_all=best.quotes_names(lines),
        escapes_quotes=escapes_quotes,
        notes=notes,
        problem="" if names or (is_whole and len(lines) == skip) else "it begins with no whole row",
    )


def with_doubled_quotes(text: bytes) -> bytes:
    """Converts escaped quotes to standard CSV. Parsers would drop every other backslash too."""
    return b"\\".join(part.replace(b'\\"', b'""') for part in text.split(b"\\\\"))


def _unique_names(cells: Sequence[str]) -> tuple[str, ...]:
    """A unique name for each column; empty and duplicate names get the column's index."""
    names: dict[str, None] = {}
    for index, cell in enumerate(cells):
        name = cell or f"column{index}"
        while name in names:
            name = f"{name}_{index}"
        names[name] = None
    return tuple(names)


class _Table:
    """The first rows of a file, parsed with one delimiter.

    ``ends`` has the number of lines before the first row, and up to the end of each row. ``cells``
    are those of the header.
    """

    def __init__(
        self, lines: list[str], skip: int, is_whole: bool, delimiter: str, options: ReadOptions
    ) -> None:
        self.delimiter = delimiter
        rows: list[list[str]] = []
        self.ends = [skip]
        reader = csv.reader(lines[skip:], delimiter=delimiter)
        with suppress(csv.Error):  # A field is too long, for example after an unclosed quote.
            for row in filter(None, reader):
                end = skip + reader.line_num
                if len(rows) == _ROWS_MAX or (end == len(lines) and not is_whole):
                    break
                rows.append(row)
                self.ends.append(end)
        self.header = find_header(rows, options)
        self._below = rows[self.header.values :]
        self.cells = [] if self.header.names is None else rows[self.header.names]
        # R's write.table quotes all names, and has none for the column of row names.
        are_longer = {len(row) for row in self._below} == {len(self.cells) + 1}
        if are_longer and self.quotes_names(lines):
            starts = self.ends[self.header.values : -1]
            if all(lines[at].startswith('"') for at in starts) and all(
                row[-1] for row in self._below
            ):
                self.cells = ["", *self.cells]
        # Rows may end with a delimiter that the header lacks.
        if not self.cells or all(filled(row) <= len(self.cells) for row in self._below):
            self.cells += [""] * (commonest([len(row) for row in self._below]) - len(self.cells))

    def rank(self) -> tuple[bool, float, float, int]:
        """Is higher if more rows are as wide as the header, and more cells are numbers or times."""
        width = len(self.cells)
        fits = [row for row in self._below if len(row) == width]
        share = len(fits) / len(self._below) if self._below else 1.0
        if width < 2 or not fits:
            return width > 1 and share > 0, share, 0.0, width
        cells = [cell for row in fits for cell in row if cell]
        return True, share, sum(map(is_value, cells)) / max(len(cells), 1), width

    def splits_rows(self) -> bool:
        """True if nearly all rows have several fields."""
        several = sum(len(row) > 1 for row in self._below)
        return bool(several) and several >= _MOST * len(self._below)

    def quotes_names(self, lines: list[str]) -> bool:
        """True if all names in the header are quoted."""
        if (row := self.header.names) is None:
            return False
        text = "".join(lines[self.ends[row] : self.ends[row + 1]]).strip("\r\n")
        return bool(re.fullmatch(f"{_QUOTED}(?:{re.escape(self.delimiter)} *{_QUOTED})*", text))
