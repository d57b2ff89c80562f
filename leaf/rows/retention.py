"""Retention: decides which rows of a shard have expired, and which cuts are too old to query.

Replicas must agree on what a cut shows (invariant I1), so time comes from the log and not from a
clock. A row without an event time expires by its log time.

**Expiry.** The last clock record in a cut gives the oldest event time that is visible there
(:mod:`leaf.rows.clock_marks`). A cut before the first record uses the collection's first retention,
counted back from its creation or from the newest log time of the cut's rows, whichever is later.

**History.** A cut is rejected if it ends before a clock record or a row that is older than the
history. For rows, log time is rounded down to an interval, called a step, and the shard stores the
first row of each step in each source partition. Those rows do not depend on how rows were batched.
Clock records don't age the rows, because a backlog with old log times would have no history while
it is being read.

A row that is invisible at every permitted cut can't affect any result, so it can be removed at any
time.
"""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from alder.catalog.model import CollectionSettings
from alder.catalog.retention import RetentionState, clock_lead_us, oldest_kept_us
from alder_common.records.clock_records import NOTHING_EXPIRED
from leaf.rows.clock_marks import ClockMark, ClockMarks
from leaf.rows.row_ids import PLACE_BITS, PLACE_MAX, RowIds

STEPS: Final = 16
"""The number of log time steps that the history period is divided into."""
STEP_US_MIN: Final = 1_000_000
Integers = NDArray[np.int64]
Mask = NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class StepStart:
    """Marks the first row of a new interval of log time (a step) in a source partition.

    ``place`` is the row's position in the partition, and ``time_us`` the start of the interval.
    """

    place: int
    time_us: int


