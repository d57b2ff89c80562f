"""Recognizes the rows of a text table that add up other rows, and are therefore not data."""

import math
import re
from collections.abc import Iterable, Mapping
from functools import reduce
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.sources.files.text.table_header import is_value
from tailer.sources.files.text.value_forms import FORMS, Form, read_column
from tailer.sources.model import RawBatch

_WORDS: Final = (
    "(?:grand |sub-?)?totals?|sum|(?:gesamt|zwischen)?summe|(?:ins)?gesamt|somme|totale|suma"
)
_TOTAL: Final = re.compile(f"(?:{_WORDS}) *:?", re.IGNORECASE)
_SUBTOTAL: Final = rf"(?i)(?:^| )(?:{_WORDS})(?:$|[ :])"
"""A spreadsheet labels the sums of a group with its name, as in ``North Total``."""
type Row = Mapping[str, str | None]


def totals_label(row: Row) -> str | None:
    """Returns a word such as Total, or "" if the row has only numbers after an empty cell."""
    cells = [(cell or "").strip() for cell in row.values()]
    filled = [cell for cell in cells if cell]
    if any(map(is_value, filled)) and _TOTAL.fullmatch(filled[0]):
        return filled[0]
    return "" if not cells[0] and all(map(is_value, filled)) else None


def find_subtotals(
    last: Row, above: Iterable[RawBatch], forms: Mapping[str, Form]
) -> list[int] | None:
    """The offsets of the subtotals above a last row of sums; None if it has no sums.

    With a label, the sum of one column is enough, because others may have averages.
    """
    names = [name for name, form in forms.items() if form.kind == "number" and last[name]]
    has_label, subtotals = bool(totals_label(last)), []
    # The sums of the columns, followed by the number of rows.
    closed, group = np.zeros(len(names) + 1), np.zeros(len(names) + 1)
    for cells in above if names else ():
        table, begin = cells.records, 0
        columns = [read_column(table[name].combine_chunks(), forms[name]) for name in names]
        floats = [column.cast(pa.float64(), safe=False).fill_null(0) for column in columns]
        numbers = np.column_stack([*floats, np.ones(len(table))])
        labels = (pc.match_substring_regex(column, _SUBTOTAL) for column in table.columns)
        labelled = np.flatnonzero(reduce(pc.or_kleene, labels).fill_null(False))
        for at, row in zip(labelled.tolist(), table.take(labelled).to_pylist(), strict=True):
            group, begin = group + numbers[begin:at].sum(axis=0), at
            if _has_sums(row, names, group, needs_all=group[-1] < 2):
                subtotals.append(int(cells.offsets[at]))
                closed, group, begin = closed + group, group * 0, at + 1
        group = group + numbers[begin:].sum(axis=0)
    total = closed + group
    if not has_label and total[-1] <= 2:
        return None
    # The last row may also be the subtotal of the last group.
    sums = (total, group) if has_label else (total,)
    return subtotals if any(_has_sums(last, names, one, not has_label) for one in sums) else None


def _has_sums(row: Row, names: list[str], sums: np.ndarray, needs_all: bool) -> bool:
    stated = {name: sums[at] for at, name in enumerate(names) if row[name] and sums[-1]}
    are_sums = [_may_mean((row[name] or "").strip(), number) for name, number in stated.items()]
    return all(are_sums) and any(stated.values()) if needs_all else any(are_sums)


def _may_mean(text: str, number: float) -> bool:
    """A total may have a thousands separator or a fraction that no value above it has."""
    forms = (form for form in FORMS if form.kind == "number" and re.fullmatch(form.pattern, text))
    values = (form.read(pa.array([text]))[0].as_py() for form in forms)
    return any(math.isclose(value, number, rel_tol=1e-9, abs_tol=0.005) for value in values)
