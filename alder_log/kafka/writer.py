"""Writes the log to Kafka: creates and deletes topics, and commits transactions."""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Final

from confluent_kafka import KafkaError, KafkaException, Message
from confluent_kafka.admin import NewPartitions, NewTopic

from alder.catalog.kafka_url import TopicUrl
from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder_common.kafka.brokers import Brokers, Property
from alder_log.kafka.messages import Outgoing
from alder_log.kafka.url import LogUrl
from alder_log.place import Refusal

REPLICAS_DEFAULT: Final = 3
_PAUSE_S: Final = 0.05
_STATE_CONFIG: Final = {
    "cleanup.policy": "compact",
    # Compact often, because a new leader has to read all entries that are not compacted yet.
    "segment.ms": "600000",
    "delete.retention.ms": "600000",
    "min.compaction.lag.ms": "0",
}
_MANAGED_SETTINGS: Final = (
    "cleanup.policy",
    "max.message.bytes",
    "retention.bytes",
    "retention.ms",
)
_MANAGED_MESSAGE_BYTES_MAX: Final = 8 << 20
"""The topic settings and the message size that Amazon MSK Serverless accepts."""
_TOO_LARGE: Final = (
    Reason.LIMIT,
    "send smaller records in smaller appends, or raise max.message.bytes of the collection's topic",
)
_BAD_SETTINGS: Final = (
    Reason.UNSUPPORTED,
    "for a managed service, add the option managed=true to the setting log, and check its option "
    "replicas",
)
_REFUSALS: Final = {
    KafkaError.MSG_SIZE_TOO_LARGE: _TOO_LARGE,
    KafkaError.RECORD_LIST_TOO_LARGE: _TOO_LARGE,
    KafkaError.POLICY_VIOLATION: _BAD_SETTINGS,
    KafkaError.INVALID_CONFIG: _BAD_SETTINGS,
    KafkaError.INVALID_REPLICATION_FACTOR: (
        Reason.UNSUPPORTED,
        "start the brokers that are down, or change the option replicas of the setting log",
    ),
    KafkaError.INVALID_PARTITIONS: (Reason.LIMIT, "use fewer log partitions"),
    KafkaError.TOPIC_EXCEPTION: (Reason.INVALID_ARGUMENT, "use another name for the collection"),
    KafkaError.INVALID_RECORD: (Reason.UNSUPPORTED, "undo changes to the settings of the topic"),
    KafkaError.INVALID_TIMESTAMP: (Reason.UNSUPPORTED, "check the clock of the controller"),
    KafkaError.TOPIC_DELETION_DISABLED: (
        Reason.UNSUPPORTED,
        "set delete.topic.enable=true on the brokers",
    ),
    KafkaError.TOPIC_AUTHORIZATION_FAILED: (
        Reason.FORBIDDEN,
        "the Kafka user needs ACLs on all topics with this prefix",
    ),
}
"""The errors that concern one request and its topic, each with its reason and advice."""
_ADVICE: Final = {
    KafkaError._FENCED: "another controller writes now, or a write took too long",
    KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED: (
        "the Kafka user needs an ACL that allows Write on the prefix as a transactional id"
    ),
}


class IdExpired(AlderError):
    """The brokers have forgotten the producer, by default after seven days without a write."""


