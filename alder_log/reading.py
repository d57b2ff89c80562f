"""Handles read requests: validates the reader's position, waits for records, and fetches them."""

import asyncio
import time
from functools import partial
from typing import Final, cast

from alder.common_errors import invalid, unavailable
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_common.messages.log_read import Read
from alder_common.telemetry.metrics import Cache, count_lookup
from alder_log.archive.reader import ArchiveReader, object_at
from alder_log.block import Block, FoundTime, block_key, decode, whole_time
from alder_log.disk import LogDisk
from alder_log.history import UNKNOWN, Bounds
from alder_log.newest_blocks import NewestBlocks
from alder_log.place import ReadRange
from alder_log.registry import Topics
from alder_log.storage import LogStorage
from alder_log.topics import Partition, Topic

READ_BYTES_MAX: Final = 32 << 20
"""The largest response to one read. It has to fit into one gRPC message."""
WAIT_S_MAX: Final = 600.0
"""Longest time that a read waits for a new record."""
_PROMPT_RECORDS_MAX: Final = 200
_WRITER_FIRST_S: Final = 0.001
"""Encoding more new records takes about this long, so their writer gets its response first."""
_ANSWER_MARGIN_S: Final = 0.05
"""How long before its deadline a read stops waiting, so that the empty response arrives in time."""


