"""The first pass over a text table, which chooses the types of its columns and finds its totals.

It sees all rows, so a column has the same type in all batches.
"""

import math
import re
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.common_errors import invalid
from tailer.sources.files.text.column_readings import Readings, Rules
from tailer.sources.files.text.csv_cells import Block
from tailer.sources.files.text.table_header import is_value
from tailer.sources.files.text.table_layout import Layout
from tailer.sources.files.text.value_forms import FORMS, read_column
from tailer.sources.model import RawBatch

_TOTAL: Final = re.compile(
    "(?:(?:grand |sub)?totals?|sum|(?:gesamt)?summe|(?:ins)?gesamt|somme|totale|suma) *:?",
    re.IGNORECASE,
)


class Survey(NamedTuple):
    """All that the second pass needs from the first, which may depend on the collection.

    ``forms`` names the format of each column, and is empty for one without name and values.
    ``totals`` is the offset of a last row that is not data, which goes to quarantine if
    ``is_doubtful``. ``end`` is the offset after the last row.
    """

    forms: list[str]
    end: int
    totals: int = -1
    is_doubtful: bool = False

    @classmethod
    def parse(cls, text: str) -> Survey:
        """The inverse of :meth:`text`."""
        return cls(*orjson.loads(text))

    def text(self) -> str:
        """The form that the catalog stores."""
        return orjson.dumps(tuple(self)).decode()


class Surveyor:
    """Examines the blocks of the table in the file ``name``."""

    def __init__(self, name: str, layout: Layout, rules: Rules) -> None:
        self.notes: list[str] = []
        self.label: str | None = None
        """The first cell of the last row so far, if that row may have totals."""
        self._name = name
        self._layout = layout
        self._rules = rules
        self._columns = {name: rules.new_column(name) for name in layout.names}
        self._examples: dict[str, Block] = {}
        self._last: RawBatch | None = None
        """That row, which must not influence the types yet."""
        self._block: Block
        self._end = 0

    def add(self, block: Block) -> None:
        """Takes the next rows into account."""
        cells, self._end = block.cells, block.cells.end
        if not len(cells.offsets):
            return
        self.keep_last_row()
        self._block, last = block, int(cells.offsets[-1])
        self.label = self._totals_label(cells.records.slice(len(cells.offsets) - 1))
        if self.label is not None:
            cells, self._last = cells.before(last), cells.since(last)
        self._examine(cells)

    def keep_last_row(self) -> None:
        """Takes a row that may have had totals for data."""
        if self._last is not None:
            self._examine(self._last)
        self._last = self.label = None

    def readings(self) -> Readings:
        """The formats that fit the rows so far."""
        return self._rules.choose(self._columns, self._layout.delimiter)

    def result(self, read_again: Callable[[], Iterable[Block]]) -> Survey:
        """Decides by the rows so far. Raises AlderError(INVALID_ARGUMENT) if they are ambiguous."""
        readings = self.readings()
        is_totals = self._last is not None and (
            self._rules.options.totals or self._has_sums(self._last, read_again(), readings)
        )
        if self.label == "" and not is_totals:
            self.keep_last_row()
            readings = self.readings()
        for name, options in () if self._rules.may_guess else readings.ambiguous.items():
            block, example = self._examples[name], self._columns[name].example
            row = pc.index(pc.ascii_trim(block.cells.records[name], " "), example).as_py()
            line, _ = block.rows[block.cells.offsets[row]]
            raise invalid(
                f"line {line} of {self._name}: {example} in column {name!r} is ambiguous, and "
                f"neither other values nor earlier files settle it; use the option {options}"
            )
        self._rules.conventions.add(readings.decisions)
        self.notes = readings.notes
        if is_totals:
            self.notes.append(
                "the last row has totals, and was left out; to keep it, use totals=no"
            )
        forms = [
            "" if name in self._layout.unnamed and not self._columns[name].first else form.name
            for name, form in readings.forms.items()
        ]
        if self._last is None:
            return Survey(forms, self._end)
        return Survey(forms, self._end, self._last.begin, is_doubtful=not is_totals)

    def _examine(self, cells: RawBatch) -> None:
        for name, column in self._columns.items():
            for chunk in cells.records[name].chunks:
                column.add(chunk)
            if column.example:
                self._examples.setdefault(name, self._block)

    def _totals_label(self, row: pa.Table) -> str | None:
        """Returns a word such as Total, or "" if the row has only numbers after an empty cell."""
        if self._rules.options.totals is not None:
            return "totals" if self._rules.options.totals else None
        cells = [(column[0].as_py() or "").strip() for column in row.columns]
        filled = [cell for cell in cells if cell]
        if any(map(is_value, filled)) and _TOTAL.fullmatch(filled[0]):
            return filled[0]
        return "" if not cells[0] and all(map(is_value, filled)) else None

    def _has_sums(self, last: RawBatch, blocks: Iterable[Block], readings: Readings) -> bool:
        """True if the last row has the sum of a column, or without a label, only such sums."""
        forms = {name: form for name, form in readings.forms.items() if form.kind == "number"}
        sums = {name: 0.0 for name in forms if last.records[name][0].as_py()}
        rows = 0
        for block in blocks if sums else ():
            above = block.cells.before(last.begin).records
            rows += len(above)
            for name in sums:
                numbers = read_column(above[name].combine_chunks(), forms[name])
                sums[name] += pc.sum(numbers.cast(pa.float64(), safe=False), min_count=0).as_py()
        are_sums = [rows and _may_mean(last.records[name][0].as_py(), sums[name]) for name in sums]
        return any(are_sums) if self.label else rows > 2 and all(are_sums) and any(sums.values())


def _may_mean(text: str, number: float) -> bool:
    """A total may have a thousands separator or a fraction that no value above it has."""
    cells = pa.array([text.strip()])
    forms = (form for form in FORMS if form.kind == "number")
    values = (form.read(cells)[0] for form in forms if re.fullmatch(form.pattern, text.strip()))
    return any(math.isclose(value.as_py(), number, rel_tol=1e-9, abs_tol=0.005) for value in values)
