"""Takes checkpoints on one node, hashes their files, and serves the files in chunks.

A checkpoint is a directory of hard links to a store's files. While the links exist, the disk space
of these files can't be freed. So the checkpoint is removed as soon as the RPC that requested it
ends.
"""

import asyncio
import hashlib
import secrets
import shutil
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from contextlib import aclosing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import orjson

from alder.common_errors import corrupt, unavailable
from alder.errors import AlderError, Reason
from alder.v1.backup_pb2 import (
    Checkpoint,
    CheckpointPart,
    FileChunk,
    HoldCheckpointRequest,
    HoldCheckpointResponse,
    ReadChunkRequest,
    ReadChunkResponse,
)
from alder_common.backup.pieces import read_ahead
from alder_common.interfaces.checkpoints import CheckpointClient

CHECKPOINTS: Final = "checkpoints"
"""The name of the folder for checkpoints in a node's directory."""
CHUNK_BYTES: Final = 4 << 20
"""The maximum size of a chunk: small enough for one gRPC message and one S3 request."""
HASHES_FILE: Final = "CHUNK_HASHES"
"""The file in which a store's directory caches the chunk hashes of its data files.

It outlives the process, but not the store, whose replacement would reuse the same file names.
"""
HELD_MAX: Final = 8
READ_S_MAX: Final = 300.0

Take = Callable[[HoldCheckpointRequest, Path], Coroutine[Any, Any, Checkpoint]]
"""A callback that writes the parts of a checkpoint to a directory and describes them."""
Scrub = Callable[[Path], Coroutine[Any, Any, str]]
"""A callback that scrubs the checkpoint in a directory.

It returns the value for ``sound_in`` (see ``backup.proto``), or "" if it can't confirm that the
data is intact.
"""
ReadSegment = Callable[[str, int, int], bytes]
"""A blocking callback that reads a byte range of one of the node's objects in object storage."""
_Hashes = dict[str, list[tuple[str, int]]]
"""The SHA-256 and size of each chunk, by the file's name, inode, size and mtime."""


@dataclass(slots=True)
class _Held:
    directory: Path
    scrubbing: asyncio.Task[str] | None = None
    places: dict[str, tuple[Path, int]] = field(default_factory=dict)
    """The file and the offset of each chunk."""
    objects: dict[str, int] = field(default_factory=dict)
    """The size of each segment in object storage."""


class Checkpoints:
    """Implements :class:`alder_common.interfaces.checkpoints.CheckpointClient` for a node."""

    def __init__(
        self,
        directory: Path,
        take: Take,
        scrub: Scrub | None = None,
        read_segment: ReadSegment | None = None,
    ) -> None:
        """Sets up checkpoints for the node whose data directory is ``directory``."""
        self._directory = directory / CHECKPOINTS
        self._take = take
        self._scrub = scrub
        self._read_segment = read_segment
        self._run = secrets.token_hex(8)
        self._held: dict[str, _Held] = {}
        self._removals: set[asyncio.Task[None]] = set()

    async def start(self) -> None:
        """Removes leftover checkpoints of a killed process from the checkpoint folder.

        Other files in that folder are kept, because the folder may also be used as a backup store.
        """
        for path in await asyncio.to_thread(held_in, self._directory.parent):
            await asyncio.to_thread(shutil.rmtree, path, ignore_errors=True)

    async def close(self) -> None:
        """Waits until the checkpoints of all finished RPCs have been removed from disk."""
        await asyncio.gather(*self._removals)

    async def hold(
        self, request: HoldCheckpointRequest, timeout_s: float | None = None
    ) -> AsyncGenerator[HoldCheckpointResponse]:
        """Takes a checkpoint, streams its description, and keeps the checkpoint until the RPC ends.

        Raises AlderError: OVERLOADED if too many checkpoints are in use, UNAVAILABLE for a disk
        error, or the error of a store that can't be copied.
        """
        if len(self._held) >= HELD_MAX:
            raise AlderError(
                Reason.OVERLOADED,
                f"{HELD_MAX} checkpoints are in use, which is the limit; try again when a backup "
                "or copy has finished",
            )
        name = secrets.token_hex(8)
        held = self._held[name] = _Held(self._directory / name)
        taking = asyncio.create_task(self._taken(request, held.directory))
        try:
            with self._disk_errors():
                checkpoint = await asyncio.shield(taking)
                checkpoint.checkpoint_id, checkpoint.run = name, self._run
                for part in checkpoint.parts:
                    held.objects |= {one.sha256: one.size_bytes for one in part.objects}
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
        """Reads one chunk of a checkpoint that :meth:`hold` is keeping.

        Raises AlderError(UNAVAILABLE) if the checkpoint no longer exists.
        """
        held = self._held.get(request.checkpoint_id)
        if (
            held
            and self._read_segment
            and 0 <= request.offset < held.objects.get(request.sha256, 0)
        ):
            end = min(request.offset + CHUNK_BYTES, held.objects[request.sha256])
            data = await asyncio.to_thread(self._read_segment, request.sha256, request.offset, end)
            return ReadChunkResponse(data=data)
        if held is None or request.sha256 not in held.places:
            raise unavailable(
                "the checkpoint with this chunk is gone because the node restarted or the "
                "connection to the node broke; take the backup again"
            )
        with self._disk_errors():
            data = await asyncio.to_thread(_chunk_at, *held.places[request.sha256])
        return ReadChunkResponse(data=data)

    async def _taken(self, request: HoldCheckpointRequest, directory: Path) -> Checkpoint:
        await asyncio.to_thread(directory.mkdir, parents=True)
        return await self._take(request, directory)

    async def _remove(self, name: str, taking: asyncio.Task[Checkpoint]) -> None:
        # Wait for the thread that takes the checkpoint, or it could add files after the removal.
        await asyncio.gather(taking, return_exceptions=True)
        if scrubbing := self._held[name].scrubbing:
            scrubbing.cancel()
            await asyncio.gather(scrubbing, return_exceptions=True)
        await asyncio.to_thread(shutil.rmtree, self._held.pop(name).directory, ignore_errors=True)

    def _with_files(self, held: _Held, part: CheckpointPart) -> CheckpointPart:
        listed = CheckpointPart()
        listed.CopyFrom(part)
        cache = self._directory.parent / part.directory / HASHES_FILE
        known, hashes = _read_hashes(cache), {}
        for path in sorted(filter(Path.is_file, (held.directory / part.directory).iterdir())):
            status = path.stat()
            key = f"{path.name}/{status.st_ino}/{status.st_size}/{status.st_mtime_ns}"
            chunks = known.get(key) or _chunks_of(path)
            # Cache only hard links: the inode of a copied file can be reused after the checkpoint
            # is removed.
            if status.st_nlink > 1:
                hashes[key] = chunks
            file = listed.files.add(name=path.name)
            for number, (sha256, size_bytes) in enumerate(chunks):
                held.places[sha256] = path, number * CHUNK_BYTES
                file.chunks.add(sha256=sha256, size_bytes=size_bytes)
        if hashes.keys() != known.keys():
            _write_hashes(cache, hashes)
        return listed

    @contextmanager
    def _disk_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise unavailable(
                f"a checkpoint in {self._directory} failed ({error.strerror}); check the server's "
                "disk, and take the backup again"
            ) from error


