"""Remembers at which positions slots were read, so that later answers never go back (I8). No I/O.

They are kept by slots, which outlast moves, splits and merges. A replica only goes back when it is
reopened: after a crash that lost its latest writes, or with an older copy of its disk. So positions
are compared only then, and when another replica is asked. What a replica answered to other
aggregators is remembered by its leaf (:mod:`leaf.shard.completeness`), except for what a crash
took.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import reduce
from typing import Final

from aggregator.gather.answers import Gathered
from aggregator.gather.coverage import LeafError, leaf_of
from aggregator.reads.plan import State
from alder.catalog.model import Collection, Shard
from alder.catalog.positions import PositionVector
from alder.catalog.slots import SLOTS
from alder.errors import AlderError, Reason

Slots = tuple[int, int]
_ALL: Final = (0, SLOTS)


@dataclass(frozen=True, slots=True)
class Served:
    """What was answered of one collection. Its methods take the collection of a route.

    ``cuts``: the furthest positions, by range of slots. ``reached_by``, by shard: leaf and opening
    of a replica that is known to have them.
    """

    cuts: Mapping[Slots, PositionVector] = field(default_factory=dict)
    reached_by: Mapping[int, tuple[str, int]] = field(default_factory=dict)

    def with_cut(self, collection: Collection, state: State, cut: PositionVector) -> "Served":
        """After an answer of these shards at a cut."""
        if state.missing:
            return self._with(collection, state, {_slots(one): cut for one in collection.shards})
        return self._with(collection, state, {_ALL: cut})

    def with_scans(self, collection: Collection, state: State, answer: Gathered) -> "Served":
        """After an answer with the newest rows of each shard."""
        read = {scan.shard: PositionVector.from_proto(scan.positions) for scan in answer.scans}
        cuts = {_slots(one): read[one.shard] for one in collection.shards}
        served = self._with(collection, state, cuts)
        # A hedge may have read further than the replicas of the route have.
        return Served(served.cuts) if any(one.overtaken_by for one in answer.leaves) else served

    def behind(self, collection: Collection, state: State) -> dict[int, PositionVector]:
        """By shard: the positions that were answered and that its replica has not reached."""
        behind = {}
        for one in collection.shards:
            if self.reached_by.get(one.shard) != _replica(one, state):
                cuts = (
                    cut
                    for (begin, end), cut in self.cuts.items()
                    if begin < one.slot_end and one.slot_begin < end
                )
                wanted = reduce(PositionVector.merged, cuts, PositionVector())
                if not state.positions[one.shard].reaches(wanted):
                    behind[one.shard] = wanted
        return behind

    def check(self, collection: Collection, state: State) -> None:
        """Raises LeafError(UNAVAILABLE) for a replica that is incomplete, or behind an answer."""
        why = dict(state.incomplete)
        for shard, cut in self.behind(collection, state).items():
            here = state.positions[shard]
            key, offset = next(one for one in cut.offsets.items() if here[one[0]] < one[1])
            why.setdefault(
                shard,
                f"stands at offset {here[key]} of {key[0]}/{key[1]}, and had answered up "
                f"to {offset}; it is filled again from there. See alder status if it does not "
                "move; where the source itself was put back to an older copy, restart the "
                "aggregators to go on with what it has",
            )
        for one in collection.shards:
            if one.shard in why:
                raise unavailable(collection, one, why[one.shard])

    def _with(
        self, collection: Collection, state: State, read: Mapping[Slots, PositionVector]
    ) -> "Served":
        cuts = dict(read)
        for slots, old in self.cuts.items():
            new = read.get(slots) or read.get(_ALL)
            if new is None or not new.reaches(old):
                cuts[slots] = old.merged(read.get(slots, old))
        # Another query may have read further meanwhile, on other replicas.
        behind = self.behind(collection, state)
        reached_by = {key: self.reached_by[key] for key in state.missing if key in self.reached_by}
        for one in collection.shards:
            if one.shard not in behind:
                reached_by[one.shard] = _replica(one, state)
        return Served(cuts, reached_by)


def unavailable(collection: Collection, shard: Shard, why: str) -> LeafError:
    """The error for a replica that must not answer yet."""
    error = AlderError(Reason.UNAVAILABLE, f"shard {shard.shard} {why}")
    return LeafError(error, collection, leaf_of(shard.leaf), [shard.shard], answered=True)


def _slots(shard: Shard) -> Slots:
    return shard.slot_begin, shard.slot_end


def _replica(shard: Shard, state: State) -> tuple[str, int]:
    return leaf_of(shard.leaf), state.openings.get(shard.shard, 0)
