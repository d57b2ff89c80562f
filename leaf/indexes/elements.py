"""Indexes of lists: find the lists that contain an element.

The elements go into an ordinary index, in which a row can have several values
(`leaf/indexes/entries.py`). It supports ``has`` and ``has any``; ``has all`` is split into several
``has``. Lists of strings, integers and booleans are indexed; lists of floats, times and objects are
not.
"""

from collections.abc import Sequence
from typing import Final

import pyarrow as pa

from leaf.indexes.base import Candidates, ColumnIndex, Scalar
from leaf.indexes.entries import Checked
from leaf.indexes.row_sets import union


class ElementIndex:
    """Uses an index of elements as the index of a column of lists. Implements ColumnIndex."""

    kind: Final = "elements"

    def __init__(self, elements: ColumnIndex) -> None:
        self.path: Final = elements.path
        self._elements = elements

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """The rows that may meet a condition; None if this index does not support it.

        One list may contain several of the values, so the counts of the values can't be added.
        """
        if operator not in {"has", "has any"}:
            return None
        answers = [self._elements.find("=", [value]) for value in set(values)]
        found = [answer for answer in answers if answer is not None]
        if len(found) < len(answers):
            return None
        count = sum(answer.count for answer in found)
        return Candidates(
            self.path,
            count,
            all(answer.exact for answer in found) and count == max(a.count for a in found),
            sum(answer.unread for answer in found),
            lambda: union([answer.rows() for answer in found]),
        )

    def check(self, column: pa.Array) -> Checked:
        """Verifies every index entry against the column's values. Raises AlderError(CORRUPT)."""
        return self._elements.check(column)
