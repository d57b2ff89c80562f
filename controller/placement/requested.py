"""Plans the jobs that users request. A request that can't be carried out raises AlderError."""

from collections import defaultdict
from collections.abc import Sequence
from itertools import pairwise

from alder.catalog.shards import Replica
from alder.common_errors import conflict, invalid, over_limit, unavailable
from alder.errors import AlderError
from alder.states.jobs import JobKind, Operation
from alder.v1 import cluster_pb2
from controller.collections.requests import unknown_collection
from controller.nodes import check_takes_replicas, found_leaf
from controller.placement.layout import Layout, Placed
from controller.placement.rebalance import rebalance


def plan(layout: Layout, request: cluster_pb2.PlanJobRequest) -> None:
    """Plans the operations for a user's request, and adds them to ``layout``."""
    for leaf in filter(None, (*request.from_leaves, request.to_leaf)):
        found_leaf(layout.snapshot, leaf)
    match int(request.kind), [_found(layout, request.collection, one) for one in request.shards]:
        case JobKind.MOVE, [placed] if request.to_leaf and len(request.from_leaves) <= 1:
            _move(layout, placed, "".join(request.from_leaves), request.to_leaf)
        case JobKind.SPLIT, [placed]:
            split(layout, placed)
        case JobKind.MERGE, [one, other]:
            _merge(layout, *sorted((one, other), key=lambda placed: placed.shard.slot_begin))
        case JobKind.DRAIN, [] if request.from_leaves:
            _drain(layout, request.from_leaves, request.to_leaf)
        case JobKind.REBALANCE, []:
            rebalance(layout)
        case _:
            raise invalid(
                "invalid job: a move takes one shard and a leaf, a split takes one shard, a "
                "merge takes two shards, a drain takes leaves, and a rebalance takes none of "
                "these"
            )


def split(layout: Layout, placed: Placed) -> None:
    """Plans to split a shard in half.

    Both halves stay on the shard's current leaves, so no data is transferred between leaves.
    """
    begin, end = placed.shard.slot_begin, placed.shard.slot_end
    if end - begin < 2:
        raise over_limit(f"{placed.name} has only one slot, and can't be split")
    _reshard_group(layout, [placed], (begin, (begin + end) // 2, end))


def _merge(layout: Layout, first: Placed, second: Placed) -> None:
    if first.shard.slot_end != second.shard.slot_begin:
        raise invalid(
            f"{first.name} and {second.name} are not adjacent; `alder shards` shows their slots"
        )
    _reshard_group(layout, [first, second], (first.shard.slot_begin, second.shard.slot_end))


def _reshard_group(layout: Layout, old: Sequence[Placed], bounds: Sequence[int]) -> None:
    """Plans a split or merge for each collection that has the same shards."""
    leaves, by_collection = check_reshard(layout, old), defaultdict(list)
    for one in (one for placed in old for one in placed.together):
        by_collection[one.collection.collection_id].append(one)
    for own in by_collection.values():
        if len(own) == len(old):
            reshard(layout, own, bounds, leaves)


def check_reshard(layout: Layout, old: Sequence[Placed]) -> Sequence[str]:
    """Returns the leaves for the shards that replace these. Raises AlderError if they can't."""
    leaves = max(old, key=lambda one: (len(one.shard.leaves), one.size_bytes)).shard.leaves
    for placed in old:
        if placed.busy:
            raise _busy(placed)
    for leaf in leaves:
        _check_free_space(layout, leaf, sum(one.size_bytes for one in old))
    return leaves


def reshard(
    layout: Layout, old: Sequence[Placed], bounds: Sequence[int], leaves: Sequence[str]
) -> None:
    """Plans to replace shards of one collection by shards with these bounds."""
    collection, size_bytes = old[0].collection, sum(one.own_bytes for one in old)
    added = tuple(
        Replica(number, begin, end, leaf)
        for number, (begin, end) in enumerate(pairwise(bounds), collection.unused_shard)
        for leaf in leaves
    )
    removed = tuple(replica for one in old for replica in one.shard.replicas)
    size_bytes *= len(leaves)
    layout.add(Operation(collection.name, collection.collection_id, added, removed, size_bytes))


def _move(layout: Layout, placed: Placed, source: str, target: str) -> None:
    """Plans to move a replica to the leaf ``target``.

    If the replica has already been moved there, plans nothing and raises no error, so that scripts
    can be rerun.
    """
    leaves = placed.shard.leaves
    if not placed.can_leave(target):
        raise _busy(placed)
    if target in leaves and source not in leaves:
        return
    if target in leaves or (source and source not in leaves):
        raise invalid(
            f"invalid move: {placed.name} is on {', '.join(leaves)}; the source must be a leaf "
            "that has this shard, and the target must be a leaf that does not"
        )
    source = source or max(
        leaves, key=lambda leaf: (layout.zone(leaf) == layout.zone(target), layout.weights[leaf])
    )
    if not placed.can_leave(source):
        raise _busy(placed)
    _check_free_space(layout, target, placed.size_bytes)
    layout.move(placed, source, target)


def _drain(layout: Layout, leaves: Sequence[str], wanted: str) -> None:
    if wanted:
        _check_free_space(layout, wanted, 0)
    for leaf in leaves:
        layout.usable_bytes.pop(leaf, None)
    for placed in layout.shards.values():
        if placed.busy.intersection(leaves):
            raise _busy(placed)
    for leaf in leaves:
        for placed in sorted(layout.on_leaf[leaf], key=lambda one: -one.weight):
            if leaf not in placed.leaves:
                continue  # It has moved with its colocation group.
            target = wanted if layout.fits(placed, wanted) else layout.best_target(placed, leaf)
            if not target:
                raise over_limit(
                    f"no leaf can take {placed.name} from {leaf}: the other leaves have that "
                    "shard already, lack disk space, or are drained or down; add a leaf, or "
                    "lower the number of replicas"
                )
            layout.move(placed, leaf, target)


def _found(layout: Layout, name: str, shard: int) -> Placed:
    collection = layout.snapshot.collections.get(name)
    if collection is None:
        raise unknown_collection(name, layout.snapshot.collections)
    if placed := layout.shards.get((collection.collection_id, shard)):
        return placed
    raise invalid(f"{name} has no shard {shard}; see `alder shards`")


def _check_free_space(layout: Layout, leaf: str, size_bytes: int) -> None:
    check_takes_replicas(layout.snapshot, leaf)
    if leaf not in layout.usable_bytes:
        raise unavailable(f"{leaf} does not answer; see `alder nodes`")
    if (lacking := size_bytes - layout.usable_bytes[leaf]) > 0:
        raise over_limit(
            f"{leaf} lacks {lacking:,} bytes of disk space for the new replicas; free some space, "
            "or choose another leaf"
        )


def _busy(placed: Placed) -> AlderError:
    return conflict(
        f"another job is working on {placed.name}; wait for it or cancel it, see `alder jobs list`"
    )
