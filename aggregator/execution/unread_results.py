"""Limits the memory and disk space of all results that clients have not finished reading.

A query frees its execution slot before its result is sent, so admission control does not limit open
cursors and slow readers. Results stay in memory until half of the limit is used, and further ones
move to files. The other half is for the buffers through which results are sent.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import Final

import pyarrow as pa

from aggregator.engine.engine import EngineSettings
from alder.conversion.arrow_ipc import CHUNK_BYTES
from alder.errors import AlderError, Reason
from alder_common.engine.spill_files import is_in_file, move_to_file, pieces_of, size_bytes_of

MEMORY_BYTES_MIN: Final = 256 << 20
COPIES: Final = 4
"""The current piece of a large result is in memory once for each encoding on the way."""
GUARANTEED: Final = 2
"""Each user may have this many unread results even if others have used up the limits."""


class UnreadResults:
    """The results that one process is sending. Use it on one event loop only."""

    def __init__(self, engine: EngineSettings, spill: Path | None) -> None:
        self._memory_bytes_max = max(4 * engine.result_memory_bytes_max, MEMORY_BYTES_MIN)
        self._engine = engine
        self._spill = spill
        self._memory_bytes = self._disk_bytes = 0
        self._by_user: Counter[str] = Counter()

    async def pieces(
        self, rows: pa.Table, user: str, piece_bytes: int = CHUNK_BYTES
    ) -> AsyncGenerator[bytes]:
        """Yields a result as an Arrow stream. The caller must keep no reference to ``rows``.

        Raises AlderError(OVERLOADED) before the first piece if the result fits nowhere.
        """
        size_bytes = size_bytes_of(rows)
        is_large = size_bytes > self._engine.result_memory_bytes_max or is_in_file(rows)
        held_bytes = rows.get_total_buffer_size()  # A slice keeps its whole table alive.
        is_crowded = self._memory_bytes + held_bytes > self._memory_bytes_max // 2
        directory = self._spill if is_large or (is_crowded and held_bytes > piece_bytes) else None
        disk_bytes = size_bytes if directory else 0
        memory_bytes = (0 if directory else held_bytes) + min(2 * size_bytes, COPIES * piece_bytes)
        if self._by_user[user] >= GUARANTEED:
            self._check(memory_bytes, disk_bytes)
        self._memory_bytes += memory_bytes
        self._disk_bytes += disk_bytes
        self._by_user[user] += 1
        try:
            if directory:
                rows = await asyncio.to_thread(moved_to_file, rows, directory)
            pieces = pieces_of(rows, piece_bytes)
            while (piece := await asyncio.to_thread(next, pieces, None)) is not None:
                yield piece
        finally:
            self._memory_bytes -= memory_bytes
            self._disk_bytes -= disk_bytes
            self._by_user -= Counter([user])

    def _check(self, memory_bytes: int, disk_bytes: int) -> None:
        if self._memory_bytes + memory_bytes > self._memory_bytes_max:
            raise _full(f"{self._memory_bytes_max >> 20} MiB of memory")
        if disk_bytes and self._disk_bytes + disk_bytes > self._engine.spill_bytes_max:
            raise _full(f"{self._engine.spill_bytes_max >> 20} MiB of disk space")


def moved_to_file(rows: pa.Table, directory: Path) -> pa.Table:
    """Returns the rows in a file. Raises AlderError(OVERLOADED) if that can't be written."""
    try:
        return move_to_file(rows, directory)
    except AlderError as error:
        raise _full("memory, and this result could not be written to disk") from error


def _full(limit: str) -> AlderError:
    return AlderError(
        Reason.OVERLOADED,
        f"unread results have used up their {limit}; read or close open cursors, then retry",
        1.0,
    )
