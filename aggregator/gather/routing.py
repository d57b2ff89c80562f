"""Chooses which replica of each shard a query reads. This module does no I/O.

Each shard has a preferred leaf, called its home. Queries read the shard there while that leaf is
healthy, so that the leaf's caches stay warm. Homes are spread evenly over the leaves, and a shard
keeps its home when other shards move. An unhealthy replica is ranked last but never excluded here,
because its health information may be out of date.
"""

import enum
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from operator import itemgetter
from typing import Final

from aggregator.gather.coverage import Coverage, leaf_of, name_for, share_of
from aggregator.reads.distribution import slots_of
from alder.catalog.model import Collection, Shard, Snapshot
from alder.catalog.positions import PositionVector

BUSY_CALLS: Final = 2
"""A shard is read from a less busy leaf if its preferred leaf has this many more active calls."""
SHUNNED_S: Final = 2.0
"""How long a replica is avoided after it failed, or after a hedged request was faster."""


class Unhealthy(enum.IntEnum):
    """A replica's problem, as found by polling. Replicas with higher values are tried later."""

    BEHIND = 2
    UNAVAILABLE = 4


@dataclass(frozen=True, slots=True)
class Route:
    """The leaves from which a query reads a collection.

    ``collection``: the shards that are read, each on one chosen leaf. ``replicas``: all leaves that
    could serve each shard; empty if there is no choice. ``missing``: the shards that are not read.
    ``suspects``: leaves that get a separate request per shard. ``reported``: the positions
    that the chosen replicas reported; set only if there is a choice.
    """

    collection: Collection
    replicas: Mapping[int, tuple[str, ...]] = field(default_factory=dict)
    missing: frozenset[int] = frozenset()
    suspects: frozenset[str] = frozenset()
    reported: Mapping[int, PositionVector] = field(default_factory=dict)

    def spares(self, shard: int, leaf: str) -> tuple[str, ...]:
        """Returns the other leaves that can serve ``shard`` instead of ``leaf``."""
        return tuple(one for one in self.replicas.get(shard, ()) if one != leaf_of(leaf))

    def moved(self, leaves: Mapping[int, str]) -> Route:
        """Returns a route that reads only the shards in ``leaves``, each from the given leaf."""
        shards = tuple(
            Shard(one.shard, one.slot_begin, one.slot_end, self.name(leaves[one.shard], one.shard))
            for one in self.collection.shards
            if one.shard in leaves
        )
        return replace(self, collection=replace(self.collection, shards=shards))

    def only(self, collection: Collection) -> Route:
        """Returns a route that reads only some of the shards."""
        return self if collection is self.collection else replace(self, collection=collection)

    def name(self, leaf: str, shard: int) -> str:
        """Returns the name by which a shard's requests to a leaf are grouped.

        For a leaf in ``suspects`` this is an alias per shard, so that each shard gets a request of
        its own.
        """
        return name_for(leaf, shard) if leaf in self.suspects else leaf


@dataclass(slots=True)
class _CollectionState:
    """The routing state of one collection.

    ``homes`` has the preferred leaf of each shard, as computed for the shard map ``shards``.
    """

    shards: tuple[Shard, ...] = ()
    homes: Mapping[int, str] = field(default_factory=dict)
    unhealthy: Mapping[tuple[int, str], Unhealthy] = field(default_factory=dict)
    shunned_until_s: dict[tuple[int, str], float] = field(default_factory=dict)


