"""Decides which rows of a shard a view adds to its stored groups.

Those are the rows at a cut that are neither deleted nor folded, whether or not they have expired
(:mod:`alder_common.records.folds`).
"""

from alder.catalog.positions import PositionVector
from alder.catalog.retention import clock_lead_us, oldest_kept_us
from alder.common_errors import unavailable
from alder_common.records.clock_records import CLOCK_PARTITION, NOTHING_EXPIRED
from alder_common.records.erasures import sorted_union
from leaf.rows.fold_marks import (
    UnfoldedRead,
    closed_rows,
    lacks_counted_rows,
    settled_rows,
)
from leaf.rows.row_ids import cut_ends
from leaf.snapshot.repeats import Repeats
from leaf.snapshot.restricted import RestrictedVisibility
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
    return RestrictedVisibility(
        view,
        ends,
        oldest_us,
        sorted_union(repeats.listed, repeats.later(ends)),
        [*view.folds.never_counted(view.log_time, streams), closed_rows(fold, streams)],
        settled_rows(read.folding, streams) if read.folding else None,
    )
