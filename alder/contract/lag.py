"""The lag of a shard in time: every record that was appended longer ago is in the shard.

Tailers look now and then where a partition ends, and remember offset and time. A shard that has
read up to such an offset has everything that was in the partition at that time. So its lag is the
age of the newest look whose end it has reached. This is never too small, and too large by at most
the time between two looks. It uses neither the times of records, which producers can set freely,
nor a clock that jumps.

A shard may not have reached any of these ends, for example if a new tailer has much to read. Then
the lag is the age of the oldest record that the shard lacks, by the record's own time. The lag is
at least the age of the first look, because the record was already there at that time.
"""

from collections.abc import Sequence
from typing import Final, Protocol

LOOKS_MAX: Final = 64
US_PER_S: Final = 1_000_000


class EndSeen(Protocol):
    """The fields of ``EndSeen`` (``tailer.proto``)."""

    @property
    def end_offset(self) -> int: ...
    @property
    def age_us(self) -> int: ...


class EndsSeen:
    """The ends of one partition and when they were seen: a limited number, with fewer old ones."""

    def __init__(self) -> None:
        self._looks: list[tuple[int, float]] = []
        self._is_final = False
        self.reads = 0
        """Reads that are under way; each tells where the partition ends when it returns."""
        self.stable_offset: int | None = None
        """Of a topic: where its first open transaction begins, or else its end."""
        self.begin_offset: int | None = None
        """Of a paused topic: the first offset that it still has."""

    def saw(self, end_offset: int, at_s: float) -> None:
        """Notes where the partition ends; ``at_s``: the monotonic time when the look began."""
        # An older look at the same or a later end is useless now.
        while self._looks and self._looks[-1][0] >= end_offset:
            self._looks.pop()
        self._looks.append((end_offset, at_s))
        if len(self._looks) > LOOKS_MAX:
            del self._looks[self._least_missed(at_s)]

    def _least_missed(self, now_s: float) -> int:
        """The look to forget: the one whose loss makes lags too large by the smallest factor."""

        def excess(index: int) -> float:
            before_s, after_s = self._looks[index - 1][1], self._looks[index + 1][1]
            return (after_s - before_s) / max(now_s - before_s, 1e-9)

        return min(range(1, len(self._looks) - 1), key=excess)

    def ended(self, end_offset: int) -> None:
        """Notes that the partition will never grow beyond this offset."""
        self._looks, self._is_final = [(end_offset, 0.0)], True

    def is_at_open_transaction(self, position: int) -> bool:
        """True if there are records from this position on, but none that may be read yet."""
        stable = self.stable_offset
        return stable is not None and stable <= position < self._looks[-1][0]

    def seen_at_s(self) -> float:
        """When the newest look began; minus infinity if there was none."""
        if self._is_final:
            return float("inf")
        return self._looks[-1][1] if self._looks else float("-inf")

    def ages_us(self, now_s: float) -> list[tuple[int, int]]:
        """End and age of each look, ascending by end; ``now_s`` by the monotonic clock."""
        if self._is_final:
            return [(end, 0) for end, _ in self._looks]
        return [(end, max(round((now_s - at_s) * US_PER_S), 0)) for end, at_s in self._looks]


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
