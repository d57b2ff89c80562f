"""Zone maps: the smallest and largest value of each page, so that queries can skip pages.

The bounds must never exclude a page that has a match. A bound that is a long string is truncated to
a prefix, and is then compared with the search value truncated to the same length. A page that
contains NaN or an infinity is stored without bounds.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder_common.arrays.buffers import numbers_of
from leaf.format.frame import framed, unframed
from leaf.format.pages import decoding, is_integral

STRING_CHARACTERS: Final = 32
_BOUND_TYPES: Final[dict[type, type]] = {int: np.int64, float: np.float64, str: object}
_ENTRY_BYTES: Final = 48
_STRING_ENTRY_BYTES: Final = 200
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


@dataclass(frozen=True, slots=True, eq=False)
class Zones:
    """Zone map entries as arrays: those of a column's zones, or one for each segment of a shard.

    ``lows`` and ``highs`` mean something only where ``known`` is set.
    """

    sizes: NDArray[np.int64]
    nulls: NDArray[np.int64]
    known: NDArray[np.bool_]
    lows: NDArray[Any]
    highs: NDArray[Any]

    @classmethod
    def of(cls, zones: Sequence[Zone]) -> Zones:
        """Converts single entries to arrays."""
        return _zones([zone.rows for zone in zones], *_as_lists(zones))

    @classmethod
    def unknown(cls, sizes: NDArray[np.int64]) -> Zones:
        """Entries without nulls and without bounds."""
        zeros = np.zeros_like(sizes)
        return cls(sizes, zeros, zeros.astype(np.bool_), zeros, zeros)

    @property
    def size_bytes(self) -> int:
        """About how much memory the arrays take."""
        return len(self) * (_STRING_ENTRY_BYTES if self.lows.dtype == object else _ENTRY_BYTES)

    def __len__(self) -> int:
        return len(self.sizes)

    def __getitem__(self, at: int) -> Zone:
        bounds = (self.lows.item(at), self.highs.item(at)) if self.known[at] else (None, None)
        return Zone(self.sizes.item(at), self.nulls.item(at), *bounds)

    def __iter__(self) -> Iterator[Zone]:
        return map(self.__getitem__, range(len(self)))


def encode_zones(zones: Sequence[Zone]) -> bytes:
    """Serializes a column's zone map as a block."""
    return framed(orjson.dumps(_as_lists(zones)))


def decode_zones(data: bytes, rows: int, zone_rows: int, what: str) -> Zones:
    """Decodes the zone map of a column with this many rows. Raises AlderError(CORRUPT)."""
    payload, sizes = unframed(data, what), np.minimum(np.arange(rows, 0, -zone_rows), zone_rows)
    with decoding(what):
        try:
            return _zones(sizes, *orjson.loads(payload))
        except (TypeError, OverflowError) as error:
            raise ValueError(error) from error


def _as_lists(zones: Sequence[Zone]) -> tuple[list[int], list[Any], list[Any]]:
    return [z.nulls for z in zones], [z.low for z in zones], [z.high for z in zones]


def _zones(
    sizes: Sequence[int] | NDArray[np.int64], nulls: list[int], lows: list[Any], highs: list[Any]
) -> Zones:
    if not len(sizes) == len(nulls) == len(lows) == len(highs):
        raise ValueError("the zone map does not match the column's row count")
    kinds, known = {*map(type, lows), *map(type, highs)}, np.ones(len(sizes), np.bool_)
    if len(kinds) != 1 or not kinds <= _BOUND_TYPES.keys():
        kinds.discard(type(None))
        kind = kinds.pop() if len(kinds) == 1 and kinds <= _BOUND_TYPES.keys() else None
        known[:] = [type(low) is type(high) is kind for low, high in zip(lows, highs, strict=True)]
        kinds, filler = {kind or int}, (kind or int)()
        lows, highs = ([one if type(one) is kind else filler for one in s] for s in (lows, highs))
    dtype = _BOUND_TYPES[kinds.pop()]
    counts = np.asarray(sizes, np.int64), np.asarray(nulls, np.int64)
    return Zones(*counts, known, np.asarray(lows, dtype), np.asarray(highs, dtype))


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
