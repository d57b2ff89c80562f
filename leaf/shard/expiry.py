"""Expiry: finds the rows and tombstones that no query can see any more.

A query may read a shard at the newest cut, or at an earlier cut within the retained history
(:mod:`leaf.rows.retention`). A row can be removed when it is deleted or expired at all these cuts.
The row is then dropped by the next merge of its segment, which changes no query result. A tombstone
can be removed on two conditions: it applies at all these cuts, and its deleted row is no longer
stored.

While a view keeps totals, an expired row must also be folded at all these cuts. The tombstones
after that fold stay too, with their rows (:mod:`leaf.snapshot.repeats`).

Everything here only reads a shard snapshot.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from alder.catalog.positions import PositionVector, cut
from alder_common.records.clock_records import CLOCK_PARTITION
from alder_common.records.folds import Fold
from leaf.rows.fold_marks import OldRows, settled_rows
from leaf.rows.row_ids import PLACE_MAX, RowIds, cut_ends, first_row_ids, streams_of
from leaf.rows.tombstones import Mask, TombstoneBlock, before
from leaf.segment.dead_rows import rows_of
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import are_stored
from leaf.snapshot.unfolded import mask_of
from leaf.snapshot.view import ShardView
from leaf.snapshot.visibility import Visibility

Rows = NDArray[np.int64]


class OldestCut(NamedTuple):
    """What no query can see: the rows that are deleted at ``visible``, and the ``expired`` ones."""

    visible: Visibility
    expired: Sequence[OldRows]


def oldest_cut(view: ShardView) -> OldestCut:
    """Describes the oldest cut that can be queried."""
    floor = view.log_time.floor()
    ends = cut_ends(view.streams, PositionVector())
    ends[: len(floor)] = floor
    oldest_us = view.log_time.oldest_us(ends) if floor.any() else None
    expired = [] if oldest_us is None else [OldRows(oldest_us, ends | PLACE_MAX)]
    if view.folds.kept is not None:
        fold = _fold_at_floor(view)
        folded = view.folds.never_counted(view.streams), settled_rows(fold, view.streams)
        expired = [
            OldRows(min(old_us, one.before_us), one.ends) for old_us, _ in expired for one in folded
        ]
        ends = np.minimum(ends, cut_ends(view.streams, fold.counted_at))
    return OldestCut(Visibility(view, ends, None), expired)


def _fold_at_floor(view: ShardView) -> Fold:
    floor = view.streams.offsets_of(view.log_time.floor()).tolist()
    return view.folds.last_before(
        dict(zip(view.streams, floor, strict=False)).get(CLOCK_PARTITION, 0)
    )


def removable_rows(segment: Segment, oldest: OldestCut) -> Rows | range:
    """The sorted rows of a segment that can be removed. Raises AlderError(CORRUPT)."""
    expired = [old for old in oldest.expired if segment.time_low_us < old.before_us]
    for before_us, ends in expired:
        if segment.time_high_us < before_us and before(segment.last_row_ids, ends).all():
            return range(segment.rows)
    dead = oldest.visible.dead_in(segment)
    rows = np.empty(0, np.int64) if dead is None else rows_of(dead.bitmap)
    if not expired:
        return rows
    mask = np.logical_or.reduce([mask_of(segment, old) for old in expired])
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
    needed, ends = [view.log_time.clock_rows()], view.positions
    if view.folds.kept is not None:
        fold = _fold_at_floor(view)
        oldest_us = min(oldest_us, max(fold.before_us, view.folds.kept.oldest_us))
        ends = cut([ends, fold.counted_at])
    parts: list[Segment | MemtableChunk] = [*view.segments, *view.tail]
    for part in parts:
        if isinstance(part, Segment) and part.time_low_us >= oldest_us:
            needed.append(part.first_row_ids)
        elif part.rows and part.time_high_us >= oldest_us:
            needed.append(first_row_ids(part.row_ids()[part.times() >= oldest_us]))
    firsts = first_row_ids(np.concatenate(needed))
    keys = (view.streams[number] for number in streams_of(firsts).tolist())
    offsets = zip(keys, view.streams.offsets_of(firsts).tolist(), strict=True)
    return PositionVector({**ends.offsets, **{key: min(at, ends[key]) for key, at in offsets}})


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

    def scan(self, view: ShardView, oldest: OldestCut) -> tuple[set[int], bool]:
        """Counts the removable rows at the result of :func:`oldest_cut`. Raises CORRUPT.

        Returns the numbers of the segments that can be dropped whole, and whether the start of the
        retained history has moved.
        """
        floor = tuple(view.log_time.floor().tolist())
        has_moved = floor != self._floor
        known = {} if has_moved else self.droppable
        is_new = [one.number not in known for one in view.segments]
        oldest.visible.needed = np.asarray(is_new, np.bool_)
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
    oldest.visible.needed = np.isin(list(by_number), segments)
    return tuple(np.asarray(removable_rows(by_number[one], oldest), np.int64) for one in segments)
