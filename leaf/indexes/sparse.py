"""Uses the entries of a sparse column as an index: only the rows with a value can match."""

from collections.abc import Callable, Sequence
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.sql import text_search
from leaf.format.segment_meta import Index
from leaf.indexes.base import Candidates, Scalar
from leaf.indexes.entries import Checked
from leaf.indexes.row_sets import of_numbers

PATH: Final = "sparse values"


class SparseIndex:
    """The rows in which a sparse column has a value. Implements ColumnIndex."""

    kind: Final = Index.TERMS.value
    path: Final = PATH

    def __init__(self, count: int, rows: Callable[[], NDArray[np.int64]]) -> None:
        self._count = count
        self._rows = rows

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """The rows with a value; None for conditions that are decided in other ways."""
        if operator in {"null", text_search.OPERATOR}:
            return None
        rows = self._rows
        exact = operator == "not null"
        return Candidates(PATH, self._count, exact, 0, lambda: of_numbers(rows().astype(np.uint32)))

    def check(self, column: pa.Array) -> Checked:
        """Counts the entries. The column is made from them, so they can't differ."""
        return Checked(self._count)