class Reads:
    """The read path of the log. Use it from one event loop."""

    def __init__(
        self, topics: Topics, disk: LogDisk, newest: NewestBlocks, archive: ArchiveReader | None
    ) -> None:
        self._archive = archive
        self._topics = topics
        self._disk = disk
        self._newest = newest
        self._may_wait = True
        self.found_expired = False
        """Set when a read finds that the store has expired records by itself, as Kafka does.

        The log then updates the begin offsets of its partitions.
        """

    async def read(self, request: log_pb2.ReadRequest, timeout_s: float | None = None) -> Read:
        """Returns consecutive records, starting at an offset. Waits if there are no records yet.

        Raises AlderError: UNKNOWN_COLLECTION, IDENTITY_CHANGED (a new topic has the same name, or
        the log was rolled back), OUT_OF_RANGE (the offset was truncated or is lost;
        ``begin_offset`` in the metadata is where to resume), CORRUPT, UNAVAILABLE.
        """
        if request.offset < 0 or request.size_bytes_max < 0 or request.wait_ms < 0:
            raise invalid("offset, size_bytes_max and wait_ms must not be negative")
        partition = self._topics.get(request.topic, request.topic_id).partition(request.partition)
        self._check(partition, request)
        partition.read_until = max(partition.read_until, request.offset)
        wait_s = min(request.wait_ms / 1000, WAIT_S_MAX)
        if timeout_s is not None:
            wait_s = min(wait_s, timeout_s - _ANSWER_MARGIN_S)
        waited_us = 0
        if wait_s > 0 and partition.bounds.end <= request.offset:
            begun_ns = time.monotonic_ns()
            await self._wait_for(partition, request.offset, wait_s)
            if partition.bounds.end - request.offset > _PROMPT_RECORDS_MAX:
                await asyncio.sleep(_WRITER_FIRST_S)
            waited_us = (time.monotonic_ns() - begun_ns) // 1_000
            self._check(partition, request)
        offset, end, generation = request.offset, partition.bounds.end, UNKNOWN
        if end <= offset:
            return Read(offset, b"", end, waited_us)
        if request.generation:
            generation, end = partition.history.generation_at(offset, end)
        records = await self._records(partition, request, end)
        end, revision = partition.bounds.end, partition.topic.commits_revision
        return Read(offset, records, end, waited_us, max(generation, 0), revision)

    def end_waits(self) -> None:
        """Makes reads return without waiting, so that a stopping server need not wait for them."""
        self._may_wait = False
        for topic in self._topics.by_name.values():
            for partition in topic.partitions:
                partition.wake_readers()

    async def offsets_at(self, topic: Topic, moment_us: int) -> list[int]:
        """Each partition's offset after the whole commits up to a time. Raises AlderError."""
        found = [await self.find_time(partition, moment_us) for partition in topic.partitions]
        if (whole_us := whole_time(found, moment_us)) < moment_us:
            return await self.offsets_at(topic, whole_us)
        return [offset for offset, _ in found]

    async def find_time(self, partition: Partition, moment_us: int) -> FoundTime:
        """Finds the first record after ``moment_us``, or else the end.

        Raises AlderError: OUT_OF_RANGE if that record may have been truncated or lost, CORRUPT.
        """
        spec, number, bounds = partition.topic.spec, partition.number, partition.bounds

        async def find_in(part: Bounds) -> FoundTime:
            begin = min(max(part.begin, partition.local_begin), part.end)
            local = spec, number, Bounds(begin, part.end), moment_us
            try:
                on_disk = await self._disk.read(lambda storage: storage.find_time(*local))
            except AlderError:
                if partition.local_begin <= begin:
                    raise
                return await find_in(part)  # The records have left the disk meanwhile.
            if not part.begin < begin == on_disk.offset:
                return on_disk
            archive = self._archived()
            earlier = await archive.run(partial(archive.first_after, partition.objects, moment_us))
            offset = begin if earlier is None else min(max(earlier, part.begin), begin)
            before = await self.block_at(partition, offset - 1) if offset > part.begin else None
            return FoundTime(offset, before)

        for stretch in partition.history.stretches(bounds):
            if (found := await find_in(stretch)).offset < stretch.end:
                break
        if (offset := found.offset) == stretch.begin > 0:
            begins = "begins" if offset == bounds.begin else "resumes after lost records"
            raise AlderError(
                Reason.OUT_OF_RANGE,
                f"the log of {spec.name} {begins} at offset {offset} of partition {number}, and "
                "that record is newer than the requested time; use a later time",
            )
        return found

    async def block_at(self, partition: Partition, offset: int) -> Block | None:
        """The last block that begins at or before an offset, in a log that is not in Kafka."""
        asked = partition.topic.spec, partition.number, offset
        block = await self._disk.read(lambda store: cast(LogStorage, store).block_at(*asked))
        offset = min(offset, partition.local_begin - 1)
        if block or not (one := object_at(partition.objects, offset)):
            return block
        archive, (spec, number, _) = self._archived(), asked
        first, value = await archive.run(
            lambda: next(archive.blocks(one, min(offset, one.end - 1)))
        )
        return decode(spec.name, block_key(spec.key, number, first), value)

    def _archived(self) -> ArchiveReader:
        if self._archive is None:
            raise unavailable("these records are in object storage; start the server with it")
        return self._archive

    async def _records(
        self, partition: Partition, request: log_pb2.ReadRequest, end: int
    ) -> memoryview:
        spec, size_bytes_max = partition.topic.spec, min(request.size_bytes_max, READ_BYTES_MAX)
        asked = ReadRange(spec, partition.number, request.offset, end, size_bytes_max)
        newest = self._newest.read(asked)
        count_lookup(Cache.LOG_BLOCKS, bool(newest))
        if newest:
            return newest
        is_local = request.offset >= partition.local_begin
        one = None if is_local else object_at(partition.objects, request.offset)
        try:
            if one:
                return await self._archived().run(partial(self._archived().read, one, asked))
            return await self._disk.read(lambda storage: storage.read(asked))
        except AlderError as error:
            # Records that were deleted or moved meanwhile must not be reported as damaged.
            self._check(partition, request)
            if request.offset < partition.local_begin and one is not object_at(
                partition.objects, request.offset
            ):
                return await self._records(partition, request, end)
            if error.reason is Reason.CORRUPT:
                partition.topic.damage = error
            self.found_expired |= error.reason is Reason.OUT_OF_RANGE
            raise

    def _check(self, partition: Partition, request: log_pb2.ReadRequest) -> None:
        topic = self._topics.get(request.topic, request.topic_id)
        topic_id = str(topic.spec.topic_id)
        if topic is not partition.topic or request.topic_id not in ("", topic_id):
            self._topics.check_not_rolled_back(request.topic)
            raise AlderError(
                Reason.IDENTITY_CHANGED,
                f"topic {request.topic} is not the one that was read before: it was deleted and "
                "created again; start over with a new collection",
                topic_id=topic_id,
            )
        if request.generation > 0:
            self._topics.compare(partition, request.offset, request.generation)
        if request.offset < partition.bounds.begin:
            raise AlderError(
                Reason.OUT_OF_RANGE,
                f"topic {request.topic}, partition {partition.number} begins at offset "
                f"{partition.bounds.begin} now; the requested offset {request.offset} was "
                "truncated by the topic's retention",
                begin_offset=str(partition.bounds.begin),
            )
        if lost := partition.history.lost_at(request.offset):
            raise AlderError(
                Reason.OUT_OF_RANGE,
                f"the log of {request.topic} has lost offsets {lost.begin} to {lost.end - 1} of "
                f"partition {partition.number}",
                begin_offset=str(lost.end),
                lost="true",
            )

    async def _wait_for(self, partition: Partition, offset: int, wait_s: float) -> None:
        topics, topic = self._topics, partition.topic
        try:
            async with asyncio.timeout(wait_s):
                while partition.bounds.end <= offset and topics.is_open and not topic.deleted:
                    if not self._may_wait:
                        return
                    await partition.changed()
        except TimeoutError:
            return
