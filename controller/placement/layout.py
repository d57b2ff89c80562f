"""The planner's model of the cluster: where replicas will be after all jobs have ended.

A planner adds its operations to the model, which updates the expected placement.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from alder.catalog.model import Collection, Shard
from alder.states.jobs import Operation
from alder.v1 import cluster_pb2
from controller.changes import CatalogState
from controller.placement.colocation import place_of
from controller.placement.new_shards import open_leaves
from controller.placement.reports import Reports
from controller.settings import PlacementSettings


@dataclass(slots=True, eq=False)
class Placed:
    """A shard and its expected placement, as the planner sees it.

    ``size_bytes``, ``load`` and ``weight`` (the quantity being balanced) refer to a single replica.
    ``leaves`` are the leaves that will serve the shard once all operations have ended. The field
    ``busy`` contains the leaves on which a replica of the shard is being added or removed, by a
    running job or by the current plan.

    ``together`` has the shard and the corresponding shards of its colocation group, which move as
    one. ``size_bytes`` and ``load`` are their totals. The first of them has their whole weight, so
    that a planner sees one item to move.
    """

    collection: Collection
    shard: Shard
    size_bytes: int
    load: float
    weight: float
    leaves: list[str]
    busy: set[str]
    resharded: bool = False
    own_bytes: int = 0
    together: list[Placed] = field(default_factory=list)

    @property
    def name(self) -> str:
        """The shard's name in messages."""
        return f"{self.collection.name}/{self.shard.shard}"

    def can_leave(self, leaf: str) -> bool:
        """True if no job or planned operation involves the shard's replica on this leaf."""
        return not self.resharded and leaf not in self.busy


