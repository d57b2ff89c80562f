"""Retention: decides which rows of a shard have expired, and which cuts are too old to query.

Replicas must agree on both decisions (invariant I1), so time comes from the log and not from a
clock. The time at a cut is the newest log time of the rows in the cut, rounded down to a fixed
interval, called a step. For each source partition, the shard stores the first row of each step.
Those rows do not depend on how rows were batched, and they are stored in the same write as the
partition's position.

Two collection settings use this time. With ``retain``, a row expires once its event time is more
than that period before the time at the cut; a row without an event time expires by its log time.
With ``history``, a cut is too old, and is rejected, if it ends before a row that is older than that
period in log time. A row that is invisible at every permitted cut can't affect any result, so it
can be removed at any time.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from alder.catalog.model import CollectionSettings
from leaf.rows.row_ids import PLACE_BITS, PLACE_MAX, RowIds

STEPS: Final = 16
"""The number of log time steps that the history period is divided into."""
STEP_US_MIN: Final = 1_000_000
Integers = NDArray[np.int64]
Mask = NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class StepStart:
    """Marks the first row of a new interval of log time (a step) in a source partition.

    ``place`` is the row's position in the partition. ``step`` is the log time divided by the length
    of an interval.
    """

    place: int
    step: int


@dataclass(frozen=True, slots=True)
class LogTime:
    """A shard's clock for retention, which is driven by the log times of its rows.

    The clock advances in intervals of ``step_us``, called steps. ``streams`` lists, for each source
    partition, the rows at which a new step began, in ascending order.

    ``step_us`` is 0 if nothing is ever removed from the collection; time is then not tracked.
    ``retain_us`` is 0 if rows never expire. ``has_keys``: rows may have replaced each other.
    """

    retain_us: int = 0
    history_us: int = 0
    step_us: int = 0
    streams: tuple[tuple[StepStart, ...], ...] = ()
    has_keys: bool = False

    @classmethod
    def of(cls, settings: CollectionSettings, streams: Sequence[Sequence[StepStart]]) -> LogTime:
        """Builds a shard's retention clock from the collection's settings and its stored state."""
        history_us = settings.effective_history_us
        step_us = max(STEP_US_MIN, history_us // STEPS) if history_us else 0
        return cls(settings.retain_us, history_us, step_us, tuple(map(tuple, streams)))

    def steps(self, stream: int, log_times_us: Integers) -> Integers:
        """Computes the retention clock's value at each new row of a source partition.

        The value, called a step, is the partition's highest log time so far, divided by
        ``step_us``. ``step_us`` must not be 0.
        """
        steps: Integers = np.maximum.accumulate(log_times_us // self.step_us)
        starts = self._starts(stream)
        return np.maximum(steps, starts[-1].step) if starts else steps

    def passed(self, stream: int, places: Integers, steps: Integers) -> LogTime:
        """Advances the retention clock for new rows of one source partition, and returns a copy.

        ``places`` are the rows' ascending positions in the partition, and ``steps`` is the result
        of :meth:`steps` for these rows.
        """
        starts = self._starts(stream)
        before = starts[-1].step if starts else None
        begins = np.flatnonzero(np.diff(steps, prepend=steps[0] - 1 if before is None else before))
        if not len(begins):
            return self
        more = map(StepStart, places[begins].tolist(), steps[begins].tolist(), strict=True)
        return self._with_starts(stream, (*starts, *more))

    def inserted(self, stream: int, place: int, step: int) -> tuple[LogTime, int]:
        """Updates the retention clock for a redriven row, which arrives after later rows.

        Returns the updated clock, and the clock's value at that row in units of ``step_us``.
        """
        starts = self._starts(stream)
        earlier = [start for start in starts if start.place <= place]
        if earlier and earlier[-1].step >= step:
            return self, earlier[-1].step
        later = (start for start in starts[len(earlier) :] if start.step > step)
        return self._with_starts(stream, (*earlier, StepStart(place, step), *later)), step

    def late(self, times_us: Integers, steps: Integers) -> Mask:
        """Returns a mask of the rows that were already past the retention period on arrival.

        ``times_us`` are the rows' event times, and ``steps`` is the result of :meth:`steps` for
        these rows.
        """
        mask: Mask = times_us < steps * self.step_us - self.retain_us
        return mask & (self.retain_us > 0)

    def floor(self) -> RowIds:
        """Returns the oldest cut that queries may still read, given the ``history`` setting.

        The cut is given as one row id per source partition: the first row id after the cut.
        """
        places = [
            starts[self._first_in_history(starts)].place if starts else 0 for starts in self.streams
        ]
        return _ends(places)

    def oldest_us(self, ends: RowIds) -> int | None:
        """Returns the oldest event time that has not expired at a cut; None if there is no limit.

        ``ends`` describes the cut: for each source partition, the first row id after the cut.
        """
        if not self.retain_us:
            return None
        reached = [
            max(
                (start.step for start in starts if _row_id(number, start.place) < end),
                default=None,
            )
            for number, (starts, end) in enumerate(zip(self.streams, ends.tolist(), strict=False))
        ]
        steps = [step for step in reached if step is not None]
        return max(steps) * self.step_us - self.retain_us if steps else None

    def rows_since(self, oldest_us: int) -> RowIds:
        """The rows that advanced the clock, from the step on at which ``oldest_us`` applies.

        A shard that is built again has the same clock only if it gets these rows, even though
        their event times may have expired.
        """
        first_step = (oldest_us + self.retain_us) // self.step_us
        rows = [
            _row_id(number, start.place)
            for number, starts in enumerate(self.streams)
            for start in starts
            if start.step >= first_step
        ]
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
            starts = self.streams[stream]
            first = self._first_in_history(starts)
            lacks_step = first > 0 and ends[stream] <= _row_id(stream, starts[first - 1].place)
            if lacks_step or self.has_keys or not of_files(stream):
                return int(stream)
        return None

    def _with_starts(self, stream: int, starts: tuple[StepStart, ...]) -> LogTime:
        """Returns a copy of the retention clock with a new list ``starts`` for one partition.

        Each entry of the list is a row at which the clock advanced. Entries from before the
        ``history`` period are dropped if no permitted cut needs them.
        """
        streams = [self._starts(number) for number in range(max(len(self.streams), stream + 1))]
        streams[stream] = starts
        later = replace(self, streams=tuple(streams))
        streams[stream] = starts[max(0, later._first_in_history(starts) - 1) :]
        return replace(self, streams=tuple(streams))

    def _first_in_history(self, starts: Sequence[StepStart]) -> int:
        """Finds the index of the first list entry that lies within the ``history`` period.

        If all entries are older than that period, returns the index of the last entry.
        """
        newest = max(starts[-1].step for starts in self.streams if starts)
        since = newest - -(-self.history_us // self.step_us)
        return next(
            (place for place, start in enumerate(starts) if start.step >= since),
            len(starts) - 1,
        )

    def _starts(self, stream: int) -> tuple[StepStart, ...]:
        return self.streams[stream] if stream < len(self.streams) else ()


def _ends(places: Sequence[int]) -> RowIds:
    return np.asarray([_row_id(number, at) for number, at in enumerate(places)], dtype=np.int64)


def _row_id(stream: int, place: int) -> int:
    return stream << PLACE_BITS | min(place, PLACE_MAX)
