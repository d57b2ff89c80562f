"""Retention: a shard's log time and the cuts that it can serve, both derived from the log.

A replica does not use a clock (invariant I1). The time at a cut is the newest log time of the rows
in it, rounded down to whole steps. For each stream, the shard records the row at which each step
began. This is determined row by row, so it does not depend on how rows were batched, and it is
written together with the position.

Two collection settings use this time. A query at a cut does not see rows whose event time is older
than ``retain``. A cut that is further back than ``history``, meaning that it lacks a row which had
been logged by then, is rejected. So a row that is invisible at all permitted cuts can be removed at
any time without affecting any result.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from alder.catalog.model import CollectionSettings
from leaf.rows.row_ids import PLACE_BITS, PLACE_MAX, RowIds

STEPS: Final = 16
"""The number of log time steps that the history period is divided into."""
HISTORY_SHARE: Final = 8
"""If ``history`` is not set, it is 1/N of the retention period."""
STEP_US_MIN: Final = 1_000_000
Integers = NDArray[np.int64]
Mask = NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class StepStart:
    """The start of a log time step: the position in its stream of the step's first row."""

    place: int
    step: int


@dataclass(frozen=True, slots=True)
class LogTime:
    """The log time of a shard. ``streams`` has the ascending step starts of each stream.

    If ``step_us`` is 0, time is not tracked, because nothing is ever removed. If ``retain_us`` is
    0, rows never expire.
    """

    retain_us: int = 0
    history_us: int = 0
    step_us: int = 0
    streams: tuple[tuple[StepStart, ...], ...] = ()

    @classmethod
    def of(cls, settings: CollectionSettings, streams: Sequence[Sequence[StepStart]]) -> "LogTime":
        """Builds the log time from a collection's settings and the stored step starts."""
        history_us = settings.history_us or settings.retain_us // HISTORY_SHARE
        step_us = max(STEP_US_MIN, history_us // STEPS) if history_us else 0
        return cls(settings.retain_us, history_us, step_us, tuple(map(tuple, streams)))

    def steps(self, stream: int, log_times_us: Integers) -> Integers:
        """The time step at each of a stream's next rows. ``step_us`` must not be 0."""
        steps: Integers = np.maximum.accumulate(log_times_us // self.step_us)
        starts = self._starts(stream)
        return np.maximum(steps, starts[-1].step) if starts else steps

    def passed(self, stream: int, places: Integers, steps: Integers) -> "LogTime":
        """The log time after a stream's next rows, given their ascending positions and steps."""
        starts = self._starts(stream)
        before = starts[-1].step if starts else None
        begins = np.flatnonzero(np.diff(steps, prepend=steps[0] - 1 if before is None else before))
        if not len(begins):
            return self
        more = map(StepStart, places[begins].tolist(), steps[begins].tolist())
        return self._with_starts(stream, (*starts, *more))

    def inserted(self, stream: int, place: int, step: int) -> tuple["LogTime", int]:
        """The log time after inserting a redriven row, and the time step at that row."""
        starts = self._starts(stream)
        earlier = [start for start in starts if start.place <= place]
        if earlier and earlier[-1].step >= step:
            return self, earlier[-1].step
        later = (start for start in starts[len(earlier) :] if start.step > step)
        return self._with_starts(stream, (*earlier, StepStart(place, step), *later)), step

    def late(self, times_us: Integers, steps: Integers) -> Mask:
        """True for each event time that had already expired at the step in which it arrived."""
        mask: Mask = times_us < steps * self.step_us - self.retain_us
        return mask & (self.retain_us > 0)

    def floor(self) -> RowIds:
        """For each stream, the first row id that a permitted cut may exclude."""
        places = [
            starts[self._first_in_history(starts)].place if starts else 0 for starts in self.streams
        ]
        return _ends(places)

    def oldest_us(self, ends: RowIds) -> int | None:
        """The oldest event time that is visible at a cut; None if there is no limit.

        ``ends`` has, for each stream, the first row id after the cut.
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

    def missing(self, ends: RowIds) -> int | None:
        """The first stream in which a cut is older than the history; None if it is permitted."""
        floor = self.floor()
        lacking = np.flatnonzero(ends[: len(floor)] < floor)
        return int(lacking[0]) if len(lacking) else None

    def _with_starts(self, stream: int, starts: tuple[StepStart, ...]) -> "LogTime":
        """Replaces a stream's step starts, dropping those that only rejected cuts would need."""
        streams = [self._starts(number) for number in range(max(len(self.streams), stream + 1))]
        streams[stream] = starts
        later = replace(self, streams=tuple(streams))
        streams[stream] = starts[max(0, later._first_in_history(starts) - 1) :]
        return replace(self, streams=tuple(streams))

    def _first_in_history(self, starts: Sequence[StepStart]) -> int:
        """The index of the first step start within the history, or of the last if none is."""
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