def step_of_history(history_us: int) -> int:
    """The length of a step; 0 if the history has no limit."""
    return max(STEP_US_MIN, history_us // STEPS) if history_us else 0


@dataclass(frozen=True, slots=True)
class LogTime:
    """A shard's clock for retention and history, which is driven by the log.

    ``streams`` lists, for each source partition, the rows at which a new step began, in ascending
    order. ``marks`` are the clock records, and ``clock_stream`` is the index of their partition.

    ``retain_us`` and ``history_us`` are the current periods, with 0 for no limit. ``has_keys``:
    rows may have replaced each other. ``held``: if sinks read the shard, the places in the source
    partitions to which its history reaches back in any case.
    """

    retain_us: int = 0
    history_us: int = 0
    streams: tuple[tuple[StepStart, ...], ...] = ()
    has_keys: bool = False
    state: RetentionState = field(default_factory=RetentionState)
    marks: ClockMarks = field(default_factory=ClockMarks)
    clock_stream: int = 0
    ordinal_bits: int = 0
    held: tuple[int, ...] | None = None

    @classmethod
    def of(cls, settings: CollectionSettings, streams: Sequence[Sequence[StepStart]]) -> LogTime:
        """Builds a shard's retention clock from the collection's settings and its stored steps."""
        return cls(streams=tuple(map(tuple, streams))).with_settings(settings)

    def with_settings(self, settings: CollectionSettings) -> LogTime:
        """The same clock under the collection's current periods."""
        return replace(
            self,
            retain_us=settings.retain_us,
            history_us=settings.effective_history_us,
            state=settings.retention,
            ordinal_bits=settings.ordinal_bits,
        )

    @property
    def step_us(self) -> int:
        """The length of a step; 0 while the history has no limit, so that no steps are noted."""
        return step_of_history(self.history_us)

    @property
    def expires_rows(self) -> bool:
        """True if a row may be missing at a later cut because of its age."""
        has_expired = self.state.expired_before_us is not None or self.marks.have_expired_rows
        return self.retain_us > 0 or has_expired

    @property
    def removes_rows(self) -> bool:
        """True if rows and tombstones may be removed from the shard, or may have been."""
        return self.history_us > 0 or self.state.history_from_us > 0

    def steps(self, stream: int, log_times_us: Integers) -> Integers:
        """Computes the start of the step of each new row of a source partition.

        That is the partition's highest log time so far, rounded down. ``step_us`` must not be 0.
        """
        steps: Integers = np.maximum.accumulate(self.rounded(log_times_us))
        starts = self._starts(stream)
        return np.maximum(steps, starts[-1].time_us) if starts else steps

    def rounded(self, log_times_us: Integers) -> Integers:
        """Rounds log times down to the starts of their steps. ``step_us`` must not be 0."""
        return log_times_us // self.step_us * self.step_us

    def passed(self, stream: int, places: Integers, steps: Integers) -> LogTime:
        """Advances the retention clock for new rows of one source partition, and returns a copy.

        ``places`` are the rows' ascending positions in the partition, and ``steps`` is the result
        of :meth:`steps` for these rows.
        """
        starts = self._starts(stream)
        before = starts[-1].time_us if starts else steps[0] - 1
        begins = np.flatnonzero(np.diff(steps, prepend=before))
        if not len(begins):
            return self
        more = map(StepStart, places[begins].tolist(), steps[begins].tolist(), strict=True)
        return self._with_starts(stream, (*starts, *more))

    def inserted(self, stream: int, place: int, log_time_us: int) -> tuple[LogTime, int]:
        """Updates the retention clock for a redriven row, which arrives after later rows.

        Returns the updated clock, and the start of that row's step.
        """
        starts, step = self._starts(stream), log_time_us - log_time_us % self.step_us
        earlier = [start for start in starts if start.place <= place]
        if earlier and earlier[-1].time_us >= step:
            return self, earlier[-1].time_us
        later = (start for start in starts[len(earlier) :] if start.time_us > step)
        return self._with_starts(stream, (*earlier, StepStart(place, step), *later)), step

    def with_marks(self, stream: int, marks: ClockMarks) -> LogTime:
        """Replaces the clock records, and drops those that no permitted cut needs."""
        later = replace(self, marks=marks, clock_stream=stream)
        count = later._old_marks()
        if self.held is not None:
            count = min(
                count, bisect_left(marks.offsets, self._held_in(stream) >> self.ordinal_bits)
            )
        return replace(later, marks=marks.without_first(max(0, count - 1)))

    def late(self, times_us: Integers, steps: Integers) -> Mask:
        """Returns a mask of the rows that were already past the retention period on arrival.

        ``times_us`` are the rows' event times, and ``steps`` is the result of :meth:`steps` for
        these rows.
        """
        mask: Mask = times_us < steps - self.retain_us
        return mask & (self.retain_us > 0)

    def floor(self) -> RowIds:
        """Returns the oldest cut that queries may still read, given the ``history`` setting.

        The cut is given as one row id per source partition: the first row id after the cut.
        """
        places = self.step_floors()
        if self.marks:
            places += [0] * (self.clock_stream + 1 - len(places))
            place, old_marks = places[self.clock_stream], self._old_marks()
            if old_marks < len(self.marks):  # It may lie long before the next row.
                place = min(place, self.marks.offsets[old_marks] << self.ordinal_bits)
            if old_marks:
                place = max(place, (self.marks.offsets[old_marks - 1] + 1) << self.ordinal_bits)
            places[self.clock_stream] = place
        if self.held is not None:
            places = [min(place, self._held_in(stream)) for stream, place in enumerate(places)]
        return _ends(places)

    def _held_in(self, stream: int) -> int:
        return self.held[stream] if self.held and stream < len(self.held) else 0

    def step_floors(self) -> list[int]:
        """For each source partition, the position up to which its rows are beyond the history."""
        since_us = self._steps_since_us()
        # Without clock records, a refilled shard can't tell its first row from the log's first.
        knows_start = self.state.created_us > 0 or self.state.first_change_us > 0

        def floor_of(starts: Sequence[StepStart]) -> int:
            if not starts or since_us is None or (knows_start and starts[0].time_us >= since_us):
                return 0
            return starts[_first_since(starts, since_us)].place

        return [floor_of(starts) for starts in self.streams]

    def oldest_us(self, ends: RowIds) -> int | None:
        """Returns the oldest event time that has not expired at a cut; None if there is no limit.

        ``ends`` describes the cut: for each source partition, the first row id after the cut.
        """
        if (mark := self._mark_at(ends)) is not None:
            return None if mark.oldest_us == NOTHING_EXPIRED else mark.oldest_us
        state = self.state
        retain_us = state.first_retain_us if state.first_change_us else self.retain_us
        if not retain_us:
            return None
        bounds = [
            # A replica that is refilled may get later rows before the first clock record.
            min(start.time_us, state.first_change_us or start.time_us) - retain_us
            for number, (starts, end) in enumerate(zip(self.streams, ends.tolist(), strict=False))
            for start in starts
            if _row_id(number, start.place) < end
        ]
        if state.created_us:
            bounds.append(oldest_kept_us(state.created_us, retain_us, clock_lead_us(retain_us)))
        return max(bounds, default=None)

    def time_us(self, ends: RowIds) -> int:
        """The time of the last clock record in a cut, or else of the creation; 0 if unknown."""
        mark = self._mark_at(ends)
        return self.state.created_us if mark is None else mark.time_us

    def clock_rows(self) -> RowIds:
        """The records that a shard needs in order to get the same clock when it is built again.

        Their event times may have expired.
        """
        floor = self.floor()
        if (mark := self._mark_at(floor)) is not None:
            return np.asarray([self._row_of(mark)], dtype=np.int64)
        oldest_us = self.oldest_us(floor)
        rows = [
            _row_id(number, start.place)
            for number, starts in enumerate(self.streams)
            for start in starts
            if oldest_us is None or start.time_us >= oldest_us + self.retain_us
        ]
        if self.marks:
            rows.append(self._row_of(self.marks[0]))
        return np.asarray(rows, dtype=np.int64)

    def missing(
        self, ends: RowIds, of_files: Callable[[int], bool] = lambda _: False
    ) -> int | None:
        """Checks whether a cut is too old to query, given the collection's ``history`` setting.

        Returns the index of the first source partition in which the cut is too old, or None if the
        cut is permitted. ``of_files`` says whether a partition has files. Without keys, their rows
        delete nothing, so a cut may end anywhere in the step before the history. That lets queries
        stop before a new file.
        """
        floor = self.floor()
        if not len(floor):
            return None
        for stream in np.flatnonzero(ends[: len(floor)] < floor).tolist():
            if self.has_keys or not of_files(stream):
                return int(stream)
            starts = self.streams[stream]
            first = _first_since(starts, self._steps_since_us())
            if first > 0 and ends[stream] <= _row_id(stream, starts[first - 1].place):
                return int(stream)
        return None

    def _mark_at(self, ends: RowIds) -> ClockMark | None:
        if not self.marks or len(ends) <= self.clock_stream:
            return None
        place = int(ends[self.clock_stream]) & PLACE_MAX
        return self.marks.last_before(place >> self.ordinal_bits)

    def _row_of(self, mark: ClockMark) -> int:
        return _row_id(self.clock_stream, mark.offset << self.ordinal_bits)

    def _old_marks(self) -> int:
        """The number of clock records from before the history."""
        if not self.marks:
            return 0
        steps_us = (start.time_us for start in self._starts(self.clock_stream)[-1:])
        since_us = self._since_us(max([self.marks.times_us[-1], *steps_us]) - self.history_us)
        return 0 if since_us is None else self.marks.count_older(since_us)

    def _steps_since_us(self) -> int | None:
        """The start of the first step that lies within the history; None if all do."""
        newest_us = max((starts[-1].time_us for starts in self.streams if starts), default=None)
        if newest_us is None:
            return None
        step_us = self.step_us or 1
        return self._since_us(newest_us - -(-self.history_us // step_us) * step_us)

    def _since_us(self, by_period_us: int) -> int | None:
        """Where the history begins, given where its current period alone would let it begin."""
        given_up_us, limited_us = self.state.history_from_us, self.state.limited_since_us
        if not self.history_us or (limited_us and by_period_us < limited_us):
            return given_up_us or None
        return max(by_period_us, given_up_us) if given_up_us else by_period_us

    def _with_starts(self, stream: int, starts: tuple[StepStart, ...]) -> LogTime:
        """Returns a copy of the retention clock with a new list ``starts`` for one partition.

        Each entry of the list is a row at which the clock advanced. Entries from before the
        ``history`` period are dropped if no permitted cut needs them.
        """
        streams = [self._starts(number) for number in range(max(len(self.streams), stream + 1))]
        streams[stream] = starts
        since_us = replace(self, streams=tuple(streams))._steps_since_us()
        streams[stream] = starts[max(0, _first_since(starts, since_us) - 1) :]
        return replace(self, streams=tuple(streams))

    def _starts(self, stream: int) -> tuple[StepStart, ...]:
        return self.streams[stream] if stream < len(self.streams) else ()


def _first_since(starts: Sequence[StepStart], since_us: int | None) -> int:
    """The index of the first step within the history, or of the last one if all are older."""
    if since_us is None:
        return 0
    young = (index for index, start in enumerate(starts) if start.time_us >= since_us)
    return next(young, len(starts) - 1)


def _ends(places: Sequence[int]) -> RowIds:
    return np.asarray([_row_id(number, at) for number, at in enumerate(places)], dtype=np.int64)


def _row_id(stream: int, place: int) -> int:
    return stream << PLACE_BITS | min(place, PLACE_MAX)
