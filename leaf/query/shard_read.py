"""A shard as one fragment reads it: the segments and the live tail of a view, at a cut.

A view never changes, so all ways to run a fragment see the same rows without a lock (I4). A cut
only selects rows of the view. One that lies further back than the history of the shard is refused,
because rows that were alive then may have been removed.
"""

from collections.abc import Sequence
from functools import cached_property

from alder.catalog.periods import period_text
from alder.catalog.positions import PositionVector
from alder.common_errors import BEFORE_HISTORY_KEY
from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from leaf.kernels.tail_partials import ScanTask
from leaf.query.diff import Changes
from leaf.query.shard_filter import Filtering, ShardFilter
from leaf.rows.row_ids import cut_ends
from leaf.rows.tombstones import Horizon, horizon
from leaf.scan.row_values import ShardPart
from leaf.segment.read_counts import ReadCounts
from leaf.segment.reader import Segment
from leaf.snapshot.partial_store import PartialStore
from leaf.snapshot.selection import SelectedRows, parts_of, select_alive_of
from leaf.snapshot.view import ShardView


class ShardAtCut:
    """A shard at a cut, with one task for each of its segments and chunks of the live tail.

    ``kept`` are the tasks that the stored groups of the view ``rollup`` have served.
    Whatever reads the shard notes its work here, for :meth:`scan`.
    """

    def __init__(
        self,
        number: int,
        view: ShardView,
        cut: PositionVector | None,
        except_at: PositionVector | None,
        filtering: Filtering,
        stored: PartialStore | None = None,
    ) -> None:
        at = horizon_of(view, cut)
        self.number = number
        self.view = view
        self.stored = stored
        self.terms_decide = filtering.decides
        self.filter = ShardFilter(view, filtering)
        self.kept: list[ScanTask] = []
        self.rollup = ""
        self.changes = (
            None if except_at is None else Changes.of(view, at, horizon_of(view, except_at))
        )
        if self.changes is None:
            chosen = select_alive_of(view.segments, at) + select_alive_of(view.tail, at)
        else:
            chosen = [one for one in map(self.changes.selected, parts_of(view)) if one.rows_count]
        self.tasks = [
            ScanTask(ShardPart(one.part, view.streams, view.replica), one) for one in chosen
        ]
        self.rows_total = sum(task.selected.rows_count for task in self.tasks)
        self.engine = leaf_pb2.FRAGMENT_ENGINE_UNSPECIFIED
        self.access_paths: dict[str, None] = {}
        self.rows_candidate = self.rows_scanned = self.segments_pruned = 0
        self._word_paths = filtering.reader.word_paths
        self._pages_read = self._pages_cached = 0

    def candidates(self, selected: SelectedRows) -> tuple[SelectedRows, bool]:
        """The rows that indexes leave, and whether all of them surely meet the index conditions.

        Raises AlderError: CORRUPT, DEADLINE.
        """
        part = selected.part
        if not selected.rows_count:
            self.segments_pruned += isinstance(part, Segment)
            return selected, True
        if isinstance(part, Segment):
            found = self.filter.of_segment(part)
            self.access_paths.update(dict.fromkeys(found.paths))
            self.rows_candidate += part.rows if found.rows is None else len(found.rows)
            self.segments_pruned += found.rows is not None and not len(found.rows)
        return self.filter.matching(selected)

    def forget_scanned(self) -> None:
        """Resets the counts of rows, because the fragment starts again in another way."""
        self.rows_candidate = self.rows_scanned = self.segments_pruned = 0

    def note_reads(self, counts: ReadCounts) -> None:
        """Adds the blocks that were read from this shard's segments to its statistics."""
        self._pages_read += sum(n for scope, n in counts.read.items() if scope in self._scopes)
        self._pages_cached += sum(n for scope, n in counts.cached.items() if scope in self._scopes)

    @cached_property
    def _scopes(self) -> frozenset[int]:
        return frozenset(segment.scope for segment in self.view.segments)

    def scan(self, operators: Sequence[str] = ()) -> leaf_pb2.ShardScan:
        """The statistics of what has been read so far."""
        of_words = {path: None for scope, path in self._word_paths.copy() if scope in self._scopes}
        return leaf_pb2.ShardScan(
            shard=self.number,
            operators=operators,
            positions=self.view.positions.to_proto(),
            rows_total=self.rows_total,
            rows_candidate=self.rows_candidate,
            rows_scanned=self.rows_scanned,
            segments_total=len(self.view.segments),
            segments_pruned=self.segments_pruned,
            partials_stored=sum(not task.cache_hit for task in self.kept),
            partials_hits=sum(task.cache_hit for task in (*self.tasks, *self.kept)),
            partials_misses=sum(task.cache_missed for task in self.tasks),
            access_paths=list(self.access_paths | of_words),
            pages_read=self._pages_read,
            pages_cached=self._pages_cached,
            engine=leaf_pb2.FRAGMENT_ENGINE_STORED if self.rollup else self.engine,
            rollup=self.rollup,
            rollup_segments=len(self.kept),
        )


def horizon_of(view: ShardView, cut: PositionVector | None) -> Horizon:
    """A cut as the row ids and tombstones of this shard; None for its newest rows.

    Raises AlderError(OUT_OF_RANGE) for a cut that lies further back than history reaches.
    """
    ends = cut_ends(view.streams, view.positions if cut is None else cut)
    missing = view.log_time.missing(ends)
    if missing is not None:
        source, partition = view.streams[missing]
        first, asked = (
            view.streams.offsets_of(some)[missing] for some in (view.log_time.floor(), ends)
        )
        raise AlderError(
            Reason.OUT_OF_RANGE,
            f"the answer as of offset {asked} of {source}/{partition} "
            f"can't be had any more: history reaches back to offset {first}, which is "
            f"{period_text(view.log_time.history_us)} before the newest; ask for a later one",
            None,
            **{BEFORE_HISTORY_KEY: "true"},
        )
    return horizon(ends, view.tombstones, view.log_time.oldest_us(ends), view.erasures.hidden)
