"""For `alder verify`: computes digests of a shard's data at a cut, for each range of offsets.

A replica is compared with one that is rebuilt from the log. If the digests of a range differ,
`alder verify` splits the range and compares again, down to single rows. Everything is read from the
store, never from the query caches.

Some rows are no longer visible to any query. One replica may have removed these rows, while the
other replica still stores them (:mod:`leaf.shard.expiry`). So both replicas exclude such rows from
their digests. To exclude the same rows, both use the same start of the retained history, called the
floor.

Unreadable rows are excluded from the digests, and are reported with the range of offsets that
contains them.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.positions import PartitionKey, PositionVector
from alder.errors import AlderError, Reason
from alder.v1 import common_pb2
from alder_common.records.erasures import sorted_union
from leaf.format.pages import PAGE_ROWS
from leaf.rows.digests import (
    combined,
    group_sums,
    origins,
    pair_hashes,
    row_hashes,
    seeds_of,
)
from leaf.rows.row_ids import PLACE_BITS, RowIds, Streams, cut_ends, places_of, streams_of
from leaf.rows.tombstones import Mask, TombstoneBlock, before, is_member
from leaf.rows.value_hashes import Hashes
from leaf.segment.descriptions import DOCUMENTS
from leaf.segment.page_cache import PageCache
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import SelectedRows, stored_column
from leaf.snapshot.view import ShardView

BLOCK_ROWS: Final = 8_192
"""How many live tail rows are hashed at a time. Segments are hashed one zone at a time."""
ZONE_SHARE: Final = 4
"""If at least 1/N of a zone's rows are needed, the whole zone is read."""
CACHE_BYTES: Final = 32 << 20
"""The size of the page cache while a segment is read, for pages that several zones need."""
UNREADABLE_MAX: Final = 256
"""Bisecting a damaged zone stops once this many unreadable ranges of rows are found."""
RECORDS_AT_ONCE: Final = 64
_DAMAGE: Final = frozenset({Reason.CORRUPT, Reason.UNSUPPORTED})
Quarantine = Callable[[PartitionKey, int, int], Iterable[common_pb2.QuarantinedRecord]]
"""A function that returns the quarantined records of a partition between two offsets."""


@dataclass(frozen=True, slots=True)
class Range:
    """Offsets ``[begin, end)`` of a partition."""

    key: PartitionKey
    begin: int
    end: int


@dataclass(frozen=True, slots=True)
class Floor:
    """The start of a shard's retained history.

    Every cut that can still be queried includes the inserts and deletions before ``positions``.
    Rows with an event time before ``oldest_us`` have expired. ``oldest_us`` is None if rows never
    expire.
    """

    positions: PositionVector = field(default_factory=PositionVector)
    oldest_us: int | None = None

    @classmethod
    def of(cls, view: ShardView) -> Floor:
        """Computes where a shard's own retained history starts."""
        ends = view.log_time.floor()
        offsets = view.streams.offsets_of(ends).tolist()
        positions = PositionVector(dict(zip(view.streams, offsets, strict=False)))
        return cls(positions, view.log_time.oldest_us(ends))


@dataclass(slots=True)
class RangeSums:
    """The counts and digests of the rows, tombstones and quarantined records in an offset range.

    The fields ``deaths`` and ``deaths_digest`` are the count and the digest of the tombstones.
    """

    rows: int = 0
    rows_digest: int = 0
    deaths: int = 0
    deaths_digest: int = 0
    quarantined: int = 0
    quarantined_digest: int = 0


@dataclass(frozen=True, slots=True)
class Row:
    """A stored row, with the hash by which replicas are compared."""

    row_id: int
    digest: int
    key: str
    document: str


@dataclass(frozen=True, slots=True)
class Damage:
    """Unreadable rows of a segment. ``row_ids`` is empty if the row ids are unreadable too."""

    what: str
    segment: int
    rows: int
    row_ids: RowIds


@dataclass(slots=True)
class RangeReport:
    """The counts and digests of the requested offset ranges, in the order of the request.

    ``rows`` and ``deaths`` are filled only if the request asked for a list of the individual rows.
    The list ``deaths`` contains the tombstones, as pairs: (deleted row id, deleting row id).
    """

    sums: list[RangeSums]
    rows: list[Row] = field(default_factory=list)
    deaths: list[tuple[int, int]] = field(default_factory=list)
    quarantined: list[common_pb2.QuarantinedRecord] = field(default_factory=list)
    damaged: list[Damage] = field(default_factory=list)


