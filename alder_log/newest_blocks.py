"""An in-memory cache of the most recently written small blocks.

An up-to-date reader fetches records right after they are written. Without the cache, a worker
thread would have to find, verify and decompress those records, which costs more than writing them.
"""

from itertools import chain
from typing import Final, NamedTuple

import numpy as np

from alder.conversion.log_records import FIXED_BYTES
from alder_common.lru import LruCache
from alder_log.appending import Payload, table_of
from alder_log.place import PlacedBlock, ReadRange
from alder_log.records import as_response, with_timestamps

KEPT_BYTES_MAX: Final = 8 << 20
RESPONSE_BYTES_MAX: Final = 3 << 19
"""The size of the largest read that the cache serves: a client's full message, with timestamps.

Cached reads run on the event loop, and copying more data would stall the loop.
"""
_TABLE_BYTES: Final = 4 << 10
_LIST_BYTES: Final = 512
"""The estimated memory overheads of a payload in either form, in addition to its records."""


class _Kept(NamedTuple):
    payloads: tuple[Payload, ...]
    records: int
    first_timestamp_us: int
    size_bytes: int


class NewestBlocks:
    """Caches recently written blocks of all partitions, and evicts the oldest block first.

    Use it on one event loop.
    """

    def __init__(self) -> None:
        self._blocks: LruCache[tuple[bytes, int, int], _Kept] = LruCache(KEPT_BYTES_MAX)

    def add(self, block: PlacedBlock) -> None:
        """Caches a block that was just written, unless it is large."""
        size_bytes = FIXED_BYTES * block.records + sum(map(_held, block.payloads))
        if size_bytes > RESPONSE_BYTES_MAX:
            return
        key = block.topic.key, block.partition, block.first_offset
        kept = _Kept(block.payloads, block.records, block.first_timestamp_us, size_bytes)
        self._blocks.put(key, kept, size_bytes)

    def clear(self) -> None:
        """Forgets all blocks."""
        self._blocks.clear()

    def read(self, wanted: ReadRange) -> memoryview | None:
        """Returns cached records in the format of ``LogStorage.read``, or None on a cache miss.

        A request is a hit if it starts at a block boundary, all requested blocks are cached, and
        their total size is within the request's limit. A request for only the first record of a
        cached block is also a hit. Such a request is used to get a timestamp for computing the lag.
        """
        topic, partition, offset, end, size_bytes_max = wanted
        first = self._blocks.peek((topic.key, partition, offset))
        if first is not None and size_bytes_max <= FIXED_BYTES:
            record = first.payloads[0].table.slice(0, 1)
            return as_response([with_timestamps(record, first.first_timestamp_us)])
        room = min(size_bytes_max, RESPONSE_BYTES_MAX)
        found: list[_Kept] = []
        while offset < end:
            kept = self._blocks.peek((topic.key, partition, offset))
            if kept is None or kept.size_bytes > room:
                return None
            found.append(kept)
            room -= kept.size_bytes
            offset += kept.records
        payloads, counts, firsts_us, _ = zip(*found, strict=True)
        bases_us = (np.array(firsts_us) - np.cumsum(counts) + counts).repeat(counts)
        return as_response([with_timestamps(table_of(chain(*payloads)), bases_us)])


def _held(payload: Payload) -> int:
    """A table may share memory with its whole append message, which then stays allocated."""
    if isinstance(payload.content, list):
        return payload.size_bytes + _LIST_BYTES
    return max(payload.size_bytes, int(payload.content.get_total_buffer_size())) + _TABLE_BYTES