class Router:
    """Ranks replicas by health and load. Callers count their calls per leaf in ``in_flight``."""

    def __init__(self, snapshot: Callable[[], Snapshot], clock_s: Callable[[], float]) -> None:
        self._snapshot = snapshot
        self._clock_s = clock_s
        self._known: defaultdict[int, _CollectionState] = defaultdict(_CollectionState)
        self.in_flight: Counter[str] = Counter()

    def routes(self, collections: Iterable[Collection], coverage: Coverage) -> dict[int, Route]:
        """Chooses a route for each collection of a query, keyed by collection id.

        Collections use the same leaves where possible, so that leaves can join them locally. Raises
        AlderError(UNAVAILABLE) if too few shards remain for the coverage policy.
        """
        routes: dict[int, Route] = {}
        # Collections with the fewest alternatives choose first.
        for whole in sorted(collections, key=lambda one: (one.replicas, len(one.shards))):
            if not (coverage.failed or coverage.suspects or is_replicated(whole)):
                routes[whole.collection_id] = Route(whole)
                continue
            missing, suspects = frozenset(coverage.of(whole)), frozenset(coverage.suspects)
            route = Route(coverage.covered(whole), {}, missing, suspects)
            if is_replicated(route.collection):
                route = self._route(whole, route, routes.values())
            elif suspects:
                route = route.moved({one.shard: one.leaf for one in route.collection.shards})
            routes[whole.collection_id] = route
        return routes

    def around(self, route: Route, leaf: str, shards: Sequence[int]) -> Route:
        """Returns a route that reads ``shards`` from replicas that are not on ``leaf``.

        It uses as few leaves as possible. Each of the shards must have a replica on another leaf.
        """
        spares = {shard: route.spares(shard, leaf) for shard in shards}
        best = {shard: self.healthiest(route, shard, leaves) for shard, leaves in spares.items()}
        has = Counter(one for leaves in best.values() for one in leaves)
        chosen = {
            shard: min(leaves, key=lambda one: (-has[one], self.in_flight[one], one))
            for shard, leaves in best.items()
        }
        return replace(route, replicas=spares).moved(chosen)

    def with_spares(self, route: Route) -> dict[str, list[int]]:
        """Maps each leaf to the shards for which that leaf has an available replica.

        This includes the replicas that the route did not choose.
        """
        unhealthy = self._known[route.collection.collection_id].unhealthy
        by_leaf = route.collection.shards_by_leaf()
        for one in route.collection.shards:
            for leaf in route.spares(one.shard, one.leaf):
                if unhealthy.get((one.shard, leaf)) is not Unhealthy.UNAVAILABLE:
                    by_leaf.setdefault(route.name(leaf, one.shard), []).append(one.shard)
        return by_leaf

    def is_healthy(self, collection_id: int, by_leaf: Mapping[str, Sequence[int]]) -> bool:
        """True if the latest poll found all these replicas healthy."""
        unhealthy = self._known[collection_id].unhealthy
        return not any(
            (one, leaf_of(leaf)) in unhealthy for leaf in by_leaf for one in by_leaf[leaf]
        )

    def healthiest(self, route: Route, shard: int, leaves: Sequence[str]) -> list[str]:
        """Returns the leaves among ``leaves`` that have the healthiest replicas of a shard."""
        known = self._known[route.collection.collection_id]
        nodes, now_s = self._snapshot().nodes, self._clock_s()
        faults = [
            known.unhealthy.get((shard, leaf), 0)
            + (known.shunned_until_s.get((shard, leaf), now_s) > now_s)
            + Unhealthy.BEHIND * (leaf in route.suspects)
            + (leaf not in nodes or not nodes[leaf].live)
            for leaf in leaves
        ]
        return [leaf for leaf, own in zip(leaves, faults, strict=True) if own == min(faults)]

    def shun(self, collection_id: int, leaf: str, shards: Iterable[int]) -> None:
        """Makes queries temporarily avoid ``leaf`` for these shards, if other replicas exist."""
        known, now_s = self._known[collection_id], self._clock_s()
        still = {key: until_s for key, until_s in known.shunned_until_s.items() if until_s > now_s}
        known.shunned_until_s = still | {(shard, leaf): now_s + SHUNNED_S for shard in shards}

    def record_poll(
        self, collection_id: int, unhealthy: Mapping[tuple[int, str], Unhealthy]
    ) -> None:
        """Stores the unhealthy replicas that the latest poll found, by shard and leaf."""
        self._known[collection_id].unhealthy = unhealthy

    def keep(self, collection_ids: Set[int]) -> None:
        """Drops the routing state of all collections except the given ones."""
        for key in self._known.keys() - collection_ids:
            del self._known[key]

    def _route(self, whole: Collection, route: Route, others: Iterable[Route]) -> Route:
        known, covered = self._known[whole.collection_id], route.collection
        shards = whole.shards
        if share_of(whole) < 1:  # The query skips shards, but homes are spread over all of them.
            current = self._snapshot().collections.get(whole.name, whole)
            is_same = (current.collection_id, current.epoch) == (whole.collection_id, whole.epoch)
            shards = current.shards if is_same else shards
        if known.shards is not shards and known.shards != shards:
            known.homes = homes_of(shards, known.homes)
        known.shards = shards
        replicas = {one.shard: one.leaves for one in covered.shards}
        best = {shard: self.healthiest(route, shard, leaves) for shard, leaves in replicas.items()}
        chosen = {
            shard: self._least_busy(leaves, known.homes.get(shard, ""))
            for shard, leaves in best.items()
        }
        for other in others:
            alike = _alike(covered.shards, best, other.collection)
            # A small collection on one leaf must not pull all the work of a large one to that leaf.
            if len(alike) == len(best) and len({*alike.values()}) >= len({*chosen.values()}):
                chosen = alike
                break
        return replace(route, replicas=replicas).moved(chosen)

    def _least_busy(self, leaves: Sequence[str], home: str) -> str:
        return min(
            leaves, key=lambda one: (self.in_flight[one] - BUSY_CALLS * (one == home), one == home)
        )


def is_replicated(collection: Collection) -> bool:
    """True if some shard is served by several leaves."""
    return any(one.other_leaves for one in collection.shards)


def homes_of(shards: Sequence[Shard], before: Mapping[int, str]) -> dict[int, str]:
    """Chooses a preferred ("home") leaf for each shard, spreading the shards evenly.

    A shard normally keeps its previous home. Another leaf with a replica becomes the home only if
    that leaf has at least two fewer shards assigned to it.
    """
    homes = {one.shard: before[one.shard] for one in shards if before.get(one.shard) in one.leaves}
    counts = Counter(homes.values())
    for shard in sorted(shards, key=lambda one: (one.shard in homes, one.slot_begin)):
        emptiest = min(shard.leaves, key=counts.__getitem__)
        if home := homes.get(shard.shard):
            if counts[home] <= counts[emptiest] + 1:
                continue
            counts[home] -= 1
        homes[shard.shard] = emptiest
        counts[emptiest] += 1
    return homes


def _alike(
    shards: Sequence[Shard], leaves: Mapping[int, Sequence[str]], other: Collection
) -> dict[int, str]:
    """Maps each shard to the leaf on which it is colocated with the collection ``other``.

    That leaf must serve all of the shard's hash slots for ``other``. It must also be one of the
    shard's candidates in ``leaves``. Shards without such a leaf are omitted.
    """
    ranges = slots_of(other)
    found = {}
    for one in shards if ranges else ():
        leaf, begin, end = ranges[bisect_right(ranges, one.slot_begin, key=itemgetter(1)) - 1]
        if begin <= one.slot_begin and one.slot_end <= end and leaf in leaves[one.shard]:
            found[one.shard] = leaf
    return found
