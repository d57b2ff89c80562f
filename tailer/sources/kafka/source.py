"""Reads one partition of a Kafka topic as a source, using the topic's own offsets.

A batch ends at the consumer's position, not at its last record. So a batch also covers offsets that
have no record (control records, aborted transactions, compacted records), even at the end of the
partition.

Invariant: all batches come from the topic that the collection began to read, and from the same
history of its log. The topic's id is checked after each read, to detect a topic that was deleted
and created again. Each seek sends the leader epoch of the position, so that the brokers reject the
seek if the log was truncated meanwhile. If records are lost, reading stops. With
``kafka.lost_records = "quarantine"``, a loss to retention becomes one quarantined record instead.
"""

import asyncio
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Final

import numpy as np
from confluent_kafka import Consumer, KafkaError, KafkaException, Message, TopicPartition

from alder.catalog.kafka_url import TopicUrl
from alder.catalog.model import Collection
from alder.catalog.sources import SourcePartition
from alder.errors import AlderError, Reason
from alder_common.cluster.log_reach import seek_past_gap
from alder_common.kafka.brokers import unreadable
from tailer.decode.key_forms import converts_record_keys
from tailer.sources.kafka.clients import KafkaClients
from tailer.sources.kafka.future_times import FutureTimes
from tailer.sources.kafka.key_changes import KeyChanges
from tailer.sources.kafka.lost_offsets import Expired, judged
from tailer.sources.kafka.missing_times import filled, time_before
from tailer.sources.kafka.plain_values import ConnectKeys
from tailer.sources.kafka.records import (
    before_error,
    binary_array,
    columns_of,
    keys_of,
    offsets_of,
    times_of,
    values_of,
)
from tailer.sources.kafka.values import decode_values
from tailer.sources.model import (
    PartitionSource,
    Quarantined,
    RawBatch,
    ReadLimits,
    TimesUs,
    empty_batch,
    loss,
)

_UNKNOWN: Final = -1


