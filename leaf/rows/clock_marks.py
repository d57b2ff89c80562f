"""The clock records that a shard has applied (:mod:`alder_common.records.clock_records`).

The last record in a cut decides which rows have expired there. A shard keeps the records of its
history, and the one before them, which applies at the oldest cut.
"""

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import chain
from typing import NamedTuple

from alder_common.records.clock_records import NOTHING_EXPIRED


class ClockMark(NamedTuple):
    """A clock record's offset and time, and the oldest event time that stays after it."""

    offset: int
    time_us: int
    oldest_us: int


def _integers() -> array[int]:
    return array("q")


@dataclass(frozen=True, slots=True)
class ClockMarks:
    """An immutable list of marks, which ascend in all three fields.

    It is stored by column, because a long history has very many marks.
    """

    offsets: array[int] = field(default_factory=_integers)
    times_us: array[int] = field(default_factory=_integers)
    oldest_us: array[int] = field(default_factory=_integers)

    def __len__(self) -> int:
        return len(self.offsets)

    def __iter__(self) -> Iterator[ClockMark]:
        return map(ClockMark, self.offsets, self.times_us, self.oldest_us, strict=True)

    def __getitem__(self, index: int) -> ClockMark:
        return ClockMark(self.offsets[index], self.times_us[index], self.oldest_us[index])

    def extended(self, marks: Iterable[ClockMark]) -> ClockMarks:
        """Appends later marks. Neither the time nor the expiry goes back, whatever they say."""
        offsets, times_us, oldest_us = self.offsets[:], self.times_us[:], self.oldest_us[:]
        for mark in marks:
            offsets.append(mark.offset)
            times_us.append(max(chain(times_us[-1:], [mark.time_us])))
            oldest_us.append(max(chain(oldest_us[-1:], [mark.oldest_us])))
        return ClockMarks(offsets, times_us, oldest_us)

    def without_first(self, count: int) -> ClockMarks:
        """Drops the oldest marks."""
        return ClockMarks(self.offsets[count:], self.times_us[count:], self.oldest_us[count:])

    def last_before(self, next_offset: int) -> ClockMark | None:
        """The last mark in a cut that ends at this offset."""
        count = bisect_left(self.offsets, next_offset)
        return self[count - 1] if count else None

    def count_older(self, time_us: int) -> int:
        """The number of marks from before a time."""
        return bisect_left(self.times_us, time_us)

    @property
    def have_expired_rows(self) -> bool:
        """False if all marks are for another collection, which reads the same log."""
        return bool(self) and self.oldest_us[-1] != NOTHING_EXPIRED
