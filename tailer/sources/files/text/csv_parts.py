"""Reads a CSV table that is still being written, one part at a time.

The first part decides the layout. The column types follow from all rows so far, so the last rows
are read as they would be in a file, while earlier rows may have got a narrower type.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final

import pyarrow as pa

from alder.catalog.read_options import ReadOptions
from tailer.sources.files.text.column_forms import NULLS, ColumnForms
from tailer.sources.files.text.column_readings import choose, forms_for
from tailer.sources.files.text.csv import CsvRows
from tailer.sources.files.text.csv_survey import Survey, layout_of, read_columns
from tailer.sources.files.text.table_layout import HEAD_BYTES
from tailer.sources.files.text_encoding import (
    UTF_8,
    WINDOWS,
    WINDOWS_NOTE,
    Utf8Stream,
    begins_as_windows,
)
from tailer.sources.files.value_forms import Form
from tailer.sources.model import RawBatch, ReadLimits

_NOT_ASCII: Final = re.compile(rb"[\x80-\xff]")


class CsvParts:
    """Reads the rows of a growing table. ``head`` has its first lines, with at least one row.

    Raises pa.ArrowInvalid if they have no header.
    """

    def __init__(self, name: str, head: bytes, limits: ReadLimits, options: ReadOptions) -> None:
        self.notes: tuple[str, ...] = ()
        self._name = name
        self._limits = limits
        self._options = options
        self._encoding = options.encoding
        self._detect_encoding(memoryview(head))
        self._layout = layout_of(_Part(name, memoryview(head)), self._encoding, options)
        self._columns = {one: ColumnForms(forms_for(one, options)) for one in self._layout.names}
        self._rows = _rows_pattern(self._layout.delimiter, self._layout.escapes_quotes)
        self._forms: Mapping[str, Form | None] = {}
        self._surveyed = 0
        self._is_damaged = False
        self._next_row = 0
        self._note(*self._layout.notes)

    def read(self, text: memoryview, is_last: bool) -> tuple[int, Iterator[RawBatch]]:
        """Returns how many bytes of ``text`` can be read now, and their rows.

        The next call's text must begin with the remaining bytes. Rows wait while a column's date
        order or decimal sign is ambiguous, because a later row may prove the default wrong.
        """
        complete = self._rows.match(text, self._surveyed)
        end = len(text) if is_last or complete is None else complete.end()
        self._survey(text[self._surveyed : end])
        self._surveyed = end
        readings = choose(self._columns, self._layout.delimiter, self._options)
        if readings.ambiguous and not is_last:
            self._note(
                f"column {readings.ambiguous[0]!r} is ambiguous, so rows wait for a value that "
                "settles it; to send them at once, use --dates or --decimal"
            )
            return 0, iter(())
        self._note(*readings.notes, *self._notes_on_changes(readings.forms))
        self._forms = readings.forms
        absent = {name for name in self._layout.unnamed if not self._columns[name].has_values}
        forms = {name: form for name, form in self._forms.items() if name not in absent}
        found = Survey(self._encoding, self._is_damaged, self._layout, forms, end, NULLS)
        if end:
            self._layout, self._surveyed = replace(self._layout, begin=0), 0
        return end, self._batches(text[:end], found)

    def _survey(self, text: memoryview) -> None:
        self._detect_encoding(text)
        layout = replace(self._layout, begin=0) if self._surveyed else self._layout
        with Utf8Stream(_Part(self._name, text), self._encoding, layout.escapes_quotes) as stream:
            read_columns(stream, layout, self._limits, self._columns)
        self._is_damaged |= stream.is_damaged

    def _batches(self, text: memoryview, found: Survey) -> Iterator[RawBatch]:
        first = self._next_row
        for batch in CsvRows(_Part(self._name, text), 0, self._limits, surveyed=found).batches(0):
            self._next_row = first + batch.end
            refused = tuple(replace(one, offset=first + one.offset) for one in batch.quarantined)
            yield replace(
                batch,
                begin=first + batch.begin,
                end=self._next_row,
                offsets=first + batch.offsets,
                quarantined=refused,
            )

    def _detect_encoding(self, text: memoryview) -> None:
        if self._encoding is None and (found := _NOT_ASCII.search(text)):
            self._encoding = UTF_8
            if begins_as_windows(bytes(text[found.start() :][:HEAD_BYTES]), True):
                self._encoding = WINDOWS
                self._note(WINDOWS_NOTE)

    def _notes_on_changes(self, forms: Mapping[str, Form | None]) -> Iterator[str]:
        for name, earlier in self._forms.items():
            if earlier is not None and forms[name] is None:
                yield (
                    f"column {name!r} is text from row {self._next_row + 1:,} on; to read all of "
                    f"it as text, use --type {name}=text"
                )

    def _note(self, *notes: str) -> None:
        self.notes = tuple(dict.fromkeys((*self.notes, *notes)))


def _rows_pattern(delimiter: str, escapes_quotes: bool) -> re.Pattern[bytes]:
    """Matches complete rows, without backtracking. Only a quote that begins a field opens one."""
    in_field = rf"[^{re.escape(delimiter)}\n]"
    quoted = r'[^"\\]++|\\.|""' if escapes_quotes else '[^"]++|""'
    row = rf'(?:[^"\n]++|(?<={in_field})"|"(?:{quoted})*+")*+\n'
    return re.compile(f"(?:{row})*+".encode(), re.DOTALL)


@dataclass(frozen=True, slots=True)
class _Part:
    """Presents bytes as a file. Implements StoredFile."""

    name: str
    text: memoryview

    def identity(self) -> str:
        return self.name

    def open(self) -> pa.NativeFile:
        return pa.BufferReader(self.text)
