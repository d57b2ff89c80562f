"""The client with which tailers and aggregators access a log that is stored in Kafka.

The client fetches records directly from Kafka, so reading works even while no controller is the
leader. If the records in Kafka do not continue from the reader's last record, the client forwards
the request to the controller, because the controller knows which offsets are lost.

For end offsets and recent timestamps, the client prefers the controller, which has them in memory.
The client looks these values up in Kafka only while the controller does not respond.
"""

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from alder.catalog.model import Snapshot
from alder.common_errors import ignoring, unavailable
from alder.conversion.log_records import FIXED_BYTES
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_common.interfaces.health import LOG_PART, problem_of
from alder_common.interfaces.tiers import LogClient
from alder_common.kafka.brokers import Brokers, TopicMissing
from alder_common.messages.log_read import Read, ReadFields
from alder_log.block import whole_time
from alder_log.guard import topic_of
from alder_log.kafka.cursors import Cursors
from alder_log.kafka.messages import KafkaPartition
from alder_log.kafka.url import LogUrl, is_in_kafka
from alder_log.reading import READ_BYTES_MAX, WAIT_S_MAX

CONTROLLER_WAIT_S: Final = 1.0
CONTROLLER_PAUSE_S: Final = 3.0
"""How long to bypass a controller after it failed to respond."""
SETTLED_US: Final = 300_000_000
"""The age after which a record's write has certainly either been committed or failed."""
_READS_MAX: Final = 16_384
"""The maximum number of reader threads. Each partition that is being tailed occupies a thread."""