class RangeReader:
    """Computes the counts and digests of offset ranges of a shard at a cut."""

    def __init__(
        self,
        view: ShardView,
        at: PositionVector,
        floor: Floor,
        ranges: Sequence[Range],
        check: Callable[[], None],
        single: bool = False,
    ) -> None:
        """``check`` is called between blocks, and raises an exception to stop reading.

        If the flag ``single`` is set, the report also lists each row.
        """
        self._view = view
        self._ranges = ranges
        self._check = check
        self._single = single
        self._origins = origins(view.streams)
        self._ends = cut_ends(view.streams, at)
        self._floor_ends = cut_ends(view.streams, floor.positions)
        self._oldest_us = floor.oldest_us
        self._dead_at_floor = sorted_union(
            self._deleted_rows(lambda block: before(block.deleted_by, self._floor_ends)),
            view.erasures.hidden,
        )
        self._dead_at_cut = self._deleted_rows(lambda block: before(block.deleted_by, self._ends))
        self._dead_rows_read = [np.empty(0, dtype=np.int64)]
        self._range_lookup = RangeLookup(view.streams, ranges)
        self.report = RangeReport([RangeSums() for _ in ranges])

    def read(self, quarantine: Quarantine) -> RangeReport:
        """Reads all ranges. Damage is listed in the report; other failures raise AlderError."""
        for segment in self._view.segments:
            self._read_segment(segment)
        for chunk in self._view.tail:
            self._read_chunk(chunk)
        self._read_tombstones()
        for place, one in enumerate(self._ranges):
            self._read_quarantine(place, one, quarantine)
        return self.report

    def _deleted_rows(self, chosen: Callable[[TombstoneBlock], Mask]) -> RowIds:
        """Returns the sorted, distinct ids of the rows deleted by the selected tombstones."""
        found = [block.deleted[chosen(block)] for block in self._view.tombstones.blocks()]
        return np.unique(np.concatenate([np.empty(0, dtype=np.int64), *found]))

    def _read_chunk(self, chunk: MemtableChunk) -> None:
        wanted = self._rows_in_ranges(chunk)
        for begin in range(0, len(wanted), BLOCK_ROWS):
            self._check()
            block = wanted[begin : begin + BLOCK_ROWS]
            self._add(chunk, block, stored_column(SelectedRows(chunk, block), DOCUMENTS))

    def _read_segment(self, segment: Segment) -> None:
        """Adds a segment's rows to the report.

        The segment is read one zone (a run of consecutive rows) at a time, so that a damaged zone
        does not prevent reading the others.
        """
        try:
            opened = segment.reopened(PageCache(CACHE_BYTES))
            wanted = self._rows_in_ranges(opened)
        except AlderError as error:
            if error.reason not in _DAMAGE:
                raise
            nothing = np.empty(0, dtype=np.int64)
            damage = Damage(error.message, segment.number, segment.rows, nothing)
            self.report.damaged.append(damage)
            return
        ends = np.minimum(np.arange(0, opened.rows, PAGE_ROWS) + PAGE_ROWS, opened.rows)
        for zone, rows in enumerate(np.split(wanted, np.searchsorted(wanted, ends))[:-1]):
            if not len(rows):
                continue
            self._check()
            found: dict[str, list[RowIds]] = {}
            self._add_readable(opened, rows, zone, found)
            for what, parts in found.items():
                mine = np.concatenate(parts)
                self.report.damaged.append(Damage(what, segment.number, len(mine), mine))

    def _rows_in_ranges(self, part: MemtableChunk | Segment) -> NDArray[np.int64]:
        """The ascending numbers of the rows to compare in a segment or a live tail chunk.

        Raises AlderError(CORRUPT).
        """
        found = part.row_ids()
        mask: Mask = before(found, self._ends) & (self._range_lookup.of(found) >= 0)
        if len(self._dead_at_floor):
            mask &= ~is_member(found, self._dead_at_floor)
        if self._oldest_us is not None and part.time_low_us < self._oldest_us:
            mask &= part.times() >= self._oldest_us
        if len(self._dead_at_cut):
            self._dead_rows_read.append(found[mask & is_member(found, self._dead_at_cut)])
        return np.flatnonzero(mask)

    def _add_readable(
        self,
        segment: Segment,
        rows: NDArray[np.int64],
        zone: int | None,
        found: dict[str, list[RowIds]],
    ) -> None:
        """Adds the given rows of a segment to the report, skipping unreadable rows.

        If a read fails, the rows are bisected to isolate the unreadable ones. The ids of the
        unreadable rows are added to the dictionary ``found``, with the error message as the key.
        """
        try:
            self._add(segment, rows, _documents(segment, rows, zone))
        except AlderError as error:
            if error.reason not in _DAMAGE:
                raise
            if len(rows) == 1 or sum(map(len, found.values())) >= UNREADABLE_MAX:
                found.setdefault(error.message, []).append(segment.row_ids()[rows])
                return
            self._check()
            for half in np.array_split(rows, 2):
                self._add_readable(segment, half, None, found)

    def _add(
        self, part: MemtableChunk | Segment, rows: NDArray[np.int64], documents: pa.ChunkedArray
    ) -> None:
        """Adds rows to the report; ``rows`` contains their row numbers in ascending order.

        Raises AlderError(CORRUPT), in which case nothing is added.
        """
        mine = part.row_ids()[rows]
        hashes = row_hashes(self._seeds(mine), documents, self._check)
        places = self._range_lookup.of(mine)
        if self._single:
            keys = stored_column(SelectedRows(part, rows), "_key").to_pylist()
            for row_id, (high, low), key, document in zip(
                mine.tolist(), hashes.tolist(), keys, documents.to_pylist(), strict=True
            ):
                self.report.rows.append(Row(row_id, high << 64 | low, key or "", document))
        for sums, count, digest in self._by_range(hashes, places):
            sums.rows += count
            sums.rows_digest = combined(sums.rows_digest, digest)

    def _by_range(
        self, hashes: Hashes, places: NDArray[np.int64]
    ) -> Iterator[tuple[RangeSums, int, int]]:
        """Groups row hashes by offset range; ``places`` contains the range index for each hash.

        Yields three values for each range: the range's running totals in the report, the number of
        its hashes, and the digest of these hashes. The caller adds the count and digest to the
        totals.
        """
        present, groups, counts = np.unique(places, return_inverse=True, return_counts=True)
        digests = group_sums(hashes, groups.reshape(-1), len(present))
        for place, count, digest in zip(present.tolist(), counts.tolist(), digests, strict=True):
            yield self.report.sums[place], count, digest

    def _read_tombstones(self) -> None:
        """Adds the tombstones of the compared rows to the report.

        Tombstones of other rows are skipped, because one replica may have purged them while the
        other has not.
        """
        there = np.sort(np.concatenate(self._dead_rows_read))
        if not len(there):
            return
        for block in self._view.tombstones.deleting(there):
            self._check()
            mask = before(block.deleted_by, self._ends) & is_member(block.deleted, there)
            victims, killers = block.deleted[mask], block.deleted_by[mask]
            places = self._range_lookup.of(victims)
            hashes = pair_hashes(self._seeds(victims), self._seeds(killers))
            for sums, count, digest in self._by_range(hashes, places):
                sums.deaths += count
                sums.deaths_digest = combined(sums.deaths_digest, digest)
            if self._single:
                pairs = zip(victims.tolist(), killers.tolist(), strict=True)
                self.report.deaths.extend(pairs)

    def _read_quarantine(self, place: int, one: Range, quarantine: Quarantine) -> None:
        """Adds quarantined records to the report, in small batches since they may be large."""
        sums = self.report.sums[place]
        waiting = iter(quarantine(one.key, one.begin, one.end))
        while records := list(islice(waiting, RECORDS_AT_ONCE)):
            self._check()
            hashes = quarantined_hashes(one.key, records)
            (digest,) = group_sums(hashes, np.zeros(len(records), np.int64), 1)
            sums.quarantined += len(records)
            sums.quarantined_digest = combined(sums.quarantined_digest, digest)
            if self._single:
                self.report.quarantined.extend(records)

    def _seeds(self, mine: RowIds) -> Hashes:
        return seeds_of(places_of(mine), self._origins[streams_of(mine)])


