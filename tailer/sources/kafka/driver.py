"""Opens the partitions of Kafka topics, and asks the brokers for their offsets."""

import asyncio
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

from alder.catalog.kafka_url import TopicUrl
from alder.catalog.model import Collection
from alder.catalog.sources import Source
from alder.errors import AlderError, Reason
from alder_common.interfaces.tiers import CatalogClient, LogReader
from tailer.settings import TailerSettings
from tailer.sources.driver import Gap, Opening, Polled, SourceDriver
from tailer.sources.kafka.clients import KafkaClients
from tailer.sources.kafka.discovery import TopicDiscovery
from tailer.sources.kafka.source import KafkaSource


class Driver(SourceDriver):
    """The driver of Kafka topics and topic patterns."""

    def __init__(self, settings: TailerSettings, log: LogReader) -> None:
        super().__init__(settings, log)
        self.kafka = KafkaClients(settings.kafka)

    def open(self, what: Opening) -> KafkaSource:
        source = what.source
        # The queue can't shrink later, so size it for the case that all partitions are busy.
        queue_bytes = self.settings.log_read_bytes(len(source.partitions))
        return KafkaSource(
            self.kafka,
            TopicUrl.parse(source.url),
            source.topic_id,
            what.partition,
            self.limits,
            queue_bytes,
            source.added_us,
            what.collection,
        )

    def discovery(
        self, catalog: CatalogClient, collection: Collection, source: Source
    ) -> TopicDiscovery:
        return TopicDiscovery(
            catalog, collection.name, source, self.settings, self.kafka, collection.collection_id
        )

    async def poll_ends(self, partitions: Sequence[Polled]) -> None:
        topics: dict[str, list[Polled]] = {}
        for entry in partitions:
            topics.setdefault(entry[0].source.url, []).append(entry)
        await asyncio.gather(*(self._poll_topic(url, some) for url, some in topics.items()))

    def gaps(self, source: Source) -> Iterator[Gap]:
        if not source.partitions:
            return
        url = TopicUrl.parse(source.url)
        topic = self.kafka.topic(url)
        numbers = [one.partition for one in source.partitions]
        if topic.topic_id != source.topic_id:
            why = f"the topic {url.topic} was deleted and created again"
            yield from (Gap(number, why) for number in numbers)
            return
        begins = self.kafka.first_offsets(url, tuple(n for n in numbers if n in topic.partitions))
        for one in source.partitions:
            # Offsets before the start offset and skipped offsets are never read, so never missing.
            needed = one.begin_offset
            for skipped in one.skipped:
                needed = max(needed, skipped.end) if skipped.begin <= needed else needed
            name = f"partition {one.partition} of the topic {url.topic}"
            if (begin := begins.get(one.partition)) is None:
                yield Gap(one.partition, f"the brokers don't list {name}")
            elif begin > needed:
                why = f"its offsets up to {begin - 1} were removed by its retention"
                yield Gap(one.partition, f"{name} now begins at offset {begin}: {why}", begin)

    def offsets_at(self, source: Source, time_us: int) -> Mapping[int, int]:
        if not source.partitions:
            return {}
        url, numbers = TopicUrl.parse(source.url), tuple(one.partition for one in source.partitions)
        found = self.kafka.offsets_at(url, numbers, max(0, time_us // 1_000 + 1))
        for gap in self.gaps(source):
            # The removed records may be earlier or later than the time.
            if gap.begin_offset is None or found[gap.partition] <= gap.begin_offset:
                raise AlderError(
                    Reason.OUT_OF_RANGE,
                    f"the offsets at that time are unknown, because {gap.reason}; use a later "
                    "time, AS OF POSITION or a snapshot",
                )
        return found

    def replay_problem(self, source: Source) -> str:
        if source.is_topic and self.kafka.is_compacted(TopicUrl.parse(source.url)):
            return "its topic is compacted, so older records may have been removed"
        return ""

    async def _poll_topic(self, source_url: str, partitions: list[Polled]) -> None:
        kafka = self.kafka
        numbers = tuple(sorted({one.partition for one, _ in partitions}))
        begun_s = time.monotonic()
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
