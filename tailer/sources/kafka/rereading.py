"""Reads earlier records of a partition again, for a record that depends on them."""

from collections.abc import Iterator, Sequence
from typing import Final

import numpy as np
from confluent_kafka import Consumer, Message

from alder.catalog.kafka_url import TopicUrl
from alder_common.kafka.brokers import unreadable
from tailer.sources.kafka.clients import KafkaClients
from tailer.sources.kafka.records import before_error, offsets_of

_RECORDS_AT_ONCE: Final = 1_000


def records_before(
    clients: KafkaClients, url: TopicUrl, consumer: Consumer, end: int
) -> Iterator[Sequence[Message]]:
    """Yields the records from the consumer's position to the offset ``end``.

    The partition must have a record at or after ``end``, because that record ends the reading.
    Raises AlderError(UNAVAILABLE) and KafkaException.
    """
    while messages := consumer.consume(1, clients.settings.timeout_s):
        records, trouble = before_error(messages + consumer.consume(_RECORDS_AT_ONCE, 0))
        if trouble is not None:
            raise clients.failure(url, trouble)
        count = int(np.searchsorted(offsets_of(records), end))
        yield records[:count]
        if count < len(records):
            return
    raise unreadable(url, "no broker responded in time; check that the brokers are reachable")
