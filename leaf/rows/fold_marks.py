"""The fold records that a shard has applied (:mod:`alder_common.records.folds`)."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import numpy as np

from alder.catalog.positions import PositionVector
from alder.catalog.totals import KeptRows
from alder_common.records.folds import Fold
from leaf.rows.expired_rows import OldRows, expired_earlier
from leaf.rows.retention import LogTime
from leaf.rows.row_ids import PLACE_MAX, Streams, cut_ends


class UnfoldedRead(NamedTuple):
    """Asks for the rows that a view adds to its stored groups, instead of the unexpired rows.

    ``retain_us`` is the view's retention. With ``folding``, only the rows that it takes are read.
    """

    retain_us: int
    folding: Fold | None = None


@dataclass(frozen=True, slots=True)
class FoldMarks:
    """The folds of a shard's history by their offsets, and the one before them.

    ``kept`` comes from the catalog, and is None unless a view keeps totals. A shard notes every
    fold record, because it may get one before that catalog.
    """

    kept: KeptRows | None = None
    by_offset: Mapping[int, Fold] = field(default_factory=dict)

    def last_before(self, next_offset: int) -> Fold:
        """The fold that applies at a cut which ends at this offset. ``kept`` must be set."""
        assert self.kept is not None
        own = (
            fold
            for offset, fold in reversed([*self.by_offset.items()])
            if offset < next_offset and fold.since_us == self.kept.since_us
        )
        return next(own, None) or Fold.none_yet(self.kept)

    def extended(self, later: Mapping[int, Fold], floor: int, pinned: Iterable[int]) -> FoldMarks:
        """Adds records. Keeps those for the cuts from the offset ``floor`` on, and ``pinned``."""
        every = {**self.by_offset, **later}

        def last_before(end: int) -> int:
            return max((offset for offset in every if offset < end), default=0)

        first, needed = last_before(floor), set(map(last_before, pinned))
        kept = {at: fold for at, fold in every.items() if at >= first or at in needed}
        return replace(self, by_offset=kept)

    def never_counted(self, log_time: LogTime, streams: Streams) -> list[OldRows]:
        """The rows that had expired before any view kept totals. ``kept`` must be set."""
        assert self.kept is not None
        earlier = expired_earlier(log_time, streams, self.kept.since_us)
        return [OldRows(self.kept.oldest_us, cut_ends(streams, self.kept.at)), *earlier]


def settled_rows(fold: Fold, streams: Streams) -> OldRows:
    """The rows that a fold and the earlier ones have taken."""
    return OldRows(fold.before_us, cut_ends(streams, fold.settled))


def closed_rows(fold: Fold, streams: Streams) -> OldRows:
    """Like :func:`settled_rows`, with the later rows that don't count because of their source."""
    before_us, ends = settled_rows(fold, streams)
    is_closed = [source in fold.closed_sources for source, _ in streams]
    return OldRows(before_us, np.where(is_closed, ends | PLACE_MAX, ends))


def lacks_counted_rows(fold: Fold, streams: Streams, cut: PositionVector) -> bool:
    """True for a cut with a fold record, but without some records that the fold has read."""
    return any(cut[key] < fold.counted_at[key] for key in streams)
