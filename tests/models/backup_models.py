"""A fake server for backup tests. It takes real checkpoints, of plain files instead of stores."""

import asyncio
import math
import os
import shutil
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

from alder.catalog.model import Collection, Shard, Snapshot
from alder.catalog.positions import PositionVector
from alder.catalog.sources import SkippedRange, Source, SourcePartition
from alder.v1 import common_pb2
from alder.v1.backup_pb2 import BackupManifest, Checkpoint, CheckpointTopic, HoldCheckpointRequest
from alder_common.backup.checkpoints import HASHES_FILE, CheckpointRouter, Checkpoints
from alder_common.backup.create import Backup
from alder_common.backup.plan import plan_of
from alder_common.backup.shard_checkpoints import ShardCheckpoints, ShardName
from alder_common.backup.staging import staged
from alder_common.backup.store import BackupStore
from alder_common.backup.transfer import download
from alder_common.interfaces.checkpoints import CONTROLLER

NAME = ShardName(0, 1, 0, 0, 0, 4096)


def at(text: str) -> common_pb2.PositionVector:
    return PositionVector.from_text(text).to_proto()


def files_in(root: Path) -> dict[str, bytes]:
    files = (one for one in root.rglob("*") if one.is_file() and one.name != HASHES_FILE)
    return {str(one.relative_to(root)): one.read_bytes() for one in files}


def _link_store(source: Path, target: Path) -> None:
    ignore = shutil.ignore_patterns(f"{HASHES_FILE}*")
    shutil.copytree(source, target, copy_function=os.link, ignore=ignore)


class FakeServer:
    """One collection with one shard. ``before_checkpoint`` is called with the id of each node."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.collection_id = 0
        self.records = 10
        self.since_redrive_s = math.inf
        self.skipped: tuple[SkippedRange, ...] = ()
        self.before_checkpoint: Callable[[str], object] = lambda node_id: None
        self.restart()
        self.write("catalog.sqlite", b"the catalog")
        self.write("log/1.blob", b"records")
        self.write("log/2.log", b"")
        self.rebuild()

    def restart(self) -> None:
        self.nodes = {
            CONTROLLER: Checkpoints(self.root, self._take),
            "leaf-0": Checkpoints(self.root / "leaf-0", self._take),
        }

    def write(self, name: str, data: bytes) -> None:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_bytes(data)

    def rebuild(self) -> None:
        shutil.rmtree(self.root / f"leaf-0/{self.collection_id}-events", ignore_errors=True)
        self.collection_id += 1
        self.write(f"leaf-0/{self.collection_id}-events/0/1.sst", b"rows %d" % self.collection_id)

    def backup(self, store: BackupStore) -> BackupManifest:
        async def run() -> BackupManifest:
            try:
                nodes = CheckpointRouter(self.nodes.get)
                return await Backup(self.snapshot, nodes, store, lambda _: None).create()
            finally:
                for node in self.nodes.values():
                    await node.close()

        return asyncio.run(run())

    def upload(self, store: BackupStore) -> BackupManifest:
        """Stores a regular checkpoint of the shard."""

        async def run() -> BackupManifest:
            with closing(ShardCheckpoints(store.location)) as checkpoints:
                await checkpoints.upload(self.nodes["leaf-0"], NAME, 1, "")
                await self.nodes["leaf-0"].close()
                return await checkpoints.newest(NAME)

        return asyncio.run(run())

    async def snapshot(self) -> Snapshot:
        shards = (Shard(0, 0, 4096, "leaf-0"),)
        log = Source("log", "log", partitions=(SourcePartition(0, skipped=self.skipped),))
        events = Collection("events", self.collection_id, sources=(log,), shards=shards)
        return Snapshot(1, {"events": events})

    async def _take(self, request: HoldCheckpointRequest, target: Path) -> Checkpoint:
        self.before_checkpoint(request.node_id)
        end = at(f"log/0:{self.records}")
        if not request.shards:
            shutil.copy(self.root / "catalog.sqlite", target)
            _link_store(self.root / "log", target / "log")
            return Checkpoint(
                catalog=(await self.snapshot()).to_proto(),
                topics={"events": CheckpointTopic(end=end)},
                parts=[{"directory": ""}, {"directory": "log"}],
            )
        shard = f"{request.shards[0].collection_id}-events/0"
        _link_store(self.root / "leaf-0" / shard, target / shard)
        return Checkpoint(
            parts=[{"directory": shard, "topic": "events", "positions": end}],
            since_redrive_s=self.since_redrive_s,
        )


def restore_files(store: BackupStore, data: Path, *only: str) -> None:
    """Restores the newest backup without opening its files."""
    plan = plan_of(store.manifest(store.find(None)), only, {}, [])
    with staged(data, plan) as built:
        read = partial(asyncio.to_thread, store.chunk)
        asyncio.run(download(plan.parts, read, built, lambda _: None))
