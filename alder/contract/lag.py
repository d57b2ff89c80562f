"""Computes a shard's lag in time: every record appended longer ago than that is in the shard.

Tailers periodically poll the end offset of a partition, and record the offset and the time. A shard
that has read up to such an offset has everything that was in the partition at that time. So its lag
is the age of the newest poll whose end offset it has reached. This never underestimates, and
overestimates by at most the time between two polls. It depends neither on record timestamps, which
producers can set freely, nor on a clock that can jump.

A shard may not have reached any of these offsets, for example if a new tailer has a large backlog.
Then the lag is the age of the oldest record that the shard lacks, by the record's own timestamp. It
is at least the age of the first poll, because the record already existed then.
"""

from collections.abc import Sequence
from typing import Final, Protocol

POLLS_MAX: Final = 64
US_PER_S: Final = 1_000_000


class EndSeen(Protocol):
    """The fields of ``EndSeen`` (``tailer.proto``)."""

    @property
    def end_offset(self) -> int: ...
    @property
    def age_us(self) -> int: ...


class EndsSeen:
    """A bounded history of one partition's end offsets. Older entries are thinned out."""

    def __init__(self) -> None:
        self._polls: list[tuple[int, float]] = []
        self._is_final = False
        self.reads = 0
        """The number of reads in progress. Each reports the end offset when it returns."""
        self.stable_offset: int | None = None
        """For a Kafka topic: the offset of the first open transaction, or else the end offset."""
        self.begin_offset: int | None = None
        """For a paused Kafka topic: the earliest offset that the topic still has."""

    def saw(self, end_offset: int, at_s: float) -> None:
        """Records an end offset. ``at_s`` is the monotonic time at which the poll began."""
        # An older entry with the same or a later end offset is now redundant.
        while self._polls and self._polls[-1][0] >= end_offset:
            self._polls.pop()
        self._polls.append((end_offset, at_s))
        if len(self._polls) > POLLS_MAX:
            del self._polls[self._least_useful(at_s)]

    def _least_useful(self, now_s: float) -> int:
        """Returns the index of the entry whose removal inflates lags by the smallest factor."""

        def excess(index: int) -> float:
            before_s, after_s = self._polls[index - 1][1], self._polls[index + 1][1]
            return (after_s - before_s) / max(now_s - before_s, 1e-9)

        return min(range(1, len(self._polls) - 1), key=excess)

    def ended(self, end_offset: int) -> None:
        """Records that the partition will never grow beyond this offset."""
        self._polls, self._is_final = [(end_offset, 0.0)], True

    def is_at_open_transaction(self, position: int) -> bool:
        """True if the records from this position on are blocked by an open transaction."""
        stable = self.stable_offset
        return stable is not None and stable <= position < self._polls[-1][0]

    def seen_at_s(self) -> float:
        """When the newest poll began; minus infinity if there was none."""
        if self._is_final:
            return float("inf")
        return self._polls[-1][1] if self._polls else float("-inf")

    def ages_us(self, now_s: float) -> list[tuple[int, int]]:
        """The end offset and age of each poll, sorted by offset. ``now_s`` is monotonic time."""
        if self._is_final:
            return [(end, 0) for end, _ in self._polls]
        return [(end, max(round((now_s - at_s) * US_PER_S), 0)) for end, at_s in self._polls]


def lag_us(
    position: int, ends: Sequence[EndSeen], waiting_log_time_us: int, now_us: int
) -> int | None:
    """The lag of a shard at a position, in microseconds; None if it is unknown.

    ``ends`` must ascend. ``waiting_log_time_us``: the log time of the oldest record that the shard
    lacks, or of an older one; 0 if it is unknown. ``now_us``: the present time, to compare with it.
    """
    ages = [end.age_us for end in ends if end.end_offset <= position]
    if ages:
        return min(ages)
    if not waiting_log_time_us:
        return None
    return max([now_us - waiting_log_time_us, 0, *(end.age_us for end in ends)])
