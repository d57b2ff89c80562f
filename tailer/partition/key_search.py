"""Finds all records of some keys in a source partition, for ERASE.

Shards forget the versions that are older than the collection's history. If only the newer ones were
erased, a rebuild would make an old version current again.
"""

import asyncio
from collections.abc import AsyncIterator
from concurrent.futures import Executor
from dataclasses import replace
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.model import Collection
from alder.catalog.table_copy import TableCopy
from alder.errors import AlderError, Reason
from alder_common.records.change_events import CHANGE, NEW_GENERATION, TRUNCATE
from alder_common.records.erasures import Offsets
from tailer.partition.redrive import RedrivenPartition
from tailer.rows.table_copies import EVERY_COPY

_WAIT_MS: Final = 1_000


async def offsets_of_keys(
    what: RedrivenPartition, keys: pa.Array, end: int, executor: Executor
) -> AsyncIterator[Offsets]:
    """Decodes the records that the source still has before ``end``. Raises AlderError."""
    loop, offset = asyncio.get_running_loop(), what.partition.begin_offset
    builder = await loop.run_in_executor(executor, what.make_builder)
    while offset < end:
        try:
            raw = await what.reads.read(offset, _WAIT_MS)
        except AlderError as error:
            if error.reason is Reason.IDENTITY_CHANGED:
                return
            if int(error.metadata.get("begin_offset", 0)) <= offset:
                raise
            offset = int(error.metadata["begin_offset"])
            continue
        if raw.end <= offset and what.reads.finite:
            return
        raw = raw.before(end) if raw.end > end else raw
        while offset < raw.end:
            for rows in await loop.run_in_executor(executor, builder.build, raw.since(offset)):
                found = rows.table.filter(pc.is_in(rows.table["_key"], keys))
                if CHANGE in found.column_names:
                    truncates = pc.is_in(found[CHANGE], pa.array([TRUNCATE, NEW_GENERATION]))
                    found = found.filter(pc.invert(truncates))
                yield found["_offset"].to_numpy()
                offset = rows.range.end


def with_earlier_copies(collection: Collection) -> Collection:
    """The collection as if it read every copy of its table, all of which are in the log."""
    sources = (
        replace(one, partitions=tuple(replace(entry, skipped=()) for entry in one.partitions))
        for one in collection.sources
    )
    return replace(collection, sources=tuple(sources), table=TableCopy(begin=EVERY_COPY))
