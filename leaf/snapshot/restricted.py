"""The rows at a cut without the old rows of earlier cuts, which are folded or had expired."""

from collections.abc import Sequence
from functools import cached_property

import numpy as np
from numpy.typing import NDArray

from leaf.rows.expired_rows import OldRows
from leaf.rows.row_ids import RowIds
from leaf.rows.tombstones import Mask, before
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import SelectedRows
from leaf.snapshot.view import ShardView
from leaf.snapshot.visibility import Visibility


class RestrictedVisibility(Visibility):
    """Leaves out the ``hidden`` and the ``excluded`` rows, and all but ``only`` if that is set."""

    def __init__(
        self,
        view: ShardView,
        ends: RowIds,
        oldest_us: int | None,
        hidden: RowIds,
        excluded: Sequence[OldRows],
        only: OldRows | None = None,
    ) -> None:
        super().__init__(view, ends, oldest_us, hidden)
        self._excluded, self._only = excluded, only

    @cached_property
    def rows_max(self) -> NDArray[np.int64]:
        rows_max = self._rows_at_most()
        if not self.segments:
            return rows_max
        for old in self._excluded:
            rows_max = rows_max * ~self._segments_inside(old)
        return rows_max if self._only is None else rows_max * self._segments_touching(self._only)

    def _unknown_counts(self) -> Mask:
        partly = super()._unknown_counts()
        if not self.segments:
            return partly
        for old in self._excluded:
            partly = partly | self._segments_touching(old)
        if self._only is not None:
            partly = partly | ~self._segments_inside(self._only)
        return partly & (self.rows_max > 0)

    def of(self, part: MemtableChunk | Segment) -> SelectedRows:
        visible = super().of(part)
        touching = [old for old in self._excluded if part.time_low_us < old.before_us]
        if not (touching or self._only) or not visible.rows_count:
            return visible
        mask = np.ones(part.rows, np.bool_) if self._only is None else mask_of(part, self._only)
        for old in touching:
            mask &= ~mask_of(part, old)
        return visible if mask.all() else visible.narrowed(np.flatnonzero(mask))

    @property
    def hidden_before_us(self) -> int | None:
        bounds = [self.oldest_us, *(old.before_us for old in self._excluded)]
        return max(bound for bound in bounds if bound is not None)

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
