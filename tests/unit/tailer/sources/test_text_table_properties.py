"""Properties of the parser of text tables, for any table."""

import csv
import datetime as dt
import io
from dataclasses import dataclass

import pyarrow as pa
import pytest
import volume
from hypothesis import given, settings
from hypothesis import strategies as st

from alder.catalog.read_options import ReadOptions
from tailer.sources.files.text.column_forms import ColumnForms
from tailer.sources.files.text.csv import CsvRows
from tailer.sources.files.text.table_layout import read_layout
from tailer.sources.files.text.value_forms import FORMS
from tailer.sources.model import ReadLimits

TEXTS = st.text(st.characters(exclude_categories=["Cs", "Cc"]), max_size=9)
CELLS = st.one_of(
    TEXTS,
    st.integers(-(10**12), 10**12).map(str),
    st.decimals(-(10**6), 10**6, places=2).map("{:,}".format),
    st.dates(dt.date(1900, 1, 1)).map("{:%d.%m.%Y}".format),
    st.sampled_from(["", "NA", "-", "1.234", "1,5", "007", "31/12/2026", "02/01/2026", "true"]),
)
EXAMPLES = settings(max_examples=volume.cases(200), deadline=None, derandomize=True)


@dataclass
class MemoryFile:
    data: bytes
    name: str = "a.csv"

    def identity(self) -> str:
        return "0:0"

    def open(self) -> pa.NativeFile:
        return pa.BufferReader(self.data)


def rows_of(data: bytes, limits: ReadLimits) -> tuple[list[object], list[object], tuple[str, ...]]:
    subject = CsvRows(MemoryFile(data), 0, limits)
    rows, refused, at = [], [], 0
    for batch in subject.batches(0):
        assert batch.begin == at
        at = batch.end
        rows += zip(batch.offsets.tolist(), batch.records.to_pylist(), strict=True)
        refused += [(entry.offset, entry.value) for entry in batch.quarantined]
    return rows, refused, subject.notes


@pytest.mark.slow
@EXAMPLES
@given(st.binary(max_size=300))
def test_any_bytes_are_read_or_refused(data: bytes) -> None:
    for encoding in ("utf-8", "utf-16-le"):
        rows_of("a,b\n1,2\n".encode(encoding) + data, ReadLimits(1_000, 100, 1_000, 20))
    rows_of(data, ReadLimits(1_000, 100, 1_000, 20))


@pytest.mark.slow
@EXAMPLES
@given(st.lists(st.tuples(CELLS, CELLS, CELLS), min_size=1, max_size=8))
def test_texts_come_back_as_they_were_written(table: list[tuple[str, ...]]) -> None:
    file = io.StringIO()
    # A word in each column makes all of them texts.
    rows = [*table, ("one", "two", "three")]
    csv.writer(file, quoting=csv.QUOTE_ALL).writerows([("a", "b", "c"), *rows])
    found, refused, notes = rows_of(file.getvalue().encode(), ReadLimits(1_000, 100, 1_000, 20))
    # Where all is quoted, an empty field is no value, and a row of them no record.
    assert [tuple(row.values()) for _, row in found] == [
        tuple(cell or None for cell in row) for row in rows if any(row)
    ]
    assert refused == []
    assert all("is not a number or time like most others" in note for note in notes)


@pytest.mark.slow
@EXAMPLES
@given(st.lists(CELLS, min_size=1, max_size=12), st.integers(1, 11))
def test_column_formats_do_not_depend_on_block_boundaries(values: list[str], cut: int) -> None:
    column = pa.array(values)
    whole, parts = ColumnForms(FORMS), ColumnForms(FORMS)
    whole.add(column)
    for part in (column.slice(0, cut), column.slice(cut)):
        parts.add(part)
    assert parts.readings() == whole.readings()
    assert parts.first == whole.first
    assert parts.example == whole.example or not whole.readings()


@EXAMPLES
@given(st.lists(st.lists(TEXTS, max_size=4), max_size=6), st.sampled_from(",;\t|"))
def test_a_table_begins_after_a_line(table: list[list[str]], delimiter: str) -> None:
    file = io.StringIO()
    csv.writer(file, delimiter=delimiter).writerows(table)
    head = file.getvalue().encode()
    layout = read_layout(MemoryFile(head), ReadOptions())
    assert len(set(layout.names)) == len(layout.names)
    assert layout.lines_above <= len(head.splitlines())
