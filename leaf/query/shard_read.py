"""A shard as one fragment reads it: the segments and the live tail of a view, at a cut.

A view never changes, so all ways to run a fragment see the same rows without a lock (I4). A cut
only selects rows of the view. One that lies further back than the history of the shard is refused,
because rows that were alive then may have been removed.
"""

from collections.abc import Container, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from itertools import chain
from operator import attrgetter
from typing import Final, NamedTuple, cast

import numpy as np
from numpy.typing import NDArray

from alder.catalog.periods import period_text
from alder.catalog.pins import Pin
from alder.catalog.positions import PositionVector
from alder.common_errors import BEFORE_HISTORY_KEY
from alder.errors import AlderError, Reason
from alder.v1 import common_pb2, leaf_pb2
from alder_common.records.clock_records import NOTHING_EXPIRED
from alder_common.telemetry.metrics import Cache, count_lookup
from leaf.engine.duckdb_pool import Cancellation
from leaf.query.diff import Changes
from leaf.query.pruning import pruned
from leaf.query.record_range import RowsInRange
from leaf.query.shard_filter import Filtering, ShardFilter
from leaf.remote.reading import CONTEXT, reading_for
from leaf.rows import pinned_cuts
from leaf.rows.expired_rows import expired_earlier, oldest_visible_us
from leaf.rows.row_ids import RowIds, cut_ends
from leaf.rows.upserts import is_of_files
from leaf.scan.row_values import ShardPart
from leaf.scan.tasks import ScanTask
from leaf.segment.read_ahead import ReadAhead, Step
from leaf.segment.read_counts import ReadCounts
from leaf.segment.reader import Segment
from leaf.snapshot.partial_store import PartialStore
from leaf.snapshot.rare_values import RareValues
from leaf.snapshot.restricted import RestrictedVisibility
from leaf.snapshot.selection import SelectedRows
from leaf.snapshot.unfolded import unfolded_at
from leaf.snapshot.view import ShardView
from leaf.snapshot.visibility import Visibility

BRIEF_TAIL_ROWS: Final = 1 << 17


class _Changed(NamedTuple):
    """Changes, with an upper bound of their rows in each segment, and their rows in the tail."""

    changes: Changes
    rows_max: NDArray[np.int64]
    tail: Sequence[SelectedRows]


