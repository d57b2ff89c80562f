"""The cost of small appends and idle collections from log to leaf, counted in function calls."""

import asyncio
import sys
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import orjson
import pytest
from leaf_model import NODE, StillCatalog, snapshot_of
from log_scenario import Clock, append, message
from tailer_world import FakeDirectory
from waiting import WAIT_S_MAX, until

import alder
from alder.catalog.model import Collection, Node, Shard
from alder.catalog.positions import PositionVector
from alder.catalog.sources import Source, SourcePartition
from alder.v1 import catalog_pb2, leaf_pb2, log_pb2
from alder_common.catalog.slots import SLOTS
from alder_common.compiled.library import Library
from alder_log import EmbeddedLog, LogSettings
from leaf.service import Leaf
from leaf.settings import LeafSettings
from tailer.service import Tailer
from tailer.settings import TailerSettings

ROOT = Path(alder.__file__).parents[1]
PACKAGES = tuple(
    f"{ROOT / name}/"
    for name in ("alder", "alder_common", "alder_log", "controller", "tailer", "leaf")
)
NO_TIMERS = TailerSettings(read_wait_ms=60_000, audit_interval_s=3600, look_interval_s=3600)
APPENDS = 8


@pytest.fixture(autouse=True, scope="module")
def with_loops() -> None:
    """A server loads them while it starts, so that work is not counted."""
    Library.load_all()


@pytest.fixture(autouse=True)
def without_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    def on_thread(pool: object, work: Callable[..., object], *given: object) -> Future[object]:
        future: Future[object] = Future()
        future.set_result(work(*given))
        return future

    monkeypatch.setattr(ThreadPoolExecutor, "submit", on_thread)
    # The usual pause follows the clock. A read that comes before the next append makes more calls.
    monkeypatch.setattr("tailer.partition.reader.tick_s", lambda *_: 0.1)


@contextmanager
def counted() -> Iterator[Counter[str]]:
    """Counts the calls of Alder's own functions, and of ``on_thread``, by name."""
    calls = Counter[str]()

    def note(frame, event: str, _: object) -> None:
        code = frame.f_code
        if event == "call" and (
            code.co_filename.startswith(PACKAGES) or code.co_name == "on_thread"
        ):
            calls[code.co_name] += 1

    sys.setprofile(note)
    try:
        yield calls
    finally:
        sys.setprofile(None)


@dataclass
class Tiers:
    log: EmbeddedLog
    leaf: Leaf

    async def append_until_visible(self, documents: int) -> None:
        document = {f"f{n}": ("text", 7, 1.5)[n % 3] for n in range(21)}
        ends = await append(self.log, message(*[orjson.dumps(document).decode()] * documents))
        request = leaf_pb2.PositionsRequest(
            collection="t",
            collection_id=1,
            min_positions=PositionVector({("log", 0): ends[0]}).to_proto(),
            wait_ms=int(WAIT_S_MAX * 1_000),
            omit_schema=True,
            shards=[0],
        )
        assert (await self.leaf.positions(request)).reached


async def collection_in(log: EmbeddedLog, name: str, number: int) -> Collection:
    topic = await log.create_topic(log_pb2.CreateTopicRequest(topic=name, partitions=4))
    source = Source("log", "log", topic.topic_id, tuple(map(SourcePartition, range(4))))
    return Collection(name, number, sources=(source,), shards=(Shard(0, 0, SLOTS, NODE),))


@asynccontextmanager
async def running(path: Path, idle: int, sync_interval_s: float = 3600) -> AsyncIterator[Tiers]:
    """Runs idle collections and ``t``, whose tailer has already seen the shape of its documents."""
    async with AsyncExitStack() as stack:
        log = EmbeddedLog(path / "log", Clock(), LogSettings(retry_s=3600))
        await log.start()
        stack.push_async_callback(log.close)
        names = ["t", *(f"idle{n}" for n in range(idle))]
        collections = [await collection_in(log, name, n) for n, name in enumerate(names, 1)]
        nodes = {"t1": Node("t1", catalog_pb2.NODE_ROLE_TAILER, "")}
        catalog = StillCatalog(replace(snapshot_of(*collections), nodes=nodes))
        settings = LeafSettings(
            sync_interval_s=sync_interval_s, accelerate_every_s=3600, merge_rest_s=0
        )
        leaf = Leaf(NODE, path / "leaf", catalog, settings, ThreadPoolExecutor(1))
        leaves = FakeDirectory({NODE: leaf})
        tailer = Tailer("t1", catalog, catalog, leaves, log, NO_TIMERS)
        for tier in (leaf, tailer):
            await tier.start()
            stack.push_async_callback(tier.close)
        tiers = Tiers(log, leaf)
        for _ in range(3):
            await tiers.append_until_visible(4)
        yield tiers


def cost(path: Path, documents: int, idle: int = 0) -> Counter[str]:
    async def main() -> Counter[str]:
        async with running(path, idle) as tiers:
            with counted() as calls:
                for _ in range(APPENDS):
                    await tiers.append_until_visible(documents)
        return calls

    return asyncio.run(main())


def test_a_small_append_costs_little_and_no_more_with_idle_collections(tmp_path: Path) -> None:
    calls = cost(tmp_path / "alone", 1)
    assert calls["on_thread"] == 3 * APPENDS, "to write, to decode and to apply"
    assert calls["to_memory"] == APPENDS, "only the log's response is encoded for the way"
    assert calls["from_bytes"] == 4 * APPENDS, "log, tailer, leaf and this test, once each"
    assert calls.total() <= 800 * APPENDS, calls.most_common(20)
    beside = cost(tmp_path / "beside", 1, idle=10)
    assert beside.total() <= calls.total() + 20 * APPENDS, beside - calls


def test_a_push_of_some_hundred_documents_makes_no_call_for_each_value(tmp_path: Path) -> None:
    calls = cost(tmp_path, 250)
    assert calls.total() <= (800 + 250) * APPENDS, calls.most_common(20)


def test_a_shard_with_new_rows_is_synced_out_of_turn(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("leaf.node.maintenance.TURNS_PER_ROUND", 0)

    async def main() -> None:
        async with running(tmp_path, idle=0, sync_interval_s=0.001) as tiers:
            with counted() as calls:
                await tiers.append_until_visible(1)
                rounds = calls["_next_round"]
                await until(lambda: calls["_next_round"] > rounds + 1)
            assert calls["maintain"]

    asyncio.run(main())


def test_maintenance_skips_idle_shards(tmp_path: Path) -> None:
    async def main() -> Counter[str]:
        async with running(tmp_path, idle=1, sync_interval_s=0.001):
            for _ in ("what was appended is synced", "nothing is left to do"):
                with counted() as calls:
                    await until(lambda: calls["needs_maintenance"] >= 8)
        return calls

    calls = asyncio.run(main())
    assert (calls["maintain"], calls["choose_merges"]) == (0, 0)
