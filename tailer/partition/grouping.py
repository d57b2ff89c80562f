"""Pure functions that group replicas into lanes and compare the progress of replicas.

A lane is one reader of a partition, together with the replicas that the reader feeds.
"""

import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Final

from alder.catalog.model import Collection
from alder.catalog.shards import ReplicaState
from tailer.partition.events import Offsets, ReplicaId, Replicas, ShardMap
from tailer.partition.state_machine import PartitionState, Phase

READS_AT_END_MAX: Final = 8
"""After this many consecutive reads at the partition's end, a trailing lane (reader) is merged.

Such a lane has no backlog, so waiting longer would not make it catch up with the lane ahead.
"""
UNNEEDED_LEAF_WAIT_FRACTION: Final = 0.2
"""The fraction of ``slow_leaf_s`` to wait for a slow leaf if queries don't depend on that leaf."""


@dataclass(frozen=True, slots=True)
class LaneStatus:
    """The data needed to decide whether two lanes (readers of the same partition) can merge.

    ``reads_at_end`` counts the consecutive reads that reached the partition's end, and is 0 during
    a backlog. ``generations`` has the log generations at the positions of the lane's replicas.
    """

    state: PartitionState
    reads_at_end: int = 0
    can_read: bool = True
    generations: frozenset[int] = frozenset()


def map_of(collection: Collection) -> ShardMap:
    """The shard map with all replicas of a collection that must receive rows."""
    states = {ReplicaId(one.shard, one.leaf): one.state for one in collection.fed_replicas()}
    joining = frozenset(one for one, state in states.items() if state is ReplicaState.JOINING)
    return ShardMap(collection.epoch, frozenset(states), joining)


def apart(replicas: Replicas, joining: Replicas) -> list[Replicas]:
    """Splits replicas into groups that each get their own lane (reader of the partition).

    There is one group per leaf, because a leaf's replicas fail together. Each replica in
    ``joining`` is a group by itself, because replicas that are being built open at different times.
    """
    groups: dict[object, set[ReplicaId]] = {}
    for one in sorted(replicas):
        groups.setdefault(one if one in joining else one.leaf, set()).add(one)
    return list(map(frozenset, groups.values()))


def falling_behind(
    lane: ShardMap, unanswered_s: Mapping[str, float], slow_leaf_s: float
) -> Replicas:
    """Returns the replicas on slow leaves, which should no longer delay the other replicas.

    ``unanswered_s`` has the seconds spent waiting for the response of each leaf. The result is
    empty if all leaves are slow, because then no leaf delays another.
    """

    def silent_for(limit_s: float) -> Replicas:
        return frozenset(one for one in lane.replicas if unanswered_s.get(one.leaf, 0.0) > limit_s)

    slow = silent_for(UNNEEDED_LEAF_WAIT_FRACTION * slow_leaf_s)
    served = {one.shard for one in lane.replicas - lane.joining - slow}
    if any(one.shard not in served for one in slow - lane.joining):
        slow = silent_for(slow_leaf_s)
    return slow if slow < lane.replicas else frozenset()


def next_merge(lanes: Sequence[LaneStatus]) -> tuple[int, int] | None:
    """Finds two lanes (readers of the same partition) that can merge now; None if none can.

    Returns the index of the lane that stays, and the index of the lane that is merged into it.
    """
    running = [
        at for at, one in enumerate(lanes) if one.state.phase is Phase.RUNNING and one.can_read
    ]
    return next(((a, b) for a, b in combinations(running, 2) if _takes(lanes[a], lanes[b])), None)


def _takes(lane: LaneStatus, other: LaneStatus) -> bool:
    # Only a read from a replica's own position detects that it has another log history (I12).
    if not other.generations <= lane.generations:
        return False
    state, offset = lane.state, other.state.next_offset
    offsets = [*state.positions.values(), *other.state.positions.values()]
    if max(offsets) - min(offsets) > state.spread_max:
        return False
    if offset == state.next_offset:
        return True
    behind, ahead = (other, lane) if offset < state.next_offset else (lane, other)
    if behind.state.failures:
        return False
    if state.ranges and state.next_offset < offset <= state.ranges[-1].end:
        return True
    # The lane that is ahead waits once, which is cheaper than decoding everything twice.
    return not ahead.reads_at_end or behind.reads_at_end >= READS_AT_END_MAX


def slowest_needed(collection: Collection, positions: Offsets) -> ReplicaId | None:
    """Returns the replica that limits how fresh query results can be.

    For each shard, only the serving replica with the highest position counts. Among these replicas,
    the result is the replica with the lowest position.
    """

    def offset(one: ReplicaId) -> int:
        return positions.get(one, -1)

    shards = ([ReplicaId(one.shard, leaf) for leaf in one.leaves] for one in collection.shards)
    return min((max(replicas, key=offset) for replicas in shards), key=offset, default=None)


def behind_peers(collection: Collection, positions: Offsets) -> Offsets:
    """Finds the replicas that are behind another replica with overlapping slots.

    The result maps each lagging replica to the highest position of any overlapping replica.
    """
    known = {
        one: positions[key]
        for one in collection.fed_replicas()
        if (key := ReplicaId(one.shard, one.leaf)) in positions
    }
    top = max(known.values(), default=0)
    furthest = {
        ReplicaId(one.shard, one.leaf): max(at for peer, at in known.items() if peer.overlaps(one))
        for one, offset in known.items()
        if offset < top
    }
    return {one: offset for one, offset in furthest.items() if offset > positions[one]}


def maybe_behind(collection: Collection, positions: Offsets) -> Replicas:
    """Returns the replicas that may be behind another replica with overlapping slots.

    A serving replica whose position is unknown is assumed to be ahead of all others.
    """
    serving = (ReplicaId(one.shard, leaf) for one in collection.shards for leaf in one.leaves)
    return frozenset(behind_peers(collection, {**dict.fromkeys(serving, sys.maxsize), **positions}))
