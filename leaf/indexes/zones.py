"""Uses a column's zone map (the minimum and maximum of each page) as an index.

Every column has a zone map. For ``=``, ``in``, ranges and ``prefix``, a lookup returns the pages
that may contain a matching value. For ``null`` and ``not null``, a lookup returns the pages that
have matching rows; the result is exact if all rows of these pages match.

Zone maps are part of the column's metadata (`leaf/format/zonemap.py`), so a lookup reads nothing
from disk. They help if rows that are stored together have similar values, as is usual for times.
Source: Moerkotte, "Small Materialized Aggregates" (VLDB 1998).
"""

from collections.abc import Sequence
from functools import cached_property, reduce
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from leaf.format.segment_meta import ColumnMeta
from leaf.format.zonemap import may_hold, zone_of
from leaf.indexes.base import Candidates, Scalar
from leaf.indexes.entries import Checked
from leaf.indexes.row_sets import of_ranges

PATH: Final = "zone map"
KIND: Final = "zones"
_NULL: Final = "null"
_NOT_NULL: Final = "not null"
_COMPARISONS: Final = frozenset({"=", "in", "<", "<=", ">", ">=", "prefix"})
Pages = NDArray[np.bool_]


class ZoneMap:
    """The zone map of one column. Implements ColumnIndex."""

    kind: Final = KIND
    path: Final = PATH

    def __init__(self, meta: ColumnMeta, rows: int) -> None:
        self._meta = meta
        self._rows = rows

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """Looks up the rows that may meet a condition; None if the condition is not supported."""
        if operator == _NULL:
            return self._chosen(self._nulls > 0, self._nulls == self._sizes)
        if operator == _NOT_NULL:
            return self._chosen(self._nulls < self._sizes, self._nulls == 0)
        if operator not in _COMPARISONS:
            return None
        operator = "=" if operator == "in" else operator
        pages = reduce(np.logical_or, [self._may_hold(operator, value) for value in values])
        return self._chosen(pages, np.zeros_like(pages))

    def check(self, column: pa.Array) -> Checked:
        """Verifies every zone map entry against the column's values. Raises AlderError(CORRUPT)."""
        for page, zone in enumerate(self._meta.zones):
            real = zone_of(column.slice(page * self._meta.zone_rows, self._meta.zone_rows))
            known = [bound for bound in (real.low, real.high) if bound is not None]
            if (zone.rows, zone.nulls) != (real.rows, real.nulls):
                return Checked(page, f"the zone of page {page} has the wrong row or null count")
            if zone.low is not None and not (
                known and all(may_hold(zone, "=", bound) for bound in known)
            ):
                return Checked(page, f"the zone of page {page} is too narrow")
        return Checked(2 * len(self._meta.zones))

    @cached_property
    def _nulls(self) -> NDArray[np.int64]:
        return np.asarray([zone.nulls for zone in self._meta.zones], dtype=np.int64)

    @cached_property
    def _sizes(self) -> NDArray[np.int64]:
        return np.asarray([zone.rows for zone in self._meta.zones], dtype=np.int64)

    @cached_property
    def _integers(self) -> NDArray[np.int64] | None:
        """The minimum and maximum of each page, as an int64 array.

        It is None if any page with non-null values lacks integer bounds.
        """
        bounds = self._bounds(int)
        return None if bounds is None else bounds.astype(np.int64)

    @cached_property
    def _floats(self) -> NDArray[np.float64] | None:
        """The minimum and maximum of each page, as a float64 array.

        It is None if any page with non-null values lacks float bounds.
        """
        bounds = self._bounds(float)
        return None if bounds is None else bounds.astype(np.float64)

    def _bounds(self, kind: type) -> NDArray[np.generic] | None:
        filled = [zone for zone in self._meta.zones if not zone.empty]
        pairs = [(zone.low, zone.high) for zone in filled]
        if not all(type(low) is kind and type(high) is kind for low, high in pairs):
            return None
        bounds: NDArray[np.generic] = np.zeros((2, len(self._meta.zones)), dtype=kind)
        bounds[:, self._nulls < self._sizes] = np.asarray(pairs, dtype=kind).reshape(-1, 2).T
        return bounds

    def _may_hold(self, operator: str, value: Scalar) -> Pages:
        """The pages that may contain a value for which the comparison is true."""
        bounds = self._integers if type(value) is int else self._floats
        if bounds is None or isinstance(value, str):
            zones = self._meta.zones
            return np.asarray([may_hold(zone, operator, value) for zone in zones], dtype=bool)
        lows, highs = bounds
        there: Pages = self._nulls < self._sizes
        if operator not in {">", ">="}:
            there &= lows <= value
        if operator not in {"<", "<="}:
            there &= highs >= value
        return there

    def _chosen(self, pages: Pages, sure: Pages) -> Candidates:
        """Builds a lookup result from all rows of the pages that the mask ``pages`` selects.

        The mask ``sure`` marks the pages in which every row is known to match. The result is exact
        if ``sure`` covers all selected pages.
        """
        begins = np.flatnonzero(pages) * self._meta.zone_rows
        found = of_ranges(begins, np.minimum(begins + self._meta.zone_rows, self._rows))
        return Candidates(PATH, found.count, bool(sure[pages].all()), 0, lambda: found)
