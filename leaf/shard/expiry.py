"""Expiry: finds the rows and tombstones that no query can see any more.

A query may read a shard at the newest cut, or at an earlier cut within the retained history
(:mod:`leaf.rows.retention`). A row can be removed when it is deleted or expired at all these cuts.
The row is then dropped by the next merge of its segment, which changes no query result. A tombstone
can be removed on two conditions: it applies at all these cuts, and its deleted row is no longer
stored.

While a view keeps totals, an expired row must also be folded at all these cuts. The tombstones
after that fold stay too, with their rows (:mod:`leaf.snapshot.repeats`).

A row that arrives already expired stays for one interval of the clock. The retention may just have
been made longer, or a view may have begun to keep totals, and the leaf may not know that yet. For
the same reason, no row is removed for its age while the leaf can't reach the catalog.

The cuts of named snapshots count as well, however old they are. Only an erasure removes their rows.

Everything here only reads a shard snapshot.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple, cast

import numpy as np
from numpy.typing import NDArray
from pyroaring import FrozenBitMap

from alder.catalog.pins import Pin
from alder.catalog.positions import PositionVector, cut
from alder.catalog.retention import clock_interval_us
from alder_common.records.clock_records import CLOCK_PARTITION
from alder_common.records.folds import Fold
from leaf.rows.expired_rows import OldRows, expired_earlier, oldest_needed_us
from leaf.rows.fold_marks import settled_rows
from leaf.rows.pinned_cuts import oldest_of
from leaf.rows.row_ids import PLACE_MAX, RowIds, cut_ends, first_row_ids, streams_of
from leaf.rows.tombstones import Mask, TombstoneBlock, before
from leaf.segment.dead_rows import NO_ROWS, bitmap_of, bitmap_of_ids, rows_of, united
from leaf.segment.page_cache import ENTRY_BYTES
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.restricted import mask_of
from leaf.snapshot.selection import are_stored
from leaf.snapshot.view import ShardView
from leaf.snapshot.visibility import Visibility

Rows = NDArray[np.int64]


class KeptCut(NamedTuple):
    """What a cut does not need: the rows that are deleted at ``visible``, and ``expired`` ones."""

    visible: Visibility
    expired: Sequence[OldRows]

    def has_expired(self, segment: Segment) -> bool:
        """True if that is known of all rows without reading them."""
        return any(
            segment.time_high_us < before_us and before(segment.last_row_ids, ends).all()
            for before_us, ends in self.expired
        )

    def unneeded_rows(self, segment: Segment) -> Rows | range:
        """The sorted rows of a segment that are deleted or expired. Raises AlderError(CORRUPT)."""
        if self.has_expired(segment):
            return range(segment.rows)
        dead = self.visible.dead_in(segment)
        rows = np.empty(0, np.int64) if dead is None else rows_of(dead.bitmap)
        if not (expired := [old for old in self.expired if segment.time_low_us < old.before_us]):
            return rows
        mask = np.logical_or.reduce([mask_of(segment, old) for old in expired])
        mask[rows] = True
        return np.flatnonzero(mask)


class Removal:
    """Decides what a shard can remove. Methods may raise AlderError(CORRUPT)."""

    def __init__(self, view: ShardView, arrived: PositionVector) -> None:
        """Only the rows before ``arrived`` are removed because of their age."""
        self._view, floor = view, view.log_time.floor()
        ends = cut_ends(view.streams, PositionVector())
        ends[: len(floor)] = floor
        oldest_us = oldest_needed_us(view.log_time, ends) if floor.any() else None
        clock_us = view.log_time.time_us(ends) if floor.any() else 0
        fold = _fold_at_floor(view) if view.folds.kept else None
        old = None if oldest_us is None else OldRows(oldest_us, cut_ends(view.streams, arrived))
        self.oldest: Final = _kept_cut(view, ends, old, clock_us, fold)
        """The oldest cut of the history."""
        self._pinned = [
            (pin, cut_ends(view.streams, pin.at), _cut_of_pin(view, pin)) for pin in view.pins
        ]

    def look_at(self, segments: Mask) -> None:
        """Says which segments will be asked for, so that the tombstones are read only once."""
        self.oldest.visible.needed = segments

    def rows_of(self, segment: Segment) -> Rows | range:
        """The sorted rows of a segment that can be removed."""
        rows = self.oldest.unneeded_rows(segment)
        if not (len(rows) and self._pinned):
            return rows
        needed = united([NO_ROWS, *self._pinned_rows(segment)])
        needed = needed - bitmap_of_ids(segment, self._view.erasures.hidden)
        return np.setdiff1d(rows, rows_of(needed), assume_unique=True) if needed else rows

    def are_obsolete(self, block: TombstoneBlock) -> Mask:
        """A mask of the tombstones that can be removed."""
        mask = before(block.deleted_by, self.oldest.visible.ends)
        for pin, ends, kept in self._pinned:
            if not self._view.positions.reaches(pin.at):
                mask[:] = False  # A record before the pin may yet replace a row through them.
            mask &= before(block.deleted_by, kept.visible.ends) | ~before(block.deleted_by, ends)
        mask[mask] = ~are_stored(self._view, block.deleted[mask])
        return mask

    def _pinned_rows(self, segment: Segment) -> Iterator[FrozenBitMap]:
        """The rows that each pin needs. They are cached, because old segments stay for years."""
        for pin, ends, kept in self._pinned:
            if not before(segment.first_row_ids, ends).any() or kept.has_expired(segment):
                continue
            key = b"pin %d" % pin.created_us
            needed = cast("FrozenBitMap | None", segment.blocks.peek_cached(key))
            if needed is None:
                mask = before(segment.row_ids(), ends)
                mask[kept.unneeded_rows(segment)] = False
                needed = bitmap_of(np.flatnonzero(mask))
                if self._view.positions.reaches(pin.at):
                    segment.blocks.keep(key, needed, ENTRY_BYTES + needed.__sizeof__())
            yield needed


def _kept_cut(
    view: ShardView, ends: RowIds, too_old: OldRows | None, clock_us: int, fold: Fold | None
) -> KeptCut:
    expired = [] if too_old is None else [too_old]
    expired += expired_earlier(view.log_time, view.streams, clock_us)
    if fold is not None:
        folded = view.folds.never_counted(view.log_time, view.streams)
        folded.append(settled_rows(fold, view.streams))
        expired = [
            OldRows(min(old.before_us, one.before_us), np.minimum(old.ends, one.ends))
            for old in expired
            for one in folded
        ]
        ends = np.minimum(ends, cut_ends(view.streams, fold.counted_at))
    return KeptCut(Visibility(view, ends, None), expired)


def _cut_of_pin(view: ShardView, pin: Pin) -> KeptCut:
    has_totals = view.folds.kept is not None and view.folds.kept.since_us <= pin.created_us
    fold = view.folds.last_before(pin.at[CLOCK_PARTITION]) if has_totals else None
    ends, oldest_us = cut_ends(view.streams, pin.at), oldest_of(pin)
    old = None if oldest_us is None else OldRows(oldest_us, ends | PLACE_MAX)
    return _kept_cut(view, ends, old, pin.clock_us, fold)


def _fold_at_floor(view: ShardView) -> Fold:
    floor = view.streams.offsets_of(view.log_time.floor()).tolist()
    return view.folds.last_before(
        dict(zip(view.streams, floor, strict=False)).get(CLOCK_PARTITION, 0)
    )


def first_unexpired(view: ShardView) -> PositionVector:
    """The positions from which a shard without a key can be built again with the same results.

    Event times may lie in the future, so the age of a record does not tell whether its rows have
    expired. Raises AlderError(CORRUPT).
    """
    if view.pins or not view.log_time.expires_rows:
        return PositionVector()
    oldest_us = oldest_needed_us(view.log_time, view.log_time.floor())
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

    def __init__(self, view: ShardView) -> None:
        self._arrived = self._arriving = view.positions
        """The shard's positions at two clock records, of which the later has this time:"""
        self._clock_us = _newest_clock_us(view)
        self._limits: tuple[int, ...] = ()
        self._scopes: frozenset[int] = frozenset()
        self.droppable: Mapping[int, int] = {}
        """The number of removable rows, by segment number."""

    def due(self, view: ShardView) -> bool:
        """True if the shard must be scanned again for removable data.

        That is the case if the start of the retained history has moved since the last scan, or if
        segments were added.
        """
        now_us = _newest_clock_us(view)
        if now_us >= self._clock_us + clock_interval_us(view.log_time.retain_us):
            self._arrived, self._arriving, self._clock_us = self._arriving, view.positions, now_us
        is_same = self._limits_of(view) == self._limits and view.segments.scope_set <= self._scopes
        return not is_same and bool(view.log_time.floor().any())

    def note_catalog_lost(self) -> None:
        """Lets all rows count as if they had just arrived."""
        if self._arriving.offsets:
            self._arrived = self._arriving = PositionVector()
            self._limits = ()

    def removal(self, view: ShardView) -> Removal:
        """What can be removed from a snapshot. Without a clock, no row has to wait."""
        return Removal(view, self._arrived if self._clock_us else view.positions)

    def scan(self, view: ShardView, removal: Removal) -> tuple[set[int], bool]:
        """Counts the removable rows. Raises AlderError(CORRUPT).

        Returns the numbers of the segments that can be dropped whole, and whether the start of the
        retained history has moved.
        """
        limits = self._limits_of(view)
        has_moved = limits != self._limits
        known = {} if has_moved else self.droppable
        is_new = [one.number not in known for one in view.segments]
        removal.look_at(np.asarray(is_new, np.bool_))
        self.droppable = droppable = {
            segment.number: known[segment.number]
            if segment.number in known
            else len(removal.rows_of(segment))
            for segment in view.segments
        }
        self._limits, self._scopes = limits, view.segments.scope_set
        return {s.number for s in view.segments if droppable[s.number] == s.rows}, has_moved

    def rows_dropped(self, view: ShardView, segments: Sequence[int]) -> tuple[Rows, ...]:
        """For each of the given segments, the numbers of the rows that can be removed.

        Returns an empty tuple if the shard keeps all its rows. Raises AlderError(CORRUPT).
        """
        if not (view.log_time.floor().any() or len(view.erasures.hidden)):
            return ()
        removal, by_number = self.removal(view), {one.number: one for one in view.segments}
        removal.look_at(np.isin(list(by_number), segments))
        return tuple(np.asarray(removal.rows_of(by_number[one]), np.int64) for one in segments)

    def _limits_of(self, view: ShardView) -> tuple[int, ...]:
        pins = (pin.created_us for pin in view.pins)
        return self._clock_us, *view.log_time.floor().tolist(), *pins


def _newest_clock_us(view: ShardView) -> int:
    marks = view.log_time.marks
    return marks.times_us[-1] if marks else view.log_time.state.created_us
