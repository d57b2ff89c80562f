"""Writers and readers, in this process, of a log in a real Kafka."""

import asyncio
import uuid
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack

from kafka_cluster import KafkaCluster
from log_records import Record, records_of
from log_scenario import Clock, message
from waiting import WAIT_S_MAX

from alder.catalog.model import Collection, Snapshot
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_log import EmbeddedLog, LogSettings
from alder_log.kafka.client import KafkaLogClient
from alder_log.kafka.storage import KafkaPlace
from alder_log.kafka.url import LogUrl, new_topic_id
from controller.collections.requests import sources


class Away:
    """A stand-in for an unreachable controller."""

    def __getattr__(self, name: str):
        async def call(*arguments: object) -> None:
            raise AlderError(Reason.UNAVAILABLE, "no controller leads")

        return call


class Logs:
    """Creates writers and readers of the log under one topic prefix."""

    def __init__(self, kafka: KafkaCluster) -> None:
        self.url = LogUrl(kafka.bootstrap, f"log-{uuid.uuid4().hex[:8]}", timeout_s=60)
        self.stack = AsyncExitStack()
        self.clock = Clock()
        self._leader: EmbeddedLog | None = None

    def run(self, scenario: Callable[[], Awaitable[None]]) -> None:
        async def closed_afterwards() -> None:
            async with self.stack:
                await scenario()

        asyncio.run(closed_afterwards())

    async def writer(self) -> EmbeddedLog:
        """A new writer that takes over the log. The previous writer is not closed."""
        settings = LogSettings(retry_s=0.05)
        place = KafkaPlace(self.url, settings, lambda: self._leader is log)
        log = self._leader = EmbeddedLog(place, self.clock, settings, new_topic_id)
        await log.start()
        self.stack.push_async_callback(log.close)
        return log

    def reader(
        self, log: EmbeddedLog, controller: EmbeddedLog | None = None, **fields
    ) -> KafkaLogClient:
        spec = log.topics.get("t").spec
        own_log = sources([], str(spec.topic_id), spec.partitions)
        made = Collection("t", 1, sources=own_log, first_name=spec.first_name, **fields)
        snapshot = Snapshot(1, {"t": made})
        client = KafkaLogClient(self.url, controller or Away(), lambda: snapshot)
        self.stack.push_async_callback(client.close)
        return client

    def topic(self, log: EmbeddedLog) -> str:
        return self.url.topic(log.topics.get("t").spec).topic


def numbered(sequence: int, *values: str, partition: int = 0) -> log_pb2.AppendRequest:
    request = message(*values, partition=partition)
    request.producer, request.sequence = "p", sequence
    return request


async def records(reader, count: int, partition: int = 0) -> list[Record]:
    """Reads the log as a tailer does, until it has at least ``count`` records."""
    found: list[Record] = []
    request = log_pb2.ReadRequest(
        topic="t", partition=partition, size_bytes_max=300, wait_ms=100, generation=-1
    )
    async with asyncio.timeout(WAIT_S_MAX):
        while len(found) < count:
            answer = await reader.read(request)
            found += records_of(answer)
            request.offset, request.generation = len(found), answer.generation or request.generation
    return found


async def text(reader, count: int, partition: int = 0) -> str:
    return "".join(one.value.decode() for one in await records(reader, count, partition))
