"""A tailer with many idle partitions makes few calls, but still finds losses and reports lag."""

import asyncio
import time
from dataclasses import dataclass, replace
from pathlib import Path

from log_scenario import append, create, message, use
from tailer_world import FAST, FakeDirectory, World
from waiting import until

from alder.catalog.model import Collection, Node, Snapshot
from alder.common_errors import unavailable
from alder.states.lag import lag_us
from alder.v1 import catalog_pb2, leaf_pb2, tailer_pb2
from alder_common.catalog.snapshot_messages import SnapshotDecoder, SnapshotEncoder
from alder_log import EmbeddedLog
from tailer.partition.audit import TURNS_PER_ROUND, Audit
from tailer.partition.grouping import map_of
from tailer.partition.ownership import CatalogChanges
from tailer.partition.workload import EMPTY_READS_MAX, WAIT_MS_MAX, Workload
from tailer.service import Tailer
from tailer.settings import TailerSettings


@dataclass
class Idle:
    collection: Collection
    compared: int = 0
    is_settled = True

    def audit(self) -> tuple:
        return map_of(self.collection).replicas, self.observe

    def observe(self, answers: object) -> None:
        self.compared += 1


async def failing_call(request: object, timeout_s: float) -> None:
    raise unavailable("the leaf does not respond")


def test_only_collections_with_newly_opened_replicas_are_audited_out_of_turn() -> None:
    async def main() -> None:
        world, opened = World(leaves=1), []

        async def openings(request: leaf_pb2.OpeningsRequest, _: float) -> object:
            later = opened[request.after :]
            return leaf_pb2.OpeningsResponse(last=len(opened), collection_ids=later)

        world.leaves["leaf0"].openings = openings
        audit = Audit(FakeDirectory(world.leaves), 1.0)
        idle = [Idle(replace(world.collection, collection_id=n)) for n in range(100)]
        audit.follow((), idle)
        await audit.run_round()
        opened.append(77)
        for _ in range(3):
            await audit.run_round()
        assert [n for n, one in enumerate(idle) if one.compared != 1] == [1, 2, 3, 77]
        assert idle[77].compared == 2

    asyncio.run(main())


def test_collections_are_audited_in_turns_and_all_after_a_leaf_restart() -> None:
    async def main() -> None:
        world = World(leaves=1)
        world.leaves["leaf0"].openings = failing_call
        audit = Audit(FakeDirectory(world.leaves), 1.0)
        idle = [
            Idle(replace(world.collection, collection_id=n)) for n in range(3 * TURNS_PER_ROUND)
        ]
        audit.follow((), idle)
        for _ in range(1 + 3):
            await audit.run_round()
        assert {one.compared for one in idle} == {2}
        audit.follow_nodes({"leaf0": Node("leaf0", catalog_pb2.NODE_ROLE_LEAF, "", generation=2)})
        for down in (True, False):
            world.leaves["leaf0"].down = down
            await audit.run_round()
        assert {one.compared for one in idle} == {3}

    asyncio.run(main())


def test_only_collections_that_changed_reach_a_tailer_as_changed() -> None:
    encoder, decoder, changes = SnapshotEncoder(), SnapshotDecoder(), CatalogChanges()

    def changed(*collections: Collection, assignment: int = 0) -> object:
        snapshot = Snapshot(1, {one.name: one for one in collections}, assignment=assignment)
        sent = encoder.encode(snapshot)
        assert sent == snapshot.to_proto()
        return changes.take(decoder.decode(sent))

    a, b, moved = Collection("a", 1), Collection("b", 2), Collection("b", 2, epoch=2)
    assert changed(a) == {1: a}
    assert changed(a, b) == {2: b}
    assert changed(a, moved) == {2: moved}
    assert changed(a) == {2: None}
    assert changed(a, assignment=1) == {1: a}


def test_reads_wait_longer_when_there_are_more_partitions() -> None:
    workload = Workload(TailerSettings(read_wait_ms=1_000))
    for lanes, wait_ms in ((4, 1_000), (10 * EMPTY_READS_MAX, 100_000), (10**6, WAIT_MS_MAX)):
        workload.log_lanes = lanes
        assert workload.log_wait_ms() == wait_ms


def test_a_long_wait_for_records_is_not_lag(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(Workload, "log_wait_ms", lambda _: WAIT_MS_MAX)

    async def scenario(log: EmbeddedLog) -> None:
        world = World(leaves=1)
        source = replace(world.collection.sources[0], topic_id=await create(log))
        collections = {"t": replace(world.collection, name="t", sources=(source,))}
        world.catalog.set(collections=collections, nodes={"t1": world.catalog.snapshot.nodes["t1"]})
        world.log = log
        settings = replace(FAST, read_wait_ms=0, look_interval_s=0.2)
        async with world.running(settings) as (tailer, _):
            await asyncio.sleep(0.3)
            before_s = time.monotonic()

            async def is_recent() -> bool:
                return await complete_at_s(tailer) >= before_s

            await until(is_recent, "a look beside the read")
            assert time.monotonic() - before_s < 30
            await asyncio.sleep(0.5)
            await append(log, message("{}"))
            await until(lambda: world.reached("log", 0, 1))
            assert await complete_at_s(tailer) > before_s + 0.4

    use(tmp_path, scenario)


async def complete_at_s(tailer: Tailer) -> float:
    """The time at which an empty shard was last up to date, by the tailer's lag report."""
    [told] = (await tailer.describe(tailer_pb2.DescribeTailerRequest())).partitions
    lag = lag_us(0, told.ends, 0, 0)
    return 0.0 if lag is None else time.monotonic() - lag / 1e6
