"""Places the shards of a new collection.

A replica goes to a zone that has the fewest of its shard; there to a leaf that has the fewest of
its collection, so that queries use all leaves; of those to the one with the fewest in all.
"""

import heapq
from collections import Counter, defaultdict

from alder.catalog.model import Node, Shard, Snapshot
from alder.catalog.slots import split_evenly
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2

_Rank = tuple[int, int, str]
"""Replicas of the new collection, replicas in all, and the leaf that has them."""


def open_leaves(snapshot: Snapshot) -> list[Node]:
    """The leaves that can take replicas."""
    return [one for one in snapshot.live_nodes(catalog_pb2.NODE_ROLE_LEAF) if not one.drained]


def check_open_leaf(snapshot: Snapshot) -> None:
    """Raises AlderError(UNAVAILABLE) if no leaf can take replicas."""
    if not open_leaves(snapshot):
        raise AlderError(
            Reason.UNAVAILABLE,
            "no leaf is live to take the shards, or all are drained; start a leaf and try again",
        )


def place_shards(snapshot: Snapshot, shards: int, replicas: int) -> tuple[Shard, ...]:
    """Splits all slots into shards. They get fewer replicas if there are too few leaves.

    Raises AlderError(UNAVAILABLE) if there is none.
    """
    check_open_leaf(snapshot)
    held = Counter(
        leaf for one in snapshot.collections.values() for at in one.shards for leaf in at.leaves
    )
    zones: dict[str, list[_Rank]] = defaultdict(list)
    for node in open_leaves(snapshot):
        heapq.heappush(zones[node.zone], (0, held[node.node_id], node.node_id))
    placed = []
    for number, (begin, end) in enumerate(split_evenly(shards)):
        first, *others = _take_leaves(zones, replicas)
        placed.append(Shard(number, begin, end, first, tuple(others)))
    return tuple(placed)


def _take_leaves(zones: dict[str, list[_Rank]], replicas: int) -> list[str]:
    taken: list[tuple[str, _Rank]] = []
    used: Counter[str] = Counter()
    while len(taken) < replicas and any(zones.values()):
        *_, zone = min((used[zone], heap[0], zone) for zone, heap in zones.items() if heap)
        used[zone] += 1
        taken.append((zone, heapq.heappop(zones[zone])))
    for zone, (own, held, leaf) in taken:
        heapq.heappush(zones[zone], (own + 1, held + 1, leaf))
    return [leaf for _, (_, _, leaf) in taken]
