"""A leaf keeps its seal workers busy with one shard, and publishes the segments in order."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager

import pytest
from leaf_model import NODE, StillCatalog, collection_of, content, push, rows_bytes, snapshot_of
from waiting import WAIT_S_MAX, until

from alder_server.nodes.budget import MIB, MemoryBudget, leaf_defaults
from leaf.service import Leaf
from leaf.settings import LeafSettings
from leaf.snapshot import memtable

PUSHES = 6


class HeldSeals:
    """Replaces a leaf's way to build segments by one that waits for the test."""

    def __init__(self, leaf):
        self.shard = leaf._shards.get((1, 0))
        self.gates = {}
        """By the first block of a seal: threads plan seals, so they arrive here in any order."""
        self.first_blocks = []
        self.built = 0
        self.is_held = True
        self._seal, leaf._workers.seal = leaf._workers.seal, self.seal

    async def seal(self, tail, *arguments):
        self.first_blocks.append(tail[0].first_block)
        gate = self.gates[tail[0].first_block] = asyncio.get_running_loop().create_future()
        if self.is_held:
            await asyncio.wait_for(gate, WAIT_S_MAX)
        sealed = await self._seal(tail, *arguments)
        self.built += 1
        return sealed

    def release(self):
        self.is_held = False
        for gate in self.gates.values():
            if not gate.done():
                gate.set_result(None)

    async def finish(self):
        self.release()
        await eventually(lambda: not self.shard.view.tail)
        view = self.shard.view
        assert [row[1] for row in content(view)] == list(range(10 * PUSHES))
        ends = [one.last_row_ids.item() for one in view.segments]
        assert ends == sorted(ends)
        assert len(ends) == PUSHES


async def eventually(condition):
    async def check():
        return condition()

    await until(check)


@asynccontextmanager
async def loaded(directory, workers):
    settings = LeafSettings(
        seal_rows=10, merge_factor=0, sync_interval_s=0.02, seal_workers=workers
    )
    catalog = StillCatalog(snapshot_of(collection_of()))
    leaf = Leaf(NODE, directory, catalog, settings, ThreadPoolExecutor(workers))
    await leaf.start()
    held = HeldSeals(leaf)
    try:
        for at in range(0, 10 * PUSHES, 10):
            rows = rows_bytes({n: {"a": n} for n in range(at, at + 10)})
            await leaf.apply(push({0: rows}, at, at + 10))
        await eventually(lambda: len(held.gates) > workers)
        yield held
    finally:
        held.release()
        await leaf.close()
    assert not list(directory.glob("sealing-*"))


@pytest.fixture(autouse=True)
def _one_chunk_for_each_push(monkeypatch):
    monkeypatch.setattr(memtable, "MERGED_CHUNKS_MIN", 100)


@pytest.mark.parametrize("workers", [1, 3])
def test_later_segments_wait_for_the_oldest_and_each_is_built_once(tmp_path, workers):
    async def main():
        async with loaded(tmp_path, workers) as held:
            for at in range(1, workers + 1):
                held.gates[at].set_result(None)
            await eventually(lambda: held.built == workers)
            assert len(held.gates) == workers + 1
            assert not len(held.shard.view.segments)
            await held.finish()
            assert sorted(held.first_blocks) == list(range(PUSHES))

    asyncio.run(main())


@pytest.mark.parametrize("failing", [[0], [1], [2], [0, 1, 2]])
def test_failed_seals_lose_no_rows_and_no_indexes(tmp_path, caplog, failing):
    async def main():
        async with loaded(tmp_path, 2) as held:
            for at in reversed(failing):
                held.gates[at].set_exception(MemoryError())
            await held.finish()
            counts = list(map(held.first_blocks.count, range(3)))
            assert counts == [1 if at < failing[0] else 2 for at in range(3)]
            assert "without indexes" not in caplog.text

    asyncio.run(main())


@pytest.mark.parametrize(
    ("cores", "budget_gib", "workers", "tail_mib"),
    [(2, 64, 1, 256), (8, 2, 1, 128), (8, 8, 1, 256), (8, 16, 2, 384), (8, 64, 4, 640)],
)
def test_seal_workers_follow_the_cores_and_the_budget(cores, budget_gib, workers, tail_mib):
    defaults = leaf_defaults(MemoryBudget(budget_gib << 30, 0, 100, cores), {})
    assert (defaults["seal_workers"], defaults["tail_bytes_max"]) == (workers, tail_mib * MIB)
