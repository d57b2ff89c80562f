"""The log record that says which rows of a collection are counted in the totals of its views.

To *fold* expired rows is to store their groups, so that the rows can be removed. One commit appends
the groups to the collections of all views, and a fold record to partition 0 of the rows' own
collection. No cut divides a commit (invariant I17), so at every cut a row is either in the stored
groups or *unfolded*, and a view reads both. Until a row is folded, leaves keep it even if it has
expired, and updates and deletions change the totals exactly.

**Without a key**, a fold takes all expired rows at its cut. A late event is simply taken by the
next fold. Files are the exception: once their rows are gone, a compacted file can't be told from a
new one. So their old rows don't count after the first fold, which waits for one retention.

**With a key**, each key counts once. A record whose key was folded is a *repeat*, and never counts
(:mod:`leaf.snapshot.repeats`). To tell that, a shard must know that a version which it no longer
stores was folded, and was not just a deletion. So a fold takes only the rows that also arrived one
retention ago, and every version from before those positions closes its key.
"""

from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from google.protobuf.message import DecodeError

from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.catalog.totals import KeptRows
from alder.errors import AlderError
from alder.v1 import totals_pb2
from alder_common.records.clock_records import NOTHING_EXPIRED
from alder_common.records.erasures import RecordSet

FOLD: Final = b"\xffalder fold 1\n"
"""Begins the value. It is not UTF-8, so no document begins with it."""
FOLDS_PER_RETENTION: Final = 16


class Arrival(NamedTuple):
    """The positions after the records that had arrived by some time."""

    time_us: int
    positions: PositionVector


@dataclass(frozen=True, slots=True, eq=False)
class Fold:
    """The content of a fold record; see the message ``Fold``."""

    since_us: int
    time_us: int = 0
    before_us: int = NOTHING_EXPIRED
    settled: PositionVector = field(default_factory=PositionVector)
    closed_sources: tuple[str, ...] = ()
    counted_at: PositionVector = field(default_factory=PositionVector)
    repeats: RecordSet = field(default_factory=RecordSet)
    uncounted: int = 0
    arrivals: tuple[Arrival, ...] = ()

    @classmethod
    def none_yet(cls, kept: KeptRows) -> Fold:
        """The state before the first fold record."""
        arrivals = (Arrival(kept.since_us, kept.at),)
        return cls(kept.since_us, kept.since_us, counted_at=kept.at, arrivals=arrivals)

    def encode(self) -> bytes:
        """The value of the log record."""
        message = totals_pb2.Fold(
            since_us=self.since_us,
            time_us=self.time_us,
            before_us=self.before_us,
            settled=self.settled.to_proto(),
            closed_sources=self.closed_sources,
            counted_at=self.counted_at.to_proto(),
            repeats=self.repeats.to_proto(),
            uncounted=self.uncounted,
        )
        for time_us, positions in self.arrivals:
            message.arrivals.add(time_us=time_us, positions=positions.to_proto())
        return FOLD + message.SerializeToString()

    @classmethod
    def decode(cls, value: bytes) -> Fold | None:
        """Parses the value of a log record; None unless it is a valid fold record."""
        if not value.startswith(FOLD):
            return None
        vector = PositionVector.from_proto
        try:
            message = totals_pb2.Fold.FromString(value[len(FOLD) :])
            repeats = RecordSet.from_proto(message.repeats)
        except DecodeError, AlderError:
            return None
        return cls(
            message.since_us,
            message.time_us,
            message.before_us,
            vector(message.settled),
            tuple(message.closed_sources),
            vector(message.counted_at),
            repeats,
            message.uncounted,
            tuple(Arrival(one.time_us, vector(one.positions)) for one in message.arrivals),
        )


@dataclass(frozen=True, slots=True)
class FoldState:
    """What the shards of a collection report for a cut.

    ``last`` is the last fold in the cut. ``time_us`` is the collection's clock there, and
    ``oldest_us`` the oldest event time that has not expired. ``repeats`` are the records that the
    next fold must name, and ``uncounted`` is the number of those that have not counted since
    ``last``.
    """

    at: PositionVector
    last: Fold
    time_us: int
    oldest_us: int
    repeats: RecordSet
    uncounted: int


def next_fold(collection: Collection, state: FoldState) -> Fold | None:
    """The fold to make at the cut of ``state``; None if none is due."""
    last, retain_us = state.last, collection.settings.retain_us
    interval_us = retain_us // FOLDS_PER_RETENTION
    if state.oldest_us <= last.before_us or state.oldest_us - last.before_us < interval_us:
        return None
    fold = replace(
        last,
        time_us=state.time_us,
        before_us=state.oldest_us,
        counted_at=state.at,
        repeats=state.repeats,
        uncounted=last.uncounted + state.uncounted,
    )
    if collection.keyed:
        old = [one for one in last.arrivals if one.time_us <= state.time_us - retain_us]
        arrivals = (*last.arrivals[len(old) :], Arrival(state.time_us, state.at))
        return replace(fold, settled=old[-1].positions if old else last.settled, arrivals=arrivals)
    files = tuple(one.name for one in collection.sources if one.kind.is_in_place)
    if files and state.time_us < last.since_us + retain_us:
        return None
    return replace(fold, settled=state.at, closed_sources=files, arrivals=())
