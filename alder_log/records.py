"""Converts stored blocks into the response to a read request."""

from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.conversion import arrow_ipc, log_records
from alder.errors import AlderError
from alder_log import block as blocks
from alder_log.block import corrupt

READ_BLOCKS_MAX: Final = 512
"""Bounds the time of a read. Single appends and clock records each have a block of their own, and
a read of many thousands would miss its deadline at every attempt."""


def read_blocks(
    topic: str,
    partition: int,
    following: Iterable[tuple[bytes, bytes]],
    offset: int,
    size_bytes_max: int,
) -> memoryview:
    """Decodes stored blocks for a ``ReadResponse``. Returns the records starting at ``offset``.

    The result is an Arrow stream. It has the optional column of value types if any block has it.

    The total size of the records is at most ``size_bytes_max``, but at least one record is
    returned. The result ends after :data:`READ_BLOCKS_MAX` blocks, or before a damaged or missing
    block. Raises AlderError(CORRUPT) if the first block is damaged or missing.
    """
    found: list[pa.Table] = []
    next_offset = offset
    room = size_bytes_max
    for key, value in islice(following, READ_BLOCKS_MAX):
        try:
            table = _records(topic, partition, key, value, next_offset)
        except AlderError:
            if found:
                break
            raise
        ends = np.cumsum(log_records.stored_bytes(table))
        count = int(np.searchsorted(ends, room, side="right"))
        if not found:
            count = max(count, 1)
        if count:
            found.append(table.slice(0, count))
            room -= int(ends[count - 1])
            next_offset += count
        # Stop if another block of this size would not fit: loading it only to find that out costs
        # as much as serving it.
        if count < table.num_rows or room < int(ends[-1]):
            break
    if not found:
        raise corrupt(topic, partition, offset, "it is missing")
    return as_response(found)


def _records(topic: str, partition: int, key: bytes, value: bytes, offset: int) -> pa.Table:
    """Decodes a stored block. Returns its records and their timestamps, starting at ``offset``."""
    block = blocks.decode(topic, key, value)
    if not block.first_offset <= offset < block.end_offset:
        raise corrupt(topic, partition, offset, "it is missing")
    try:
        table = arrow_ipc.from_bytes(block.payload)
    except AlderError as error:
        raise corrupt(topic, partition, block.first_offset, error.message) from error
    schema = log_records.SCHEMA.append(log_records.TYPES) if block.has_types else log_records.SCHEMA
    if table.num_rows != block.records or table.schema != schema:
        raise corrupt(topic, partition, block.first_offset, "its records don't match its header")
    skipped = offset - block.first_offset
    return with_timestamps(table.slice(skipped), block.first_timestamp_us + skipped)


def with_timestamps(table: pa.Table, first_us: int | NDArray[np.int64]) -> pa.Table:
    """Adds the timestamp column, in which the record at index i has ``first_us + i``."""
    times = pa.array(np.arange(table.num_rows, dtype=np.int64) + first_us)
    return table.add_column(len(log_records.SCHEMA), log_records.TIMESTAMP, times)


def as_response(tables: Sequence[pa.Table]) -> memoryview:
    """Serializes tables of consecutive records as the Arrow stream of a ``ReadResponse``."""
    return arrow_ipc.to_memory(joined(tables))


def joined(tables: Sequence[pa.Table]) -> pa.Table:
    """Concatenates tables of consecutive records into one table."""
    if len(tables) == 1:
        return tables[0]
    # Some tables may lack the optional column of value types.
    return pa.concat_tables(tables, promote_options="default").combine_chunks()
