"""Infers the layout and column types of a text table, in a first pass over the whole file.

The result depends only on the file. So a column has the same type in all batches, whatever their
size.
"""

import contextlib
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final

import pyarrow as pa

from alder.catalog.read_options import ReadOptions
from tailer.sources.files.storage import StoredFile
from tailer.sources.files.streams import format_suffix
from tailer.sources.files.text.column_forms import ColumnForms
from tailer.sources.files.text.column_readings import choose, forms_for
from tailer.sources.files.text.csv_cells import RowNumbers, filled_rows, read_cells
from tailer.sources.files.text.table_layout import HEAD_BYTES, Layout, escapes_quotes, find_layout
from tailer.sources.files.text_encoding import WINDOWS, WINDOWS_NOTE, Utf8Stream, marked_encoding
from tailer.sources.files.value_forms import Form
from tailer.sources.model import ReadLimits

_TOTAL: Final = re.compile(
    "(?:(?:grand |sub)?totals?|sum|(?:gesamt)?summe|(?:ins)?gesamt|somme|totale|suma) *:?",
    re.IGNORECASE,
)
_TABBED: Final = {".tsv", ".tab"}


@dataclass(frozen=True, slots=True)
class Survey:
    """The result of the first pass over a CSV file: its encoding, layout and column formats.

    ``is_damaged`` is true if some of the text could not be decoded. ``forms`` has the format of
    each column, or None for text. ``rows`` is the number of successfully parsed rows, without the
    empty rows that spreadsheets write at the end. ``notes`` are warnings about guesses.
    """

    encoding: str | None
    is_damaged: bool
    layout: Layout
    forms: Mapping[str, Form | None]
    rows: int
    notes: tuple[str, ...] = ()


def survey(
    file: StoredFile, limits: ReadLimits, options: ReadOptions, texts: Collection[str] | None = None
) -> Survey:
    """Infers the encoding, layout and column types of a CSV file, by reading the whole file.

    If the CSV was converted from a spreadsheet, ``texts`` has the names of the columns with text
    cells. Raises OSError, and pa.ArrowInvalid if the header can't be found.
    """
    encoding = options.encoding or marked_encoding(file)
    found, is_windows = _survey(file, encoding, limits, options, texts)
    if not is_windows:
        return found
    found, _ = _survey(file, WINDOWS, limits, options, texts)
    return replace(found, notes=(WINDOWS_NOTE, *found.notes))


def _survey(
    file: StoredFile,
    encoding: str | None,
    limits: ReadLimits,
    options: ReadOptions,
    texts: Collection[str] | None,
) -> tuple[Survey, bool]:
    """Infers layout and types, assuming one encoding.

    The second result is true if the file turned out to be Windows-1252 instead.
    """
    layout = layout_of(file, encoding, options)
    columns = {name: ColumnForms(forms_for(name, options)) for name in layout.names}
    with Utf8Stream(file, encoding, layout.escapes_quotes) as stream:
        rows, last = read_columns(stream, layout, limits, columns)
    delimiter = layout.delimiter if texts is None else ""
    readings = choose(columns, delimiter, options, texts or ())
    absent = {name for name in layout.unnamed if not columns[name].has_values}
    forms = {name: form for name, form in readings.forms.items() if name not in absent}
    notes = (*layout.notes, *readings.notes, *_note_on_total(last))
    return (
        Survey(encoding, stream.is_damaged, layout, forms, rows, notes),
        stream.is_windows,
    )


def read_columns(
    stream: Utf8Stream, layout: Layout, limits: ReadLimits, columns: Mapping[str, ColumnForms]
) -> tuple[int, pa.Table | None]:
    """Feeds all values of the file to the type inference of their columns.

    Returns the number of successfully parsed rows, and the last non-empty row. Empty rows at the
    end of the file are not counted.
    """
    numbers = RowNumbers()
    rows, last = 0, None
    for cells in _readable(read_cells(stream, layout, limits.record_size_bytes_max, numbers)):
        for name, column in columns.items():
            column.add(cells[name])
        filled = filled_rows(cells)
        if filled:
            rows, last = numbers.good_rows + filled, cells.slice(filled - 1, 1)
        numbers.number(cells.num_rows, False, 0)
    return rows, last


def _readable(blocks: Iterator[pa.Table]) -> Iterator[pa.Table]:
    """Yields the CSV blocks up to the first parse error.

    The error is ignored here, because the second pass over the file reports it.
    """
    with contextlib.suppress(pa.ArrowException):
        yield from blocks


def layout_of(file: StoredFile, encoding: str | None, options: ReadOptions) -> Layout:
    """Finds the layout from the start of a file. Raises pa.ArrowInvalid if it has no header."""
    head, is_whole = _head(file, encoding, False)
    is_escaped = escapes_quotes(head)
    if is_escaped:
        head, is_whole = _head(file, encoding, True)
    layout = find_layout(head, is_whole, format_suffix(file.name) in _TABBED, options)
    return replace(layout, escapes_quotes=is_escaped)


def _head(file: StoredFile, encoding: str | None, is_escaped: bool) -> tuple[bytes, bool]:
    """The first bytes of the text, and whether they are the whole file."""
    with Utf8Stream(file, encoding, is_escaped) as stream:
        head = stream.read(HEAD_BYTES)
        return head, len(head) < HEAD_BYTES and not stream.broken


def _note_on_total(row: pa.Table | None) -> Iterator[str]:
    """Yields a note if the last row looks like a row of totals."""
    cells = [column[0].as_py() for column in row.columns] if row is not None else []
    first = next((cell.decode(errors="replace") for cell in cells if cell), "")
    if _TOTAL.fullmatch(first):
        yield (
            f"the last row begins with {first!r} and was read like the others; "
            "if it is a row of totals, delete it"
        )