class ShardAtCut:
    """A shard at a cut, with a task for each segment that may match and each chunk of the tail.

    A task is made only when an operator asks for it. ``rows_total`` is the number of visible rows;
    for a segment without a task, it includes those that only a read would show to be invisible.

    ``subset`` is set if only some of the visible rows are read: the ``changes`` since another cut,
    or those of a range of records. Whatever holds for whole segments can't be used then.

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
        record_range: leaf_pb2.RecordRange | None = None,
        hidden: RareValues | None = None,
    ) -> None:
        self._cut, self._hidden = cut, hidden
        self.reader: Final = filtering.reader
        self.cancellation: Final = filtering.reader.cancellation
        self.reading: Final = CONTEXT.get().reading
        """For the threads that scan, which may run after the fragment has returned."""
        self.visible = at = visibility_of(view, cut)
        if not at.is_current or at.tail_rows > BRIEF_TAIL_ROWS:
            self.cancellation.may_take_long()
        self.number = number
        self.view = view
        self.stored = stored
        self.terms_decide = filtering.decides
        self.filter = ShardFilter(view, filtering)
        self.kept: list[ScanTask] = []
        self.rollup = ""
        self.changes, self._rows_max = None, at.rows_max
        self.subset: Changes | RowsInRange | None = None
        if except_at is not None:
            self.changes, self._rows_max, tail = _changed_rows(
                view, at, except_at, self.cancellation
            )
            self.subset = self.changes
        elif record_range is not None:
            self.subset = rows = RowsInRange.of(at, record_range)
            self._rows_max = at.rows_max * rows.segments()
            tail = [one for one in map(rows.selected, view.tail) if one.rows_count]
        if self.subset is None:
            filled, places, tail, self.rows_total = at.summary
        else:
            filled, places = self._rows_max > 0, ()
        needed, paths = pruned(view.segments, filled, filtering.wanted, self.filter.scope)
        if needed is not filled or self.subset:
            places = () if needed is view.segments.none else needed.nonzero()[0].tolist()
        at.needed = None if at.is_current else needed
        self.needed: Final = needed
        self.places: Final[Sequence[int]] = places
        """The segments that may have a matching row, as a mask and as positions in the view."""
        self.filter.expected = places
        self._segment_tasks: dict[int, ScanTask] = {}
        self._tasks: list[ScanTask] | None = None
        self.tail_tasks: Final = [*map(self._task, tail)]
        if self.subset:
            if places:
                self.cancellation.may_take_long()
            self.rows_total = sum(one.rows_count for one in tail) + int(
                self._rows_max[needed].sum()
            )
            self._tasks = [task for task in self.each_task() if task.selected.rows_count]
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
        return chain(map(self.task_at, self.places), self.tail_tasks)

    def task_at(self, place: int) -> ScanTask:
        """The task of the segment at one of the ``places``. Raises AlderError(CORRUPT)."""
        task = self._segment_tasks.get(place)
        if task is None:
            select = self.visible.of if self.subset is None else self.subset.selected
            task = self._segment_tasks[place] = self._task(select(self.view.segments[place]))
            self.rows_total -= self._rows_max.item(place) - task.selected.rows_count
        return task

    def keep_only(self, needed: Container[int]) -> None:
        """Drops all tasks but those whose ``id()`` is given. Their segments count as pruned."""
        sealed = [task for _, task in sorted(self._segment_tasks.items()) if id(task) in needed]
        self._segments_excluded = len(self.view.segments) - len(sealed)
        self._tasks = [*sealed, *(task for task in self.tail_tasks if id(task) in needed)]

    @property
    def partly_visible(self) -> frozenset[int]:
        """The places of the segments of which the cut may have only some rows."""
        partly = self.visible.partly_visible
        return partly | self._hidden.places if self._hidden else partly

    def keep_rows(self, rows: Iterable[SelectedRows]) -> None:
        """Replaces the tasks by those of some rows. The other segments count as pruned."""
        self._tasks = [*map(self._task, rows)]
        kept = sum(isinstance(task.selected.part, Segment) for task in self._tasks)
        self._segments_excluded, self.segments_pruned = len(self.view.segments) - kept, 0

    @property
    def is_searchable(self) -> bool:
        """True if all rows that are visible at the cut are read, and by any index."""
        return not (self.subset or self._hidden or self.filter.scope.excluded_indexes)

    def for_filtering(self, filtering: Filtering, hidden: RareValues | None = None) -> ShardAtCut:
        """The same cut under other conditions, and without the rows that have ``hidden`` values."""
        return ShardAtCut(self.number, self.view, self._cut, None, filtering, hidden=hidden)

    def _task(self, selected: SelectedRows) -> ScanTask:
        selected = self._hidden.without(selected) if self._hidden else selected
        return ScanTask(ShardPart(selected.part, self.view.streams, self.view.replica), selected)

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
        if counts.read or counts.cached:
            own = self.view.segments.scope_set
            self._pages_read += counts.read_of(own)
            self._pages_cached += sum([n for scope, n in counts.cached.items() if scope in own])

    def scan(self, operators: Sequence[str] = ()) -> leaf_pb2.ShardScan:
        """The statistics of what has been read so far."""
        paths, hits, misses = self.access_paths, 0, 0
        if self._word_paths:
            own = self.view.segments.scope_set
            paths = paths | {path: None for scope, path in self._word_paths.copy() if scope in own}
        for task in self._segment_tasks.values() if self._tasks is None else self._tasks:
            hits, misses = hits + task.cache_hit, misses + task.cache_missed
        reused = sum(map(attrgetter("cache_hit"), self.kept))
        found = leaf_pb2.ShardScan(
            shard=self.number,
            operators=operators,
            positions=positions_of(self.view),
            rows_total=self.rows_total,
            rows_candidate=self.rows_candidate,
            rows_scanned=self.rows_scanned,
            segments_total=len(self.view.segments),
            segments_pruned=self._segments_excluded + self.segments_pruned,
            partials_stored=len(self.kept) - reused,
            partials_hits=hits + reused,
            partials_misses=misses,
            access_paths=list(paths),
            pages_read=self._pages_read,
            pages_cached=self._pages_cached,
            engine=leaf_pb2.FRAGMENT_ENGINE_STORED if self.rollup else self.engine,
            rollup=self.rollup,
            rollup_segments=len(self.kept),
            quarantined=self.view.counters.quarantined,
        )
        for scope, fetched in self.reading.fetched.copy().items() if self.reading else ():
            if scope in self.view.segments.scope_set:
                found.storage_requests += fetched.requests
                found.storage_bytes += fetched.size_bytes
                found.storage_hits += fetched.hits
        return found


def _changed_rows(
    view: ShardView, at: Visibility, except_at: PositionVector, cancellation: Cancellation
) -> _Changed:
    """The rows that only one of two cuts has. Subscriptions ask for the same ones in turn."""
    assert view.unfolded is None, "a view with totals is compared by its results"
    known: tuple[PositionVector, _Changed] | None = view.derived.get("changes")
    if known is not None and known[1].changes.at is at and known[0].offsets == except_at.offsets:
        count_lookup(Cache.VISIBLE_ROWS, True)
        return known[1]
    count_lookup(Cache.VISIBLE_ROWS, False)
    if view.tombstones.archive.runs or view.tombstones.recent:
        cancellation.may_take_long()
    changes = Changes.of(at, visibility_of(view, except_at, keeps=False))
    tail = [one for one in map(changes.selected, view.tail) if one.rows_count]
    found = _Changed(changes, at.rows_max * changes.segments(), tail)
    # Only the usual case is kept: rows were appended to the live tail.
    if changes.except_at.is_current and not (len(changes.deleted) or found.rows_max.any()):
        view.derived["changes"] = except_at, found
    return found


def positions_of(view: ShardView) -> common_pb2.PositionVector:
    """The positions of a snapshot, as a message that all queries share."""
    if (known := view.derived.get("positions")) is None:
        known = view.derived["positions"] = view.positions.to_proto()
    return cast(common_pb2.PositionVector, known)


def visibility_of(view: ShardView, cut: PositionVector | None, keeps: bool = True) -> Visibility:
    """The rows of a shard at a cut; None stands for its newest rows.

    ``keeps``: the next query probably reads the same cut.
    Raises AlderError(OUT_OF_RANGE) for a cut that lies further back than history reaches.
    """
    cut = view.positions if cut is None else cut
    known: tuple[PositionVector, Visibility] | None = view.derived.get("visibility")
    if known is not None and known[0].offsets == cut.offsets:
        count_lookup(Cache.VISIBLE_ROWS, True)
        return known[1]
    count_lookup(Cache.VISIBLE_ROWS, False)
    ends = cut_ends(view.streams, cut)
    missing = view.log_time.missing(ends, lambda stream: is_of_files(view.streams[stream]))
    pin = None if missing is None else pinned_cuts.pin_at(view.pins, view.streams, ends)
    if missing is not None and pin is None:
        source, partition = view.streams[missing]
        first, asked = (
            view.streams.offsets_of(some)[missing] for some in (view.log_time.floor(), ends)
        )
        history_us = view.log_time.history_us
        limit = f", and is limited to {period_text(history_us)}" if history_us else ""
        raise AlderError(
            Reason.OUT_OF_RANGE,
            f"the answer as of offset {asked} of {source}/{partition} "
            f"is no longer available: history reaches back to offset {first}{limit}; ask for a "
            "later one",
            None,
            **{BEFORE_HISTORY_KEY: "true"},
        )
    if view.unfolded:
        clock_us = pin.clock_us if pin else view.log_time.time_us(ends)
        found = unfolded_at(view, cut, view.unfolded, clock_us)
    else:
        found = _unexpired(view, ends, pin)
    if keeps and found.is_current:
        view.derived["visibility"] = cut, found
    return found


def _unexpired(view: ShardView, ends: RowIds, pin: Pin | None) -> Visibility:
    log_time = view.log_time
    clock_ends = ends if view.expiry_at is None else cut_ends(view.streams, view.expiry_at)
    oldest_us = pinned_cuts.oldest_of(pin) if pin else oldest_visible_us(log_time, clock_ends)
    if log_time.state.changes:
        clock_us = pin.clock_us if pin else log_time.time_us(clock_ends)
        lows_us = [*view.segments.time_lows_us.tolist(), *(one.time_low_us for one in view.tail)]
        low_us = max(min(lows_us, default=0), NOTHING_EXPIRED if oldest_us is None else oldest_us)
        earlier = expired_earlier(log_time, view.streams, clock_us)
        if excluded := [old for old in earlier if low_us < old.before_us]:
            return RestrictedVisibility(view, ends, oldest_us, np.empty(0, np.int64), excluded)
    return Visibility(view, ends, oldest_us)


def reading_whole(
    shards: Sequence[ShardAtCut], names: Sequence[str]
) -> AbstractContextManager[None]:
    """Announces that a ``with`` block reads whole columns, one segment after the other."""
    if not (shards and shards[0].reading):
        return nullcontext()
    parts = (task.selected.part for one in shards for task in one.tasks if not task.pruned)
    steps = (Step(part, None) for part in parts if isinstance(part, Segment))
    return reading_for(shards[0].reading, ReadAhead(steps, names))
