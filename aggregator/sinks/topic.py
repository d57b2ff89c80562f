"""A Kafka topic as a sink's target. A batch is one transaction.

The transaction also commits an offset of a consumer group, whose metadata is the mark. A new
producer aborts the open transaction of an earlier one, and keeps that from committing any other.
"""

import asyncio
import base64
import threading
import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from functools import cache
from itertools import chain, repeat
from typing import Final

import orjson
import pyarrow as pa
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from aggregator.execution.queries import Queries
from aggregator.sinks.target import BATCH, CHANGE, RESET, Changes, as_json, without
from alder.catalog.kafka_url import TopicUrl
from alder.common_errors import invalid, unavailable
from alder.errors import AlderError
from alder.v1.alert_pb2 import AlertDefinition, SinkMark
from alder_common.kafka.brokers import Brokers
from alder_common.tasks.daemon_threads import DaemonThreads

_TIMEOUT_S: Final = 10.0
_TRANSACTION_S: Final = 300
_QUEUE_BYTES: Final = 16 << 20
_AT_ONCE: Final = 10_000
_HEADER: Final = ("alder-sink", b"")
"""Only the keys of such records are deleted when a result is replaced."""
_ANY_PARTITION: Final = -1
_THREADS: Final = DaemonThreads(256, "alder-sink")
"""Nothing waits for these, because the library can outstay its timeouts when a broker fails."""
_Record = tuple[bytes | None, bytes | None, int]
"""A key, a value and a partition."""


@cache
def _brokers(config_file: str | None) -> Brokers:
    return Brokers(config_file, _TIMEOUT_S)


