"""Remembers the positions at which results were read, so that later results are never older.

This makes reads monotonic (invariant I8). Positions are kept per slot range and not per shard,
because slots stay the same when shards are moved, split or merged.

A replica can be behind them after a crash that lost its latest writes, or because another replica
was read before. The leaf itself remembers what a replica served to other aggregators
(:mod:`leaf.shard.completeness`), unless a crash erased that information.

A query for one key may read its shard further than the other shards have got. A later query over
several shards reads them at one cut, so all of them must first get that far.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import reduce
from typing import Final

from aggregator.gather.answers import Gathered
from aggregator.gather.coverage import LeafError, leaf_of, share_of
from aggregator.reads.plan import State
from alder.catalog.model import Collection, Shard
from alder.catalog.positions import PositionVector
from alder.errors import AlderError, Reason
from alder_common.catalog.slots import SLOTS

Slots = tuple[int, int]
_ALL: Final = (0, SLOTS)
_BEGINNING: Final = PositionVector()


@dataclass(frozen=True, slots=True)
class Served:
    """The positions at which results of one collection were already served.

    ``cuts``: the highest served positions, by slot range. ``front``: the highest cut of any
    complete result. The ``collection`` argument of the methods has only the shards that are read.
    """

    cuts: Mapping[Slots, PositionVector] = field(default_factory=dict)
    front: PositionVector = _BEGINNING

    def with_cut(
        self, collection: Collection, cut: PositionVector, is_complete: bool = True
    ) -> Served:
        """Returns an updated copy after a query has read these shards at ``cut``."""
        slots = [_ALL] if share_of(collection) == 1 else map(_slots, collection.shards)
        front = _highest(self.front, cut) if is_complete else self.front
        return Served(self._with(dict.fromkeys(slots, cut)), front)

    def with_scans(self, collection: Collection, answer: Gathered) -> Served:
        """Returns an updated copy after a query has read the newest rows of each shard."""
        slots = {one.shard: _slots(one) for one in collection.shards}
        read = {slots[one.shard]: PositionVector.from_proto(one.positions) for one in answer.scans}
        return Served(self._with(read), self.front)

    def owed(self, collection: Collection, at_one_cut: bool = True) -> dict[int, PositionVector]:
        """The positions that each shard must reach.

        ``at_one_cut`` is false if the query reads each shard's newest rows, or an earlier cut.
        """
        least = self.front if at_one_cut and len(collection.shards) > 1 else _BEGINNING
        beyond = [(*slots, cut) for slots, cut in self.cuts.items() if not least.reaches(cut)]
        owed = {}
        for one in collection.shards:
            own = (
                cut for begin, end, cut in beyond if begin < one.slot_end and one.slot_begin < end
            )
            owed[one.shard] = reduce(_highest, own, least)
        if removed := collection.removed_sources:
            return {shard: one.without(removed) for shard, one in owed.items()}
        return owed

    def behind(
        self, collection: Collection, state: State, at_one_cut: bool = True
    ) -> dict[int, PositionVector]:
        """The shards whose chosen replica is behind an earlier result, with what they owe."""
        owed = self.owed(collection, at_one_cut).items()
        return {shard: cut for shard, cut in owed if not state.positions[shard].reaches(cut)}

    def check(self, collection: Collection, state: State, at_one_cut: bool = True) -> None:
        """Raises LeafError(UNAVAILABLE) if a replica is incomplete or behind an earlier result."""
        why, has_lost = dict(state.incomplete), self.behind(collection, state, False)
        for shard, cut in (self.behind(collection, state, at_one_cut) | has_lost).items():
            here = state.positions[shard]
            key, offset = next(one for one in cut.offsets.items() if here[one[0]] < one[1])
            reason = (
                f"had served results up to {offset}; it is being refilled. Check `alder status` if "
                "it does not advance. If the source itself was rolled back to an older copy, "
                "restart the aggregators to continue with its current data"
                if shard in has_lost
                else f"other shards have served results up to {offset}; see `alder status` for why "
                "it lags, or run SET consistency = 'latest' to read each shard as far as it is"
            )
            why.setdefault(shard, f"is at offset {here[key]} of {key[0]}/{key[1]}, but {reason}")
        for one in collection.shards:
            if one.shard in why:
                raise unavailable(collection, one, why[one.shard])

    def _with(self, read: Mapping[Slots, PositionVector]) -> dict[Slots, PositionVector]:
        cuts, whole = dict(self.cuts), read.get(_ALL)
        if whole is not None:
            cuts = {slots: old for slots, old in cuts.items() if not whole.reaches(old)}
        for slots, new in read.items():
            cuts[slots] = _highest(cuts.get(slots, new), new)
        return cuts


def unavailable(collection: Collection, shard: Shard, why: str) -> LeafError:
    """Builds the error for a replica that must not serve queries yet."""
    error = AlderError(Reason.UNAVAILABLE, f"shard {shard.shard} {why}")
    return LeafError(error, collection, leaf_of(shard.leaf), [shard.shard], answered=True)


def _slots(shard: Shard) -> Slots:
    return shard.slot_begin, shard.slot_end


def _highest(old: PositionVector, new: PositionVector) -> PositionVector:
    return new if new.reaches(old) else old.merged(new)
