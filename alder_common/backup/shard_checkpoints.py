"""Stores the checkpoints of shards that each leaf uploads periodically.

In the backup store, each shard has a folder with one manifest per checkpoint. Checkpoints share
chunks with each other and with the backups in the same store.
"""

import asyncio
import hashlib
import secrets
import time
from collections.abc import Callable
from contextlib import aclosing, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from alder.catalog.model import Collection, Snapshot
from alder.catalog.positions import PositionVector
from alder.catalog.shards import Replica, Shard
from alder.common_errors import ignoring, unavailable
from alder.errors import AlderError, Reason
from alder.v1.backup_pb2 import BackupManifest, CheckpointPart, FileChunk, HoldCheckpointRequest
from alder_common.backup.checkpoints import checked_chunk
from alder_common.backup.claims import claimed
from alder_common.backup.manifest import chunks_of
from alder_common.backup.store import BackupStore
from alder_common.backup.transfer import AT_ONCE, Tell, download, move_all
from alder_common.interfaces.checkpoints import CheckpointClient
from alder_common.tasks.daemon_threads import DaemonThreads

SHARDS: Final = "shards"
SAMPLED_CHUNKS: Final = 32
"""How many unchanged chunks each upload looks up, to notice chunks that the store has lost."""


class ShardName(NamedTuple):
    """The globally unique name of a shard in a backup store.

    A catalog that was lost or restored may reuse collection ids and shard numbers. The name
    therefore also has ``origin`` and ``restore_id``, two random numbers that tell such shards
    apart.
    """

    origin: int
    collection_id: int
    restore_id: int
    shard: int
    slot_begin: int
    slot_end: int

    @classmethod
    def of(cls, snapshot: Snapshot, collection: Collection, one: Shard | Replica) -> ShardName:
        """Builds the name for a shard or replica of a collection."""
        number, slots = collection.collection_id, (one.slot_begin, one.slot_end)
        return cls(snapshot.origins.of(number), number, collection.restore_id, one.shard, *slots)

    @classmethod
    def parse(cls, folder: str) -> ShardName | None:
        """Parses a name in the format of :attr:`folder`. Returns None for any other text."""
        try:
            name = cls(*map(int, folder.removeprefix(f"{SHARDS}/").split("_")))
        except ValueError, TypeError:
            return None
        return name if name.folder == folder else None

    @property
    def folder(self) -> str:
        """The folder with the shard's manifests."""
        return f"{SHARDS}/{'_'.join(map(str, self))}"


