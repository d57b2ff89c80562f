"""A shard as one fragment reads it: the segments and the live tail of a view, at a cut.

A view never changes, so all ways to run a fragment see the same rows without a lock (I4). A cut
only selects rows of the view. One that lies further back than the history of the shard is refused,
because rows that were alive then may have been removed.
"""

from collections.abc import Container, Iterator, Sequence
from itertools import chain
from typing import Final

import numpy as np

from alder.catalog.periods import period_text
from alder.catalog.positions import PositionVector
from alder.common_errors import BEFORE_HISTORY_KEY
from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from leaf.kernels.tail_partials import ScanTask
from leaf.query.diff import Changes
from leaf.query.pruning import pruned
from leaf.query.shard_filter import Filtering, ShardFilter
from leaf.rows.row_ids import cut_ends
from leaf.scan.row_values import ShardPart
from leaf.segment.read_counts import ReadCounts
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.partial_store import PartialStore
from leaf.snapshot.selection import SelectedRows
from leaf.snapshot.view import ShardView
from leaf.snapshot.visibility import Visibility


class ShardAtCut:
    """A shard at a cut, with a task for each segment that may match and each chunk of the tail.

    A task is made only when an operator asks for it. ``rows_total`` is the number of visible rows;
    for a segment without a task, it includes those that only a read would show to be invisible.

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
        self._visible = at = visibility_of(view, cut)
        self.number = number
        self.view = view
        self.stored = stored
        self.terms_decide = filtering.decides
        self.filter = ShardFilter(view, filtering)
        self.kept: list[ScanTask] = []
        self.rollup = ""
        self.changes = None if except_at is None else Changes.of(at, visibility_of(view, except_at))
        self._rows_max = at.rows_max * (1 if self.changes is None else self.changes.segments())
        wanted, scope = self.filter.wanted, self.filter.scope
        at.needed, paths = pruned(view.segments, self._rows_max > 0, wanted, scope)
        self.places: Final = np.flatnonzero(at.needed)
        """The positions in ``view.segments`` of the segments that may have a matching row."""
        self.filter.expect(self.places)
        self._segment_tasks: dict[int, ScanTask] = {}
        self._tasks: list[ScanTask] | None = None
        self.tail_tasks: Final = [task for task in map(self._task, view.tail) if self._counts(task)]
        self.rows_total = sum(task.selected.rows_count for task in self.tail_tasks)
        if self.changes is None:
            self.rows_total += int(self._rows_max.sum())
        else:
            self.rows_total += int(self._rows_max[self.places].sum())
            self._tasks = list(filter(self._counts, self.each_task()))
        self.engine = leaf_pb2.FRAGMENT_ENGINE_UNSPECIFIED
        self.access_paths: dict[str, None] = dict.fromkeys(paths)
        self.rows_candidate = self.rows_scanned = self.segments_pruned = 0
        self._segments_excluded = len(view.segments) - len(self.places)
        self._word_paths = filtering.reader.word_paths
        self._pages_read = self._pages_cached = 0

    @property
    def tasks(self) -> list[ScanTask]:
        """All tasks: those of segments, then those of the live tail. Raises CORRUPT."""
        if self._tasks is None:
            self._tasks = list(self.each_task())
        return self._tasks

    @tasks.setter
    def tasks(self, tasks: list[ScanTask]) -> None:
        self._tasks = tasks

    def each_task(self) -> Iterator[ScanTask]:
        """Like ``tasks``, for an operator that may stop early."""
        if self._tasks is not None:
            return iter(self._tasks)
        return chain(map(self.task_at, self.places.tolist()), self.tail_tasks)

    def task_at(self, place: int) -> ScanTask:
        """The task of the segment at one of the ``places``. Raises AlderError(CORRUPT)."""
        task = self._segment_tasks.get(place)
        if task is None:
            task = self._segment_tasks[place] = self._task(self.view.segments[place])
            self.rows_total -= self._rows_max.item(place) - task.selected.rows_count
        return task

    def keep_only(self, needed: Container[int]) -> None:
        """Drops all tasks but those whose ``id()`` is given. Their segments count as pruned."""
        sealed = [task for _, task in sorted(self._segment_tasks.items()) if id(task) in needed]
        self._segments_excluded = len(self.view.segments) - len(sealed)
        self._tasks = [*sealed, *(task for task in self.tail_tasks if id(task) in needed)]

    def _task(self, part: MemtableChunk | Segment) -> ScanTask:
        selected = self._visible.of(part) if self.changes is None else self.changes.selected(part)
        return ScanTask(ShardPart(part, self.view.streams, self.view.replica), selected)

    def _counts(self, task: ScanTask) -> bool:
        """False for a part without changes. In any other query, a tail needs all its chunks."""
        return self.changes is None or bool(task.selected.rows_count)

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

    @property
    def _scopes(self) -> frozenset[int]:
        return self.view.segments.scope_set

    def scan(self, operators: Sequence[str] = ()) -> leaf_pb2.ShardScan:
        """The statistics of what has been read so far."""
        of_words = {path: None for scope, path in self._word_paths.copy() if scope in self._scopes}
        tasks = self._segment_tasks.values() if self._tasks is None else self._tasks
        return leaf_pb2.ShardScan(
            shard=self.number,
            operators=operators,
            positions=self.view.positions.to_proto(),
            rows_total=self.rows_total,
            rows_candidate=self.rows_candidate,
            rows_scanned=self.rows_scanned,
            segments_total=len(self.view.segments),
            segments_pruned=self._segments_excluded + self.segments_pruned,
            partials_stored=sum(not task.cache_hit for task in self.kept),
            partials_hits=sum(task.cache_hit for task in (*tasks, *self.kept)),
            partials_misses=sum(task.cache_missed for task in tasks),
            access_paths=list(self.access_paths | of_words),
            pages_read=self._pages_read,
            pages_cached=self._pages_cached,
            engine=leaf_pb2.FRAGMENT_ENGINE_STORED if self.rollup else self.engine,
            rollup=self.rollup,
            rollup_segments=len(self.kept),
        )


def visibility_of(view: ShardView, cut: PositionVector | None) -> Visibility:
    """The rows of a shard at a cut; None stands for its newest rows.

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
    return Visibility(view, ends, view.log_time.oldest_us(ends))
