"""A leaf's result for a fragment, the part of a query that leaves run.

A leaf in another process sends messages, which :func:`joined` puts together. A leaf in the same
process passes its table without a copy. Such a leaf may also pass the fragment's input rows without
running the fragment's SQL. The aggregator then runs that SQL as a part of the whole statement.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Hashable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

import pyarrow as pa

from alder.common_errors import unavailable
from alder.conversion.arrow_ipc import SMALL_BYTES, join_chunks
from alder.v1 import leaf_pb2
from alder_common.engine.spill_files import SpillFile, move_to_file

if TYPE_CHECKING:
    from alder_common.engine.row_streams import RowStream

Take = Callable[[int], Path | None]
"""A callback that reserves bytes for a result. Raises AlderError(LIMIT) if there is no space.

If the memory is used up, it returns the directory in which the result must be stored instead.
"""


@dataclass(frozen=True, slots=True)
class FixedRows:
    """Marks a range of rows in a fragment's result as immutable, so the caller may cache them.

    ``begin`` is the index of the first row in the range, and ``rows`` is the number of rows.
    ``name`` is the cache key: within this process, the same name always refers to the same rows in
    the same order. ``columns`` has one unique name for each column of the table: the name under
    which the column is stored. For these rows, the same column name always refers to the same
    values.
    """

    name: Hashable
    columns: tuple[str, ...]
    begin: int
    rows: int


@dataclass(frozen=True, slots=True)
class FragmentAnswer:
    """A leaf's response to a fragment: the rows and the trailer.

    - ``size_bytes``: the size of the received data.
    - ``projection``: empty if ``rows`` is the fragment's result. Otherwise ``rows`` is only the
      fragment's input, and the caller must still run the fragment's SQL. That SQL reads a table
      named `rows`, and ``projection`` is the select list that builds this table from the input.
    - ``fixed``: the ranges of rows that the caller may cache. They start at the first row of the
      table and have no gaps.
    - ``stream``: if set, it has the fragment's input, and ``rows`` is empty. The leaf keeps its
      shards open until the caller calls ``release``, which also completes the trailer's statistics.
    - ``stepped``: the result of the fragment's local step, if the leaf has run it. ``rows`` then
      has only the rows that the step has not read.
    """

    rows: pa.Table
    trailer: leaf_pb2.FragmentTrailer
    size_bytes: int
    projection: str = ""
    fixed: tuple[FixedRows, ...] = ()
    stream: RowStream | None = None
    release: Callable[[], None] | None = None
    stepped: pa.Table | None = None

    def in_files(self, directory: Path) -> FragmentAnswer:
        """The same result with its tables on disk. Blocks, and raises AlderError(LIMIT)."""
        stepped = None if self.stepped is None else move_to_file(self.stepped, directory)
        return replace(self, rows=move_to_file(self.rows, directory), stepped=stepped, fixed=())


class _ReceivedStream:
    """The pieces of one Arrow stream, in memory or in a file."""

    def __init__(self) -> None:
        self.parts: list[bytes] = []
        self.size_bytes = 0
        self._file: SpillFile | None = None

    async def add(self, piece: bytes, directory: Path | None) -> None:
        """Adds a piece. With a ``directory``, this and all other pieces go to a file there."""
        self.parts.append(piece)
        self.size_bytes += len(piece)
        if self._file is None and directory is not None and self.size_bytes > SMALL_BYTES:
            self._file = SpillFile(directory)
        if self._file is not None:
            await asyncio.to_thread(self._write, self._file)

    def _write(self, file: SpillFile) -> None:
        for part in self.parts:
            file.write(part)
        self.parts = []

    async def table(self) -> pa.Table:
        """Decodes the stream. Raises AlderError(CORRUPT)."""
        if self._file is not None:
            return await asyncio.to_thread(self._file.table, True)
        if self.size_bytes <= SMALL_BYTES:
            return join_chunks(self.parts)
        return await asyncio.to_thread(join_chunks, self.parts)

    def close(self) -> None:
        """Frees the file, unless the table uses it."""
        if self._file is not None:
            self._file.close()


async def joined(stream: AsyncIterator[leaf_pb2.FragmentResponse], take: Take) -> FragmentAnswer:
    """Assembles a fragment's result from the messages that a leaf streams.

    A message is read only after the previous one was stored, so a slow disk slows the leaf down.
    Raises AlderError(UNAVAILABLE) if the stream ends before the trailer.
    """
    rows, stepped = _ReceivedStream(), _ReceivedStream()
    trailer: leaf_pb2.FragmentTrailer | None = None
    try:
        async for response in stream:
            if piece := response.arrow:
                await rows.add(piece, take(len(piece)))
            if piece := response.step_arrow:
                await stepped.add(piece, take(len(piece)))
            if response.HasField("trailer"):
                trailer = response.trailer
        if trailer is None:
            raise unavailable("the leaf's response ended early; try again")
        return FragmentAnswer(
            await rows.table(),
            trailer,
            rows.size_bytes + stepped.size_bytes,
            stepped=await stepped.table() if stepped.size_bytes else None,
        )
    finally:
        rows.close()
        stepped.close()
