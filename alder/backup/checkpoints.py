"""The checkpoints of one node: takes them, hashes their files, and hands out their chunks.

A checkpoint is a directory of hard links to a store's files. It keeps their room on the disk in
use, so it lasts only as long as the call that asked for it.
"""

import asyncio
import hashlib
import secrets
import shutil
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from contextlib import aclosing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from alder.backup.pieces import read_ahead
from alder.contract.checkpoints import CheckpointClient
from alder.errors import AlderError, Reason
from alder.runtime.lru import Recent
from alder.v1.backup_pb2 import (
    Checkpoint,
    CheckpointPart,
    FileChunk,
    HoldCheckpointRequest,
    HoldCheckpointResponse,
    ReadChunkRequest,
    ReadChunkResponse,
)

CHECKPOINTS: Final = "checkpoints"
"""The folder in a node's directory."""
CHUNK_BYTES: Final = 4 << 20
"""Small enough for one message and one request to a store, so that nothing is sent in parts."""
HELD_MAX: Final = 8
HASHED_PARTS_MAX: Final = 4_096
READ_S_MAX: Final = 300.0

Take = Callable[[HoldCheckpointRequest, Path], Coroutine[Any, Any, Checkpoint]]
"""Puts the parts of a checkpoint into a directory, and says which they are."""
SoundIn = Callable[[Path], Coroutine[Any, Any, str]]
"""Gives ``sound_in`` (``backup.proto``) for the parts in a directory; empty if it is not sure."""
_Hashes = dict[tuple[str, int, int, int], list[FileChunk]]
"""The chunks of files, by name, inode, size and time. All hard links to a file share these."""


@dataclass(slots=True)
class _Held:
    directory: Path
    scrubbing: asyncio.Task[str] | None = None
    places: dict[str, tuple[Path, int]] = field(default_factory=dict)
    """The file and the offset of each chunk."""


class Checkpoints:
    """Implements :class:`alder.contract.checkpoints.CheckpointClient` for a node."""

    def __init__(self, directory: Path, take: Take, scrub: SoundIn | None = None) -> None:
        """``directory`` is the node's own."""
        self._directory = directory / CHECKPOINTS
        self._take = take
        self._scrub = scrub
        self._run = secrets.token_hex(8)
        self._held: dict[str, _Held] = {}
        self._hashes: Recent[str, _Hashes] = Recent(HASHED_PARTS_MAX)
        self._removals: set[asyncio.Task[None]] = set()

    async def start(self) -> None:
        """Removes what a killed process left, and nothing else: the folder may be a store, too."""
        for path in await asyncio.to_thread(list, self._directory.glob("[0-9a-f]" * 16)):
            await asyncio.to_thread(shutil.rmtree, path, ignore_errors=True)

    async def close(self) -> None:
        """Waits until the checkpoints of calls that have ended are removed."""
        await asyncio.gather(*self._removals)

    async def hold(
        self, request: HoldCheckpointRequest, timeout_s: float | None = None
    ) -> AsyncGenerator[HoldCheckpointResponse, None]:
        """Takes a checkpoint, describes it, and keeps it until the call ends.

        Raises AlderError: OVERLOADED, UNAVAILABLE, and why a store can't be copied.
        """
        if len(self._held) >= HELD_MAX:
            raise AlderError(
                Reason.OVERLOADED,
                f"{HELD_MAX} checkpoints are held, the limit; try again when one has ended",
            )
        name = secrets.token_hex(8)
        held = self._held[name] = _Held(self._directory / name)
        taking = asyncio.create_task(self._taken(request, held.directory))
        try:
            with self._disk_errors():
                checkpoint = await asyncio.shield(taking)
                checkpoint.checkpoint_id, checkpoint.run = name, self._run
                yield HoldCheckpointResponse(checkpoint=checkpoint)
                if request.with_data and request.scrub and self._scrub:
                    held.scrubbing = asyncio.create_task(self._scrub(held.directory))
                for part in checkpoint.parts:
                    if request.with_data:
                        async with aclosing(read_ahead(held.directory / part.directory)) as pieces:
                            async for piece in pieces:
                                yield piece
                    else:
                        listed = await asyncio.to_thread(self._with_files, held, part)
                        yield HoldCheckpointResponse(part=listed)
            if held.scrubbing and (sound_in := await asyncio.shield(held.scrubbing)):
                yield HoldCheckpointResponse(sound_in=sound_in)
            if not request.with_data:
                await asyncio.Future()
        finally:
            removal = asyncio.create_task(self._remove(name, taking))
            self._removals.add(removal)
            removal.add_done_callback(self._removals.discard)

    async def read_chunk(
        self, request: ReadChunkRequest, timeout_s: float | None = None
    ) -> ReadChunkResponse:
        """Raises AlderError(UNAVAILABLE) unless a checkpoint that is held has this chunk."""
        held = self._held.get(request.checkpoint_id)
        if held is None or request.sha256 not in held.places:
            raise AlderError(
                Reason.UNAVAILABLE,
                "no checkpoint has this chunk any more: the node was started again, or the "
                "connection to it broke; take the backup again",
            )
        with self._disk_errors():
            data = await asyncio.to_thread(_chunk_at, *held.places[request.sha256])
        return ReadChunkResponse(data=data)

    async def _taken(self, request: HoldCheckpointRequest, directory: Path) -> Checkpoint:
        await asyncio.to_thread(directory.mkdir, parents=True)
        return await self._take(request, directory)

    async def _remove(self, name: str, taking: asyncio.Task[Checkpoint]) -> None:
        # A thread that still takes the checkpoint would add files after their removal.
        await asyncio.gather(taking, return_exceptions=True)
        if scrubbing := self._held[name].scrubbing:
            scrubbing.cancel()
            await asyncio.gather(scrubbing, return_exceptions=True)
        await asyncio.to_thread(shutil.rmtree, self._held.pop(name).directory, ignore_errors=True)

    def _with_files(self, held: _Held, part: CheckpointPart) -> CheckpointPart:
        listed = CheckpointPart()
        listed.CopyFrom(part)
        known, hashes = self._hashes.get(part.directory) or {}, {}
        for path in sorted(filter(Path.is_file, (held.directory / part.directory).iterdir())):
            status = path.stat()
            key = path.name, status.st_ino, status.st_size, status.st_mtime_ns
            chunks = known.get(key) or _chunks_of(path)
            # The inode of a copied file is free for another one once the checkpoint is removed.
            if status.st_nlink > 1:
                hashes[key] = chunks
            for number, chunk in enumerate(chunks):
                held.places[chunk.sha256] = path, number * CHUNK_BYTES
            listed.files.add(name=path.name, chunks=chunks)
        self._hashes.put(part.directory, hashes)
        return listed

    @contextmanager
    def _disk_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise AlderError(
                Reason.UNAVAILABLE,
                f"a checkpoint in {self._directory} failed ({error.strerror}); check the server's "
                "disk, and take the backup again",
            ) from error


