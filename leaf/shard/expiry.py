"""Expiry: finds the rows and tombstones that no query can see any more.

A query may read a shard at the newest cut, or at an earlier cut within the retained history
(:mod:`leaf.rows.retention`). A row can be removed when it is deleted or expired at all these cuts.
The row is then dropped by the next merge of its segment, which changes no query result. A tombstone
can be removed on two conditions: it applies at all these cuts, and its deleted row is no longer
stored.

Everything here only reads a shard snapshot.
"""

from collections.abc import Mapping, Sequence

import numpy as np
from numpy.typing import NDArray

from alder.catalog.positions import PositionVector
from leaf.rows.row_ids import RowIds, first_row_ids, streams_of
from leaf.rows.tombstones import Mask, TombstoneBlock, before
from leaf.segment.dead_rows import rows_of
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import are_stored
from leaf.snapshot.view import ShardView
from leaf.snapshot.visibility import Visibility

Rows = NDArray[np.int64]


def oldest_cut(view: ShardView) -> Visibility:
    """The oldest cut that can be queried. What is deleted or expired there can be removed."""
    floor, ends = view.log_time.floor(), np.zeros(len(view.streams), dtype=np.int64)
    ends[: len(floor)] = floor
    return Visibility(view, ends, view.log_time.oldest_us(ends) if floor.any() else None)


def removable_rows(segment: Segment, oldest: Visibility) -> Rows | range:
    """The sorted rows of a segment that can be removed. Raises AlderError(CORRUPT)."""
    if oldest.oldest_us is not None and segment.time_high_us < oldest.oldest_us:
        return range(segment.rows)
    dead = oldest.dead_in(segment)
    rows = np.empty(0, np.int64) if dead is None else rows_of(dead.bitmap)
    if oldest.oldest_us is None or segment.time_low_us >= oldest.oldest_us:
        return rows
    mask = segment.times() < oldest.oldest_us
    mask[rows] = True
    return np.flatnonzero(mask)


def are_obsolete(view: ShardView, ends: RowIds, block: TombstoneBlock) -> Mask:
    """A mask of the tombstones that can be removed, given the oldest cut. Raises CORRUPT."""
    mask = before(block.deleted_by, ends)
    mask[mask] = ~are_stored(view, block.deleted[mask])
    return mask


def first_unexpired(view: ShardView) -> PositionVector:
    """The positions from which a shard without a key can be built again with the same results.

    Event times may lie in the future, so the age of a record does not tell whether its rows have
    expired. Raises AlderError(CORRUPT).
    """
    if not view.log_time.expires_rows:
        return PositionVector()
    oldest_us = view.log_time.oldest_us(view.log_time.floor())
    if oldest_us is None:
        oldest_us = np.iinfo(np.int64).min
    needed = [view.log_time.clock_rows()]
    parts: list[Segment | MemtableChunk] = [*view.segments, *view.tail]
    for part in parts:
        if isinstance(part, Segment) and part.time_low_us >= oldest_us:
            needed.append(part.first_row_ids)
        elif part.rows and part.time_high_us >= oldest_us:
            needed.append(first_row_ids(part.row_ids()[part.times() >= oldest_us]))
    firsts = first_row_ids(np.concatenate(needed))
    keys = (view.streams[number] for number in streams_of(firsts).tolist())
    offsets = zip(keys, view.streams.offsets_of(firsts).tolist(), strict=True)
    return PositionVector({**view.positions.offsets, **dict(offsets)})


class ExpiryTracker:
    """Tracks how many rows of each segment can be removed. Not thread-safe.

    The counts are cached, so a segment is scanned again only when the start of the retained history
    moves.
    """

    def __init__(self) -> None:
        self._floor: tuple[int, ...] = ()
        self._scopes: frozenset[int] = frozenset()
        self.droppable: Mapping[int, int] = {}
        """The number of removable rows, by segment number."""

    def due(self, view: ShardView) -> bool:
        """True if the shard must be scanned again for removable data.

        That is the case if the start of the retained history has moved since the last scan, or if
        segments were added.
        """
        floor = tuple(view.log_time.floor().tolist())
        return any(floor) and (floor != self._floor or not view.segments.scope_set <= self._scopes)

    def scan(self, view: ShardView, oldest: Visibility) -> tuple[set[int], bool]:
        """Counts the removable rows at the result of :func:`oldest_cut`. Raises CORRUPT.

        Returns the numbers of the segments that can be dropped whole, and whether the start of the
        retained history has moved.
        """
        floor = tuple(view.log_time.floor().tolist())
        has_moved = floor != self._floor
        known = {} if has_moved else self.droppable
        oldest.needed = np.asarray([one.number not in known for one in view.segments], np.bool_)
        self.droppable = droppable = {
            segment.number: known[segment.number]
            if segment.number in known
            else len(removable_rows(segment, oldest))
            for segment in view.segments
        }
        self._floor, self._scopes = floor, view.segments.scope_set
        return {s.number for s in view.segments if droppable[s.number] == s.rows}, has_moved


def rows_dropped(view: ShardView, segments: Sequence[int]) -> tuple[Rows, ...]:
    """For each of the given segments, the numbers of the rows that can be removed.

    Returns an empty tuple if the shard keeps all its rows. Raises AlderError(CORRUPT).
    """
    if not (view.log_time.floor().any() or len(view.erasures.hidden)):
        return ()
    oldest, by_number = oldest_cut(view), {segment.number: segment for segment in view.segments}
    oldest.needed = np.isin(list(by_number), segments)
    return tuple(np.asarray(removable_rows(by_number[one], oldest), np.int64) for one in segments)
