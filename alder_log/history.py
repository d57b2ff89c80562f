"""The history of a partition: which generation wrote which offsets, and which offsets are lost.

Each start of the log begins a new generation. A reader remembers the generation of its last record.
If the log is rolled back to an older copy and written again, the same offset has another
generation, so the log can reject a reader whose history has diverged. Kafka's leader epochs work
the same way.
"""

import json
from bisect import bisect_right
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from alder.errors import AlderError, Reason

META_FORMAT: Final = 1
"""The format version of stored histories and producers. A log without them has empty ones."""
UNKNOWN: Final = -1
GENERATIONS_MAX: Final = 1_000
"""How many generations a partition keeps. The generation of older records is unknown."""
_YEAR_2020_S: Final = 1_577_836_800
_CLOCK_MAX: Final = (1 << 31) - (1 << 24)
"""The cap on generations derived from the clock.

Generations have 31 bits, and the cap leaves numbers to use after a clock that was far ahead.
"""


class Bounds(NamedTuple):
    """Offsets ``[begin, end)`` of a partition."""

    begin: int = 0
    end: int = 0


def next_generation(last: int, now_us: int) -> int:
    """Derives a new generation from the clock; a counter would repeat in an older copy."""
    return max(last + 1, min(now_us // 1_000_000 - _YEAR_2020_S, _CLOCK_MAX), 1)


@dataclass(frozen=True, slots=True)
class History:
    """The generations and lost ranges of a partition, both in ascending order.

    Each entry of ``generations`` is a first offset and a generation number.
    """

    generations: tuple[tuple[int, int], ...] = ()
    lost: tuple[Bounds, ...] = ()

    @property
    def last_generation(self) -> int:
        """The generation of the last record."""
        return self.generations[-1][1] if self.generations else UNKNOWN

    def generation_at(self, offset: int, end: int) -> tuple[int, int]:
        """Returns a record's generation, and the offset where that ends, capped at ``end``."""
        after = bisect_right(self.generations, offset, key=lambda one: one[0])
        if after < len(self.generations):
            end = min(end, self.generations[after][0])
        return self.generations[after - 1][1] if after else UNKNOWN, end

    def lost_at(self, offset: int) -> Bounds | None:
        """The lost range that contains this offset, if any."""
        return next((one for one in self.lost if one.begin <= offset < one.end), None)

    def stretches(self, bounds: Bounds) -> list[Bounds]:
        """Splits a range into the parts that are not lost. Parts may be empty."""
        begin, found = bounds.begin, []
        for one in self.lost:
            if one.end > begin:
                found.append(Bounds(begin, max(begin, one.begin)))
                begin = one.end
        return [*found, Bounds(begin, bounds.end)]

    def contradicts(self, position: int, generation: int) -> bool:
        """True if a reader at ``position`` has read other records than the log now has there."""
        own, _ = self.generation_at(position - 1, position)
        if UNKNOWN in (own, generation) or own == generation:
            return False
        # Whole generations may have been lost with their records.
        return own > generation or not self.lost_at(position - 1)

    def written(self, offset: int, generation: int) -> "History":
        """A copy in which a new generation begins at this offset."""
        generations = (*self.generations, (offset, generation))
        return replace(self, generations=generations[-GENERATIONS_MAX:])

    def with_lost(self, lost: Bounds) -> "History":
        """A copy with a lost range appended."""
        return replace(self, lost=(*self.lost, lost))

    def before(self, end: int) -> "History":
        """The history of only the records before ``end``."""
        return History(
            tuple(one for one in self.generations if one[0] < end),
            tuple(Bounds(one.begin, min(one.end, end)) for one in self.lost if one.begin < end),
        )

    def encode(self) -> bytes:
        """Serializes the history for the store."""
        lists = [self.generations, self.lost]
        return bytes([META_FORMAT]) + json.dumps(lists).encode()

    @classmethod
    def decode(cls, data: bytes) -> "History":
        """The inverse of :meth:`encode`. Raises AlderError(UNSUPPORTED) for another format."""
        check_format(data)
        generations, lost = json.loads(data[1:])
        return cls(tuple(map(tuple, generations)), tuple(map(Bounds._make, lost)))


def check_format(data: bytes) -> None:
    """Raises AlderError(UNSUPPORTED) for an entry of another version."""
    if data[0] != META_FORMAT:
        raise AlderError(
            Reason.UNSUPPORTED,
            f"the log has entries in format {data[0]}, but this version reads format "
            f"{META_FORMAT}; run the version that wrote them",
        )
