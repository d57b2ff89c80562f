"""A tailer sends no pushes to a real leaf whose shards get no rows."""

import asyncio
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

from leaf_model import QUICK, StillCatalog, snapshot_of
from log_scenario import append, create, message, use
from tailer_world import FAST, FakeDirectory
from waiting import WAIT_S_MAX

from alder.catalog.model import Collection, Node, Shard
from alder.catalog.positions import PositionVector
from alder.catalog.sources import Source, SourcePartition
from alder.v1 import catalog_pb2, leaf_pb2
from alder_common.catalog.slots import split_evenly
from alder_log import EmbeddedLog
from leaf.service import Leaf
from tailer.service import Tailer

APPENDS = 20


def test_only_the_leaf_with_the_rows_gets_pushes(tmp_path: Path) -> None:
    pushes: Counter[str] = Counter()

    class CountingLeaf(Leaf):
        async def apply(self, request, timeout_s=None):
            pushes[self._node_id] += 1
            return await super().apply(request, timeout_s)

    async def scenario(log: EmbeddedLog) -> None:
        source = Source("log", "log", await create(log), (SourcePartition(0),))
        shards = tuple(Shard(n, *slots, f"leaf{n}") for n, slots in enumerate(split_evenly(3)))

        table = Collection("t", 1, shard_by_path="tenant", sources=(source,), shards=shards)
        nodes = {"t1": Node("t1", catalog_pb2.NODE_ROLE_TAILER, "")}
        catalog = StillCatalog(replace(snapshot_of(table), nodes=nodes))
        leaves = {
            one.leaf: CountingLeaf(
                one.leaf, tmp_path / one.leaf, catalog, QUICK, ThreadPoolExecutor(1)
            )
            for one in shards
        }
        # Only the waiting requests below can end this interval.
        slow = replace(FAST, advance_interval_s=3_600.0, slow_leaf_s=3_600.0)
        tailer = Tailer("t1", catalog, catalog, FakeDirectory(leaves), log, slow)
        async with AsyncExitStack() as stack:
            for tier in (*leaves.values(), tailer):
                await tier.start()
                stack.push_async_callback(tier.close)
            for _ in range(APPENDS):
                ends = await append(log, message('{"tenant": "a"}'))
                request = leaf_pb2.PositionsRequest(
                    collection="t",
                    collection_id=1,
                    min_positions=PositionVector({("log", 0): ends[0]}).to_proto(),
                    wait_ms=int(WAIT_S_MAX * 1_000),
                )
                responses = await asyncio.gather(
                    *(one.positions(request) for one in leaves.values())
                )
                assert all(one.reached for one in responses)

    use(tmp_path / "log", scenario)
    assert sorted(pushes.values()) == [1, 1, APPENDS]
