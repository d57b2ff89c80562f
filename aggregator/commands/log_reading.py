"""Reads the original records of a collection, for statements that need more than its rows."""

from collections.abc import AsyncIterator
from typing import Final

import pyarrow as pa

from aggregator.commands.model import Server
from aggregator.execution.model import Run
from alder.conversion.arrow_ipc import from_bytes
from alder.conversion.documents import MESSAGE_BYTES_MAX
from alder.errors import AlderError
from alder.v1 import log_pb2

_WAIT_MS: Final = 500


async def records_before(
    run: Run, server: Server, topic: str, partition: int, end: int, skips_trimmed: bool = False
) -> AsyncIterator[tuple[int, pa.Table]]:
    """Yields the records of a partition in batches, each with the offset of its first record."""
    read = log_pb2.ReadRequest(
        topic=topic,
        partition=partition,
        size_bytes_max=MESSAGE_BYTES_MAX,
        wait_ms=_WAIT_MS,
    )
    while read.offset < end:
        try:
            response = await server.log.read(read, server.queries.left_s(run))
        except AlderError as error:
            begin = int(error.metadata.get("begin_offset", 0))
            if not skips_trimmed or begin <= read.offset:
                raise
            read.offset = begin
            continue
        if response.records:
            records = from_bytes(response.records)
            read.offset = response.offset + records.num_rows
            yield response.offset, records.slice(0, max(end - response.offset, 0))
