"""Zone maps: the smallest and largest value of each page, so that queries can skip pages.

The bounds must never exclude a page that has a match. A bound that is a long string is truncated to
a prefix, and is then compared with the search value truncated to the same length. A page that
contains NaN or an infinity is stored without bounds.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.arrays.buffers import numbers_of
from leaf.format.pages import is_integral

STRING_CHARACTERS: Final = 32
Bound = int | float | str


@dataclass(frozen=True, slots=True)
class Zone:
    """A zone map entry: the row count, null count, minimum and maximum of a range of rows.

    The minimum and maximum are None if they are unknown. Times are represented as integers, in the
    unit of their Arrow type.
    """

    rows: int
    nulls: int
    low: Bound | None = None
    high: Bound | None = None

    @property
    def empty(self) -> bool:
        """True if all rows that this zone map entry covers are null."""
        return self.nulls == self.rows


def zone_of(values: pa.Array) -> Zone:
    """Computes the zone map entry (row count, null count, minimum and maximum) of a page."""
    nulls = values.null_count
    low: Bound | None = None
    high: Bound | None = None
    if nulls < len(values):
        if is_integral(values.type):
            present = numbers_of(values.drop_null() if nulls else values)
            low, high = int(present.min()), int(present.max())
        elif pa.types.is_floating(values.type):
            floats = np.asarray(values.drop_null())
            if np.isfinite(floats).all():
                low, high = float(floats.min()), float(floats.max())
        elif pa.types.is_string(values.type):
            bounds = pc.min_max(values)
            low = bounds["min"].as_py()[:STRING_CHARACTERS]
            high = bounds["max"].as_py()[:STRING_CHARACTERS]
    return Zone(len(values), nulls, low, high)


def zone_of_codes(codes: pa.Array, terms: pa.Array) -> Zone:
    """Computes the zone map entry (row count, null count, bounds) of dictionary-encoded strings.

    ``codes`` are indexes into the sorted dictionary ``terms``.
    """
    nulls = codes.null_count
    if nulls == len(codes):
        return Zone(len(codes), nulls)
    present = numbers_of(codes.drop_null() if nulls else codes)
    low, high = terms[int(present.min())].as_py(), terms[int(present.max())].as_py()
    return Zone(len(codes), nulls, low[:STRING_CHARACTERS], high[:STRING_CHARACTERS])


def joined_zone(zones: Sequence[Zone]) -> Zone:
    """Combines the zone map entries of several pages into one."""
    rows, nulls = sum(zone.rows for zone in zones), sum(zone.nulls for zone in zones)
    lows = [zone.low for zone in zones if zone.low is not None]
    highs = [zone.high for zone in zones if zone.high is not None]
    if not lows or len(lows) < sum(not zone.empty for zone in zones):
        return Zone(rows, nulls)
    return Zone(rows, nulls, min(lows), max(highs))


def may_hold(zone: Zone, operator: str, value: Bound) -> bool:
    """Tests a condition against a zone map entry; False means that none of its rows can match.

    ``operator`` is one of: = < <= > >= prefix.
    """
    if zone.empty:
        return False
    if zone.low is None or zone.high is None:
        return True
    if isinstance(value, str):
        if not isinstance(zone.low, str) or not isinstance(zone.high, str):
            return True
        cut = value[:STRING_CHARACTERS]
        end = len(cut) if operator == "prefix" else None
        above, below = zone.low[:end] <= cut, zone.high[:end] >= cut
    else:
        if isinstance(zone.low, str) or isinstance(zone.high, str):
            return True
        above, below = zone.low <= value, zone.high >= value
    if operator in {"<", "<="}:
        return above
    if operator in {">", ">="}:
        return below
    return above and below
