"""Fills in the missing timestamp of a Kafka record from the nearest earlier record.

Otherwise the record's time would be in 1970, and a collection's retention would drop the record.
The time must not depend on where reading began (invariant I1), so the earlier record is fetched
from the topic if needed.
"""

from collections.abc import Sequence
from contextlib import closing
from typing import Final

import numpy as np
from confluent_kafka import Consumer, TopicPartition

from alder.catalog.kafka_url import TopicUrl
from alder.catalog.sources import SkippedRange
from tailer.sources.kafka.clients import KafkaClients
from tailer.sources.kafka.records import times_of
from tailer.sources.kafka.rereading import records_before
from tailer.sources.model import TimesUs

_WINDOW: Final = 1_000
"""The number of offsets in the first step of the backward search for a timestamp.

Each further step reads twice as many.
"""
_QUEUE_BYTES: Final = 1 << 20


def filled(times_us: TimesUs, before_us: int) -> TimesUs:
    """Replaces each missing (negative) timestamp by the nearest earlier valid one.

    ``before_us`` is used where the array has no earlier valid timestamp.
    """
    times = np.concatenate([[before_us], times_us])
    places = np.maximum.accumulate(np.where(times >= 0, np.arange(len(times)), 0))
    found: TimesUs = times[places[1:]]
    return found


def time_before(
    clients: KafkaClients,
    url: TopicUrl,
    partition: int,
    offset: int,
    skipped: Sequence[SkippedRange] = (),
) -> int | None:
    """Returns the last timestamp before ``offset``, ignoring the records in ``skipped``.

    The result is in microseconds, or None if there is no such record. Raises
    AlderError(UNAVAILABLE) and KafkaException.
    """
    first = clients.offsets_at(url, (partition,), 0)[partition]
    end, window = offset, _WINDOW
    while end > first:
        begin = max(first, end - window)
        with closing(clients.consumer(url, _QUEUE_BYTES)) as consumer:
            consumer.assign([TopicPartition(url.topic, partition, begin)])
            found = _last_time(clients, url, consumer, end, skipped)
        if found is not None:
            return found
        end, window = begin, 2 * window
    return None


def _last_time(
    clients: KafkaClients,
    url: TopicUrl,
    consumer: Consumer,
    end: int,
    skipped: Sequence[SkippedRange],
) -> int | None:
    """Returns the timestamp of the last record before offset ``end`` that has a timestamp."""
    found = None
    for records in records_before(clients, url, consumer, end):
        times = times_of(records, skipped)
        if len(known := times[times >= 0]):
            found = int(known[-1])
    return found
