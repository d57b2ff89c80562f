"""Writes the log to Kafka: creates and deletes topics, and commits transactions."""

import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final

from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import NewTopic

from alder.catalog.kafka_url import TopicUrl
from alder.common_errors import unavailable
from alder.errors import AlderError
from alder.kafka.brokers import Brokers, Property
from alder_log.kafka.messages import Outgoing
from alder_log.kafka.url import LogUrl

REPLICAS_DEFAULT: Final = 3
_PAUSE_S: Final = 0.05
_STATE_CONFIG: Final = {
    "cleanup.policy": "compact",
    # Compact often, because a new leader has to read all entries that are not compacted yet.
    "segment.ms": "600000",
    "delete.retention.ms": "600000",
    "min.compaction.lag.ms": "0",
}
_ADVICE: Final = {
    KafkaError._FENCED: "another controller writes now, or a write took too long",
    KafkaError.TOPIC_AUTHORIZATION_FAILED: (
        "the Kafka user needs ACLs on all topics with this prefix"
    ),
    KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED: (
        "the Kafka user needs an ACL that allows Write on the prefix as a transactional id"
    ),
}


class Writer:
    """The Kafka producer that writes the log. Use it on one thread; its methods are blocking.

    After an AlderError, discard the writer and create a new one.
    """

    def __init__(self, brokers: Brokers, url: LogUrl, message_bytes_max: int) -> None:
        self._brokers = brokers
        self._url = url
        self._message_bytes_max = message_bytes_max
        self._replicas = url.replicas
        owned: dict[str, Property] = {
            "transactional.id": url.prefix,
            "transaction.timeout.ms": url.timeout_s * 1_000,
            "acks": "all",
            "queue.buffering.max.messages": 0,  # no limit: a transaction may remove all producers
            "message.max.bytes": message_bytes_max,
            # An auto-created topic would get the brokers' default retention.
            "allow.auto.create.topics": False,
        }
        self._producer = brokers.producer(url.state, owned)

    def take_over(self) -> set[str]:
        """Fences all earlier writers. Returns the names of the topics that exist."""
        url = self._url
        with self._calling():
            listed = self._brokers.admin(url.state).list_topics(timeout=url.timeout_s)
            if (state := listed.topics.get(url.state.topic)) and state.partitions:
                # Don't count the live brokers here: one may be down just now.
                self._replicas = self._replicas or len(state.partitions[0].replicas)
            else:
                self._replicas = self._replicas or min(len(listed.brokers), REPLICAS_DEFAULT)
                self.create(url.state, 1, _STATE_CONFIG)
            self._producer.init_transactions(url.timeout_s)
            return set(self._producer.list_topics(timeout=url.timeout_s).topics)

    def commit(self, messages: Iterable[Outgoing]) -> None:
        """Writes the messages atomically. After an error, the outcome is unknown."""
        with self._calling():
            self._producer.begin_transaction()
            for topic, partition, key, value in messages:
                self._producer.produce(topic, value, key, partition)
            self._producer.commit_transaction(self._url.timeout_s)

    def create(self, topic: TopicUrl, partitions: int, config: Mapping[str, str]) -> None:
        """Creates a topic unless it exists, and waits until its partitions have leaders."""
        durable = {
            "min.insync.replicas": str(self._replicas // 2 + 1),
            "unclean.leader.election.enable": "false",
            "max.message.bytes": str(self._message_bytes_max),
        }
        if self._replicas == 1:
            durable["flush.messages"] = "1"
        wanted = NewTopic(topic.topic, partitions, self._replicas, config={**config, **durable})
        with self._calling(KafkaError.TOPIC_ALREADY_EXISTS):
            admin = self._brokers.admin(topic)
            admin.create_topics([wanted], request_timeout=self._url.timeout_s)[topic.topic].result()
        deadline_s = time.monotonic() + self._url.timeout_s
        while True:
            try:
                self._brokers.end_offsets(topic, self._brokers.topic(topic).partitions)
                return
            except AlderError:
                if time.monotonic() > deadline_s:
                    raise
            time.sleep(_PAUSE_S)

    def delete(self, topic: TopicUrl) -> None:
        """Deletes a topic, if it exists."""
        with self._calling(KafkaError.UNKNOWN_TOPIC_OR_PART):
            admin, name = self._brokers.admin(topic), topic.topic
            admin.delete_topics([name], request_timeout=self._url.timeout_s)[name].result()

    def close(self) -> None:
        """Discards the Kafka producer.

        The producer's own ``close`` is not called, because it would wait for brokers that are down.
        """
        self._producer.purge(blocking=False)
        del self._producer

    @contextmanager
    def _calling(self, harmless: int | None = None) -> Iterator[None]:
        try:
            yield
        except KafkaException as failure:
            error: KafkaError = failure.args[0]
            if error.code() != harmless:
                why = _ADVICE.get(error.code(), error.str())
                why = self._brokers.with_connection_error(self._url.state, why)
                raise unavailable(f"the log at {self._url} can't be written: {why}") from None
