"""Plans the controller's automatic jobs: re-replication, rebalancing and splits.

These functions skip the shards in the argument ``resting``, because an automatic job recently
failed on those shards. Each shard is given as (collection id, shard number).
"""

from collections.abc import Container, Mapping, Sequence
from contextlib import suppress
from typing import Final

from alder.catalog.model import Shard, Snapshot, next_name
from alder.errors import AlderError
from alder.states.jobs import JobKind
from alder.v1 import catalog_pb2, cluster_pb2
from controller.placement.colocation import strays
from controller.placement.layout import Layout, Placed
from controller.placement.rebalance import rebalance
from controller.placement.requested import check_reshard, reshard, split

ShardKeys = Container[tuple[int, int]]
_GAPS_MIN: Final = {
    cluster_pb2.MEASURE_BYTES: 64 << 20,
    cluster_pb2.MEASURE_ROWS: 100_000,
    cluster_pb2.MEASURE_LOAD: 0.1,
}
"""The smallest difference between two leaves that justifies an automatic move, by measure.

Normally, differences up to a fraction of the mean (``dead_band``) are tolerated. In a nearly empty
or idle cluster that fraction is so small that noise would trigger moves.
"""


def lost_leaves(snapshot: Snapshot, down_s: Mapping[str, float], grace_s: float) -> set[str]:
    """Returns the leaves that count as lost after a long outage. Their replicas must be recreated.

    Returns an empty set while most leaves are down. In that case a network failure is more likely
    than a loss of the leaves, and the remaining leaves could not hold all replicas.
    """
    if not down_s:
        return set()
    serving = {leaf for one in snapshot.collections.values() for leaf in one.shards_by_leaf()}
    down = serving & down_s.keys()
    if len(down) > len(snapshot.live_nodes(catalog_pb2.NODE_ROLE_LEAF)):
        return set()
    return {leaf for leaf in down if down_s[leaf] >= grace_s}


def replicate(layout: Layout, lost: set[str], resting: ShardKeys) -> None:
    """Plans the operations that give each shard its desired number of replicas.

    Shards with the fewest remaining replicas come first.
    """
    shards = [one for key, one in layout.shards.items() if not (one.resharded or key in resting)]
    for placed in sorted(shards, key=lambda one: len(set(one.leaves) - lost)):
        wanted = placed.collection.replicas
        if not placed.busy:
            while len(placed.leaves) > wanted:
                layout.move(placed, _least_needed(layout, placed), "")
        gone = [leaf for leaf in placed.leaves if leaf in lost and placed.can_leave(leaf)]
        for source in gone + [""] * (wanted - len(placed.leaves)):
            if target := layout.best_target(placed, source):
                layout.move(placed, source, target)


def align(layout: Layout, resting: ShardKeys) -> JobKind:
    """Plans the next step that gives a collection the shard map of its colocation group."""
    for stray, oldest in strays(layout.snapshot):
        own, theirs = (
            [layout.shards[one.collection_id, shard.shard] for shard in one.shards]
            for one in (stray, oldest)
        )
        is_resting = any((stray.collection_id, one.shard) in resting for one in stray.shards)
        if is_resting or any(one.busy for one in (*own, *theirs)):
            continue
        for one in own:
            one.together = [one]  # Another stray may have the same shards, but has its own turn.
        with suppress(AlderError):
            kind = _align_shards(layout, own, [one.shard for one in theirs])
            if layout.operations:
                return kind
    return JobKind.REBALANCE


def _align_shards(layout: Layout, own: Sequence[Placed], wanted: Sequence[Shard]) -> JobKind:
    bounds = {one.slot_end for one in wanted}
    if bounds == {one.shard.slot_end for one in own}:
        for placed, shard in zip(own, wanted, strict=True):
            sources = [leaf for leaf in placed.leaves if leaf not in shard.leaves]
            targets = [leaf for leaf in shard.leaves if layout.fits(placed, leaf)]
            for source, target in zip(sources, targets, strict=False):
                layout.move(placed, source, target)
    elif next_name(own[0].collection.name) not in layout.snapshot.collections:
        for at, placed in enumerate(own):
            begin, end = placed.shard.slot_begin, placed.shard.slot_end
            if inside := [one for one in bounds if begin < one < end]:
                reshard(
                    layout, [placed], (begin, min(inside), end), check_reshard(layout, [placed])
                )
                return JobKind.SPLIT
            if end not in bounds and bounds.isdisjoint(range(end, own[at + 1].shard.slot_end)):
                both = own[at : at + 2]
                reshard(layout, both, (begin, both[1].shard.slot_end), check_reshard(layout, both))
                return JobKind.MERGE
    return JobKind.REBALANCE


def balance(layout: Layout, resting: ShardKeys) -> JobKind:
    """Plans the moves that balance the leaves, and returns the kind of the planned job.

    If no move is needed, plans to split one shard that is too large or too busy.
    """
    rebalance(layout, _GAPS_MIN.get(layout.by, 0))
    if layout.operations:
        return JobKind.REBALANCE
    for key, placed in sorted(layout.shards.items(), key=lambda one: -one[1].weight):
        if key not in resting and _needs_split(layout, placed):
            with suppress(AlderError):
                split(layout, placed)
                break
    return JobKind.SPLIT


def _needs_split(layout: Layout, placed: Placed) -> bool:
    """True if a shard is too large, or is hot and there are enough leaves to spread its load."""
    collection, settings = placed.collection, layout.settings
    known = layout.snapshot.collections
    if any(next_name(one.collection.name) in known for one in placed.together):
        return False  # The rebuild would discard the split.
    can_spread = len(collection.shards) * collection.replicas < 2 * len(layout.usable_bytes) > 2
    is_hot = layout.by == cluster_pb2.MEASURE_LOAD and placed.load > settings.split_load
    return placed.own_bytes > settings.split_bytes or (is_hot and can_spread)


def _least_needed(layout: Layout, placed: Placed) -> str:
    return max(
        placed.leaves,
        key=lambda leaf: (
            not layout.reports.answers(placed.collection.collection_id, placed.shard.on(leaf)),
            leaf not in layout.usable_bytes,
            layout.in_zone(placed, layout.zone(leaf), leaf),
            layout.weights[leaf],
        ),
    )
