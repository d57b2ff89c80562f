"""What a partition knows of its past: which generation wrote which offsets, and which are lost.

Each start of the log begins a generation. A reader remembers that of its last record. If the log is
put back to an older copy and written again, the same offset has another generation, and the reader
is not given records that continue another past than its own. Kafka's leader epochs do the same.
"""

import json
from bisect import bisect_right
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from alder.errors import AlderError, Reason

META_FORMAT: Final = 1
"""The version of stored histories and producers. A log without them has empty ones."""
UNKNOWN: Final = -1
GENERATIONS_MAX: Final = 1_000
"""So many are kept for a partition; that of earlier records is unknown."""
_YEAR_2020_S: Final = 1_577_836_800
_CLOCK_MAX: Final = (1 << 31) - (1 << 24)
"""Generations have 31 bits. This leaves room to count on after a clock that was far ahead."""


class Bounds(NamedTuple):
    """Offsets ``[begin, end)`` of a partition."""

    begin: int = 0
    end: int = 0


def next_generation(last: int, now_us: int) -> int:
    """It comes from the clock, because an older copy would count to the same number again."""
    return max(last + 1, min(now_us // 1_000_000 - _YEAR_2020_S, _CLOCK_MAX), 1)


@dataclass(frozen=True, slots=True)
class History:
    """``generations``: the first offset and the number of each. Both lists ascend."""

    generations: tuple[tuple[int, int], ...] = ()
    lost: tuple[Bounds, ...] = ()

    @property
    def last_generation(self) -> int:
        """The generation of the last record."""
        return self.generations[-1][1] if self.generations else UNKNOWN

    def generation_at(self, offset: int, end: int) -> tuple[int, int]:
        """The generation of a record, and where its records end; at ``end`` at the latest."""
        after = bisect_right(self.generations, offset, key=lambda one: one[0])
        if after < len(self.generations):
            end = min(end, self.generations[after][0])
        return self.generations[after - 1][1] if after else UNKNOWN, end

    def lost_at(self, offset: int) -> Bounds | None:
        """The lost range that has this offset."""
        return next((one for one in self.lost if one.begin <= offset < one.end), None)

    def stretches(self, bounds: Bounds) -> list[Bounds]:
        """The parts of a range before, between and after lost ones; they may be empty."""
        begin, found = bounds.begin, []
        for one in self.lost:
            if one.end > begin:
                found.append(Bounds(begin, max(begin, one.begin)))
                begin = one.end
        return [*found, Bounds(begin, bounds.end)]

    def contradicts(self, position: int, generation: int) -> bool:
        """True if the log has other records before a position than a reader who stands there."""
        own, _ = self.generation_at(position - 1, position)
        if UNKNOWN in (own, generation) or own == generation:
            return False
        # Whole generations may have been lost with their records.
        return own > generation or not self.lost_at(position - 1)

    def written(self, offset: int, generation: int) -> "History":
        """With a generation that begins at this offset."""
        generations = (*self.generations, (offset, generation))
        return replace(self, generations=generations[-GENERATIONS_MAX:])

    def with_lost(self, lost: Bounds) -> "History":
        """With a lost range after all others."""
        return replace(self, lost=(*self.lost, lost))

    def before(self, end: int) -> "History":
        """That of the records before an offset."""
        return History(
            tuple(one for one in self.generations if one[0] < end),
            tuple(Bounds(one.begin, min(one.end, end)) for one in self.lost if one.begin < end),
        )

    def encode(self) -> bytes:
        """As it is stored."""
        lists = [self.generations, self.lost]
        return bytes([META_FORMAT]) + json.dumps(lists).encode()

    @classmethod
    def decode(cls, data: bytes) -> "History":
        """The inverse of :meth:`encode`. Raises as :func:`check_format`."""
        check_format(data)
        generations, lost = json.loads(data[1:])
        return cls(tuple(map(tuple, generations)), tuple(map(Bounds._make, lost)))


def check_format(data: bytes) -> None:
    """Raises AlderError(UNSUPPORTED) for an entry of another version."""
    if data[0] != META_FORMAT:
        raise AlderError(
            Reason.UNSUPPORTED,
            f"the log has entries in format {data[0]}, this program knows format {META_FORMAT}; "
            "run the version that wrote them",
        )
