"""Uses a column's zone map (the minimum and maximum of each page) as an index.

Every column has a zone map. For ``=``, ``in``, ranges, ``prefix``, ``null`` and ``not null``, a
lookup returns the pages that may have a matching row. The result is exact if the zone map shows
that all rows of these pages match.

Zone maps are part of the column's metadata (`leaf/format/zonemap.py`), so a lookup reads nothing
from disk. They help if rows that are stored together have similar values, as is usual for times.
Source: Moerkotte, "Small Materialized Aggregates" (VLDB 1998).
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import compress
from typing import Any, Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from leaf.format.segment_meta import ColumnMeta
from leaf.format.zonemap import STRING_CHARACTERS, may_hold, zone_of
from leaf.indexes.base import Candidates, Scalar
from leaf.indexes.entries import Checked
from leaf.indexes.row_sets import RowSet, no_rows, of_ranges
from leaf.indexes.search_values import SearchValues

PATH: Final = "zone map"
KIND: Final = "zones"
_NULL: Final = "null"
_NOT_NULL: Final = "not null"
_EQUALITIES: Final = frozenset({"=", "in"})
_RANGES: Final = {"<": np.less, "<=": np.less_equal, ">": np.greater, ">=": np.greater_equal}
_OPERATORS: Final = frozenset({*_EQUALITIES, *_RANGES, "prefix", _NULL, _NOT_NULL})
_BOUND_TYPES: Final = {int: np.int64, float: np.float64, str: object}
_LAST_CHARACTERS: Final = "\U0010ffff" * STRING_CHARACTERS
_NOTHING: Final = Candidates(PATH, 0, True, 0, no_rows)
Pages = NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class _Bounds:
    """The minimum and maximum of those ``pages`` that have them, of which there is at least one.

    ``complete`` means that all other pages have only nulls. ``outer`` is the range that contains
    the ranges of all these pages. ``inner`` is the range that they all contain; it may be empty.
    """

    pages: Pages
    lows: NDArray[Any]
    highs: NDArray[Any]
    complete: bool
    outer: tuple[Any, Any]
    inner: tuple[Any, Any]


class ZoneMap:
    """The zone map of one column. Implements ColumnIndex."""

    kind: Final = KIND
    path: Final = PATH

    def __init__(self, meta: ColumnMeta, rows: int) -> None:
        self._meta = meta
        self._rows = rows

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """Looks up the rows that may meet a condition; None if the condition is not supported."""
        if operator not in _OPERATORS:
            return None
        wanted = SearchValues.of(values)
        if operator in _EQUALITIES and (bounds := self._bounds_for(wanted)) and bounds.complete:
            # Most segments are decided here: by the first test if the column follows the order of
            # the rows, by the second if it is random.
            least, greatest = wanted.truncated.item(0), wanted.truncated.item(-1)
            if greatest < bounds.outer[0] or least > bounds.outer[1]:
                return _NOTHING
            low, high = bounds.inner
            if low < high and low <= least <= high:
                return self._all_with_values
        elif operator in _RANGES and (bounds := self._bounds_for(wanted)) and bounds.complete:
            value, (low, high) = wanted.truncated.item(0), bounds.outer
            if not low <= value <= high:
                return self._all_matching if (value < low) == (operator[0] == ">") else _NOTHING
        return self._chosen(*self.matches(operator, wanted))

    def matches(self, operator: str, values: Sequence[Scalar]) -> tuple[Pages, Pages]:
        """Returns the masks of the zones in which any row may match, and in which all rows do.

        The operator must be one for which :meth:`find` has a result.
        """
        if operator == _NULL:
            return self._nulls > 0, self._nulls == self._sizes
        possible = self._nulls < self._sizes
        if operator == _NOT_NULL:
            return possible, self._nulls == 0
        sure, wanted = np.zeros_like(possible), SearchValues.of(values)
        if bounds := self._bounds_for(wanted):
            possible[bounds.pages], sure[bounds.pages] = _compared(bounds, operator, wanted)
        return possible, sure & (self._nulls == 0)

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
    def _bounds(self) -> _Bounds | None:
        zones = self._meta.zones
        known = [zone.low is not None and zone.high is not None for zone in zones]
        lows: list[Any] = [zone.low for zone in compress(zones, known)]
        highs: list[Any] = [zone.high for zone in compress(zones, known)]
        kinds = {*map(type, lows), *map(type, highs)}
        kind = _BOUND_TYPES.get(kinds.pop()) if len(kinds) == 1 else None
        if kind is None:
            return None
        return _Bounds(
            np.asarray(known),
            np.asarray(lows, dtype=kind),
            np.asarray(highs, dtype=kind),
            all(known) or all(has or zone.empty for has, zone in zip(known, zones, strict=True)),
            (min(lows), max(highs)),
            (max(lows), min(highs)),
        )

    def _bounds_for(self, wanted: SearchValues) -> _Bounds | None:
        """The bounds, if the column has any that can be compared with these values."""
        bounds = self._bounds
        if bounds is None or isinstance(bounds.outer[0], str) != isinstance(wanted[0], str):
            return None
        return bounds

    @cached_property
    def _all_with_values(self) -> Candidates:
        pages = self._nulls < self._sizes
        return self._chosen(pages, np.zeros_like(pages))

    @cached_property
    def _all_matching(self) -> Candidates:
        return self._chosen(self._nulls < self._sizes, self._nulls == 0)

    def _chosen(self, pages: Pages, sure: Pages) -> Candidates:
        """Builds a lookup result from all rows of the pages that the mask ``pages`` selects.

        The mask ``sure`` marks the pages in which every row is known to match. The result is exact
        if ``sure`` covers all selected pages.
        """
        # A result that referred to ``self`` would form a reference cycle when it is cached.
        zone_rows, total = self._meta.zone_rows, self._rows

        def rows() -> RowSet:
            begins = np.flatnonzero(pages) * zone_rows
            return of_ranges(begins, np.minimum(begins + zone_rows, total))

        return Candidates(PATH, int(self._sizes[pages].sum()), bool(sure[pages].all()), 0, rows)


def _compared(bounds: _Bounds, operator: str, wanted: SearchValues) -> tuple[Pages, Pages | bool]:
    """For each page with bounds: whether any of its values may match, and whether all of them do.

    A string that is shorter than the truncation length compares with a truncated bound in the same
    way as with the whole one. For a longer string, equal prefixes decide nothing.
    """
    lows, highs, values = bounds.lows, bounds.highs, wanted.truncated
    value, first = values[:1], values.item(0)
    whole = not isinstance(first, str) or len(first) < STRING_CHARACTERS
    if operator in _EQUALITIES:
        possible = values.searchsorted(lows, "left") < values.searchsorted(highs, "right")
        return possible, whole and (lows == value) & (highs == value)
    if operator == "prefix":
        if not isinstance(first, str):
            return np.ones(len(lows), dtype=bool), False
        return (lows <= np.asarray([first + _LAST_CHARACTERS], object)) & (highs >= value), False
    near, far = (lows, highs) if operator[0] == "<" else (highs, lows)
    if whole:
        return _RANGES[operator](near, value), _RANGES[operator](far, value)
    return _RANGES[operator[0] + "="](near, value), _RANGES[operator[0]](far, value)
