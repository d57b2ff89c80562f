"""Takes a backup of a running server, without pausing the server.

Shards are copied first, then the catalog and the log. The copied log therefore contains every
record that a copied shard has. After a restore, the shards read the newer records from the log, as
they do after a crash.

Only one replica of each shard is copied. The manifest lists that copy for every leaf that serves
the shard.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, aclosing, contextmanager
from copy import copy
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from alder.catalog.model import LOG_SOURCE, PRIVATE, Snapshot
from alder.catalog.positions import PositionVector
from alder.common_errors import conflict
from alder.errors import AlderError
from alder.v1.backup_pb2 import (
    BackupManifest,
    Checkpoint,
    CheckpointPart,
    FileChunk,
    HoldCheckpointRequest,
    HoldCheckpointResponse,
    ReadChunkRequest,
)
from alder_common.backup.checkpoints import READ_S_MAX, checked_chunk
from alder_common.backup.claims import claimed
from alder_common.backup.manifest import leaf_folder, objects_of
from alder_common.backup.ownership import servers_in
from alder_common.backup.segment_copies import copy_segment
from alder_common.backup.store import BackupStore
from alder_common.backup.transfer import Move, Tell, move_all
from alder_common.interfaces.checkpoints import CONTROLLER, CheckpointClient

ATTEMPTS_MAX: Final = 5


@dataclass(frozen=True, slots=True)
class _Held:
    node_id: str
    shards: Sequence[tuple[int, int]]
    """The collection id and shard number of each part of the checkpoint."""
    checkpoint: Checkpoint
    parts: AsyncIterator[HoldCheckpointResponse]


@dataclass(frozen=True, slots=True)
class Backup:
    """Takes one backup. ``catalog`` returns the controller's newest snapshot."""

    catalog: Callable[[], Awaitable[Snapshot]]
    nodes: CheckpointClient
    store: BackupStore
    tell: Tell

    async def create(self) -> BackupManifest:
        """Takes the backup. If it raises AlderError or OSError, the store has no new backup."""
        backup_id = await asyncio.to_thread(self.store.next_id)
        owners = await asyncio.to_thread(servers_in, self.store)
        if owners and (await self.catalog()).identity.name not in owners:
            raise conflict(
                f"{self.store.location} is the object storage of another server; give this one a "
                "store of its own"
            )
        gaps: set[tuple[str, int, int]] = set()
        for _ in range(ATTEMPTS_MAX):
            manifest = BackupManifest(backup_id=backup_id, created_us=time.time_ns() // 1_000)
            async with AsyncExitStack() as stack:
                if held := await self._hold_all(stack):
                    # If the log was trimmed past a copied shard, the shard has advanced since. A
                    # gap that shows twice exists on the server too, and must not prevent backups.
                    earlier, gaps = gaps, _gaps(held)
                    if gaps <= earlier:
                        await self._copy(held, manifest)
                        return manifest
        raise conflict(
            f"the backup failed {ATTEMPTS_MAX} times because a collection was being created, "
            "dropped, rebuilt, split, merged or redriven, or was missing in the log; run `alder "
            "status`, and try again"
        )

    async def _hold_all(self, stack: AsyncExitStack) -> list[_Held]:
        """Takes checkpoints of all leaves, then of the controller.

        Returns an empty list if the checkpoints may be inconsistent with each other.
        """
        before, begun_s = await self._public_catalog(), time.monotonic()
        try:
            held = await self._hold_shards(stack, before)
            request = HoldCheckpointRequest(node_id=CONTROLLER, backup_store=self.store.url)
            held.append(await self._hold(stack, request))
        except AlderError:
            if _placement(await self._public_catalog()) != _placement(before):
                return []
            raise
        # A redrive may move a record from a shard that is not yet copied to one that already is.
        if any(leaf.checkpoint.since_redrive_s <= time.monotonic() - begun_s for leaf in held[:-1]):
            return []
        control = held[-1].checkpoint
        copied = Snapshot.from_proto(control.catalog).without_private()
        # The log is copied after the catalog, and a drop removes the topic before the collection.
        layouts = _layout(copied), _layout(await self._public_catalog())
        dropping = any(one.log_topic not in control.topics for one in copied.collections.values())
        if dropping or any(layout != _layout(before) for layout in layouts):
            return []
        for leaf in held[:-1]:
            for part, (collection_id, _) in zip(leaf.checkpoint.parts, leaf.shards, strict=True):
                part.topic = _topic_of(copied, collection_id)
        _check_log_is_ahead(held, copied)
        return held

    async def _public_catalog(self) -> Snapshot:
        """A restore drops private collections, so their shards are not copied."""
        return (await self.catalog()).without_private()

    async def _hold_shards(self, stack: AsyncExitStack, snapshot: Snapshot) -> list[_Held]:
        """Takes a checkpoint of one replica of each shard.

        Tries each leaf that serves the shard, until it finds a complete replica. An incomplete
        replica is accepted only if no other leaf is left to try.
        """
        down = {name for name, node in snapshot.nodes.items() if not node.live}
        left = {
            key: [leaf for leaf in leaves if leaf not in down] or list(leaves)
            for key, leaves in sorted(_placement(snapshot).items())
        }
        held = []
        while left:
            first = next(iter(left.values()))
            leaf, is_last = first[0], len(first) == 1
            keys = [key for key, one in left.items() if (one[0], len(one) == 1) == (leaf, is_last)]
            request = HoldCheckpointRequest(node_id=leaf)
            for owner, shard in keys:
                request.shards.add(collection_id=owner, shard=shard, complete=not is_last)
            try:
                held.append(await self._hold(stack, request))
            except AlderError:
                if is_last:
                    raise
                left |= {key: left[key][1:] for key in keys}
            else:
                for key in keys:
                    del left[key]
        return held

    async def _hold(self, stack: AsyncExitStack, request: HoldCheckpointRequest) -> _Held:
        self.tell(f"taking a checkpoint of {_name(request.node_id)}")
        with _naming(request.node_id):
            responses = await stack.enter_async_context(aclosing(self.nodes.hold(request)))
            shards = [(one.collection_id, one.shard) for one in request.shards]
            return _Held(request.node_id, shards, (await anext(responses)).checkpoint, responses)

    async def _copy(self, held: Sequence[_Held], manifest: BackupManifest) -> None:
        """Uploads the chunks that the backup store lacks, and then the backup's manifest."""
        control = held[-1].checkpoint
        topics = {name: topic for name, topic in control.topics.items() if PRIVATE not in name}
        manifest.MergeFrom(BackupManifest(run=control.run, topics=topics))
        catalog, done = Snapshot.from_proto(control.catalog), 0
        placement = _placement(catalog)
        manifest.server = catalog.identity.name if catalog.identity.has_storage else ""
        total = sum(len(node.checkpoint.parts) for node in held)
        moves: dict[str, Move] = {}
        segments: dict[str, Move] = {}
        for node in held:
            for place in range(len(node.checkpoint.parts)):
                done += 1
                self.tell(f"computing checksums, part {done} of {total}")
                with _naming(node.node_id):
                    part = (await anext(node.parts)).part
                moves |= {
                    chunk.sha256: (
                        chunk,
                        partial(self._copy_chunk, node, Path(part.directory, file.name), chunk),
                    )
                    for file in part.files
                    for chunk in file.chunks
                }
                segments |= {
                    one.sha256: (one, partial(self._copy_segment, node, one))
                    for one in part.objects
                }
                if node.node_id == CONTROLLER:
                    manifest.parts.append(part)
                else:
                    part.topic = _topic_of(catalog, node.shards[place][0])
                    leaves = placement[node.shards[place]]
                    manifest.parts.extend(_on(one, part, node.node_id, catalog) for one in leaves)
        complete = partial(self.store.put_manifest, manifest)
        async with claimed(self.store.objects, [*moves, *segments], complete, self.tell):
            stored = await asyncio.to_thread(self.store.chunk_sizes)
            lacking = [one for name, one in moves.items() if stored.get(name) != one[0].size_bytes]
            absent = await asyncio.to_thread(self.store.lacking, objects_of(manifest.parts))
            lacking += [segments[one.sha256] for one in absent]
            await move_all(lacking, self.tell)
            manifest.added_bytes = sum(chunk.size_bytes for chunk, _ in lacking)

    async def _copy_chunk(self, node: _Held, path: Path, chunk: FileChunk) -> None:
        with _naming(node.node_id):
            name = node.checkpoint.checkpoint_id
            data = await checked_chunk(self.nodes, node.node_id, name, path, chunk)
        await asyncio.to_thread(self.store.put_chunk, chunk, data)

    async def _copy_segment(self, node: _Held, segment: FileChunk) -> None:
        """Copies through the leaf, because this process may not reach the leaf's object storage."""

        async def read(offset: int) -> bytes:
            request = ReadChunkRequest(
                node_id=node.node_id,
                checkpoint_id=node.checkpoint.checkpoint_id,
                sha256=segment.sha256,
                offset=offset,
            )
            with _naming(node.node_id):
                return (await self.nodes.read_chunk(request, READ_S_MAX)).data

        await copy_segment(segment, read, self.store)


def _on(leaf: str, shard: CheckpointPart, copied_from: str, catalog: Snapshot) -> CheckpointPart:
    """Returns the manifest entry that restores a copied shard to ``leaf``.

    ``copied_from`` is the leaf that supplied the copy, which may be a different leaf.
    """
    part = copy(shard)
    part.directory = f"{leaf_folder(leaf)}/{shard.directory}"
    if leaf != copied_from:
        part.generation = catalog.nodes[leaf].generation
    return part


def _placement(snapshot: Snapshot) -> dict[tuple[int, int], tuple[str, ...]]:
    """The leaves that serve each shard, keyed by collection id and shard number."""
    collections = snapshot.collections.values()
    return {(one.collection_id, at.shard): at.leaves for one in collections for at in one.shards}


def _topic_of(catalog: Snapshot, collection_id: int) -> str:
    """The name in the copied catalog, because a leaf may have known an earlier or later one."""
    collection = catalog.collection_of_id(collection_id)
    assert collection is not None
    return collection.log_topic


def _layout(snapshot: Snapshot) -> object:
    """Returns a value that changes if the set of collections or shards changes.

    Such a change must not happen during a backup. A move or a rename does not change the value.
    """
    return set(_placement(snapshot))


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
                    raise conflict(
                        f"{leaf.node_id} is ahead of the log of {part.topic}, which ends at "
                        f"{end}; run `alder status`, and take the backup when the log is repaired"
                    )


def _gaps(held: Sequence[_Held]) -> set[tuple[str, int, int]]:
    """The topic, partition and position of each copied shard that is before the log's start."""
    *leaves, control = held
    gaps = set()
    for part in (part for leaf in leaves for part in leaf.checkpoint.parts):
        at = PositionVector.from_proto(part.positions)
        begin = PositionVector.from_proto(control.checkpoint.topics[part.topic].begin)
        gaps |= {(part.topic, key[1], at[key]) for key in begin if at[key] < begin[key]}
    return gaps


def _name(node_id: str) -> str:
    return "the controller" if node_id == CONTROLLER else node_id


@contextmanager
def _naming(node_id: str) -> Iterator[None]:
    try:
        yield
    except AlderError as error:
        message = f"{_name(node_id)} can't be backed up: {error.message}"
        raise AlderError(error.reason, message) from error
