"""Erases records from a log on a local disk, by rewriting the blocks that contain them."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final, cast

import numpy as np
import pyarrow as pa

from alder.conversion import arrow_ipc
from alder.conversion.log_records import VALUE
from alder_common.records.erasures import ERASED, Offsets
from alder_log.block import Block, block_key, encode, payload_of
from alder_log.disk import LogDisk
from alder_log.newest_blocks import NewestBlocks
from alder_log.registry import Topics
from alder_log.storage import LogStorage
from alder_log.topics import Partition
from alder_log.trimming.starts import Exclusively

PADDING_RECORDS_MAX: Final = 32
"""Releases up to 0.2.0 padded a block with the first bytes of the next one."""


@dataclass(frozen=True, slots=True)
class Eraser:
    """Use it on the log's event loop. Appends and reads continue while it works."""

    topics: Topics
    disk: LogDisk
    newest: NewestBlocks
    change: Exclusively

    async def erase(self, topic_id: str, records: Mapping[int, Offsets]) -> None:
        """Returns once no file of the log has these records. Raises AlderError."""
        for topic in [*self.topics.by_name.values()]:
            for partition in topic.partitions if str(topic.spec.topic_id) == topic_id else ():
                left = records.get(partition.number, np.empty(0, np.int64))
                while len(left := left[left.searchsorted(_first_on_disk(partition)) :]):
                    left = left[await self._erase_block(partition, left) :]
        self.newest.clear()
        steps = await self.disk.read(lambda store: cast(LogStorage, store).purge())
        while not await self.disk.read(lambda _: next(steps, True)):
            pass

    async def _erase_block(self, partition: Partition, offsets: Offsets) -> int:
        """Rewrites the block of the first offset. Returns how many offsets that has settled."""
        block = await self._block_at(partition, first := int(offsets[0]))
        if block is None or block.end_offset <= first:
            return 1  # The log has lost this record.
        own = offsets[: offsets.searchsorted(block.end_offset)]
        await self._rewrite(partition, block, own)
        is_padding = block.first_offset and first - block.first_offset < PADDING_RECORDS_MAX
        if is_padding and (previous := await self._block_at(partition, block.first_offset - 1)):
            await self._rewrite(partition, previous, own[:0])
        return len(own)

    async def _block_at(self, partition: Partition, offset: int) -> Block | None:
        asked = partition.topic.spec, partition.number, offset
        return await self.disk.read(lambda store: cast(LogStorage, store).block_at(*asked))

    async def _rewrite(self, partition: Partition, block: Block, offsets: Offsets) -> None:
        key = block_key(partition.topic.spec.key, partition.number, block.first_offset)
        value = await self.disk.read(lambda _: without(key, block, offsets))

        async def write() -> None:
            # Trimming or a drop may have removed the block meanwhile.
            is_gone = partition.topic.deleted or _first_on_disk(partition) >= block.end_offset
            if value and not is_gone:
                await self.disk.write(lambda store: cast(LogStorage, store).put_block(key, value))

        await self.change(write)


def _first_on_disk(partition: Partition) -> int:
    return max(partition.bounds.begin, partition.local_begin)


def without(key: bytes, block: Block, offsets: Offsets) -> bytes | None:
    """Encodes a block with these records erased; None if that changes nothing."""
    table = arrow_ipc.from_bytes(block.payload)
    if len(offsets):
        # A null would leave the value's bytes in Arrow's buffer, but `take` does not copy them.
        rows = np.arange(block.records)
        rows[offsets - block.first_offset] = block.records
        blank = pa.Table.from_pylist([{VALUE: ERASED}], table.schema)
        table = pa.concat_tables([table, blank]).take(rows)
    payload = payload_of(table)
    return None if payload == bytes(block.payload) else encode(key, replace(block, payload=payload))
