"""The history of a partition: the log generation of each offset, and the offsets that are lost.

Each start of the log begins a new generation. A reader remembers the generation of the last record
that it read. If the log is rolled back to an older copy and written again, the record at that
offset belongs to a different generation. The log detects the mismatch and rejects the reader.
Kafka's leader epochs work the same way.
"""

import json
from bisect import bisect_right
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from alder.common_errors import unsupported

META_FORMAT: Final = 1
"""The format version of the stored partition histories and producer entries.

If a log has no such entries, its histories and its list of producers count as empty.
"""
UNKNOWN: Final = -1
GENERATIONS_MAX: Final = 1_000
"""The maximum number of log generations in a partition's history.

Older generations are dropped, and the generation of their records becomes unknown.
"""
_YEAR_2020_S: Final = 1_577_836_800
_CLOCK_MAX: Final = (1 << 31) - (1 << 24)
"""The highest log generation number that is derived from the clock.

Generation numbers have 31 bits. The cap is below that limit, so that higher numbers remain
available even if the clock was once set far into the future.
"""


class Bounds(NamedTuple):
    """Offsets ``[begin, end)`` of a partition."""

    begin: int = 0
    end: int = 0


def next_generation(last: int, now_us: int) -> int:
    """Returns a new log generation number, greater than the previous number ``last``.

    The number is derived from the clock. A plain counter would not do: after a rollback to an older
    copy of the log, a counter would issue the same numbers again.
    """
    return max(last + 1, min(now_us // 1_000_000 - _YEAR_2020_S, _CLOCK_MAX), 1)


@dataclass(frozen=True, slots=True)
class History:
    """The history of a partition: the log generation of each offset, and the lost offsets.

    Each entry of ``generations`` is a pair: (first offset, generation number). ``generations`` and
    ``lost`` are both in ascending order.
    """

    generations: tuple[tuple[int, int], ...] = ()
    lost: tuple[Bounds, ...] = ()

    @property
    def last_generation(self) -> int:
        """The generation of the last record."""
        return self.generations[-1][1] if self.generations else UNKNOWN

    def generation_at(self, offset: int, end: int) -> tuple[int, int]:
        """Returns the log generation of the record at ``offset``, and where that generation ends.

        The returned end offset is at most ``end``.
        """
        after = bisect_right(self.generations, offset, key=lambda one: one[0])
        if after < len(self.generations):
            end = min(end, self.generations[after][0])
        return self.generations[after - 1][1] if after else UNKNOWN, end

    def lost_at(self, offset: int) -> Bounds | None:
        """The lost range that contains this offset, if any."""
        return next((one for one in self.lost if one.begin <= offset < one.end), None)

    def stretches(self, bounds: Bounds) -> list[Bounds]:
        """Splits an offset range at the lost ranges, and returns the subranges between them.

        A subrange may be empty.
        """
        begin, found = bounds.begin, []
        for one in self.lost:
            if one.end > begin:
                found.append(Bounds(begin, max(begin, one.begin)))
                begin = one.end
        return [*found, Bounds(begin, bounds.end)]

    def contradicts(self, position: int, generation: int) -> bool:
        """True if the log no longer contains the last record that a reader received.

        That record is identified by its offset, ``position - 1``, and by its log generation,
        ``generation``. A record with the same offset but another generation is a different record.
        """
        own, _ = self.generation_at(position - 1, position)
        if UNKNOWN in (own, generation) or own == generation:
            return False
        # Whole generations may have been lost with their records.
        return own > generation or not self.lost_at(position - 1)

    def written(self, offset: int, generation: int) -> History:
        """Returns a copy of the history in which ``generation`` begins at ``offset``."""
        generations = (*self.generations, (offset, generation))
        return replace(self, generations=generations[-GENERATIONS_MAX:])

    def with_lost(self, lost: Bounds) -> History:
        """Returns a copy of the history with one more range of lost offsets."""
        return replace(self, lost=tuple(sorted((*self.lost, lost))))

    def before(self, end: int) -> History:
        """Returns a copy of the history that covers only the offsets before ``end``."""
        return History(
            tuple(one for one in self.generations if one[0] < end),
            tuple(Bounds(one.begin, min(one.end, end)) for one in self.lost if one.begin < end),
        )

    def encode(self) -> bytes:
        """Serializes the history for the store."""
        lists = [self.generations, self.lost]
        return bytes([META_FORMAT]) + json.dumps(lists).encode()

    @classmethod
    def decode(cls, data: bytes) -> History:
        """Parses the output of :meth:`encode`.

        Raises AlderError(UNSUPPORTED) for an unknown format version.
        """
        check_format(data)
        generations, lost = json.loads(data[1:])
        return cls(tuple(map(tuple, generations)), tuple(map(Bounds._make, lost)))


def check_format(data: bytes) -> None:
    """Raises AlderError(UNSUPPORTED) if a history or producer entry has an unknown format."""
    if data[0] != META_FORMAT:
        raise unsupported(
            f"the log has entries in format {data[0]}, but this version reads format "
            f"{META_FORMAT}; run the version that wrote them"
        )
