"""The segments of a shard, with arrays of their summaries.

A query decides on these arrays which segments it needs, for all segments at once. An array is made
when a query first needs it. After a seal or a merge, only the entries of new segments are computed.
"""

from collections.abc import Callable, Hashable, Iterable
from dataclasses import replace
from functools import cached_property
from operator import attrgetter
from typing import Any, Final, cast

import numpy as np
from numpy.typing import DTypeLike, NDArray

from alder_common.lru import LruCache
from alder_common.telemetry.metrics import Cache
from leaf.format.zonemap import Zone, Zones
from leaf.rows.row_ids import RowIds, streams_of
from leaf.rows.tombstones import Mask
from leaf.segment.reader import Segment

Numbers = NDArray[np.int64]

_ENTRIES_MAX: Final = 1 << 20
_ARRAYS_MIN: Final = 64
_ARRAYS_MAX: Final = 4096
"""A list keeps as many arrays as have _ENTRIES_MAX entries together, within these limits."""
_BOUND_TYPES: Final = {"string": str, "_key": str, "float": float}
_NO_IDS: Final[RowIds] = np.empty(0, np.int64)


class Segments(tuple[Segment, ...]):
    """An immutable list of segments. Thread-safe. Each array has one entry for each segment."""

    _arrays: LruCache[Hashable, tuple[Numbers, NDArray[Any]]]
    """Arrays, each with the scopes of its segments. They may be those of an earlier list."""
    _derived: LruCache[Hashable, object]

    def __new__(cls, segments: Iterable[Segment] = (), earlier: Segments | None = None) -> Segments:
        """``earlier`` is a list whose arrays are reused for the segments that both have."""
        made = super().__new__(cls, segments)
        limit = max(_ARRAYS_MIN, min(_ENTRIES_MAX // (len(made) or 1), _ARRAYS_MAX))
        made._arrays = LruCache(limit, Cache.SUMMARIES) if earlier is None else earlier._arrays
        made._arrays.size_max, made._derived = limit, LruCache(limit)
        return made

    def each(
        self, key: Hashable, compute: Callable[[Segment], Any], kind: DTypeLike = np.int64
    ) -> NDArray[Any]:
        """The array of a fact that never changes for a segment. ``key`` names the fact."""
        scopes, known = self._arrays.get(key) or (_NO_IDS, np.empty(0, kind))
        if scopes is self.scopes:
            return known
        found = np.empty(len(self), kind)
        _, here, there = np.intersect1d(self.scopes, scopes, True, return_indices=True)
        found[here] = known[there]
        for at in np.delete(np.arange(len(self)), here).tolist():
            found[at] = compute(self[at])
        self._arrays.put(key, (self.scopes, found))
        return found

    def derived[T](self, key: Hashable, compute: Callable[[], T]) -> T:
        """A value other than None that is computed once for this list. ``key`` names it."""
        found = self._derived.get(key)
        if found is None:
            self._derived.put(key, found := compute())
        return cast(T, found)

    @cached_property
    def scopes(self) -> Numbers:
        """The ``scope`` of each segment."""
        return np.fromiter(map(attrgetter("scope"), self), np.int64, len(self))

    @cached_property
    def identity(self) -> bytes:
        """Equal for lists of the same opened segments, and keeps none of them alive."""
        return self.scopes.tobytes()

    @cached_property
    def scope_set(self) -> frozenset[int]:
        """The scopes, as a set."""
        return frozenset(self.scopes.tolist())

    @cached_property
    def rows(self) -> Numbers:
        """The stored rows of each segment."""
        return self.each("rows", attrgetter("rows"))

    @cached_property
    def time_lows_us(self) -> Numbers:
        """For each segment, a lower bound of the times by which its rows expire."""
        return self.each("time low", attrgetter("time_low_us"))

    @cached_property
    def time_highs_us(self) -> Numbers:
        """For each segment, an upper bound of the times by which its rows expire."""
        return self.each("time high", attrgetter("time_high_us"))

    @cached_property
    def rows_count(self) -> int:
        """The stored rows of all segments."""
        return int(self.rows.sum())

    @cached_property
    def remote_bytes(self) -> int:
        """The size of the segments that are in object storage."""
        return int(self.each("remote", lambda one: (one.blocks.location or (0, 0))[1]).sum())

    def bounds(self, column: str) -> Zones:
        """A zone map of a column in which each segment is one zone. Reads no block."""
        return self.derived(("bounds", column), lambda: self._bounds(column))

    def extent(self, column: str) -> tuple[Zone, tuple[Any, Any] | None, bool]:
        """The joined :meth:`bounds`, the range that all have in common, and if all have values."""
        return self.derived(("extent", column), lambda: self._extent(self.bounds(column)))

    @staticmethod
    def _extent(zones: Zones) -> tuple[Zone, tuple[Any, Any] | None, bool]:
        filled, whole = (
            zones.nulls < zones.sizes,
            Zone(int(zones.sizes.sum()), int(zones.nulls.sum())),
        )
        if not filled.any() or not zones.known[filled].all():
            return whole, None, False
        lows, highs = zones.lows[filled].tolist(), zones.highs[filled].tolist()
        whole = replace(whole, low=min(lows), high=max(highs))
        return whole, (max(lows), min(highs)), bool(filled.all())

    @cached_property
    def none(self) -> Mask:
        """The mask that selects no segment."""
        return np.zeros(len(self), np.bool_)

    def _bounds(self, column: str) -> Zones:
        kind = _BOUND_TYPES.get(column.partition(":")[0], int)

        def entry(segment: Segment) -> tuple[int, bool, Any, Any]:
            zone = segment.summary(column)
            if type(zone.low) is type(zone.high) is kind:
                return zone.nulls, True, zone.low, zone.high
            return zone.nulls, False, kind(), kind()

        bound = object if kind is str else kind
        fields = np.dtype(
            [("nulls", np.int64), ("known", np.bool_), ("low", bound), ("high", bound)]
        )
        found = self.each(("bounds", column), entry, fields)
        return Zones(self.rows, *(np.ascontiguousarray(found[name]) for name in fields.names or ()))

    def any_before(self, ends: RowIds) -> Mask:
        """A mask of the segments of which a cut may include any row."""
        floors, _, _ = self._ranges
        return self._any(floors < ends[streams_of(floors)])

    def any_after(self, ends: RowIds) -> Mask:
        """A mask of the segments that have a row after a cut."""
        _, lasts, _ = self._ranges
        return self._any(lasts >= ends[streams_of(lasts)])

    def any_between(self, begins: RowIds, ends: RowIds) -> Mask:
        """A mask of the segments that may have a row between two cuts."""
        floors, lasts, _ = self._ranges
        streams = streams_of(floors)
        return self._any(np.maximum(floors, begins[streams]) < np.minimum(lasts + 1, ends[streams]))

    def may_have(self, row_ids: RowIds, ordinal_bits: int = 0) -> Mask:
        """A mask of the segments that may have one of these sorted row ids.

        With ``ordinal_bits``, an id stands for all documents of its record, and is the first one's.
        """
        floors, lasts, _ = self._ranges
        floors = floors >> ordinal_bits << ordinal_bits
        return self._any(row_ids.searchsorted(floors) < row_ids.searchsorted(lasts, "right"))

    def chosen(self, mask: Mask) -> list[Segment]:
        """The segments that a mask selects."""
        return list(map(self.__getitem__, np.flatnonzero(mask).tolist()))

    @cached_property
    def _ranges(self) -> tuple[RowIds, RowIds, Numbers]:
        """The ranges of row ids, one for each segment and partition, and each segment's first."""
        floors = np.concatenate([_NO_IDS, *map(attrgetter("row_id_floors"), self)])
        lasts = np.concatenate([_NO_IDS, *map(attrgetter("last_row_ids"), self)])
        counts = self.each("partitions", lambda segment: len(segment.last_row_ids))
        return floors, lasts, np.cumsum(counts) - counts

    def _any(self, of_ranges: Mask) -> Mask:
        if len(of_ranges) == len(self):
            return of_ranges
        return cast(Mask, np.logical_or.reduceat(of_ranges, self._ranges[2]))
