"""Reads text tables: CSV as written by programs, people and spreadsheets.

A row goes to quarantine if its number of fields differs from the header's, or if its text can't be
decoded. Empty rows and totals are no records, but they keep their offsets.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cached_property

import numpy as np
import pyarrow as pa

from tailer.decode.typed.json_columns import with_json_columns
from tailer.sources.files.damage import damaged_rest
from tailer.sources.files.storage import StoredFile
from tailer.sources.files.streams import ByteStream
from tailer.sources.files.text.column_readings import Rules
from tailer.sources.files.text.csv_cells import BLOCK_BYTES, Block, RowParser, data_rows
from tailer.sources.files.text.csv_survey import Survey, Surveyor
from tailer.sources.files.text.table_layout import Layout, read_layout
from tailer.sources.files.text.value_forms import form_named, read_column
from tailer.sources.files.text_encoding import WINDOWS_NOTE, utf8_blocks
from tailer.sources.model import Quarantined, RawBatch, ReadLimits


@dataclass(eq=False)
class CsvRows:
    """Reads a CSV file in two passes, or in one if it has been ``surveyed`` before."""

    file: StoredFile
    log_time_us: int
    limits: ReadLimits
    rules: Rules = field(default_factory=Rules)
    surveyed: Survey | None = None
    notes: tuple[str, ...] = ()
    """What the user should know about how the file is read; complete after the first pass."""
    _rest: RawBatch | None = None
    """The quarantine entry for the unreadable end of the file, once a pass has reached that."""

    def survey(self) -> Survey:
        """The result of the first pass. Raises AlderError(INVALID_ARGUMENT) if it is ambiguous."""
        if self.surveyed is None:
            surveyor = Surveyor(self.file.name, self._layout, self.rules)
            for block in self._blocks():
                surveyor.add(block)
            survey = surveyor.result(self._blocks)
            self.surveyed = survey._replace(end=self._rest.end) if self._rest else survey
            self.notes = (*self.notes, *self._layout.notes, *surveyor.notes)
        return self.surveyed

    def stated_count(self) -> int:
        """The offset after the last record."""
        return self.survey().end

    def batches(self, offset: int) -> Iterator[RawBatch]:
        """Yields consecutive batches to the file's end. The first may begin before ``offset``."""
        survey = self.survey()
        for block in self._blocks():
            if block.cells.end > offset:
                yield from typed_batches(
                    block, survey, self.file.name, self.log_time_us, self.limits
                )
        if self._rest:
            yield self._rest

    @cached_property
    def _layout(self) -> Layout:
        return read_layout(self.file, self.rules.options)

    def _blocks(self) -> Iterator[Block]:
        layout, end, value = self._layout, 0, b""
        parser = RowParser(layout, self.limits)
        with ByteStream(self.file) as stream:
            try:
                for block in parser.blocks(utf8_blocks(stream, BLOCK_BYTES, layout.encoding)):
                    if stream.broken and parser.is_at_end:
                        value = block.take_last_row()[: self.limits.prefix_bytes_max]
                    block.cells, end = data_rows(block.cells), block.cells.end
                    yield block
                broken = stream.broken or layout.problem
            except pa.ArrowInvalid as error:
                broken = str(error)
        if broken:
            self._rest = damaged_rest(self.file.name, end, broken, value)
        if parser.is_windows and WINDOWS_NOTE not in self.notes:
            self.notes += (WINDOWS_NOTE,)


def typed_batches(
    block: Block, survey: Survey, name: str, log_time_us: int, limits: ReadLimits
) -> Iterator[RawBatch]:
    """Converts the cells of a block, and splits it into batches that fit the limits of a read."""
    cells, reasons, refused = block.cells, block.refused, []
    if survey.totals >= 0:
        cells = cells.where(~np.isin(cells.offsets, [survey.totals, *survey.subtotals]))
    if survey.is_doubtful and cells.begin <= survey.totals < cells.end:
        advice = "use totals=yes to leave it out, or totals=no to keep it"
        reasons[survey.totals] = f"the last row may have totals; {advice}"
    for offset, reason in sorted(reasons.items()):
        line, text = block.rows[offset]
        if text.strip():
            prefix = text[: limits.prefix_bytes_max]
            refused.append(
                Quarantined(offset, f"line {line} of {name}: {reason}", prefix, len(text))
            )
    columns = {
        column: read_column(cells.records[column].combine_chunks(), form_named(form))
        for column, form in zip(cells.records.column_names, survey.forms, strict=True)
        if form
    }
    table = with_json_columns(pa.record_batch(columns))
    rows, begin = limits.rows_per_read(len(block.text), len(cells.offsets)), cells.begin
    for first in range(0, max(len(cells.offsets), 1), rows):
        offsets = cells.offsets[first : first + rows]
        end = int(offsets[-1]) + 1 if first + rows < len(cells.offsets) else cells.end
        entries = tuple(entry for entry in refused if begin <= entry.offset < end)
        times = np.full(len(offsets), log_time_us, np.int64)
        if end > begin:
            yield RawBatch(
                begin, end, table.slice(first, rows), offsets, times, quarantined=entries
            )
        begin = end
