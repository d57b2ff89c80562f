import asyncio
from dataclasses import replace
from types import SimpleNamespace

from alder.catalog.baseline import Baseline
from alder.catalog.model import Collection, Snapshot
from alder.catalog.shards import Shard
from alder.states.jobs import Job, JobKind, JobState, Operation
from alder.v1 import catalog_pb2, leaf_pb2
from controller.changes import CatalogState
from controller.placement.reports import Reports
from upgrade.recovery import Recovery


class Controller:
    def __init__(self, collection, job):
        self.state = CatalogState(Snapshot(1, {collection.name: collection}), jobs={1: job})
        self.rebuilt = []

    @property
    def snapshot(self):
        return self.state.snapshot

    async def change(self, decide):
        self.state = self.state.applied(decide(self.state))

    async def rebuild(self, request, timeout_s):
        self.rebuilt.append(request.name)
        return catalog_pb2.RebuildResponse()


def test_a_rebuild_waits_for_the_split_of_its_collection():
    async def reports(_):
        replica = leaf_pb2.ReplicaReport(collection_id=1, shard=0, open=True)
        return Reports({"leaf": leaf_pb2.ReplicasResponse(replicas=[replica])})

    shards, baseline = (Shard(0, 0, 4096, "leaf"),), Baseline(7, ("times were not read",))
    split = Job(JobKind.SPLIT, (Operation("t", 1),), 1, state=JobState.RUNNING)
    controller = Controller(Collection("t", 1, shards=shards, baseline=baseline), split)
    recovery = Recovery(controller, SimpleNamespace(reports=reports))
    assert asyncio.run(recovery.round())
    assert controller.rebuilt == []
    controller.state = replace(controller.state, jobs={1: replace(split, state=JobState.DONE)})
    asyncio.run(recovery.round())
    assert controller.rebuilt == ["t"]
