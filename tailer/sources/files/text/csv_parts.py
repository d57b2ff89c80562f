"""Reads a CSV table that is still being written, one part at a time.

The first part decides the layout. The column types follow from all rows so far, so the last rows
are read as they would be in a file, while earlier rows may have got a narrower type.
"""

import codecs
from collections.abc import Iterator

from tailer.sources.files.storage import MemoryText
from tailer.sources.files.text.column_readings import Rules
from tailer.sources.files.text.csv import typed_batches
from tailer.sources.files.text.csv_cells import BLOCK_BYTES, Block, RowParser, data_rows
from tailer.sources.files.text.csv_survey import Survey, Surveyor
from tailer.sources.files.text.table_layout import read_layout
from tailer.sources.files.text_encoding import WINDOWS_NOTE
from tailer.sources.model import RawBatch, ReadLimits


class CsvParts:
    """Reads the rows of a growing table. ``head`` has its first lines, with at least one row."""

    def __init__(self, name: str, head: bytes, limits: ReadLimits, rules: Rules) -> None:
        layout = read_layout(MemoryText(name, head), rules.options)
        self.notes = layout.notes
        self.has_columns = bool(layout.names)
        self._name = name
        self._limits = limits
        self._encoding = layout.encoding or "utf-8"
        self._surveyor = Surveyor(name, layout, rules)
        self._first_pass = RowParser(layout, limits)
        self._second_pass = RowParser(layout, limits)
        self._forms: dict[str, str] = {}
        self._surveyed_bytes = self._rows_read = 0

    def read(self, text: memoryview, is_last: bool) -> tuple[int, Iterator[RawBatch]]:
        """Returns how many bytes of ``text`` can be read now, and their rows.

        The next call's text must begin with the remaining bytes. Rows wait while a later row may
        settle what they mean. Raises AlderError(INVALID_ARGUMENT) if none has by the end.
        """
        surveyor, begin = self._surveyor, self._surveyed_bytes
        end = self._surveyed_bytes = (
            len(text) if is_last else self._first_pass.rows_end(text, begin)
        )
        for block in self._blocks(self._first_pass, text[begin:end]):
            surveyor.add(block)
        if not surveyor.label:
            surveyor.keep_last_row()
        readings = surveyor.readings()
        if not is_last and (readings.ambiguous or surveyor.label):
            for name in readings.ambiguous:
                self._note(
                    f"column {name!r} is ambiguous, so rows wait for a value that settles it; to "
                    "send them at once, use --dates or --decimal"
                )
            return 0, iter(())
        survey = surveyor.result(read_again=tuple)
        self._note(*surveyor.notes, *[WINDOWS_NOTE] if self._first_pass.is_windows else ())
        for name, form in readings.forms.items():
            if form.kind == "text" != self._forms.get(name, "text"):
                self._note(
                    f"column {name!r} is text from row {self._rows_read + 1:,} on; to read all of "
                    f"it as text, use --type {name}=text"
                )
        self._forms = {name: form.kind for name, form in readings.forms.items()}
        self._surveyed_bytes, self._rows_read = 0, survey.end
        return end, self._batches(text[:end], survey)

    def _batches(self, text: memoryview, survey: Survey) -> Iterator[RawBatch]:
        for block in self._blocks(self._second_pass, text):
            yield from typed_batches(block, survey, self._name, 0, self._limits)

    def _blocks(self, parser: RowParser, text: memoryview) -> Iterator[Block]:
        pieces = (bytes(text[at : at + BLOCK_BYTES]) for at in range(0, len(text), BLOCK_BYTES))
        decoded = codecs.iterdecode(pieces, self._encoding, "surrogateescape")
        for block in parser.blocks(piece.encode(errors="surrogateescape") for piece in decoded):
            block.cells = data_rows(block.cells)
            yield block

    def _note(self, *notes: str) -> None:
        self.notes = tuple(dict.fromkeys((*self.notes, *notes)))
