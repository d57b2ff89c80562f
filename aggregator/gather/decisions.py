"""Decisions about a query without I/O: the cut, and whether an answer is complete.

They keep three invariants: a query reads one cut of the log (I4), no answer is partial silently
(I5), and a query reads one version of the shard map (I6). The simulation in ``tests/sim`` calls
these functions too.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from alder.catalog.positions import PositionVector, cut
from alder.errors import AlderError, Reason

ATTEMPTS_MAX: Final = 5
"""Of a query that leaves refuse for its schema or shard map."""


@dataclass(frozen=True, slots=True)
class Behind:
    """A partition in which a shard has not reached the position that was asked for."""

    shard: int
    source: str
    partition: int
    next_offset: int
    wanted_offset: int


def choose_cut(asked: Iterable[int], positions: Mapping[int, PositionVector]) -> PositionVector:
    """The latest positions that every asked shard has reached.

    Raises AlderError(UNAVAILABLE) if a shard did not report its positions.
    """
    shards = list(asked)
    check_answers(shards, positions)
    return cut([positions[shard] for shard in shards])


def check_answers(asked: Iterable[int], answered: Iterable[int]) -> None:
    """Raises AlderError(UNAVAILABLE) unless exactly the asked shards answered, once each."""
    wanted, got = sorted(asked), sorted(answered)
    if wanted == got:
        return
    missing = sorted(set(wanted) - set(got))
    extra = sorted(set(got) - set(wanted)) or sorted({one for one in got if got.count(one) > 1})
    what = f"no answer from shards {missing}" if missing else f"unasked answers of shards {extra}"
    raise AlderError(
        Reason.UNAVAILABLE, f"the answer would not be complete: {what}; try again in a moment"
    )


def behind(wanted: PositionVector, positions: Mapping[int, PositionVector]) -> list[Behind]:
    """Where shards have not reached the wanted positions, the furthest behind first."""
    found = [
        Behind(shard, source, partition, vector[source, partition], offset)
        for shard, vector in positions.items()
        for (source, partition), offset in wanted.offsets.items()
        if vector[source, partition] < offset
    ]
    return sorted(found, key=lambda entry: entry.next_offset - entry.wanted_offset)


def not_reached(collection: str, entries: Sequence[Behind]) -> AlderError:
    """The error for positions that were not reached in time."""
    if not entries:
        return AlderError(
            Reason.DEADLINE,
            f"{collection} did not reach the positions asked for in time; allow a longer timeout",
        )
    worst = entries[0]
    return AlderError(
        Reason.DEADLINE,
        f"{collection} did not reach the positions asked for in time: shard {worst.shard} is at "
        f"{worst.next_offset} of {worst.wanted_offset} in partition {worst.partition} of source "
        f"{worst.source}; ask with a longer timeout, unless `alder status` shows that it is "
        "paused or stands still",
    )
