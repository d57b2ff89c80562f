"""Polls sources for the end offsets of their partitions, from which the lag is computed.

Partitions that are not being read, because a leaf is slow or the source is paused, are polled too:
their lag matters most. One call covers all partitions of a Kafka topic.

The embedded log returns the end offset with each read, so a log partition is polled regularly only
while no read is in progress. A read can wait a long time for new records. During such a wait, the
partition is polled only when the lag is requested.
"""

import asyncio
import time
from collections.abc import Callable, Hashable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from alder.catalog.kafka_url import TopicUrl
from alder.catalog.model import LOG_SOURCE
from alder.catalog.sources import Source
from alder.contract.interfaces import LogReader
from alder.contract.lag import EndsSeen
from alder.errors import AlderError
from alder.v1 import log_pb2
from tailer.settings import TailerSettings
from tailer.sources.kafka.clients import KafkaClients
from tailer.sources.log import READ_TIMEOUT_S

LOG_CALLS_MAX: Final = 8
"""The limit on concurrent polls of the log, so that appends don't queue behind many polls."""


@dataclass(frozen=True, slots=True)
class FollowedPartition:
    """A partition whose end offset is polled. ``topic`` is the collection's topic in the log."""

    source: Source
    partition: int
    topic: str


@dataclass(eq=False)
class EndOffsets:
    """Tracks the end offsets of all partitions that a tailer owns. Use from one event loop."""

    log: LogReader
    kafka: KafkaClients
    settings: TailerSettings
    monotonic_s: Callable[[], float] = time.monotonic
    _partitions: dict[Hashable, tuple[FollowedPartition, EndsSeen]] = field(default_factory=dict)
    _polling: asyncio.Task[None] | None = None

    def follow(
        self, partitions: Mapping[Hashable, FollowedPartition], before: Iterable[Hashable]
    ) -> None:
        """Replaces some of the partitions whose end offsets are polled.

        The partitions with the keys in ``before`` are removed, and those in ``partitions`` are
        added. A partition that is removed and added again keeps its known end offsets.
        """
        known = {key: self._partitions.pop(key)[1] for key in before}
        for key, one in partitions.items():
            self._partitions[key] = one, known.get(key) or EndsSeen()

    def seen(self, key: Hashable) -> EndsSeen:
        """The end offsets observed for one partition."""
        return self._partitions[key][1]

    async def run_forever(self) -> None:
        """Polls the end offsets at the configured interval, until the task is cancelled."""
        while True:
            await self.look()
            await asyncio.sleep(self.settings.look_interval_s)

    async def look(self) -> None:
        """Polls the end offsets once, and ignores failing sources.

        Concurrent callers share one poll.
        """
        if self._polling is None or self._polling.done():
            self._polling = asyncio.create_task(self._look())
        await asyncio.shield(self._polling)

    async def poll_waiting_reads(self, keys: Iterable[Hashable]) -> None:
        """Refreshes the stale end offsets of log partitions that have a read in progress.

        Only the partitions in ``keys`` are considered.
        """
        known = filter(None, map(self._partitions.get, keys))
        await self._poll_stale((one, ends) for one, ends in known if ends.reads)

    async def close(self) -> None:
        """Cancels the poll in progress."""
        if self._polling is not None:
            self._polling.cancel()
            await asyncio.gather(self._polling, return_exceptions=True)

    async def _look(self) -> None:
        topics: dict[str, list[tuple[FollowedPartition, EndsSeen]]] = {}
        # Reads of Kafka topics don't return the end offset, so ``reads`` does not count them.
        unread = [entry for entry in self._partitions.values() if not entry[1].reads]
        for one, ends in unread:
            if one.source.is_topic:
                topics.setdefault(one.source.url, []).append((one, ends))
        calls = [self._poll_topic(url, some) for url, some in topics.items()]
        await asyncio.gather(self._poll_stale(unread), *calls)

    async def _poll_stale(self, partitions: Iterable[tuple[FollowedPartition, EndsSeen]]) -> None:
        """Polls the log partitions whose end offset is stale, the stalest first."""
        old = [
            (one, ends)
            for one, ends in partitions
            if one.source.url == LOG_SOURCE and self._is_old(ends)
        ]
        old.sort(key=lambda entry: entry[1].seen_at_s(), reverse=True)

        async def ask() -> None:
            while old:
                await self._poll_log(*old.pop())
                # An in-process log responds without yielding to the event loop.
                await asyncio.sleep(0)

        await asyncio.gather(*(ask() for _ in old[:LOG_CALLS_MAX]))

    def _is_old(self, ends: EndsSeen) -> bool:
        usual_s = self.settings.read_wait_ms / 1_000 + self.settings.look_interval_s
        return self.monotonic_s() - ends.seen_at_s() > usual_s

    async def _poll_topic(
        self, source_url: str, partitions: list[tuple[FollowedPartition, EndsSeen]]
    ) -> None:
        kafka = self.kafka
        numbers = tuple(sorted({one.partition for one, _ in partitions}))
        begun_s = self.monotonic_s()
        with suppress(AlderError):
            url = TopicUrl.parse(source_url)
            stable = found = await kafka.in_thread(kafka.end_offsets, url, numbers)
            if any(ends.stable_offset != found[one.partition] for one, ends in partitions):
                stable = await kafka.in_thread(kafka.stable_offsets, url, numbers)
            begins: Mapping[int, int] = {}
            if any(one.source.paused for one, _ in partitions):
                begins = await kafka.in_thread(kafka.first_offsets, url, numbers)
            for one, ends in partitions:
                ends.saw(found[one.partition], begun_s)
                ends.stable_offset = stable[one.partition]
                ends.begin_offset = begins.get(one.partition)

    async def _poll_log(self, one: FollowedPartition, ends: EndsSeen) -> None:
        request = log_pb2.ReadRequest(
            topic=one.topic,
            topic_id=one.source.topic_id,
            partition=one.partition,
            offset=max((end for end, _ in ends.ages_us(0.0)), default=0),
            size_bytes_max=1,
        )
        begun_s = self.monotonic_s()
        with suppress(AlderError):
            response = await self.log.read(request, READ_TIMEOUT_S)
            ends.saw(response.end_offset, begun_s)
