"""Balances the leaves with few moves: a replica moves only if that reduces an imbalance.

First, if two replicas of a shard are in the same zone, one moves to another zone where possible.
Then replicas move from the fullest leaf to the emptiest leaf, until the difference between these
two leaves is at most one replica, or is within the tolerance (the setting ``dead_band``). No
replica moves twice.
"""

from functools import cache

from alder.v1 import cluster_pb2
from controller.placement.layout import Layout, Placed


def rebalance(layout: Layout, gap_min: float = 0.0) -> None:
    """Plans moves that balance the leaves, and adds the moves to ``layout``.

    Two leaves whose weights differ by at most ``gap_min`` always count as balanced.
    """
    _spread_over_zones(layout)
    leaves = list(layout.usable_bytes)
    band = 0.0
    if leaves and layout.by != cluster_pb2.MEASURE_UNSPECIFIED:
        mean = sum(layout.weights[leaf] for leaf in leaves) / len(leaves)
        band = max(gap_min, layout.settings.dead_band * mean)
    planned = -1
    # Repeat, because other moves may make a move from an already visited leaf worthwhile.
    while planned < len(layout.operations):
        planned, sources = len(layout.operations), set(leaves)
        leaves.sort(key=layout.weights.__getitem__)
        while sources:
            fullest = next(leaf for leaf in reversed(leaves) if leaf in sources)
            if _move_one(layout, fullest, leaves, band):
                leaves.sort(key=layout.weights.__getitem__)
            else:
                sources.remove(fullest)


def _spread_over_zones(layout: Layout) -> None:
    zones = {layout.zone(leaf) for leaf in layout.usable_bytes}
    for placed in layout.shards.values() if len(zones) > 1 else ():
        for leaf in sorted(placed.leaves, key=layout.weights.__getitem__, reverse=True):
            beside = layout.in_zone(placed, layout.zone(leaf), leaf)
            if beside and any(layout.in_zone(placed, zone, leaf) < beside for zone in zones):
                target = layout.best_target(placed, leaf) if placed.can_leave(leaf) else ""
                if target and layout.in_zone(placed, layout.zone(target), leaf) < beside:
                    layout.move(placed, leaf, target)


def _move_one(layout: Layout, source: str, emptiest_first: list[str], band: float) -> bool:
    """Plans to move one replica off the leaf ``source``. Returns False if no move would help."""

    @cache
    def free_to_go(zone: str) -> list[Placed]:
        return [
            one
            for one in layout.on_leaf[source]
            if one.weight and one.can_leave(source) and not one.collection.is_private
            if layout.in_zone(one, zone, source) <= layout.in_zone(one, layout.zone(source), source)
        ]

    lightest = min((one.weight for one in layout.on_leaf[source] if one.weight), default=0)
    for target in emptiest_first:
        gap = layout.weights[source] - layout.weights[target]
        # Moving a replica nearly as heavy as the gap would only reverse the imbalance.
        weight_max = gap - band / 2
        if gap <= band or lightest >= weight_max:
            break
        ranks = {
            one: (
                abs(one.weight - gap / 2),
                layout.of_collection(one, target) - layout.of_collection(one, source),
            )
            for one in free_to_go(layout.zone(target))
            if one.weight < weight_max and layout.fits(one, target)
        }
        if ranks:
            layout.move(min(ranks, key=ranks.__getitem__), source, target)
            return True
    return False
