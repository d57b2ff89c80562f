"""Several leaves in one process that can reach each other.

The test acts as controller and tailer.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from unittest.mock import patch

from leaf_model import StillCatalog, ask, bound, push, rows_bytes, snapshot_of
from waiting import WAIT_S_MAX, until

from alder.catalog.model import Collection, Node
from alder.catalog.positions import PositionVector
from alder.catalog.shards import Replica, ReplicaState, Shard
from alder.catalog.sources import Source
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, leaf_pb2
from leaf.service import Leaf
from leaf.settings import LeafSettings
from tailer.decode import DecodeLimits
from tailer.rows.patched_documents import merged_documents

SETTINGS = LeafSettings(
    seal_rows=100, sync_interval_s=0.02, retry_s=0.02, repair_retry_s=0.02, follow_wait_s=0.05
)
LOG = Source.from_proto(catalog_pb2.Source(name="log", url="log", partitions=[{"partition": 0}]))
START = PositionVector()


def on(leaf: str, state: str = "JOINING", shard: int = 0, slots: range = range(4096)) -> Replica:
    return Replica(shard, slots.start, slots.stop, leaf, ReplicaState[state])


def text(number: int) -> str:
    return random.Random(number).randbytes(200).hex()


def flip_a_byte(replica: Path, files: str = "*.blob") -> None:
    """Flips a byte in the middle of the largest matching file."""
    with max(replica.glob(files), key=lambda one: one.stat().st_size).open("r+b") as file:
        data = file.read()
        file.seek(len(data) // 2)
        file.write(bytes([data[len(data) // 2] ^ 0x10]))


@dataclass
class Leaves:
    """A set of leaves whose log has the numbers ``begin`` to ``end``, each at that offset."""

    directory: Path
    settings: LeafSettings
    begin: int = 0
    end: int = 0
    catalog: StillCatalog = field(default_factory=lambda: StillCatalog(snapshot_of()))
    running: dict[str, Leaf] = field(default_factory=dict)

    def leaf(self, name: str) -> Leaf:
        if name not in self.running:
            raise AlderError(Reason.UNAVAILABLE, "the leaf can't be reached")
        return self.running[name]

    def prover(self, name: str) -> Any:
        return self.leaf(name).prover

    def checkpoints(self, name: str) -> Any:
        return self.leaf(name).checkpoints

    async def missing(self, collection: Collection, since: PositionVector = START) -> str:
        return f"the log begins at {self.begin}" if since["log", 0] < self.begin else ""

    async def ends(self, collection: Collection) -> PositionVector:
        return PositionVector({("log", 0): self.end})

    async def expired(self, collection: Collection) -> PositionVector:
        return START

    def path(self, name: str, shard: int = 0) -> Path:
        return self.directory / name / "1-c" / str(shard)

    def staged(self, name: str) -> list[Path]:
        return list((self.directory / name).glob("staging/*"))

    async def start(self, name: str, **given: Any) -> None:
        given = {"settings": self.settings, "seal_executor": ThreadPoolExecutor(1), **given}
        given |= {"history": self, "peers": self, "documents": merged_documents(DecodeLimits())}
        leaf = Leaf(name, self.directory / name, self.catalog, **given)
        with patch("leaf.service.warm_up", id):
            await leaf.start()
        self.running[name] = leaf
        self._note(name, leaf, live=True)

    async def stop(self, name: str) -> None:
        leaf = self.running.pop(name)
        self._note(name, leaf, live=False)
        await leaf.close()

    def place(self, serving: str, *in_transit: Replica) -> None:
        """Each letter of ``serving`` is a leaf that serves the only shard."""
        shards = (Shard(0, 0, 4096, serving[0], tuple(serving[1:])),)
        made = Collection("c", 1, sources=(LOG,), shards=shards, epoch=1, in_transit=in_transit)
        self._publish(collections={"c": replace(made, shard_by_path="n")})

    async def report(self, name: str, shard: int = 0) -> leaf_pb2.ReplicaReport | None:
        revision = self.catalog.snapshot.revision
        request = leaf_pb2.ReplicasRequest(revision=revision, with_digests=True)
        async with asyncio.timeout(WAIT_S_MAX):
            while True:
                try:
                    reports = (await self.running[name].replicas(request)).replicas
                except AlderError:
                    await asyncio.sleep(0)
                else:
                    return next((one for one in reports if one.shard == shard), None)

    async def wait(self, name: str, holds: Callable[[Any], object], shard: int = 0) -> Any:
        """Waits for the first replica report that satisfies ``holds``."""
        seen = []

        async def check() -> object:
            seen[:] = [await self.report(name, shard)]
            return holds(seen[0])

        await until(check)
        return seen[0]

    async def complete(self, name: str, shard: int = 0) -> leaf_pb2.ReplicaReport:
        return await self.wait(name, lambda one: one.open and not one.incomplete, shard)

    async def feed(self, names: str, count: int = 0) -> None:
        """Appends ``count`` numbers to the log, and pushes the missing rows to the named leaves."""
        self.end += count
        for name in names:
            report = await self.wait(name, lambda one: one.open)
            at = PositionVector.from_proto(report.positions)["log", 0]
            assert at >= self.begin
            rows = rows_bytes({n: {"n": n, "s": text(n)} for n in range(at, self.end)})
            await self.running[name].apply(push({0: rows}, at, self.end))

    async def sealed(self, name: str) -> None:
        shard = self.running[name].open_shards()[1, 0]
        await until(lambda: not shard.view.tail_rows and not shard.needs_maintenance)

    async def numbers(self, name: str, shard: int = 0) -> list[int]:
        columns = [bound("n", "n", "BIGINT", "int"), bound("s", "s", "VARCHAR", "string")]
        table, _ = await ask(self.running[name], "SELECT * FROM rows", columns, shards=[shard])
        assert all(row["s"] == text(row["n"]) for row in table.to_pylist())
        return sorted(table.column("n").to_pylist())

    async def has_all(self, name: str) -> bool:
        return await self.numbers(name) == list(range(self.end))

    def _note(self, name: str, leaf: Leaf, live: bool) -> None:
        node = Node(name, catalog_pb2.NODE_ROLE_LEAF, "", live, leaf.generation)
        self._publish(nodes={**self.catalog.snapshot.nodes, name: node})

    def _publish(self, **changes: Any) -> None:
        before = self.catalog.snapshot
        self.catalog.publish(replace(before, revision=before.revision + 1, **changes))


def with_leaves(serving: str = "a", **settings: Any) -> Callable[..., Callable[[Path], None]]:
    """Turns a coroutine function into a test. Leaves a and b run; serving ones have 300 rows."""

    def decorate(body: Callable[[Leaves], Awaitable[None]]) -> Callable[[Path], None]:
        async def main(leaves: Leaves) -> None:
            leaves.place(serving)
            try:
                for name in "ab":
                    await leaves.start(name)
                await leaves.feed(serving, 300)
                for name in serving:
                    await leaves.sealed(name)
                await body(leaves)
            finally:
                for name in list(leaves.running):
                    await leaves.stop(name)

        def test(tmp_path: Path) -> None:
            asyncio.run(main(Leaves(tmp_path, replace(SETTINGS, **settings))))

        return test

    return decorate