class KafkaLogClient:
    """Implements :class:`alder_common.interfaces.tiers.LogClient` for a log in Kafka.

    Use it on one event loop.
    """

    def __init__(
        self, url: LogUrl, controller: LogClient, snapshot: Callable[[], Snapshot]
    ) -> None:
        self.create_topic = controller.create_topic
        self.delete_topic = controller.delete_topic
        self.append = controller.append
        self.producer = controller.producer
        self.round_cut = controller.round_cut
        self.await_announcement = controller.await_announcement
        self._url = url
        self._controller = controller
        self._snapshot = snapshot
        self._cursors = Cursors(Brokers(url.config_file, url.timeout_s))
        self._threads = ThreadPoolExecutor(_READS_MAX, "log-kafka")
        self._silent_until_s = 0.0
        self._silence: AlderError
        """The error of the last failed call to the controller."""

    async def close(self) -> None:
        """Waits for running read requests to finish, and closes the connections."""
        await asyncio.to_thread(self._threads.shutdown)
        await asyncio.to_thread(self._cursors.close)

    async def read(
        self, request: log_pb2.ReadRequest, timeout_s: float | None = None
    ) -> ReadFields:
        """Returns consecutive records, starting at an offset. Waits if there are no records yet."""
        partitions = self._partitions(request.topic, request.topic_id)
        if not 0 <= request.partition < len(partitions):
            return await self._controller.read(request, timeout_s)
        found: ReadFields | None = None
        if request.size_bytes_max <= FIXED_BYTES and not request.wait_ms:
            found = await self._ask(lambda limit: self._controller.read(request, limit), timeout_s)
        partition = partitions[request.partition]
        with ignoring(Reason.CORRUPT, Reason.OUT_OF_RANGE):
            found = found or await self._look(lambda: self._read(partition, request), timeout_s)
        return found or await self._controller.read(request, timeout_s)

    async def offsets(
        self, request: log_pb2.OffsetsRequest, timeout_s: float | None = None
    ) -> log_pb2.OffsetsResponse:
        """Returns the begin and end offset of each partition.

        The response lists the ranges of lost offsets only if the controller is reachable.
        """
        if not (partitions := self._partitions(request.topic, request.topic_id)):
            return await self._controller.offsets(request, timeout_s)
        if request.HasField("at_timestamp_us"):
            moment_us = request.at_timestamp_us
            found = await self._look(lambda: self._bounds_at(partitions, moment_us), timeout_s)
            return found or await self._controller.offsets(request, timeout_s)
        if request.waits_for_commit:
            return await self._controller.offsets(request, timeout_s)
        found = await self._ask(lambda limit: self._controller.offsets(request, limit), timeout_s)
        if found is not None:
            return found
        bounds, _ = await self._look(lambda: self._bounds(partitions), timeout_s)
        bounds.problem.CopyFrom(problem_of(request.topic, LOG_PART, self._silence))
        return bounds

    def _partitions(self, name: str, topic_id: str = "") -> list[KafkaPartition]:
        """Returns the Kafka partitions of a log topic.

        Returns an empty list if the topic is not in this node's copy of the catalog, or is not
        stored in Kafka.
        """
        collection = self._snapshot().collections.get(name)
        if topic_id and (collection is None or collection.topic_id != topic_id):
            collection = self._snapshot().collection_of_topic(topic_id)
        if collection is None:
            return []
        topic = topic_of(collection)
        if not is_in_kafka(collection) or topic_id not in ("", str(topic.topic_id)):
            return []
        url = self._url.topic(topic)
        return [KafkaPartition(url, topic, number) for number in range(topic.partitions)]

    async def _ask[Result](
        self, call: Callable[[float], Awaitable[Result]], timeout_s: float | None
    ) -> Result | None:
        """Calls the controller with a short timeout. Returns None if it is unavailable."""
        if time.monotonic() < self._silent_until_s:
            return None
        try:
            return await call(min(CONTROLLER_WAIT_S, (timeout_s or WAIT_S_MAX) / 2))
        except AlderError as error:
            if error.reason not in (Reason.UNAVAILABLE, Reason.DEADLINE):
                raise
            self._silence = AlderError(
                error.reason, f"appends need the controller, which is unavailable: {error.message}"
            )
        self._silent_until_s = time.monotonic() + CONTROLLER_PAUSE_S
        return None

    async def _look[Result](self, work: Callable[[], Result], timeout_s: float | None) -> Result:
        try:
            async with asyncio.timeout(timeout_s):
                return await asyncio.get_running_loop().run_in_executor(self._threads, work)
        except TimeoutError:
            message = (
                f"the brokers of the log at {self._url} did not answer in time; check that they "
                "are running and reachable"
            )
            raise AlderError(Reason.DEADLINE, message) from None
        except TopicMissing:
            raise unavailable(
                f"the collection has no topic at {self._url}; check that the setting log is the "
                "same on all nodes, and if the topic was deleted, see 'The log in Kafka' in the "
                "manual"
            ) from None

    def _read(self, partition: KafkaPartition, request: log_pb2.ReadRequest) -> Read | None:
        """Reads records directly from Kafka.

        Returns None if the last record that the reader received is not in the log. The log may then
        have been rolled back, so it is not safe to return any records (invariant I12). Also returns
        None for a commit of which this node's catalog does not know (I17).
        """
        offset = request.offset
        with self._cursors.at(partition, offset) as cursor:
            if request.generation > 0 and cursor.generation_at(offset - 1) != request.generation:
                return None
            if not cursor.wait(min(request.wait_ms / 1_000, WAIT_S_MAX)):
                return Read(offset, b"", cursor.fetched_end)
            size_bytes_max = min(request.size_bytes_max, READ_BYTES_MAX)
            records = cursor.records(sys.maxsize, size_bytes_max)
            revision = self._revision_with_flag(partition) if cursor.has_commits else 0
            if revision is None:
                return None
            generation = cursor.generation_at(offset) if request.generation else 0
            return Read(offset, records, cursor.end_offset(), 0, generation or 0, revision)

    def _revision_with_flag(self, partition: KafkaPartition) -> int | None:
        snapshot = self._snapshot()
        collection = snapshot.collection_of_topic(str(partition.topic.topic_id))
        return snapshot.revision if collection and collection.has_commits else None

    def _bounds(self, partitions: list[KafkaPartition]) -> tuple[log_pb2.OffsetsResponse, int]:
        """Returns the partitions' begin and end offsets, and the newest timestamp plus 1 µs."""
        search = self._cursors.search
        response = log_pb2.OffsetsResponse(topic_id=str(partitions[0].topic.topic_id))
        newest = [search.newest(partition) for partition in partitions]
        for partition, block in zip(partitions, newest, strict=True):
            response.partitions.add(
                partition=partition.number,
                begin_offset=search.begin_offset(partition, block.end_offset),
                end_offset=block.end_offset,
            )
        return response, max(block.end_timestamp_us for block in newest)

    def _bounds_at(
        self, partitions: list[KafkaPartition], moment_us: int
    ) -> log_pb2.OffsetsResponse | None:
        """Returns each partition's begin and end offset, and its offset at the time ``moment_us``.

        Returns None if ``moment_us`` is too recent: records with an earlier timestamp may still be
        on their way to Kafka. Only the controller, which writes the log, can answer such a request.
        """
        response, next_us = self._bounds(partitions)
        if moment_us >= max(next_us, time.time_ns() // 1_000 - SETTLED_US):
            return None
        find = self._cursors.search.find_time
        found = [find(partition, moment_us) for partition in partitions]
        if (whole_us := whole_time(found, moment_us)) < moment_us:
            found = [find(partition, whole_us) for partition in partitions]
        for (offset, _), entry in zip(found, response.partitions, strict=True):
            entry.at_offset = offset
            entry.end_offset = max(entry.end_offset, entry.at_offset)
        return response