class Layout:
    """The expected placement of all replicas. It is updated as operations are added to a plan."""

    def __init__(
        self,
        state: CatalogState,
        reports: Reports,
        settings: PlacementSettings,
        by: cluster_pb2.Measure = cluster_pb2.MEASURE_UNSPECIFIED,
    ) -> None:
        self.snapshot = state.snapshot
        self.reports = reports
        self.settings = settings
        self.by = by
        self.operations: list[Operation] = []
        self.usable_bytes = {
            node.node_id: answer.disk_free_bytes - settings.disk_reserve_bytes
            for node in open_leaves(state.snapshot)
            if (answer := reports.by_leaf.get(node.node_id))
        }
        """The usable disk space of each leaf that can take replicas.

        Space that planned operations will free is not counted.
        """
        self.shards = {(one.collection.collection_id, one.shard.shard): one for one in self._all()}
        _combine_groups(self.shards.values())
        self.weights: dict[str, float] = defaultdict(float)
        self.on_leaf: dict[str, list[Placed]] = defaultdict(list)
        self._of_collection: Counter[tuple[int, str]] = Counter()
        for placed in self.shards.values():
            for leaf in placed.shard.leaves:
                self._put(placed, leaf)
        for job in state.jobs.values():
            for operation in () if job.has_ended else job.operations:
                self._foresee(operation)

    def add(self, operation: Operation) -> None:
        """Adds an operation to the plan."""
        self.operations.append(operation)
        self._foresee(operation)

    def move(self, placed: Placed, source: str, target: str) -> None:
        """Plans to move a replica from the leaf ``source`` to the leaf ``target``.

        If ``source`` is empty, only adds a replica. If ``target`` is empty, only removes a replica.
        The corresponding shards of its colocation group do the same.
        """
        for one in [own for own in placed.together if {*own.leaves} == {*placed.leaves}]:
            self.add(
                Operation(
                    one.collection.name,
                    one.collection.collection_id,
                    added=(one.shard.on(target),) if target else (),
                    removed=(one.shard.on(source),) if source else (),
                    size_bytes=one.own_bytes if target else 0,
                )
            )

    def zone(self, leaf: str) -> str:
        """The zone of a leaf. All leaves without a zone count as one zone."""
        return self.snapshot.nodes[leaf].zone

    def in_zone(self, placed: Placed, zone: str, without: str) -> int:
        """Counts a shard's replicas in a zone. The argument ``without`` is a leaf to exclude."""
        return sum(self.zone(leaf) == zone for leaf in placed.leaves if leaf != without)

    def of_collection(self, placed: Placed, leaf: str) -> int:
        """Counts the replicas on a leaf that belong to the same collection as the given shard."""
        return self._of_collection[placed.collection.collection_id, leaf]

    def fits(self, placed: Placed, leaf: str) -> bool:
        """True if the leaf can take a replica of the shard."""
        has_one = leaf in placed.leaves or leaf in placed.busy
        return not has_one and self.usable_bytes.get(leaf, -1) >= placed.size_bytes

    def best_target(self, placed: Placed, source: str) -> str:
        """Chooses the leaf for a new replica of a shard; returns "" if no leaf can take it.

        Prefers the zone with the fewest other replicas of the shard, then the least loaded leaf.
        """
        zones = Counter(self.zone(leaf) for leaf in placed.leaves if leaf != source)
        ranked = [
            (zones[self.zone(leaf)], self.weights[leaf], self.of_collection(placed, leaf), leaf)
            for leaf in self.usable_bytes
            if self.fits(placed, leaf)
        ]
        return min(ranked)[-1] if ranked else ""

    def _all(self) -> Iterator[Placed]:
        for _, collection in sorted(self.snapshot.collections.items()):
            for shard in collection.shards:
                told = [self.reports.of(collection.collection_id, one) for one in shard.replicas]
                size_bytes = max(one.disk_bytes for one in told)
                load = sum(one.load for one in told) / len(told)
                weight = {
                    cluster_pb2.MEASURE_BYTES: size_bytes,
                    cluster_pb2.MEASURE_ROWS: max(one.rows for one in told),
                    cluster_pb2.MEASURE_LOAD: load,
                }.get(self.by, 1)
                yield Placed(collection, shard, size_bytes, load, weight, [], set())

    def _foresee(self, operation: Operation) -> None:
        if operation.has_ended:
            return
        is_to_come = operation.is_undecided
        for replica in (*operation.added, *operation.removed):
            if placed := self.shards.get((operation.collection_id, replica.shard)):
                placed.busy.add(replica.leaf)
                for one in placed.together:
                    one.resharded |= operation.reshards
                if is_to_come and not operation.reshards:
                    (self._put if replica in operation.added else self._take)(placed, replica.leaf)
        for replica in operation.added if is_to_come else ():
            if replica.leaf in self.usable_bytes:
                self.usable_bytes[replica.leaf] -= operation.size_bytes // len(operation.added)

    def _put(self, placed: Placed, leaf: str) -> None:
        placed.leaves.append(leaf)
        self.on_leaf[leaf].append(placed)
        self.weights[leaf] += placed.weight
        self._of_collection[placed.collection.collection_id, leaf] += 1

    def _take(self, placed: Placed, leaf: str) -> None:
        placed.leaves.remove(leaf)
        self.on_leaf[leaf].remove(placed)
        self.weights[leaf] -= placed.weight
        self._of_collection[placed.collection.collection_id, leaf] -= 1


def _combine_groups(shards: Iterable[Placed]) -> None:
    alike: dict[object, list[Placed]] = defaultdict(list)
    for one in shards:
        group = one.collection.group
        one.own_bytes, one.together = one.size_bytes, [one]
        if group:
            alike[group, place_of(one.shard)].append(one)
    for together in alike.values():
        size_bytes, load = sum(one.own_bytes for one in together), sum(one.load for one in together)
        weight, busy = sum(one.weight for one in together), set[str]()
        for one in together:
            one.together, one.busy, one.size_bytes, one.load = together, busy, size_bytes, load
            one.weight, weight = weight, 0
