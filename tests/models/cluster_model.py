"""A real catalog with simulated leaves, for testing placement and jobs without I/O."""

import random
from collections import Counter
from dataclasses import dataclass, replace

from alder.catalog.model import Collection, Node, Snapshot
from alder.catalog.positions import PositionVector
from alder.catalog.shards import ReplicaState
from alder.states.jobs import Job, JobKind, Step
from alder.v1 import catalog_pb2, cluster_pb2, leaf_pb2
from controller.changes import CatalogState, Change, PutCollection, PutNode
from controller.jobs.scheduling import scheduled
from controller.jobs.shard_map import collection_of
from controller.jobs.steps import Observed, Running
from controller.jobs.submission import submitted
from controller.placement.automatic import align, replicate
from controller.placement.forecast import forecast
from controller.placement.layout import Layout
from controller.placement.new_shards import place_shards
from controller.placement.reports import Reports
from controller.placement.requested import plan
from controller.settings import PlacementSettings

END = 10


@dataclass
class Copy:
    """The state of one simulated replica."""

    offset: int = END
    wrong: bool = False


class ModelCluster:
    """A simulated cluster. A leaf's zone is the first letter of its name."""

    def __init__(self, *leaves: str) -> None:
        self.state = CatalogState(Snapshot())
        self.settings = PlacementSettings(disk_reserve_bytes=0)
        self.disks: dict[str, dict[tuple[int, int], Copy]] = {}
        self.free_bytes: dict[str, int] = {}
        self.sizes: dict[int, int] = {}
        """The size of each shard, used as both bytes and rows. The load is a hundredth of it."""
        self.lost: set[str] = set()
        self.readers: list[str] = []
        self.verified: dict[int, set[int]] = {}
        self.add(*leaves)

    def commit(self, *changes: Change) -> None:
        self.state = self.state.applied(changes)

    def add(self, *leaves: str) -> None:
        role = catalog_pb2.NODE_ROLE_LEAF
        self.commit(*(PutNode(Node(one, role, "here", zone=one[0])) for one in leaves))
        self.disks |= {one: {} for one in leaves}

    def set_live(self, leaf: str, live: bool, lost: bool = False) -> None:
        self.commit(PutNode(replace(self.state.snapshot.nodes[leaf], live=live)))
        (self.lost.add if lost else self.lost.discard)(leaf)

    def create(self, shards: int, replicas: int = 1, name: str = "t", group: int = 0) -> Collection:
        """Without ``shards``, it gets those of `t`."""
        placed = place_shards(self.state.snapshot, shards, replicas) if shards else self.t.shards
        made = Collection(
            name, self.state.next_collection_id, shards=placed, replicas=replicas, group=group
        )
        self.commit(PutCollection(made))
        for one in made.fed_replicas():
            self.disks[one.leaf][made.collection_id, one.shard] = Copy()
        return made

    @property
    def t(self) -> Collection:
        return self.state.snapshot.collections["t"]

    @property
    def live(self) -> list[str]:
        return [leaf for leaf in self.disks if self.state.snapshot.nodes[leaf].live]

    def counts(self) -> Counter[str]:
        known = self.state.snapshot.collections.values()
        return Counter(replica.leaf for one in known for replica in one.fed_replicas())

    def reports(self) -> Reports:
        return Reports(
            {
                leaf: leaf_pb2.ReplicasResponse(
                    replicas=[self._report(*key, copy) for key, copy in self.disks[leaf].items()],
                    disk_free_bytes=self.free_bytes.get(leaf, 1 << 50),
                )
                for leaf in self.live
            }
        )

    def _report(self, collection_id: int, shard: int, copy: Copy) -> leaf_pb2.ReplicaReport:
        size = self.sizes.get(shard, 100)
        return leaf_pb2.ReplicaReport(
            collection_id=collection_id,
            shard=shard,
            open=True,
            positions=PositionVector({("log", 0): copy.offset}).to_proto(),
            digest=bytes([copy.offset, copy.wrong]),
            disk_bytes=size,
            rows=size,
            load=size / 100,
        )

    def layout(self, by: int = 0) -> Layout:
        return Layout(self.state, self.reports(), self.settings, by)

    def plan(self, kind: JobKind, *shards: int, **options: object) -> Job:
        request = cluster_pb2.PlanJobRequest(kind=kind, collection="t", shards=shards, **options)
        layout = self.layout(request.by)
        plan(layout, request)
        job = forecast(layout, kind, request.min_serving, request.max_concurrent)
        drained = tuple(request.from_leaves) if kind is JobKind.DRAIN else ()
        return replace(job, drained_leaves=drained)

    def plan_repair(self) -> Job:
        layout = self.layout()
        replicate(layout, self.lost, ())
        return replace(forecast(layout, JobKind.REPLICATE), automatic=True)

    def plan_alignment(self) -> Job:
        layout = self.layout()
        return replace(forecast(layout, align(layout, ())), automatic=True)

    def submit(self, job: Job) -> int:
        revision = self.state.snapshot.revision
        self.commit(*submitted(self.state, replace(job, plan_id=job.plan_id or str(revision)), 1))
        return max(self.state.jobs)

    def work(self, leaf: str, rng: random.Random | None = None) -> None:
        """Runs one step of a leaf: it catches up a little and follows the catalog.

        With ``rng``, it sometimes builds a wrong replica.
        """
        for copy in self.disks[leaf].values():
            copy.offset = min(END, copy.offset + END // 2)
        for collection in self.state.snapshot.collections.values():
            for one in (one for one in collection.in_transit if one.leaf == leaf):
                key = collection.collection_id, one.shard
                if one.state is ReplicaState.DROPPED:
                    self.disks[leaf].pop(key, None)
                elif key not in self.disks[leaf]:
                    self.disks[leaf][key] = Copy(0, bool(rng and rng.random() < 0.15))

    def control(self) -> None:
        """Runs a stateless controller once, which advances each operation by at most one step."""
        reports = self.reports()
        for job in [one for one in self.state.jobs.values() if not one.has_ended]:
            for index, operation in enumerate(job.operations):
                snapshot = self.state.snapshot
                if operation.is_running and (collection := collection_of(snapshot, operation)):
                    running = Running(snapshot, collection, self.state.jobs[job.job_id], index)
                    verified = self.verified.setdefault(job.job_id, set())
                    seen = replace(self._observed(running, reports), verified=verified)
                    (verified.add if running.is_verified(seen) else verified.discard)(index)
                    self.commit(*running.changes(seen))
        while changes := scheduled(self.state, self.lost, self.state.snapshot.revision):
            self.commit(*changes)

    def _observed(self, running: Running, reports: Reports) -> Observed:
        operation, difference = running.operation, None
        if operation.reshards and operation.step is Step.VERIFYING:
            firsts = {one.shard: one.leaf for one in reversed(operation.added)}
            copies = [self.disks[leaf][operation.collection_id, n] for n, leaf in firsts.items()]
            difference = "rows" if any(one.wrong for one in copies) else ""
        orphaned = operation.step is Step.DRAINING and any(
            r.leaf in self.lost for r in operation.added
        )
        return Observed(reports, running.served_cut(reports), orphaned, difference, self.readers)

    def run(self, rounds: int = 200) -> Job:
        """Runs until all jobs have ended, for at most ``rounds`` rounds. Returns the newest job."""
        for _ in range(rounds):
            if all(job.has_ended for job in self.state.jobs.values()):
                break
            self.control()
            for leaf in self.live:
                self.work(leaf)
        return self.state.jobs[max(self.state.jobs)]
