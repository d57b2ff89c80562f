"""Streams the files of a checkpoint from one leaf to another, in small pieces.

A backup hashes files first, to skip the chunks that are already stored. A receiving leaf needs
every byte, so that step is left out here. Reading, sending and writing run concurrently.
"""

import asyncio
import os
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

from zlib_ng.zlib_ng import crc32

from alder.common_errors import unavailable
from alder.v1.backup_pb2 import FilePiece, HoldCheckpointResponse
from alder_common.backup.objects import make_directory, sync
from alder_common.backup.transfer import Tell
from alder_common.messages.piece import piece_response

PIECE_BYTES: Final = 1 << 20
"""The size of a piece. Copying this much blocks the event loop for less than a millisecond."""
UNWRITTEN_MAX: Final = 8
"""How many pieces may be queued for the disk, so that a slow write does not stall the network."""


def pieces_of(directory: Path) -> Generator[HoldCheckpointResponse]:
    """Yields the content of all files in a directory, in pieces that fit in one message.

    Each iteration blocks on the disk, and may raise OSError.
    """
    for path in sorted(filter(Path.is_file, directory.iterdir())):
        with path.open("rb") as file:
            while data := file.read(PIECE_BYTES):
                yield piece_response(path.name, data, crc32(data))
        yield piece_response(path.name, b"", 0)
    yield piece_response("", b"", 0)


async def read_ahead(directory: Path) -> AsyncGenerator[HoldCheckpointResponse]:
    """Like :func:`pieces_of`, but a thread reads the next piece while the current one is sent.

    Raises OSError.
    """
    pieces = pieces_of(directory)
    read = partial(asyncio.get_running_loop().run_in_executor, None, next, pieces, None)
    reading = read()
    try:
        while piece := await reading:
            reading = read()
            yield piece
    finally:
        reading.cancel()


async def receive(next_piece: Callable[[], Awaitable[FilePiece]], target: Path, tell: Tell) -> None:
    """Receives files from another leaf, writes them into the new directory ``target``, and fsyncs.

    Raises the errors of ``next_piece``, AlderError(UNAVAILABLE) for a corrupt piece, and OSError.
    All background writes have ended before an error is raised.
    """
    writer, syncer = ThreadPoolExecutor(1, "copy-write"), ThreadPoolExecutor(1, "copy-sync")
    writes, syncs, size_bytes = deque([writer.submit(make_directory, target)]), [], 0

    def write(piece: FilePiece) -> None:
        nonlocal size_bytes
        data = piece.data
        if os.sep in piece.name or crc32(data) != piece.crc32:
            raise unavailable(f"{piece.name} was corrupted in transit")
        with (target / piece.name).open("ab") as file:
            size_bytes += file.write(data)
        if not data:
            syncs.append(syncer.submit(sync, target / piece.name))

    async def written(but: int) -> None:
        while len(writes) > but:
            if not (oldest := writes.popleft()).done():
                await asyncio.wrap_future(oldest)
            oldest.result()

    try:
        while (piece := await next_piece()).name:
            writes.append(writer.submit(write, piece))
            await written(but=UNWRITTEN_MAX)
            tell(f"copied {size_bytes / 1e6:,.1f} MB")
        await written(but=0)
        for one in (*syncs, syncer.submit(sync, target)):
            await asyncio.wrap_future(one)
    finally:
        await asyncio.to_thread(writer.shutdown, cancel_futures=True)
        syncer.shutdown(wait=False, cancel_futures=True)
