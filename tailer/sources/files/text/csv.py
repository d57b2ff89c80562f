"""Reads text tables: CSV as written by programs, people and spreadsheets.

The offset of a record is its row number below the header, from 0. A row goes to quarantine if its
number of fields differs from the header's, or if its text can't be decoded.
"""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog.read_options import ReadOptions
from tailer.sources.files.damage import damaged_rest
from tailer.sources.files.storage import StoredFile
from tailer.sources.files.text.column_forms import NULLS
from tailer.sources.files.text.csv_cells import RowNumbers, read_cells
from tailer.sources.files.text.csv_survey import Survey, survey
from tailer.sources.files.text_encoding import DAMAGE, Utf8Stream, original
from tailer.sources.files.value_forms import Form
from tailer.sources.model import Quarantined, RawBatch, ReadLimits

_NOT_UTF_8: Final = (
    "the row is not valid UTF-8; if the whole file has another encoding, use encoding=NAME"
)


@dataclass(eq=False)
class CsvRows:
    """Reads a CSV file in two passes.

    The first pass infers the layout and column types (:mod:`csv_survey`), and the second returns
    the rows. If the CSV was converted from a spreadsheet, ``texts`` has the names of the columns
    with text cells. ``surveyed`` is the result of the first pass, if that is already known.
    """

    file: StoredFile
    log_time_us: int
    limits: ReadLimits
    options: ReadOptions = field(default_factory=ReadOptions)
    texts: Collection[str] | None = None
    surveyed: Survey | None = None

    @property
    def notes(self) -> tuple[str, ...]:
        """Warnings about guesses that were made; available once reading has begun."""
        return self.surveyed.notes if self.surveyed is not None else ()

    def batches(self, offset: int) -> Iterator[RawBatch]:
        """Yields consecutive batches for the whole file, including those before ``offset``."""
        numbers = RowNumbers()
        held: pa.Table | None = None
        try:
            if self.surveyed is None:
                self.surveyed = survey(self.file, self.limits, self.options, self.texts)
            found = self.surveyed
            with Utf8Stream(self.file, found.encoding, found.layout.escapes_quotes) as stream:
                blocks = read_cells(
                    stream, found.layout, self.limits.record_size_bytes_max, numbers
                )
                for cells in self._pieces(blocks):
                    if held is not None:
                        yield self._batch(numbers, held, found)
                    held = cells
                broken = stream.broken
        except pa.ArrowException as error:
            if held is not None and self.surveyed is not None:
                yield self._batch(numbers, held, self.surveyed)
            yield damaged_rest(self.file.name, numbers.next_row, str(error))
            return
        yield from self._last(numbers, held, found, broken)

    def _pieces(self, blocks: Iterator[pa.Table]) -> Iterator[pa.Table]:
        """Splits the parsed blocks into pieces that fit the byte and row limits of one read."""
        for block in blocks:
            rows = self.limits.rows_per_read(block.nbytes, block.num_rows)
            for first in range(0, block.num_rows, rows):
                yield block.slice(first, rows)

    def _last(
        self, numbers: RowNumbers, cells: pa.Table | None, found: Survey, broken: str
    ) -> Iterator[RawBatch]:
        if broken and cells is not None and not numbers.ends_refused(cells.num_rows):
            # The file is truncated inside this row, although the row may look complete.
            cut_row = cells.slice(cells.num_rows - 1)
            cells = cells.slice(0, cells.num_rows - 1)
        else:
            cut_row = None
        batch = self._batch(numbers, pa.table({}) if cells is None else cells, found, last=True)
        if batch.end > batch.begin:
            yield batch
        if broken:
            value = _raw_row(cut_row, 0) if cut_row is not None else b""
            rest = damaged_rest(self.file.name, numbers.next_row, broken)
            refused = replace(rest.quarantined[0], value=value, size_bytes=len(value))
            yield replace(rest, quarantined=(refused,))

    def _batch(
        self, numbers: RowNumbers, cells: pa.Table, found: Survey, last: bool = False
    ) -> RawBatch:
        begin = numbers.next_row
        rows = min(cells.num_rows, max(0, found.rows - numbers.good_rows))
        offsets, refused = numbers.number(cells.num_rows, last, self.limits.prefix_bytes_max)
        cells, offsets = cells.slice(0, rows), offsets[:rows]
        if found.is_damaged and cells.num_rows:
            bad = _damaged(cells)
            refused += [
                _refused_row(int(offsets[row]), cells, int(row)) for row in np.flatnonzero(bad)
            ]
            refused.sort(key=lambda record: record.offset)
            cells, offsets = cells.filter(pa.array(~bad)), offsets[~bad]
        forms = found.forms if cells.num_columns else {}
        typed = {name: _typed(cells[name], form, NULLS) for name, form in forms.items()}
        times = np.full(len(offsets), self.log_time_us, np.int64)
        return RawBatch(
            begin, numbers.next_row, pa.table(typed), offsets, times, quarantined=tuple(refused)
        )


def _damaged(cells: pa.Table) -> NDArray[np.bool_]:
    """A mask of the rows that contain bytes that are invalid in the file's encoding."""
    bad = np.zeros(cells.num_rows, np.bool_)
    for column in cells.columns:
        texts = column.cast(pa.string())
        bad |= pc.match_substring_regex(texts, DAMAGE).fill_null(False).to_numpy()
    return bad


def _typed(cells: pa.ChunkedArray, form: Form | None, nulls: pa.Array) -> pa.ChunkedArray:
    texts = cells.cast(pa.string())
    if form is None:
        return texts
    if form.clean is not None:
        texts = form.clean(texts)
    return form.read(pc.if_else(pc.is_in(texts, nulls), pa.scalar(None, pa.string()), texts))


def _refused_row(offset: int, cells: pa.Table, row: int) -> Quarantined:
    value = _raw_row(cells, row)
    return Quarantined(offset, _NOT_UTF_8, value, len(value))


def _raw_row(cells: pa.Table, row: int) -> bytes:
    return original(b",".join(column[row].as_py() or b"" for column in cells.columns))
