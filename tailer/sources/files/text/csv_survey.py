"""The first pass over a text table, which chooses the types of its columns and finds its totals.

It sees all rows, so a column has the same type in all batches.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

import numpy as np
import orjson
import pyarrow.compute as pc

from alder.catalog.conventions import HEADER
from alder.common_errors import invalid
from tailer.sources.files.text.column_readings import Readings, Rules
from tailer.sources.files.text.csv_cells import Block
from tailer.sources.files.text.table_layout import Layout
from tailer.sources.files.text.totals import find_subtotals, totals_label
from tailer.sources.files.text.value_forms import TEXT
from tailer.sources.model import RawBatch

_SUBTOTALS_MAX: Final = 10_000
"""The catalog stores their offsets."""


class Survey(NamedTuple):
    """All that the second pass needs from the first, which may depend on the collection.

    ``forms`` names the format of each column, and is empty for one without name and values.
    ``totals`` is the offset of a last row that is not data, which goes to quarantine if
    ``is_doubtful``. ``subtotals`` has those of the other sums. ``end`` is the offset after the last
    row.
    """

    forms: list[str]
    end: int
    totals: int = -1
    is_doubtful: bool = False
    subtotals: Sequence[int] = ()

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
        self._subtotals: Sequence[int] = ()

    def add(self, block: Block) -> None:
        """Takes the next rows into account."""
        cells, self._end = block.cells, block.cells.end
        if not len(cells.offsets):
            return
        self.keep_last_row()
        self._block, last = block, int(cells.offsets[-1])
        if (totals := self._rules.options.totals) is None:
            self.label = totals_label(cells.records.slice(len(cells.offsets) - 1).to_pylist()[0])
        else:
            self.label = "totals" if totals else None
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
        is_totals = self._last is not None and self._find_totals(self._last, read_again)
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
        self._check_header(readings)
        self._rules.conventions.add(readings.decisions)
        self.notes = readings.notes
        if is_totals:
            self.notes.append(
                "the last row has totals, and was left out; to keep it, use totals=no"
            )
        if self._subtotals:
            self.notes.append(f"{len(self._subtotals):,} rows of subtotals were left out too")
        forms = [
            "" if name in self._layout.unnamed and not self._columns[name].first else form.name
            for name, form in readings.forms.items()
        ]
        if self._last is None:
            return Survey(forms, self._end)
        return Survey(forms, self._end, self._last.begin, not is_totals, self._subtotals)

    def _examine(self, cells: RawBatch) -> None:
        for name, column in self._columns.items():
            for chunk in cells.records[name].chunks:
                column.add(chunk)
            if column.example:
                self._examples.setdefault(name, self._block)

    def _find_totals(self, last: RawBatch, read_again: Callable[[], Iterable[Block]]) -> bool:
        """True if the last row has totals. Examines the table again without its subtotals."""
        above = (block.cells.before(last.begin) for block in read_again())
        subtotals = find_subtotals(last.records.to_pylist()[0], above, self.readings().forms)
        if subtotals and len(subtotals) > _SUBTOTALS_MAX:
            raise invalid(
                f"{self._name} has over {_SUBTOTALS_MAX:,} rows of subtotals; remove them"
            )
        if subtotals:
            self._subtotals, self._examples = subtotals, {}
            self._columns = {name: self._rules.new_column(name) for name in self._columns}
            for self._block in read_again():
                cells = self._block.cells.before(last.begin)
                self._examine(cells.where(~np.isin(cells.offsets, subtotals)))
        return subtotals is not None or bool(self._rules.options.totals)

    def _check_header(self, readings: Readings) -> None:
        """Above text alone, only the earlier files of a collection can show a missing header."""
        names, earlier = self._layout.names, self._rules.conventions.decisions
        if not names or self._layout.unnamed.issuperset(names):
            return
        prefix = f"header of {len(names)}="
        own = [prefix + name.lower() for name in names]
        is_declared = self._rules.options.header or HEADER in earlier
        is_text = all(form is TEXT for form in readings.forms.values())
        is_new = earlier.isdisjoint(own) and any(one.startswith(prefix) for one in earlier)
        if is_text and is_new and not is_declared:
            raise invalid(
                f"the first row of {self._name} is ambiguous, since it has only text, and none of "
                f"the column names of earlier files; add these, or use the option {HEADER}"
            )
        readings.decisions |= {own[0], own[-1]}
