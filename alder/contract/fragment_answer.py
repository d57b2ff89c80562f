"""A leaf's result for a fragment, the part of a query that leaves run.

A leaf in another process sends messages, which :func:`joined` puts together. A leaf in the same
process passes its table without a copy. It may also skip the fragment's SQL and pass the rows that
the fragment would read; the aggregator then runs that SQL as a part of the whole statement.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Hashable
from dataclasses import dataclass

import pyarrow as pa

from alder.common_errors import unavailable
from alder.contract.arrow_ipc import SMALL_BYTES, join_chunks
from alder.v1 import leaf_pb2

Take = Callable[[int], None]
"""A callback that accounts for memory before it is used. Raises AlderError(LIMIT) if too much."""


@dataclass(frozen=True, slots=True)
class FixedRows:
    """Marks a range of a table as immutable: ``rows`` rows, starting at row ``begin``.

    The caller may cache them under ``name``, which always means the same rows in the same order
    within this process. ``columns`` are the stored names of the table's columns, without
    duplicates; one name always means the same values.
    """

    name: Hashable
    columns: tuple[str, ...]
    begin: int
    rows: int


@dataclass(frozen=True, slots=True)
class FragmentAnswer:
    """The rows and the trailer of a fragment's result; ``size_bytes`` is the size of the received
    data.

    If ``projection`` is empty, ``rows`` are the result. Otherwise the caller must still run the
    fragment's SQL, which reads a table named `rows`: ``projection`` is the select list that makes
    this table. ``fixed`` names the rows that the caller may cache; they are the first ones of the
    table, without gaps.
    """

    rows: pa.Table
    trailer: leaf_pb2.FragmentTrailer
    size_bytes: int
    projection: str = ""
    fixed: tuple[FixedRows, ...] = ()


async def joined(stream: AsyncIterator[leaf_pb2.FragmentResponse], take: Take) -> FragmentAnswer:
    """Reads a stream of messages. Raises AlderError(UNAVAILABLE) if it ends too early."""
    parts: list[bytes] = []
    trailer: leaf_pb2.FragmentTrailer | None = None
    async for response in stream:
        take(len(response.arrow))
        parts.append(response.arrow)
        if response.HasField("trailer"):
            trailer = response.trailer
    if trailer is None:
        raise unavailable("the leaf's response ended early; try again")
    size_bytes = sum(map(len, parts))
    if size_bytes <= SMALL_BYTES:
        return FragmentAnswer(join_chunks(parts), trailer, size_bytes)
    rows = await asyncio.to_thread(join_chunks, parts)
    return FragmentAnswer(rows, trailer, size_bytes)
