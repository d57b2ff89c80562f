"""Uses a column's zone map (the minimum and maximum of each page) as an index.

Every column has a zone map. For ``=``, ``in``, ranges, ``prefix``, ``null`` and ``not null``, a
lookup returns the pages that may have a matching row. The result is exact if the zone map shows
that all rows of these pages match.

A zone map is one small block (`leaf/format/zonemap.py`), which is read only if the bounds of the
whole column don't decide. It helps if rows that are stored together have similar values, as is
usual for times.
Source: Moerkotte, "Small Materialized Aggregates" (VLDB 1998).
"""

from collections.abc import Callable, Sequence
from functools import cached_property, partial
from typing import Any, Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from leaf.format.segment_meta import ColumnMeta
from leaf.format.zonemap import STRING_CHARACTERS, Zone, Zones, joined_zone, may_hold, zone_of
from leaf.indexes.base import Candidates, Scalar
from leaf.indexes.entries import Checked
from leaf.indexes.row_sets import RowSet, all_rows, no_rows, of_ranges
from leaf.indexes.search_values import SearchValues

PATH: Final = "zone map"
KIND: Final = "zones"
_NULL: Final = "null"
_NOT_NULL: Final = "not null"
_EQUALITIES: Final = frozenset({"=", "in"})
_RANGES: Final = {"<": np.less, "<=": np.less_equal, ">": np.greater, ">=": np.greater_equal}
OPERATORS: Final = frozenset({*_EQUALITIES, *_RANGES, "prefix", _NULL, _NOT_NULL})
_LAST_CHARACTERS: Final = "\U0010ffff" * STRING_CHARACTERS
_NOTHING: Final = Candidates(PATH, 0, True, 0, no_rows)
Pages = NDArray[np.bool_]


class ZoneMap:
    """The zone map of one column. Implements ColumnIndex."""

    kind: Final = KIND
    path: Final = PATH

    def __init__(self, meta: ColumnMeta, zones: Callable[[], Zones]) -> None:
        """``zones`` reads the entries, and may raise AlderError(CORRUPT)."""
        self._meta = meta
        self._zones = zones

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """Looks up the rows that may meet a condition; None if the condition is not supported."""
        if operator not in OPERATORS:
            return None
        wanted, bounds = SearchValues.of(values), self._meta.bounds
        if not bounds.nulls and operator in (_NULL, _NOT_NULL):
            return _NOTHING if operator == _NULL else self._all_matching
        possible_in_all = outcome(bounds, self._meta.common, operator, wanted)
        if possible_in_all is False:
            return _NOTHING
        if possible_in_all and operator in _EQUALITIES:
            return self._all_with_values
        if possible_in_all and not bounds.nulls:
            return self._all_matching
        possible, sure = matches(self._zones(), operator, wanted)
        return self._chosen(possible, bool(sure[possible].all()))

    def check(self, column: pa.Array) -> Checked:
        """Verifies every zone map entry against the column's values. Raises AlderError(CORRUPT)."""
        meta, zones = self._meta, list(self._zones())
        for page, zone in enumerate(zones):
            real = zone_of(column.slice(page * meta.zone_rows, meta.zone_rows))
            known = [bound for bound in (real.low, real.high) if bound is not None]
            if (zone.rows, zone.nulls) != (real.rows, real.nulls):
                return Checked(page, f"the zone of page {page} has the wrong row or null count")
            if zone.low is not None and not (
                known and all(may_hold(zone, "=", bound) for bound in known)
            ):
                return Checked(page, f"the zone of page {page} is too narrow")
        if joined_zone(zones) != meta.bounds:
            return Checked(len(zones), "the bounds of the column do not match its zone map")
        return Checked(2 * len(zones))

    @cached_property
    def _all_with_values(self) -> Candidates:
        meta = self._meta
        zones = -(-meta.rows // meta.zone_rows)
        gaps = np.frombuffer(meta.gaps.to_bytes(-(-zones // 8), "little"), np.uint8)
        return self._chosen(np.unpackbits(gaps, count=zones, bitorder="little") == 0, False)

    @cached_property
    def _all_matching(self) -> Candidates:
        """The result if all rows have a value, and it matches."""
        return Candidates(PATH, self._meta.rows, True, 0, partial(all_rows, self._meta.rows))

    def _chosen(self, zones: Pages, exact: bool) -> Candidates:
        """Builds a lookup result from all rows of the zones that a mask selects."""
        # A result that referred to ``self`` would form a reference cycle when it is cached.
        zone_rows, total = self._meta.zone_rows, self._meta.rows

        def rows() -> RowSet:
            begins = np.flatnonzero(zones) * zone_rows
            return of_ranges(begins, np.minimum(begins + zone_rows, total))

        count = int(np.count_nonzero(zones)) * zone_rows - (-total % zone_rows if zones[-1] else 0)
        return Candidates(PATH, count, exact, 0, rows)


def outcome(
    bounds: Zone, common: tuple[Any, Any] | None, operator: str, wanted: SearchValues
) -> bool | None:
    """False if no zone has a match, True if all zones with values may; None if they differ.

    Most conditions are decided here: by the ``bounds`` of all zones if the column follows the order
    of the rows, and by the range that they have in ``common`` if it is random. For a range, True
    means that all values match.
    """
    low: Any = bounds.low
    if low is None or not wanted or isinstance(low, str) != isinstance(wanted[0], str):
        return None
    least, greatest = wanted.extremes()
    if operator in _EQUALITIES:
        if greatest < low or least > bounds.high:
            return False
        return True if common and common[0] <= least <= common[1] else None
    if operator in _RANGES and not low <= least <= bounds.high:
        return bool(least < low) == (operator[0] == ">")
    return None


def matches(zones: Zones, operator: str, values: Sequence[Scalar]) -> tuple[Pages, Pages]:
    """Returns the masks of the zones in which any row may match, and in which all rows do.

    For an operator that is not in OPERATORS, any row with a value may match.
    """
    if operator == _NULL:
        return zones.nulls > 0, zones.nulls == zones.sizes
    possible = zones.nulls < zones.sizes
    if operator == _NOT_NULL:
        return possible, zones.nulls == 0
    wanted = SearchValues.of(values)
    if operator not in OPERATORS or (zones.lows.dtype == object) != isinstance(wanted[0], str):
        return possible, np.zeros_like(possible)
    inside, sure = _compared(zones, operator, wanted)
    return possible & (inside | ~zones.known), zones.known & sure & (zones.nulls == 0)


def _compared(bounds: Zones, operator: str, wanted: SearchValues) -> tuple[Pages, Pages | bool]:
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
