"""Takes a backup of a running server.

Nothing is stopped for it. Shards are copied first, then the catalog and the log, so the log has all
that a shard has: as after a crash, restored shards read the rest from it.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, aclosing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from alder.backup.checkpoints import chunk_of
from alder.backup.manifest import leaf_folder
from alder.backup.store import BackupStore
from alder.backup.transfer import Move, Tell, move_all
from alder.catalog.model import LOG_SOURCE, Snapshot
from alder.catalog.positions import PositionVector
from alder.contract.checkpoints import CONTROLLER, CheckpointClient
from alder.errors import AlderError, Reason
from alder.v1.backup_pb2 import (
    BackupManifest,
    Checkpoint,
    FileChunk,
    HoldCheckpointRequest,
    HoldCheckpointResponse,
    ReadChunkRequest,
)

ATTEMPTS_MAX: Final = 5
READ_S_MAX: Final = 300.0


@dataclass(frozen=True, slots=True)
class _Held:
    node_id: str
    checkpoint: Checkpoint
    parts: AsyncIterator[HoldCheckpointResponse]


@dataclass(frozen=True, slots=True)
class Backup:
    """The work of one backup. ``catalog`` gives the controller's newest snapshot."""

    catalog: Callable[[], Awaitable[Snapshot]]
    nodes: CheckpointClient
    store: BackupStore
    tell: Tell

    async def create(self) -> BackupManifest:
        """Takes the backup. After an AlderError or OSError the store has no new one."""
        backup_id = await asyncio.to_thread(self.store.next_id)
        for _ in range(ATTEMPTS_MAX):
            manifest = BackupManifest(backup_id=backup_id, created_us=time.time_ns() // 1_000)
            async with AsyncExitStack() as stack:
                if held := await self._hold_all(stack):
                    await self._copy(held, manifest)
                    await asyncio.to_thread(self.store.put_manifest, manifest)
                    return manifest
        raise AlderError(
            Reason.CONFLICT,
            f"during each of {ATTEMPTS_MAX} attempts a collection was being created, dropped, "
            "rebuilt or redriven, or was missing in the log; see alder status, and try again",
        )

    async def _hold_all(self, stack: AsyncExitStack) -> list[_Held]:
        """Checkpoints of all leaves, then of the controller; none if they may not fit."""
        before, begun_s = await self.catalog(), time.monotonic()
        try:
            held = [await self._hold(stack, request) for request in _requests(before)]
        except AlderError:
            if _layout(await self.catalog()) != _layout(before):
                return []
            raise
        # A redrive may take a record from a shard that is copied later to one that was copied.
        if any(leaf.checkpoint.since_redrive_s <= time.monotonic() - begun_s for leaf in held[:-1]):
            return []
        control = held[-1].checkpoint
        copied = Snapshot.from_proto(control.catalog)
        # The log is copied after the catalog, and a drop removes the topic before the collection.
        layouts = _layout(copied), _layout(await self.catalog())
        dropping = any(one.log_topic not in control.topics for one in before.collections.values())
        if dropping or any(layout != _layout(before) for layout in layouts):
            return []
        _check_log_is_ahead(held, copied)
        return held

    async def _hold(self, stack: AsyncExitStack, request: HoldCheckpointRequest) -> _Held:
        self.tell(f"taking a checkpoint of {_name(request.node_id)}")
        with _naming(request.node_id):
            responses = await stack.enter_async_context(aclosing(self.nodes.hold(request)))
            return _Held(request.node_id, (await anext(responses)).checkpoint, responses)

    async def _copy(self, held: Sequence[_Held], manifest: BackupManifest) -> None:
        """Stores the chunks that the store lacks, and fills the manifest."""
        control = held[-1].checkpoint
        manifest.MergeFrom(BackupManifest(run=control.run, topics=control.topics))
        stored = await asyncio.to_thread(self.store.chunk_sizes)
        total = sum(len(node.checkpoint.parts) for node in held)
        moves: dict[str, Move] = {}
        for node in held:
            for _ in node.checkpoint.parts:
                self.tell(f"computing checksums, part {len(manifest.parts) + 1} of {total}")
                with _naming(node.node_id):
                    part = (await anext(node.parts)).part
                moves |= {
                    chunk.sha256: (
                        chunk,
                        partial(self._copy_chunk, node, Path(part.directory, file.name), chunk),
                    )
                    for file in part.files
                    for chunk in file.chunks
                    if stored.get(chunk.sha256) != chunk.size_bytes
                }
                if node.node_id != CONTROLLER:
                    part.directory = f"{leaf_folder(node.node_id)}/{part.directory}"
                manifest.parts.append(part)
        await move_all(list(moves.values()), self.tell)
        manifest.added_bytes = sum(chunk.size_bytes for chunk, _ in moves.values())

    async def _copy_chunk(self, node: _Held, path: Path, chunk: FileChunk) -> None:
        request = ReadChunkRequest(
            node_id=node.node_id, checkpoint_id=node.checkpoint.checkpoint_id, sha256=chunk.sha256
        )
        with _naming(node.node_id):
            data = (await self.nodes.read_chunk(request, READ_S_MAX)).data
            if await asyncio.to_thread(chunk_of, data) != chunk:
                raise AlderError(
                    Reason.CORRUPT,
                    f"its file {path} does not have the checksum that it had; check its disk, and "
                    "run alder verify",
                )
        await asyncio.to_thread(self.store.put_chunk, chunk, data)


def _requests(snapshot: Snapshot) -> list[HoldCheckpointRequest]:
    """For each leaf that has shards, and last for the controller."""
    leaves: dict[str, HoldCheckpointRequest] = {}
    for collection in snapshot.collections.values():
        for entry in collection.shards:
            request = leaves.setdefault(entry.leaf, HoldCheckpointRequest(node_id=entry.leaf))
            request.shards.add(collection_id=collection.collection_id, shard=entry.shard)
    return [*leaves.values(), HoldCheckpointRequest(node_id=CONTROLLER)]


def _layout(snapshot: Snapshot) -> object:
    """What must not change while checkpoints are taken."""
    return {name: (one.collection_id, one.shards) for name, one in snapshot.collections.items()}


def _check_log_is_ahead(held: Sequence[_Held], catalog: Snapshot) -> None:
    *leaves, control = held
    for leaf in leaves:
        for part in leaf.checkpoint.parts:
            end = PositionVector.from_proto(control.checkpoint.topics[part.topic].end)
            positions = PositionVector.from_proto(part.positions)
            for entry in catalog.collections[part.topic].source(LOG_SOURCE).partitions:
                key = LOG_SOURCE, entry.partition
                # A seek may have taken the shard beyond the end of the log.
                sought = {one.end: one.begin for one in entry.skipped}
                if sought.get(positions[key], positions[key]) > end[key]:
                    raise AlderError(
                        Reason.CONFLICT,
                        f"{leaf.node_id} has read more of {part.topic} than the log has, which "
                        f"ends at {end}; see alder status, and take the backup when that is mended",
                    )


def _name(node_id: str) -> str:
    return "the controller" if node_id == CONTROLLER else node_id


@contextmanager
def _naming(node_id: str) -> Iterator[None]:
    try:
        yield
    except AlderError as error:
        # These are gRPC's words; nodes that pass the error on keep them.
        outdated = "Method not found" in error.message
        why = (
            "the server's version has no backups; upgrade all nodes" if outdated else error.message
        )
        raise AlderError(error.reason, f"{_name(node_id)} can't be backed up: {why}") from error