@dataclass(frozen=True, slots=True)
class CheckpointRouter:
    """Passes each call on to the node that it names. ``node`` gives None for an unknown one."""

    node: Callable[[str], CheckpointClient | None]

    def hold(
        self, request: HoldCheckpointRequest, timeout_s: float | None = None
    ) -> AsyncGenerator[HoldCheckpointResponse, None]:
        """As :meth:`Checkpoints.hold`."""
        return self._named(request.node_id).hold(request, timeout_s)

    async def read_chunk(
        self, request: ReadChunkRequest, timeout_s: float | None = None
    ) -> ReadChunkResponse:
        """As :meth:`Checkpoints.read_chunk`."""
        return await self._named(request.node_id).read_chunk(request, timeout_s)

    def _named(self, node_id: str) -> CheckpointClient:
        found = self.node(node_id)
        if found is None:
            raise AlderError(Reason.UNAVAILABLE, f"this server runs no {node_id}; see alder status")
        return found


async def checked_chunk(
    nodes: CheckpointClient, node_id: str, checkpoint_id: str, path: Path, chunk: FileChunk
) -> bytes:
    """The bytes of a chunk of the file ``path`` in a held checkpoint. Raises AlderError."""
    request = ReadChunkRequest(node_id=node_id, checkpoint_id=checkpoint_id, sha256=chunk.sha256)
    data = (await nodes.read_chunk(request, READ_S_MAX)).data
    if (await asyncio.to_thread(hashlib.sha256, data)).hexdigest() != chunk.sha256:
        raise AlderError(
            Reason.CORRUPT,
            f"its file {path} does not have the checksum that it had; check its disk, and "
            "run alder verify",
        )
    return data


def chunk_of(data: bytes) -> FileChunk:
    """The name and the size of the chunk with these bytes."""
    return FileChunk(sha256=hashlib.sha256(data).hexdigest(), size_bytes=len(data))


def _chunks_of(path: Path) -> list[FileChunk]:
    with path.open("rb") as file:
        return [chunk_of(data) for data in iter(lambda: file.read(CHUNK_BYTES), b"")]


def _chunk_at(path: Path, offset: int) -> bytes:
    with path.open("rb") as file:
        file.seek(offset)
        return file.read(CHUNK_BYTES)