class Writer:
    """The Kafka producer that writes the log. Use it on one thread; its methods are blocking.

    After a failed commit, discard the writer and create a new one. Aborting is not enough: a batch
    that a broker has refused leaves a gap in the producer's sequence numbers.
    """

    def __init__(self, brokers: Brokers, url: LogUrl, message_bytes_max: int) -> None:
        self.state_end = 0
        """The offset in the state topic after the last message that was committed."""
        self._brokers = brokers
        self._url = url
        if url.managed:
            message_bytes_max = min(message_bytes_max, _MANAGED_MESSAGE_BYTES_MAX)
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
                try:
                    self.create(url.state, 1, _STATE_CONFIG)
                except Refusal as error:
                    raise unavailable(error.message) from None
            # Without a connection, the next call would sleep for half a second before it retries.
            self._producer.list_topics(url.state.topic, url.timeout_s)
            self._producer.init_transactions(url.timeout_s)
            return set(self._producer.list_topics(timeout=url.timeout_s).topics)

    def commit(self, messages: Sequence[Outgoing]) -> None:
        """Writes the messages atomically. The last one must be for the state topic.

        After a Refusal or IdExpired nothing was written. After other errors that is unknown.
        """
        delivered: list[Message] = []
        with self._calling("store the records"):
            self._producer.begin_transaction()
            for topic, partition, key, value in messages[:-1]:
                self._producer.produce(topic, value, key, partition)
            for topic, partition, key, value in messages[-1:]:
                self._producer.produce(
                    topic, value, key, partition, on_delivery=lambda _, one: delivered.append(one)
                )
            self._producer.commit_transaction(self._url.timeout_s)
        for one in delivered:
            self.state_end = (one.offset() or 0) + 1

    def create(self, topic: TopicUrl, partitions: int, config: Mapping[str, str]) -> None:
        """Creates a topic unless it exists, and waits until its partitions have leaders."""
        durable = {
            "min.insync.replicas": str(self._replicas // 2 + 1),
            "unclean.leader.election.enable": "false",
            "max.message.bytes": str(self._message_bytes_max),
        }
        if self._replicas == 1:
            durable["flush.messages"] = "1"
        settings = {**config, **durable}
        if self._url.managed:
            settings = {name: one for name, one in settings.items() if name in _MANAGED_SETTINGS}
        wanted = NewTopic(topic.topic, partitions, self._replicas, config=settings)
        with self._calling(f"create the topic {topic.topic}", KafkaError.TOPIC_ALREADY_EXISTS):
            admin = self._brokers.admin(topic)
            admin.create_topics([wanted], request_timeout=self._url.timeout_s)[topic.topic].result()
        self._await_leaders(topic, partitions)

    def add_partitions(self, topic: TopicUrl, partitions: int) -> None:
        """Gives a topic at least so many partitions, and waits until they have leaders."""
        if len(self._brokers.topic(topic).partitions) < partitions:
            wanted, timeout_s = NewPartitions(topic.topic, partitions), self._url.timeout_s
            with self._calling(f"add partitions to the topic {topic.topic}"):
                admin = self._brokers.admin(topic)
                admin.create_partitions([wanted], request_timeout=timeout_s)[topic.topic].result()
        self._await_leaders(topic, partitions)
        # The producer refuses a partition that its metadata lacks.
        with self._calling(f"look up the topic {topic.topic}"):
            self._producer.list_topics(topic.topic, self._url.timeout_s)

    def _await_leaders(self, topic: TopicUrl, partitions: int) -> None:
        deadline_s = time.monotonic() + self._url.timeout_s
        while True:
            try:
                found = self._brokers.topic(topic).partitions
                if len(found) < partitions:
                    raise unavailable(f"the brokers don't list all partitions of {topic.topic} yet")
                self._brokers.end_offsets(topic, found)
                return
            except AlderError:
                if time.monotonic() > deadline_s:
                    raise
            time.sleep(_PAUSE_S)

    def delete(self, topic: TopicUrl) -> None:
        """Deletes a topic, if it exists."""
        with self._calling(f"delete the topic {topic.topic}", KafkaError.UNKNOWN_TOPIC_OR_PART):
            admin, name = self._brokers.admin(topic), topic.topic
            admin.delete_topics([name], request_timeout=self._url.timeout_s)[name].result()

    def abort(self) -> None:
        """Ends the transaction that was refused, so that the next writer need not wait for it."""
        # If the broker has refused all partitions, it has begun no transaction. librdkafka ends
        # one anyway (its issue 4849).
        with self._calling(harmless=KafkaError.INVALID_TXN_STATE):
            self._producer.abort_transaction(self._url.timeout_s)

    def close(self) -> None:
        """Discards the Kafka producer.

        The producer's own ``close`` is not called, because it would wait for brokers that are down.
        """
        self._producer.purge(blocking=False)
        del self._producer

    @contextmanager
    def _calling(self, request: str = "", harmless: int | None = None) -> Iterator[None]:
        """Converts Kafka's errors. Only a call that names its ``request`` can raise a Refusal."""
        try:
            yield
        except KafkaException as failure:
            error: KafkaError = failure.args[0]
            code = error.code()
            if code == harmless:
                return
            if request and code in _REFUSALS:
                reason, advice = _REFUSALS[code]
                message = f"Kafka at {self._url} refuses to {request} ({error.str()}); {advice}"
                raise Refusal(reason, message) from None
            why = _ADVICE.get(code, error.str())
            why = self._brokers.with_connection_error(self._url.state, why)
            kind = IdExpired if code == KafkaError.INVALID_PRODUCER_ID_MAPPING else AlderError
            raise kind(
                Reason.UNAVAILABLE, f"the log at {self._url} can't be written: {why}"
            ) from None