class KafkaSource(PartitionSource):
    """Reads one Kafka partition. All reads run in sequence on a dedicated thread."""

    finite = False

    def __init__(
        self,
        clients: KafkaClients,
        url: TopicUrl,
        topic_id: str,
        partition: SourcePartition,
        limits: ReadLimits,
        queue_bytes_max: int,
        added_us: int = 0,
        collection: Collection | None = None,
    ) -> None:
        """``added_us`` is when the source was added to its collection; 0 if that is unknown."""
        self._clients = clients
        self._url = url
        self._topic_id = topic_id
        self._partition = partition.partition
        self._begin_offset = partition.begin_offset
        self._limits = limits
        self._queue_bytes_max = queue_bytes_max
        self._thread = ThreadPoolExecutor(1, f"kafka-{url.topic}-{partition.partition}")
        self._format, self._key_format = clients.formats(url, collection)
        self._connect_keys, self._key_changes = None, None
        if collection and collection.keyed:
            if converts_record_keys(collection, url):
                self._connect_keys = ConnectKeys()
            if collection.builds_on_earlier and not collection.settings.merge:
                formats = self._format, self._key_format
                self._key_changes = KeyChanges(clients, url, self._partition, collection, formats)
        self._added_us = added_us
        self._last_time_us: int | None = None
        """The time of the last record that this consumer returned."""
        self._future_times = (
            FutureTimes(partition, collection)
            if collection and collection.settings.retain_us
            else None
        )
        self._consumer: Consumer | None = None
        # Where the last batch ended, and whether the consumer can continue from there.
        self._end, self._leader_epoch = _UNKNOWN, _UNKNOWN
        self._can_continue = False
        self._was_served = False
        """True once the brokers have returned a record or an end of partition to this consumer."""

    async def read(self, offset: int, wait_ms: int, leader_epoch: int = -1) -> RawBatch:
        """Returns the records from ``offset`` on. Waits up to ``wait_ms`` if there are none."""
        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(self._thread, self._read, offset, wait_ms, leader_epoch)

    def close(self) -> None:
        """Returns at once; the connection is closed by its own thread."""
        self._thread.submit(self._close)
        self._thread.shutdown(wait=False)

    def _read(self, offset: int, wait_ms: int, leader_epoch: int) -> RawBatch:
        if offset < self._begin_offset:
            return replace(empty_batch(offset), end=self._begin_offset)
        try:
            return self._fetched(offset, wait_ms, leader_epoch)
        except KafkaException as error:
            raise self._clients.failure(self._url, error.args[0]) from error
        finally:
            if not self._can_continue:
                self._close()

    def _fetched(self, offset: int, wait_ms: int, leader_epoch: int) -> RawBatch:
        consumer = self._consumer_at(offset, leader_epoch)
        self._can_continue = False
        # Wait for one record only: if more are asked for, the call waits until it has all of them.
        messages = consumer.consume(1, wait_ms / 1_000)
        if messages:
            messages += consumer.consume(self._limits.rows_max - 1, 0)
        self._check_topic()
        records, trouble = before_error(messages)
        if trouble is not None and not records:
            return self._explained(consumer, offset, trouble)
        self._was_served |= any(one.offset() is not None for one in messages)
        end, epoch = offset, self._leader_epoch
        consumed = len(records)
        if records and self._future_times is not None:
            records = self._future_times.before_jump(records)
        is_whole = trouble is None and len(records) == consumed
        if is_whole:
            (position,) = consumer.position([self._place()])
            if position.offset > offset:
                end, epoch = position.offset, _epoch(position.leader_epoch)
        else:
            # End the batch before the obstacle, so that the next read meets it again.
            end = int(offsets_of(records[-1:])[0]) + 1
            epoch = _epoch(records[-1].leader_epoch())
        batch = self._batch(consumer, offset, records)
        self._end, self._leader_epoch, self._can_continue = end, epoch, is_whole
        return replace(batch, end=end, leader_epoch=epoch)

    def _consumer_at(self, offset: int, leader_epoch: int) -> Consumer:
        """Returns a consumer positioned at ``offset``.

        Each seek creates a new consumer, because the client library reliably checks only a
        consumer's first position against the leader epoch. After a position was rejected, assigning
        it to the same consumer again may skip the check.
        """
        if self._consumer is not None and self._can_continue and self._end == offset:
            return self._consumer
        if leader_epoch == _UNKNOWN and self._end == offset:
            leader_epoch = self._leader_epoch
        self._close()
        # Check first: while the brokers are down, every consumer would keep reconnecting.
        self._check_topic()
        self._was_served, self._last_time_us = False, None
        self._consumer = self._clients.consumer(self._url, self._queue_bytes_max)
        place = TopicPartition(self._url.topic, self._partition, offset, leader_epoch=leader_epoch)
        self._consumer.assign([place])
        self._end, self._leader_epoch = offset, leader_epoch
        return self._consumer

    def _place(self) -> TopicPartition:
        return TopicPartition(self._url.topic, self._partition)

    def _check_topic(self) -> None:
        topic = self._clients.topic(self._url)
        if topic.topic_id != self._topic_id:
            raise AlderError(
                Reason.IDENTITY_CHANGED,
                f"the topic {self._url.topic} at {self._url.brokers} was deleted and created "
                "again; to read the new topic, remove the source with `alder source NAME remove "
                "SOURCE` and add it again",
            )
        if self._partition not in topic.partitions:
            raise unreadable(
                self._url,
                f"the brokers list {len(topic.partitions)} partitions, without partition "
                f"{self._partition}; reading resumes when the brokers list it again",
            )

    def _batch(self, consumer: Consumer, offset: int, records: Sequence[Message]) -> RawBatch:
        _, high = consumer.get_watermark_offsets(self._place(), cached=True)
        batch = empty_batch(offset, source_end=max(high, -1) if self._was_served else -1)
        if not records:
            return batch
        values, keys = values_of(records), keys_of(records)
        texts = decode_values(self._format, values)
        reasons = texts.reasons
        if keys is not None and self._key_format is not None:
            keys, of_keys = self._key_format.texts(keys)
            reasons = of_keys | reasons
        elif keys is not None and self._connect_keys is not None:
            keys = self._connect_keys.convert(keys)
        whole = replace(
            batch,
            records=binary_array(texts.texts),
            offsets=offsets_of(records),
            log_times_us=self._times(records),
            keys=keys,
            columns=columns_of(records, keys),
            schemas=texts.schemas,
            types=texts.types,
        )
        if self._key_changes is not None:
            whole = self._key_changes.complete(whole, records)
        return self._without_refused(whole, values, reasons) if reasons else whole

    def _times(self, records: Sequence[Message]) -> TimesUs:
        times = times_of(records)
        if times.min() < 0:
            before_us = self._last_time_us
            if before_us is None and times[0] < 0:
                offset = int(offsets_of(records[:1])[0])
                before_us = time_before(self._clients, self._url, self._partition, offset)
            times = filled(times, self._added_us if before_us is None else before_us)
        self._last_time_us = int(times[-1])
        return times

    def _without_refused(
        self, batch: RawBatch, values: Sequence[bytes], reasons: Mapping[int, str]
    ) -> RawBatch:
        prefix = self._limits.prefix_bytes_max
        refused = tuple(
            Quarantined(int(batch.offsets[at]), why, values[at][:prefix], len(values[at]))
            for at, why in reasons.items()
        )
        good = np.ones(len(values), dtype=bool)
        good[list(reasons)] = False
        return replace(batch.where(good), quarantined=refused)

    def _explained(self, consumer: Consumer, offset: int, trouble: KafkaError) -> RawBatch:
        """Raises the error that explains a failed read.

        If records were lost to retention and the settings allow it, returns the loss as one
        quarantined record instead.
        """
        if trouble.code() != KafkaError._AUTO_OFFSET_RESET:
            raise self._clients.failure(self._url, trouble)
        timeout_s = self._clients.settings.timeout_s
        begin, end = consumer.get_watermark_offsets(self._place(), timeout_s, cached=False)
        what = f"partition {self._partition} of the topic {self._url.topic}"
        lost = judged(offset, begin, end)
        if not isinstance(lost, Expired):
            raise AlderError(
                Reason.OUT_OF_RANGE,
                f"{what} was truncated: it no longer has some records before offset {offset} "
                f"that Alder has already read ({trouble.str()}). The collection has records "
                "that the topic has lost; to give them up, remove the source with `alder source "
                "NAME remove SOURCE` and add it again",
            )
        reason = (
            f"offsets {offset} to {lost.begin - 1} of {what} were removed by its retention before "
            "they were read"
        )
        if self._clients.settings.lost_records == "quarantine":
            return loss(offset, lost.begin, reason)
        raise AlderError(
            Reason.OUT_OF_RANGE,
            f"{reason}; {seek_past_gap('NAME', 'SOURCE')}, or set "
            "kafka.lost_records to quarantine and restart the tailers; a longer retention "
            "on the topic prevents such losses",
        )

    def _close(self) -> None:
        if self._consumer is not None:
            self._consumer.close()
            self._consumer = None


def _epoch(told: int | None) -> int:
    return _UNKNOWN if told is None or told < 0 else told
