"""Finds the partitions of a Kafka topic, or the topics that match a pattern, and registers them.

A topic is registered in one step, with its id and the start offset of each partition. From then on,
the source reads only the topic with that id. Partitions that are added later are registered when
they are found. If the brokers list fewer partitions, nothing is removed: the reader of a missing
partition reports the error.
"""

import asyncio
from dataclasses import dataclass, field

from alder.catalog.kafka_url import TopicUrl
from alder.catalog.model import Collection
from alder.catalog.sources import Source
from alder.common_errors import ignoring
from alder.errors import AlderError, Reason
from alder.states.source_state import WHOLE_SOURCE
from alder.v1 import catalog_pb2
from alder_common.interfaces.tiers import CatalogClient
from alder_common.kafka.brokers import TopicMissing, unreadable
from tailer.settings import TailerSettings
from tailer.sources.kafka.clients import KafkaClients
from tailer.sources.kafka.topic_start import begin_offsets


@dataclass(eq=False)
class TopicDiscovery:
    """Periodically fetches the Kafka metadata of one source, and registers what is new."""

    catalog: CatalogClient
    collection: str
    source: Source
    settings: TailerSettings
    clients: KafkaClients
    collection_id: int = 0
    errors: dict[int, str] = field(default_factory=dict, init=False)
    warning: str = field(default="", init=False)
    _listed: list[str] | None = field(default=None, init=False)

    def follow(self, collection: Collection, source: Source) -> None:
        """Takes note of a change in the catalog."""
        self.source = source

    async def run(self) -> None:
        """Looks for new partitions until cancelled. An exception from this method means a bug."""
        while True:
            try:
                await (self._find_partitions() if self.source.is_topic else self._find_topics())
                self.errors = {}
            except AlderError as error:
                numbers = [entry.partition for entry in self.source.partitions]
                self.errors = dict.fromkeys(numbers or [WHOLE_SOURCE], error.message)
            await asyncio.sleep(self.settings.discovery_interval_s)

    async def _find_partitions(self) -> None:
        try:
            request = await self.clients.in_thread(self._news)
        except TopicMissing:
            if not (self.source.topic_id or self.source.listed):
                await self._report_topics([])
            raise
        if request is not None:
            answer = await self.catalog.register_partitions(request, timeout_s=10)
            self.source = Source.from_proto(answer.source)

    async def _find_topics(self) -> None:
        url = TopicUrl.parse(self.source.url)
        topics = await self.clients.in_thread(self.clients.matching_topics, url)
        if topics != self._listed:
            await self._report_topics(topics)
        if not topics:
            raise unreadable(url, "no topic on the brokers matches the pattern yet")

    async def _report_topics(self, topics: list[str]) -> None:
        listed = catalog_pb2.ListedTopics(source=self.source.name, topics=topics)
        listed.collection_id = self.collection_id
        request = catalog_pb2.ChangeSourcesRequest(collection=self.collection, listed=listed)
        # Sources don't change during a rebuild; new topics are added after it.
        with ignoring(Reason.CONFLICT):
            await self.catalog.change_sources(request, timeout_s=10)
            self._listed = topics

    def _news(self) -> catalog_pb2.RegisterPartitionsRequest | None:
        """Builds the request that registers new partitions; None if there are none.

        Raises AlderError.
        """
        source = self.source
        url = TopicUrl.parse(source.url)
        topic = self.clients.topic(url)
        known = {entry.partition for entry in source.partitions}
        if topic.topic_id == source.topic_id and known.issuperset(topic.partitions):
            return None
        begins = {} if source.topic_id else begin_offsets(source, topic.partitions, self.clients)
        return catalog_pb2.RegisterPartitionsRequest(
            collection=self.collection,
            collection_id=self.collection_id,
            source=source.name,
            found=[
                catalog_pb2.SourcePartition(partition=number, begin_offset=begins.get(number, 0))
                for number in topic.partitions
            ],
            topic_id=topic.topic_id,
        )
