"""Expiry: which rows and tombstones no permitted query can ask for any more.

A shard answers as of the newest cut and of those within its history (:mod:`leaf.rows.retention`). A
row may be removed when it is in no answer at any of them: because what deleted it is in all of
them, or because its event time is older than any of them retains. It is removed when its segment is
merged, and no answer shows when that is. A tombstone may go when it is in all of these cuts and the
row that it deletes is not stored any more.

Everything here decides over a view; only :func:`put_tombstones` writes.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from alder.runtime.store.rocksdb import Batch, Store
from leaf.format import keyspace
from leaf.rows.row_ids import RowIds
from leaf.rows.tombstones import TombstoneBlock, Tombstones, before, is_member
from leaf.segment.reader import Segment
from leaf.snapshot.selection import are_stored
from leaf.snapshot.view import ShardView

Rows = NDArray[np.int64]
TOMBSTONES_PER_BLOCK: Final = 1 << 18


@dataclass(frozen=True, slots=True)
class Purge:
    """The row ids of rows that are dead in every cut, ascending, and the oldest event time in any.

    ``floor`` has the first row id of each stream that a cut may lack.
    """

    floor: RowIds
    dead: RowIds
    oldest_us: int | None

    def rows_of(self, segment: Segment) -> Rows:
        """The numbers of the rows of a segment that may go, ascending. Raises CORRUPT."""
        mask = np.zeros(segment.rows, dtype=bool)
        if self.expires(segment):
            mask[:] = True
        elif self.oldest_us is not None and segment.time_low_us < self.oldest_us:
            mask |= segment.times() < self.oldest_us
        if len(self.dead) and not mask.all():
            mask |= is_member(segment.row_ids(), self.dead)
        return np.flatnonzero(mask)

    def expires(self, segment: Segment) -> bool:
        """True if all rows of a segment are too old, found without reading them."""
        return self.oldest_us is not None and segment.time_high_us < self.oldest_us


def purge_of(view: ShardView) -> Purge | None:
    """What may go; None where everything is kept or nothing is old enough."""
    floor = view.log_time.floor()
    if not floor.any():
        return None
    ends = np.zeros(len(view.streams), dtype=np.int64)
    ends[: len(floor)] = floor
    dead = [block.deleted[before(block.deleted_by, ends)] for block in view.tombstones.blocks]
    distinct = np.unique(np.concatenate(dead)) if dead else np.empty(0, dtype=np.int64)
    return Purge(ends, distinct, view.log_time.oldest_us(ends))


def tombstones_kept(view: ShardView, purge: Purge) -> TombstoneBlock:
    """The tombstones that are still of use; the shard has some. Raises AlderError(CORRUPT)."""
    block = TombstoneBlock.merged(view.tombstones.blocks)
    kept = ~before(block.deleted_by, purge.floor)
    kept[~kept] = are_stored(view, block.deleted[~kept])
    return block.chosen(kept)


def tombstones_without(
    tombstones: Tombstones, replaced: Collection[tuple[int, int]]
) -> TombstoneBlock:
    """All tombstones but these (deleted, deleted by)."""
    block = TombstoneBlock.merged([TombstoneBlock.of_rows([]), *tombstones.blocks])
    kept = np.ones(len(block), dtype=bool)
    for place in np.flatnonzero(np.isin(block.deleted, [row for row, _ in replaced])).tolist():
        kept[place] = (int(block.deleted[place]), int(block.deleted_by[place])) not in replaced
    return block.chosen(kept)


class ExpiryTracker:
    """Remembers what of a shard may go, so that only what is new is looked at. For one thread."""

    def __init__(self) -> None:
        self._floor: tuple[int, ...] = ()
        self._segments: frozenset[int] = frozenset()
        self.droppable: Mapping[int, int] = {}
        """Rows that may go by segment."""

    def due(self, view: ShardView) -> bool:
        """True if there may be something that :meth:`scan` has not seen."""
        floor = tuple(view.log_time.floor().tolist())
        numbers = frozenset(segment.number for segment in view.segments)
        return any(floor) and (floor != self._floor or not numbers <= self._segments)

    def scan(self, view: ShardView) -> tuple[set[int], TombstoneBlock | None]:
        """The segments that may go as a whole, and the tombstones to keep, None for all.

        Raises AlderError(CORRUPT).
        """
        purge = purge_of(view)
        if purge is None:
            return set(), None
        floor = tuple(view.log_time.floor().tolist())
        known = self.droppable if floor == self._floor else {}
        droppable = {
            segment.number: known[segment.number]
            if segment.number in known
            else len(purge.rows_of(segment))
            for segment in view.segments
        }
        kept = None
        if floor != self._floor and len(purge.dead):
            kept = tombstones_kept(view, purge)
        self.droppable, self._floor, self._segments = droppable, floor, frozenset(droppable)
        gone = {s.number for s in view.segments if droppable[s.number] == s.rows}
        much = kept is not None and 2 * len(kept) <= len(view.tombstones)
        return gone, kept if much else None


def rows_dropped(view: ShardView, segments: Sequence[int]) -> tuple[Rows, ...]:
    """The numbers of each segment's rows that may go; empty where nothing may. Raises CORRUPT."""
    purge = purge_of(view)
    if purge is None:
        return ()
    by_number = {segment.number: segment for segment in view.segments}
    return tuple(purge.rows_of(by_number[number]) for number in segments)


def put_tombstones(
    store: Store, batch: Batch, kept: TombstoneBlock, begin: int, end: int, number_next: int
) -> tuple[int, Tombstones]:
    """Has a batch replace the blocks of tombstones ``[begin, end)`` by these, in as few as will do.

    Gives the number of the first block then, and all tombstones, those of blocks from ``end`` to
    ``number_next`` included. Raises AlderError(CORRUPT).
    """
    count = min(end - begin, -(-len(kept) // TOMBSTONES_PER_BLOCK))
    tombstones = Tombstones()
    for number, places in enumerate(np.array_split(np.arange(len(kept)), max(1, count))[:count]):
        block = kept.chosen(places)
        key = keyspace.tombstone_key(end - count + number)
        batch.put(keyspace.META, key, keyspace.encode_tombstones(block))
        tombstones = tombstones.added(block)
    if begin < end - count:
        first, last = (keyspace.tombstone_key(number) for number in (begin, end - count))
        batch.delete_range(keyspace.META, first, last)
    for number in range(end, number_next):
        data = store.get(keyspace.META, keyspace.tombstone_key(number))
        tombstones = tombstones.added(keyspace.decode_tombstones(data or b""))
    return end - count, tombstones