class TopicTarget:
    """Implements :class:`aggregator.sinks.target.Target`."""

    def __init__(self, queries: Queries, definition: AlertDefinition, logins: str | None) -> None:
        self._queries, self._key, self._brokers = queries, definition.key, _brokers(logins)
        self._url = TopicUrl.parse(definition.sink.target)
        self._name = f"alder-sink-{self._url.topic}"
        self._closed = threading.Event()

    async def open(self) -> SinkMark | None:
        """Fences earlier producers, and then reads the mark. Brokers forget it if it stays idle."""
        return await self._call(self._open, 6 * _TIMEOUT_S)

    async def write(self, changes: Changes, mark: SinkMark) -> None:
        """With a key, sends rows and tombstones. Without one, sends a log of changes."""
        records: Iterable[_Record]
        if self._key:
            keys, gone = changes.keys, changes.gone
            if changes.replaces:
                gone = without(await self._call(self._stored_keys), keys)
            values = await as_json(self._queries, changes.added)
            records = chain(
                zip(_bytes(gone), repeat(None), repeat(_ANY_PARTITION)),
                zip(_bytes(keys), _bytes(values), repeat(_ANY_PARTITION)),
            )
        else:
            # With several partitions, a consumer could not tell which rows precede a reset.
            rows = changes.as_log(mark.sequence)[int(changes.replaces) :]
            reset = [orjson.dumps({CHANGE: RESET, BATCH: mark.sequence})] * changes.replaces
            values = await as_json(self._queries, rows)
            records = zip(repeat(None), chain(reset, _bytes(values)), repeat(0))
        await self._call(lambda: self._produce(records))
        await self._call(lambda: self._commit(mark), 3 * _TIMEOUT_S)

    def close(self) -> None:
        """Makes a write abort its transaction."""
        self._closed.set()

    async def _call[T](self, work: Callable[[], T], limit_s: float | None = None) -> T:
        def translated() -> T:
            try:
                return work()
            except KafkaException as error:
                raise self._brokers.failure(self._url, error.args[0], "Write") from error

        try:
            return await asyncio.wait_for(asyncio.wrap_future(_THREADS.submit(translated)), limit_s)
        except TimeoutError:
            raise unavailable(f"the brokers of {self._url.topic} don't respond") from None
        except AlderError as error:
            message = error.message.replace("can't be read", "can't be written")
            raise AlderError(error.reason, message) from error

    def _open(self) -> SinkMark | None:
        brokers, url = self._brokers, self._url
        brokers.topic(url)
        if brokers.is_compacted(url) != bool(self._key):
            raise invalid(
                f"the topic {url.topic} must have cleanup.policy=compact if, and only if, its "
                "sink has a KEY"
            )
        self._producer: Producer = brokers.producer(
            url,
            {
                "transactional.id": self._name,
                "transaction.timeout.ms": _TRANSACTION_S * 1_000,
                "partitioner": "murmur2_random",  # As in Java's clients.
            },
        )
        self._producer.init_transactions(3 * _TIMEOUT_S)
        with closing(brokers.consumer(url, 0, group=self._name)) as consumer:
            self._group = consumer.consumer_group_metadata()
            [stored] = consumer.committed([TopicPartition(url.topic, 0)], _TIMEOUT_S)
        if stored.error:
            raise KafkaException(stored.error)
        if not stored.metadata:
            return None
        return SinkMark.FromString(zlib.decompress(base64.b85decode(stored.metadata)))

    def _produce(self, records: Iterable[_Record]) -> None:
        """After an error, the transaction stays open until the next producer aborts it."""
        producer, topic = self._producer, self._url.topic
        producer.begin_transaction()
        for key, value, partition in records:
            if self._closed.is_set():
                producer.abort_transaction(_TIMEOUT_S)
                raise unavailable("the sink was stopped")
            try:
                producer.produce(topic, value, key, partition, headers=[_HEADER])
            except BufferError:
                self._flush()
                producer.produce(topic, value, key, partition, headers=[_HEADER])
        self._flush()

    def _flush(self) -> None:
        while waiting := len(self._producer):
            if self._producer.flush(_TIMEOUT_S) >= waiting:
                raise unavailable(f"the brokers of {self._url.topic} don't respond")

    def _commit(self, mark: SinkMark) -> None:
        text = base64.b85encode(zlib.compress(mark.SerializeToString())).decode()
        offset = TopicPartition(self._url.topic, 0, 0, text)
        try:
            self._producer.send_offsets_to_transaction([offset], self._group, _TIMEOUT_S)
            self._producer.commit_transaction(_TIMEOUT_S)
        except KafkaException as error:
            if error.args[0].txn_requires_abort():
                self._producer.abort_transaction(_TIMEOUT_S)
            raise

    def _stored_keys(self) -> pa.Array:
        """The keys whose last committed record is a row from a sink."""
        brokers, url, keys = self._brokers, self._url, set[bytes]()
        unread = set(brokers.topic(url).partitions)
        firsts = brokers.first_offsets(url, tuple(unread))
        with closing(brokers.consumer(url, _QUEUE_BYTES, fetch_wait_ms=20)) as consumer:
            consumer.assign([TopicPartition(url.topic, *first) for first in firsts.items()])
            while unread:
                self._read_keys(consumer, keys, unread)
        return pa.array(keys, pa.large_string())

    def _read_keys(self, consumer: Consumer, keys: set[bytes], unread: set[int]) -> None:
        messages = consumer.consume(_AT_ONCE, 0) or consumer.consume(1, 3 * _TIMEOUT_S)
        if not messages or self._closed.is_set():
            raise unavailable(f"the keys in the topic {self._url.topic} can't be listed now")
        for message in messages:
            if (error := message.error()) and error.code() != KafkaError._PARTITION_EOF:
                raise KafkaException(error)
            if error:
                unread.discard(message.partition() or 0)
            elif (key := message.key()) is not None:
                is_own = _HEADER[0] in dict(message.headers() or ())
                (keys.add if is_own and message.value() is not None else keys.discard)(key)


def _bytes(texts: pa.Array) -> Iterator[bytes]:
    for begin in range(0, len(texts), _AT_ONCE):
        yield from texts[begin : begin + _AT_ONCE].cast(pa.large_binary()).to_pylist()