@dataclass(frozen=True, slots=True)
class CheckpointRouter:
    """Routes each checkpoint call to the node named in the request.

    ``node`` returns the client for a node id, or None if the id is unknown.
    """

    node: Callable[[str], CheckpointClient | None]

    def hold(
        self, request: HoldCheckpointRequest, timeout_s: float | None = None
    ) -> AsyncGenerator[HoldCheckpointResponse]:
        return self._named(request.node_id).hold(request, timeout_s)

    async def read_chunk(
        self, request: ReadChunkRequest, timeout_s: float | None = None
    ) -> ReadChunkResponse:
        return await self._named(request.node_id).read_chunk(request, timeout_s)

    def _named(self, node_id: str) -> CheckpointClient:
        found = self.node(node_id)
        if found is None:
            raise unavailable(f"this server has no node {node_id}; `alder status` lists the nodes")
        return found


async def checked_chunk(
    nodes: CheckpointClient, node_id: str, checkpoint_id: str, path: Path, chunk: FileChunk
) -> bytes:
    """Fetches a chunk of the file ``path`` and verifies its checksum. Raises AlderError."""
    request = ReadChunkRequest(node_id=node_id, checkpoint_id=checkpoint_id, sha256=chunk.sha256)
    data = (await nodes.read_chunk(request, READ_S_MAX)).data
    if (await asyncio.to_thread(hashlib.sha256, data)).hexdigest() != chunk.sha256:
        raise corrupt(
            f"the checksum of its file {path} changed during the copy; check the node's disk, and "
            "run alder verify"
        )
    return data


def held_in(node_directory: Path) -> list[Path]:
    """The directories of a node's checkpoints."""
    return list((node_directory / CHECKPOINTS).glob("[0-9a-f]" * 16))


def chunk_of(data: bytes) -> FileChunk:
    """Describes a chunk by the SHA-256 and size of its bytes."""
    return FileChunk(sha256=hashlib.sha256(data).hexdigest(), size_bytes=len(data))


def _chunks_of(path: Path) -> list[tuple[str, int]]:
    with path.open("rb") as file:
        chunks = map(chunk_of, iter(lambda: file.read(CHUNK_BYTES), b""))
        return [(chunk.sha256, chunk.size_bytes) for chunk in chunks]


def _read_hashes(path: Path) -> _Hashes:
    """Reads cached hashes. The result is empty if the file is missing or damaged."""
    with suppress(OSError):
        header, _, content = path.read_bytes().partition(b"\n")
        if header == _header_of(content):
            hashes: _Hashes = orjson.loads(content)
            return hashes
    return {}


def _write_hashes(path: Path, hashes: _Hashes) -> None:
    # A failed, torn or unsynced write only means that files are hashed again.
    content, new = orjson.dumps(hashes), path.with_suffix(".new")
    with suppress(OSError):
        new.write_bytes(_header_of(content) + b"\n" + content)
        new.rename(path)


def _header_of(content: bytes) -> bytes:
    return f"{CHUNK_BYTES} {hashlib.sha256(content).hexdigest()}".encode()


def _chunk_at(path: Path, offset: int) -> bytes:
    with path.open("rb") as file:
        file.seek(offset)
        return file.read(CHUNK_BYTES)
