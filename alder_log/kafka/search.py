"""Finds blocks in a Kafka partition by log offset (not Kafka offset) or by timestamp."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from confluent_kafka import Consumer, KafkaError, Message, TopicPartition

from alder.catalog.kafka_url import TopicUrl
from alder.errors import AlderError, Reason
from alder_common.kafka.brokers import Brokers, unreadable
from alder_log.block import Block, FoundTime
from alder_log.kafka.messages import Fetched, KafkaPartition

FETCH_WAIT_MS: Final = 5
"""How long brokers may hold back the response to a fetch request that finds no data.

The wait is short, because a consumer can neither seek nor detect the end of a partition while its
fetch is pending.
"""
_SETTLE_PAUSE_S: Final = 0.005
_IDLE_CONSUMERS_MAX: Final = 4


class Search:
    """Finds the log's blocks in Kafka partitions by binary search. Thread-safe.

    Methods are blocking, and raise AlderError(UNAVAILABLE, CORRUPT).
    """

    def __init__(self, brokers: Brokers) -> None:
        self._brokers = brokers
        self._idle: list[Consumer] = []

    def close(self) -> None:
        """Closes the connections. Call it only when no search is running."""
        while self._idle:
            self._idle.pop().close()

    def last(
        self, partition: KafkaPartition, fits: Callable[[Block], bool] = lambda _: True
    ) -> Fetched | None:
        """Finds the last block for which ``fits`` returns True; None if there is no such block.

        This is a binary search: if ``fits`` is true for a block, it must be true for all earlier
        blocks.
        """
        # Offset requests can't distinguish a missing topic from one without leaders.
        self._brokers.topic(partition.url)
        low, high = self._begin(partition), self.stable_offset(partition)
        # The last offset is the marker that ends a transaction.
        high -= 1
        best, step = None, 1
        while low < high:
            # Most searches are for recent blocks, so the first steps stay near the end.
            middle = max(high - step, (low + high) // 2)
            step *= 4
            found = self._next(partition, middle)
            if found is not None and found.kafka_offset < high and fits(found.block):
                best, low = found, found.kafka_offset + 1
            else:
                high = middle
        return best

    def begin_offset(self, partition: KafkaPartition, end: int) -> int:
        """Returns the oldest log offset that Kafka still retains, but at most ``end``."""
        if not (begin := self._begin(partition)):
            return 0
        settle(self._brokers, partition.url, partition.number)
        first = self._next(partition, begin)
        return end if first is None else min(first.block.first_offset, end)

    def newest(self, partition: KafkaPartition) -> Block:
        """Returns the newest block of the partition, or an empty block if nothing was written.

        Raises AlderError(OUT_OF_RANGE) if Kafka's retention has removed all blocks.
        """
        last = self.last(partition)
        if last is None and self._begin(partition):
            message = f"the retention of the topic {partition.url.topic} has removed all records"
            raise AlderError(Reason.OUT_OF_RANGE, message)
        return Block(0, 0, 0, b"") if last is None else last.block

    def find_time(self, partition: KafkaPartition, moment_us: int) -> FoundTime:
        """Finds the first record that is newer than ``moment_us``, or else the end.

        Raises AlderError(OUT_OF_RANGE) if the records around that time were removed or lost.
        """
        settle(self._brokers, partition.url, partition.number)
        last = self.last(partition, lambda block: block.first_timestamp_us <= moment_us)
        if last is not None and last.block.end_timestamp_us > moment_us + 1:
            offset = last.block.first_offset + moment_us + 1 - last.block.first_timestamp_us
            return FoundTime(offset, last.block)
        end = 0 if last is None else last.block.end_offset
        after = self._begin(partition) if last is None else last.kafka_offset + 1
        following = self._next(partition, after)
        if (last is None and after) or (following and following.block.first_offset != end):
            raise AlderError(
                Reason.OUT_OF_RANGE,
                f"the log of {partition.topic.name} no longer has the records of the requested "
                "time; use a later time",
            )
        return FoundTime(end, last.block if last else None)

    def stable_offset(self, partition: KafkaPartition) -> int:
        """Returns Kafka's last stable offset: all transactions before this offset have ended."""
        return self._brokers.stable_offsets(partition.url, (partition.number,))[partition.number]

    def _begin(self, partition: KafkaPartition) -> int:
        return self._brokers.first_offsets(partition.url, (partition.number,))[partition.number]

    def _next(self, partition: KafkaPartition, kafka_offset: int) -> Fetched | None:
        with self._consumer(partition.url) as consumer:
            consumer.assign([TopicPartition(partition.url.topic, partition.number, kafka_offset)])
            messages = until_end(self._brokers, partition.url, consumer)
            return next(filter(None, (fetched(partition, one) for one in messages)), None)

    @contextmanager
    def _consumer(self, url: TopicUrl) -> Iterator[Consumer]:
        try:
            consumer = self._idle.pop()
        except IndexError:
            consumer = self._brokers.consumer(url, 0, FETCH_WAIT_MS)
        is_kept = False
        try:
            yield consumer
            is_kept = len(self._idle) < _IDLE_CONSUMERS_MAX
        finally:
            if is_kept:
                consumer.unassign()
                self._idle.append(consumer)
            else:
                consumer.close()


def settle(brokers: Brokers, url: TopicUrl, number: int) -> None:
    """Waits until consumers can read all transactions that were committed to a partition.

    Kafka acknowledges a commit slightly before it makes the messages readable.
    """
    end = brokers.end_offsets(url, (number,))[number]
    deadline_s, pause_s = time.monotonic() + brokers.timeout_s, _SETTLE_PAUSE_S
    while brokers.stable_offsets(url, (number,))[number] < end:
        if time.monotonic() > deadline_s:
            raise unreadable(
                url, "a Kafka transaction has been neither committed nor aborted yet; try again"
            )
        time.sleep(pause_s)
        pause_s += _SETTLE_PAUSE_S


def until_end(brokers: Brokers, url: TopicUrl, consumer: Consumer) -> Iterator[Message]:
    """Yields a consumer's messages up to the partition's end. Raises AlderError(UNAVAILABLE)."""
    while (message := next_message(brokers, url, consumer, brokers.timeout_s)) is not None:
        if message.error() is not None:
            return
        yield message
    raise brokers.failure(url, KafkaError(KafkaError._TIMED_OUT))


def next_message(
    brokers: Brokers, url: TopicUrl, consumer: Consumer, wait_s: float
) -> Message | None:
    """Returns the next message, or None on timeout. Raises AlderError(UNAVAILABLE).

    At the current end of the partition, returns a message whose ``error()`` is Kafka's
    end-of-partition event.
    """
    while messages := consumer.consume(1, wait_s):
        error = messages[0].error()
        if error is None or error.code() == KafkaError._PARTITION_EOF:
            return messages[0]
        # librdkafka looks up its consumer group although it never joins one.
        if error.code() != KafkaError.GROUP_AUTHORIZATION_FAILED:
            raise brokers.failure(url, error)
    return None


def fetched(partition: KafkaPartition, message: Message) -> Fetched | None:
    """Decodes the block in a Kafka message. Returns None if Alder did not write the message."""
    return partition.decode(message.offset() or 0, message.key() or b"", message.value() or b"")
