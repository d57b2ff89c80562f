"""Moves the start of partitions in a log on a local disk, and frees their disk space."""

from collections.abc import Awaitable, Callable
from typing import Final, cast

from alder.common_errors import ignoring
from alder.errors import Reason
from alder_log.block import Block
from alder_log.disk import LogDisk
from alder_log.history import Bounds
from alder_log.reading import Reads
from alder_log.storage import LogStorage
from alder_log.topics import Partition, Topic

Exclusively = Callable[[Callable[[], Awaitable[None]]], Awaitable[None]]
"""Runs a change under the log's write lock."""
_RECLAIM_BYTES: Final = 16 << 20
_RECLAIM_SHARE: Final = 8
"""Space is freed once trimmed records make up ``_RECLAIM_BYTES``, or 1/N of the store.

Freeing it flushes the records of all topics to a new file, so doing it after every trim would
leave a large log with very many small files.
"""


class Starts:
    """The storage side of trimming. Use it on the log's event loop. Methods raise AlderError."""

    def __init__(self, disk: LogDisk, reads: Reads, change: Exclusively) -> None:
        self._disk = disk
        self._reads = reads
        self._change = change
        self._removed_bytes = 0
        self._removed: dict[bytes, int] = {}
        """The offset before which each partition has records that still take up disk space."""

    async def first_young(self, topic: Topic, period_us: int) -> list[int]:
        """For each partition, the first offset within a period before the topic's newest record."""
        newest_us = max([await self._end_us(one) for one in topic.partitions])
        firsts = [one.bounds.begin for one in topic.partitions]
        for one in topic.partitions[: len(firsts)]:
            # The search is refused if the partition has no older record.
            with ignoring(Reason.OUT_OF_RANGE):
                firsts[one.number], _ = await self._reads.find_time(one, newest_us - period_us)
        return firsts

    async def start_for(self, partition: Partition, first_needed: int) -> int:
        """The begin offset that keeps ``first_needed`` and the block of the record before it.

        ``AS OF TIMESTAMP`` needs that earlier record, to prove that nothing between the two
        records is missing.
        """
        block = await self._reads.block_at(partition, first_needed - 1) if first_needed else None
        return max(partition.bounds.begin, block.first_offset if block else 0)

    async def advance(
        self, partition: Partition, first_needed: int, expired: int, allowed: Callable[[], bool]
    ) -> None:
        """Removes records before ``first_needed``, if that is still ``allowed`` at the last moment.

        The records before the offset ``expired`` have only expired rows.
        """
        begin = await self.start_for(partition, first_needed)
        if begin == partition.bounds.begin:
            return
        topic, size_bytes = partition.topic, await self._local_bytes(partition, begin)

        async def remove() -> None:
            if topic.deleted or not allowed():
                return
            mark = max(partition.expired, min(expired, begin))
            asked = topic.spec, partition.number, begin, mark
            # Memory comes first, so that a reader never takes removed records for damage.
            partition.expired = mark
            partition.move(Bounds(begin, partition.bounds.end))
            await self._disk.write(lambda store: _local(store).trim(*asked))
            self._note_removed(partition, begin, size_bytes)

        await self._change(remove)

    async def evict(self, partition: Partition, until: int) -> None:
        """Removes the records before a block boundary from the disk. Object storage has them."""
        if until <= partition.local_begin:
            return
        size_bytes = await self._local_bytes(partition, until)

        async def remove() -> None:
            if not partition.topic.deleted and until > partition.local_begin:
                partition.local_begin = until
                await self._disk.write(lambda store: _local(store).evict(partition.key, until))
                self._note_removed(partition, until, size_bytes)

        await self._change(remove)

    def note_deleted(self, topic: Topic) -> None:
        """Makes the next :meth:`reclaim` free the disk space of a deleted topic."""
        self._removed |= {one.key: one.bounds.end for one in topic.partitions}
        self._removed_bytes += _RECLAIM_BYTES

    async def reclaim(self) -> None:
        """Frees the disk space of removed records, if there are enough. Appends go on meanwhile."""
        removed: dict[bytes, int] = {}
        if self._removed:
            size_bytes = await self._disk.read(lambda store: _local(store).size_bytes())
            if self._removed_bytes >= min(_RECLAIM_BYTES, size_bytes // _RECLAIM_SHARE):
                removed, self._removed, self._removed_bytes = self._removed, {}, 0
        await self._disk.read(lambda store: _local(store).reclaim(removed))

    def _note_removed(self, partition: Partition, until: int, size_bytes: int) -> None:
        if size_bytes:
            self._removed[partition.key] = max(until, self._removed.get(partition.key, 0))
            self._removed_bytes += size_bytes

    async def _local_bytes(self, partition: Partition, until: int) -> int:
        """Estimates the size of the records on the disk before an offset."""
        records = until - max(partition.bounds.begin, partition.local_begin)
        sample = await self._block_at(partition, until - 1) if records > 0 else None
        return records * len(sample.payload) // sample.records if sample else 0

    async def _end_us(self, partition: Partition) -> int:
        # From the end on, the store may have the blocks of a commit that is not decided.
        end = partition.bounds.end
        if end and (last := await self._block_at(partition, end - 1)):
            return last.end_timestamp_us
        return partition.objects[-1].end_us if partition.objects else 0

    async def _block_at(self, partition: Partition, offset: int) -> Block | None:
        asked = partition.topic.spec, partition.number, offset
        return await self._disk.read(lambda store: _local(store).block_at(*asked))


def _local(store: object) -> LogStorage:
    return cast(LogStorage, store)
