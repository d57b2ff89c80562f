"""Asks sources for the end offsets of partitions, from which the lag is computed.

Partitions that are not read now, because their leaf is slow or their source is paused, are asked
about as well: their lag matters most. One call asks about all partitions of a topic. The embedded
log tells the end offset with each read, so it is asked only about partitions that are not read.
Where reads wait for long, it is asked about these too, but only when somebody wants the lag.
"""

import asyncio
import time
from collections.abc import Callable, Hashable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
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
"""Calls to the embedded log at once; appends should not queue behind thousands of them."""


@dataclass(frozen=True, slots=True)
class FollowedPartition:
    """A partition of a source; ``topic`` is that of the embedded log."""

    source: Source
    partition: int
    topic: str


class EndOffsets:
    """The ends of all partitions that a tailer has. Belongs to one event loop."""

    def __init__(
        self,
        log: LogReader,
        kafka: KafkaClients,
        settings: TailerSettings,
        monotonic_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._log = log
        self._kafka = kafka
        self._settings = settings
        self._monotonic_s = monotonic_s
        self._partitions: dict[Hashable, tuple[FollowedPartition, EndsSeen]] = {}
        self._looking: asyncio.Task[None] | None = None

    def follow(
        self, partitions: Mapping[Hashable, FollowedPartition], before: Iterable[Hashable]
    ) -> None:
        """Asks about these partitions in place of those ``before``; what is known is kept."""
        known = {key: self._partitions.pop(key)[1] for key in before}
        for key, one in partitions.items():
            self._partitions[key] = one, known.get(key) or EndsSeen()

    def seen(self, key: Hashable) -> EndsSeen:
        """The end offsets known of one of these partitions."""
        return self._partitions[key][1]

    async def run_forever(self) -> None:
        """Asks at an interval, until cancelled."""
        while True:
            await self.look()
            await asyncio.sleep(self._settings.look_interval_s)

    async def look(self) -> None:
        """Asks once; concurrent callers share the calls. Sources that fail tell nothing new."""
        if self._looking is None or self._looking.done():
            self._looking = asyncio.create_task(self._look())
        await asyncio.shield(self._looking)

    async def look_beside_reads(self, keys: Iterable[Hashable]) -> None:
        """Asks the log about those of the partitions whose reads have been waiting for long."""
        known = filter(None, map(self._partitions.get, keys))
        await self._look_at_old((one, ends) for one, ends in known if ends.reads)

    async def close(self) -> None:
        """Cancels calls that are under way."""
        if self._looking is not None:
            self._looking.cancel()
            await asyncio.gather(self._looking, return_exceptions=True)

    async def _look(self) -> None:
        topics: dict[str, list[tuple[FollowedPartition, EndsSeen]]] = {}
        # Reads of topics don't tell the end, and are not counted.
        unread = [entry for entry in self._partitions.values() if not entry[1].reads]
        for one, ends in unread:
            if one.source.is_topic:
                topics.setdefault(one.source.url, []).append((one, ends))
        calls = [self._look_at_topic(url, some) for url, some in topics.items()]
        await asyncio.gather(self._look_at_old(unread), *calls)

    async def _look_at_old(self, partitions: Iterable[tuple[FollowedPartition, EndsSeen]]) -> None:
        """Asks about partitions of the log, first about those that were seen longest ago."""
        old = [
            (one, ends)
            for one, ends in partitions
            if one.source.url == LOG_SOURCE and self._is_old(ends)
        ]
        old.sort(key=lambda entry: entry[1].seen_at_s(), reverse=True)

        async def ask() -> None:
            while old:
                await self._look_at_log(*old.pop())
                # A log in this process answers without letting anybody else run.
                await asyncio.sleep(0)

        await asyncio.gather(*(ask() for _ in old[:LOG_CALLS_MAX]))

    def _is_old(self, ends: EndsSeen) -> bool:
        usual_s = self._settings.read_wait_ms / 1_000 + self._settings.look_interval_s
        return self._monotonic_s() - ends.seen_at_s() > usual_s

    async def _look_at_topic(
        self, source_url: str, partitions: list[tuple[FollowedPartition, EndsSeen]]
    ) -> None:
        kafka = self._kafka
        numbers = tuple(sorted({one.partition for one, _ in partitions}))
        begun_s = self._monotonic_s()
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

    async def _look_at_log(self, one: FollowedPartition, ends: EndsSeen) -> None:
        request = log_pb2.ReadRequest(
            topic=one.topic,
            topic_id=one.source.topic_id,
            partition=one.partition,
            offset=max((end for end, _ in ends.ages_us(0.0)), default=0),
            size_bytes_max=1,
        )
        begun_s = self._monotonic_s()
        with suppress(AlderError):
            response = await self._log.read(request, READ_TIMEOUT_S)
            ends.saw(response.end_offset, begun_s)
