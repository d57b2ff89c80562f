"""Decides which rows of a shard a view adds to its stored groups.

Those are the rows at a cut that are neither deleted nor folded, whether or not they have expired
(:mod:`alder_common.records.folds`).
"""

from collections.abc import Sequence
from functools import cached_property

import numpy as np
from numpy.typing import NDArray

from alder.catalog.positions import PositionVector
from alder.catalog.retention import clock_lead_us, oldest_kept_us
from alder.common_errors import unavailable
from alder_common.records.clock_records import CLOCK_PARTITION, NOTHING_EXPIRED
from alder_common.records.erasures import sorted_union
from leaf.rows.fold_marks import (
    OldRows,
    UnfoldedRead,
    closed_rows,
    lacks_counted_rows,
    settled_rows,
)
from leaf.rows.row_ids import RowIds, cut_ends
from leaf.rows.tombstones import Mask, before
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.repeats import Repeats
from leaf.snapshot.selection import SelectedRows
from leaf.snapshot.view import ShardView
from leaf.snapshot.visibility import Visibility


def unfolded_at(
    view: ShardView, cut: PositionVector, read: UnfoldedRead, clock_us: int
) -> Visibility:
    """The unfolded rows at a cut with this clock. Raises AlderError(UNAVAILABLE, CORRUPT)."""
    if view.folds.kept is None:
        raise unavailable("a leaf has not learned yet that a view keeps totals; try again")
    streams, ends = view.streams, cut_ends(view.streams, cut)
    fold = view.folds.last_before(cut[CLOCK_PARTITION])
    if fold.before_us != NOTHING_EXPIRED and lacks_counted_rows(fold, streams, cut):
        raise unavailable(
            "the cut lacks records that the stored totals have counted; try again, or take the "
            "positions for AS OF from a result"
        )
    repeats = Repeats(view, fold)
    oldest_us = None
    if clock_us and read.retain_us:
        oldest_us = oldest_kept_us(clock_us, read.retain_us, clock_lead_us(read.retain_us))
    return _Unfolded(
        view,
        ends,
        oldest_us,
        sorted_union(repeats.listed, repeats.later(ends)),
        [view.folds.never_counted(streams), closed_rows(fold, streams)],
        settled_rows(read.folding, streams) if read.folding else None,
    )


class _Unfolded(Visibility):
    """Leaves out the ``repeats`` and the ``folded`` rows, and all but ``only`` if that is set."""

    def __init__(
        self,
        view: ShardView,
        ends: RowIds,
        oldest_us: int | None,
        repeats: RowIds,
        folded: Sequence[OldRows],
        only: OldRows | None,
    ) -> None:
        super().__init__(view, ends, oldest_us, repeats)
        self._folded, self._only = folded, only

    @cached_property
    def rows_max(self) -> NDArray[np.int64]:
        rows_max = self._rows_at_most()
        if not self.segments:
            return rows_max
        for old in self._folded:
            rows_max = rows_max * ~self._segments_inside(old)
        return rows_max if self._only is None else rows_max * self._segments_touching(self._only)

    def _unknown_counts(self) -> Mask:
        partly = super()._unknown_counts()
        if not self.segments:
            return partly
        for old in self._folded:
            partly = partly | self._segments_touching(old)
        if self._only is not None:
            partly = partly | ~self._segments_inside(self._only)
        return partly & (self.rows_max > 0)

    def of(self, part: MemtableChunk | Segment) -> SelectedRows:
        visible = super().of(part)
        touching = [old for old in self._folded if part.time_low_us < old.before_us]
        if not (touching or self._only) or not visible.rows_count:
            return visible
        mask = np.ones(part.rows, np.bool_) if self._only is None else mask_of(part, self._only)
        for old in touching:
            mask &= ~mask_of(part, old)
        return visible if mask.all() else visible.narrowed(np.flatnonzero(mask))

    def _may_have_expired(self, part: MemtableChunk | Segment) -> bool:
        return True

    def _segments_inside(self, old: OldRows) -> Mask:
        return (self.segments.time_highs_us < old.before_us) & ~self.segments.any_after(old.ends)

    def _segments_touching(self, old: OldRows) -> Mask:
        return (self.segments.time_lows_us < old.before_us) & self.segments.any_before(old.ends)


def mask_of(part: MemtableChunk | Segment, old: OldRows) -> Mask:
    """A mask of the rows of a part that are among ``old``. Raises AlderError(CORRUPT)."""
    if part.time_low_us >= old.before_us:
        return np.zeros(part.rows, np.bool_)
    mask = np.ones(part.rows, np.bool_)
    if part.time_high_us >= old.before_us:
        mask &= part.times() < old.before_us
    if not before(part.last_row_ids, old.ends).all():
        mask &= before(part.row_ids(), old.ends)
    return mask