class ShardCheckpoints:
    """Uploads and downloads a leaf's periodic shard checkpoints. Methods raise AlderError.

    The client has its own threads, so that an unresponsive backup store blocks no other work.
    """

    def __init__(self, location: str, leaf: str = "") -> None:
        self._leaf = leaf or secrets.token_hex(8)
        # The leaf has its own retry loop, and many retries here would delay its shutdown.
        self.store = BackupStore(location, retries=1)
        self._threads = DaemonThreads(AT_ONCE, "checkpoint-store")
        self._sampled_until: dict[ShardName, str] = {}
        """The last chunk of each shard's previous sample. Samples rotate in hash order."""
        self._incomplete: set[ShardName] = set()
        """Shards that have lost a chunk. All their chunks are checked until an upload succeeds."""

    def close(self) -> None:
        self._threads.shutdown()

    async def run[T](self, call: Callable[[], T]) -> T:
        """Runs a blocking call to the store on one of this client's threads."""
        try:
            return await asyncio.get_running_loop().run_in_executor(self._threads, call)
        except OSError as error:
            raise self._unusable(error) from error

    async def newest(self, name: ShardName, passed_over: int = 0) -> BackupManifest | None:
        """Returns a shard's newest checkpoint that has an intact manifest, or None.

        ``passed_over`` is the number of newest checkpoints to skip first.
        """
        for one in (await self.run(partial(self.store.ids, name.folder)))[::-1][passed_over:]:
            with ignoring(Reason.CORRUPT):
                return await self.run(partial(self.store.manifest, one, name.folder))
        return None

    async def covered(self, name: ShardName) -> PositionVector:
        """The positions that both the newest checkpoint of a shard and its fallback have reached.

        The result is empty if the shard has no checkpoint.
        """
        stored = await self.newest(name, 1) or await self.newest(name)
        return PositionVector.from_proto(stored.parts[0].positions) if stored else PositionVector()

    async def delete_unpurged(self, name: ShardName, until: int) -> None:
        """Deletes the manifests of a shard that may have the data of an erasure."""

        def delete() -> None:
            for one in self.store.ids(name.folder):
                with ignoring(Reason.CORRUPT), suppress(FileNotFoundError):
                    if self.store.manifest(one, name.folder).purged_until >= until:
                        continue
                self.store.delete_manifest(one, name.folder)

        await self.run(delete)

    async def download(
        self, name: ShardName, stored: BackupManifest, target: Path, tell: Tell
    ) -> None:
        """Downloads a checkpoint to the new directory ``target``.

        Local disk errors are OSErrors.
        """
        part = CheckpointPart(files=stored.parts[0].files)
        try:
            await download(
                [part], lambda one: self.run(partial(self.store.chunk, one)), target, tell
            )
        except AlderError as error:
            if stored.backup_id in await self.run(partial(self.store.ids, name.folder)):
                raise
            raise unavailable(
                "the checkpoint was replaced by a newer one during the download"
            ) from error

    async def upload(
        self,
        node: CheckpointClient,
        name: ShardName,
        revision: int,
        content: str,
        purged_until: int = 0,
        server: str = "",
    ) -> None:
        """Takes a checkpoint of a shard on a leaf, and uploads the chunks that the store lacks.

        The leaf's replica of the shard must be complete.
        """
        manifest = BackupManifest(
            backup_id=await self.run(partial(self.store.next_id, name.folder)),
            created_us=time.time_ns() // 1_000,
            revision=revision,
            content=content,
            purged_until=purged_until,
            server=server,
        )
        request = HoldCheckpointRequest()
        request.shards.add(collection_id=name.collection_id, shard=name.shard, complete=True)
        async with aclosing(node.hold(request)) as held:
            checkpoint_id = (await anext(held)).checkpoint.checkpoint_id
            manifest.parts.append((await anext(held)).part)

            async def copy(file: str, chunk: FileChunk) -> None:
                if not await self.run(partial(self.store.has, chunk)):
                    data = await checked_chunk(node, "", checkpoint_id, Path(file), chunk)
                    await self.run(partial(self.store.put_chunk, chunk, data))
                    manifest.added_bytes += len(data)

            moves = {
                chunk.sha256: (chunk, partial(copy, file.name, chunk))
                for file in manifest.parts[0].files
                for chunk in file.chunks
            }
            complete = partial(self.store.put_manifest, manifest, name.folder)
            needed = [*moves, *(one.sha256 for one in manifest.parts[0].objects)]
            # The claim of a killed upload would keep obsolete and erased rows for a week.
            claim = hashlib.sha256(f"{name.folder}/{self._leaf}".encode()).hexdigest()[:32]
            try:
                async with claimed(
                    self.store.objects, needed, complete, _ignore, self._threads, claim
                ):
                    # This must follow the claim. Before it, a pruner could still delete the
                    # previous manifest and its chunks.
                    stored = await self.run(partial(self._stored_chunks, name, set(moves)))
                    await move_all([moves[one] for one in moves if one not in stored], _ignore)
            except OSError as error:
                raise self._unusable(error) from error
            self._incomplete.discard(name)

    def _stored_chunks(self, name: ShardName, claimed_chunks: set[str]) -> set[str]:
        """Returns the claimed chunks that are known to be stored, using a fixed number of requests.

        These are the chunks in the shard's newest manifest: pruners have kept them for that
        manifest so far, and keep them for the claim from now on. The result is empty if a sample
        shows that something else has deleted chunks.
        """
        chunks: dict[str, FileChunk] = {}
        for backup_id in reversed(self.store.ids(name.folder)):
            with ignoring(Reason.CORRUPT), suppress(FileNotFoundError):
                listed = chunks_of(self.store.manifest(backup_id, name.folder).parts)
                chunks = {one.sha256: one for one in listed if one.sha256 in claimed_chunks}
                break
        # With a fixed start, a leaf that restarts often would always sample the same chunks.
        start = self._sampled_until.get(name) or secrets.token_hex(32)
        for sha256 in sorted(chunks, key=lambda one: (one <= start, one))[:SAMPLED_CHUNKS]:
            if not self.store.has(chunks[sha256]):
                self._incomplete.add(name)
                break
            self._sampled_until[name] = sha256
        return set() if name in self._incomplete else set(chunks)

    def _unusable(self, error: OSError) -> AlderError:
        problem = f"{self.store.location} can't be used ({error.strerror})"
        return unavailable(f"{problem}; check `checkpoints` in the leaf's settings file")


def _ignore(progress: str) -> None:
    """Discards progress reports, because no user watches an upload."""