def _documents(segment: Segment, rows: NDArray[np.int64], zone: int | None) -> pa.ChunkedArray:
    """Reads the documents of some rows of a segment, all within one zone (a run of rows).

    If many rows of the zone are needed, the whole zone is read at once. Raises AlderError(CORRUPT).
    """
    first = (zone or 0) * PAGE_ROWS
    if zone is None or ZONE_SHARE * len(rows) < min(PAGE_ROWS, segment.rows - first):
        return stored_column(SelectedRows(segment, rows), DOCUMENTS)
    whole = segment.documents(zone)
    return pa.chunked_array([whole.take(pa.array(rows - first))])


class RangeLookup:
    """Finds the offset range that contains a row id. The ranges must not overlap."""

    def __init__(self, streams: Streams, ranges: Sequence[Range]) -> None:
        numbers = {key: number for number, key in enumerate(streams)}
        found = [
            (numbers[one.key] << PLACE_BITS, one.begin, one.end, place)
            for place, one in enumerate(ranges)
            if one.key in numbers and one.begin < one.end
        ]
        found.sort()
        firsts, begins, ends, _ = np.asarray(found, dtype=np.int64).reshape(-1, 4).T
        self._begins = firsts | streams.first_places(begins)
        # Compare with the last row id in each range, because the position after the highest
        # possible offset has no valid row id.
        last = (1 << streams.ordinal_bits) - 1
        self._lasts = firsts | streams.first_places(ends - 1) | last
        self._numbers = np.asarray([place for *_, place in found], dtype=np.int64)

    def of(self, mine: RowIds) -> NDArray[np.int64]:
        """For each row id, the index of the range that contains it, or -1."""
        if not len(self._begins):
            return np.full(len(mine), -1, dtype=np.int64)
        at = np.searchsorted(self._begins, mine, side="right") - 1
        inside = (at >= 0) & (mine <= self._lasts[at])
        return np.where(inside, self._numbers[at], -1)


def quarantined_hashes(
    key: PartitionKey, records: Sequence[common_pb2.QuarantinedRecord]
) -> Hashes:
    """Hashes the offset, code, size and value of each quarantined record of one partition.

    The reason's wording is left out, so that a release can change it.
    """
    offsets = np.asarray([one.offset for one in records], dtype=np.int64)
    values = [b"%d\0%d\0%b" % (one.code, one.size_bytes, one.value) for one in records]
    seeds = seeds_of(offsets, origins([key])[0])
    return row_hashes(seeds, pa.chunked_array([pa.array(values, pa.binary())]))
