"""The connections of a node to Kafka: one consumer per partition, one admin client per cluster.

Each partition has its own consumer, and so its own queue: a slow leaf delays only its partition.
When the queue is full, fetching pauses and nothing is dropped. Consumers are assigned partitions
and never join a group or commit an offset, because the leaves store each partition's offset
atomically with the rows (invariant I2).
"""

import asyncio
import logging
import threading
from collections import defaultdict
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Final

from confluent_kafka import (
    Consumer,
    IsolationLevel,
    KafkaError,
    KafkaException,
    Producer,
    TopicCollection,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, ConfigResource, OffsetSpec

from alder.catalog.kafka_url import TopicUrl
from alder.common_errors import invalid, unavailable
from alder.errors import AlderError, Reason
from alder_common.kafka.client_errors import LastConnectionError
from alder_common.kafka.client_lifetime import destroy_when_unused
from alder_common.kafka.logins import Login, login_of
from alder_common.kafka.msk_iam import with_iam_login
from alder_common.kafka.shared_call import SharedCall

logger = logging.getLogger(__name__)
FETCH_BYTES_MIN: Final = 64 << 10
Property = str | int | float | bool
_CALLS_MAX: Final = 128
_NEVER_MS: Final = 86_400_000
_LOG_LEVEL: Final = 2
"""Makes librdkafka log only critical errors. Connection errors are reported by the failed calls."""


class TopicMissing(AlderError):
    """The brokers reported that the topic does not exist."""


@dataclass(frozen=True, slots=True)
class Topic:
    """A topic as the brokers describe it now."""

    topic_id: str
    partitions: tuple[int, ...]


class Brokers:
    """Creates Kafka clients and fetches topic metadata. Thread-safe.

    Metadata requests block, and raise AlderError(UNAVAILABLE) if the brokers don't respond.
    """

    def __init__(self, config_file: str | None, timeout_s: float) -> None:
        """``config_file`` has the credentials; ``timeout_s`` limits each metadata request."""
        self.timeout_s = timeout_s
        self._config_file = config_file
        self._admins: dict[str, AdminClient] = {}
        self._last_errors: defaultdict[str, LastConnectionError] = defaultdict(LastConnectionError)
        self._lock = threading.Lock()
        self._descriptions: dict[tuple[str, str], SharedCall[Topic]] = {}
        self._threads = ThreadPoolExecutor(_CALLS_MAX, "kafka-admin")

    async def in_thread[T, *Arguments](
        self, ask: Callable[[*Arguments], T], *arguments: *Arguments
    ) -> T:
        """Runs a blocking Kafka call on a dedicated pool, so that an outage blocks no
        other work.
        """
        return await asyncio.get_running_loop().run_in_executor(self._threads, ask, *arguments)

    def consumer(
        self, url: TopicUrl, queue_bytes_max: int, fetch_wait_ms: int = 0, group: str = ""
    ) -> Consumer:
        """Creates an unassigned consumer that prefetches about ``queue_bytes_max`` bytes.

        ``fetch_wait_ms`` overrides how long a broker waits for new records before it returns an
        empty response. Raises AlderError(INVALID_ARGUMENT) for invalid connection settings.
        """
        fetch_bytes = max(queue_bytes_max // 2, FETCH_BYTES_MIN)
        owned: dict[str, Property] = {
            "enable.auto.commit": False,
            "enable.auto.offset.store": False,
            "auto.offset.reset": "error",
            "isolation.level": "read_committed",
            "enable.partition.eof": True,
            "check.crcs": True,
            "max.poll.interval.ms": _NEVER_MS,
            "queued.max.messages.kbytes": max(queue_bytes_max >> 10, 1),
            "fetch.message.max.bytes": fetch_bytes,
            # The default lets a full queue run empty before the next fetch.
            "fetch.queue.backoff.ms": 5,
        }
        login = login_of(self._config_file, url.brokers)
        properties = _properties(url, login, owned)
        # The library needs the name of a group, and aborts the process if that is empty.
        properties["group.id"] = group or properties.get("group.id") or "alder"
        if fetch_wait_ms:
            properties["fetch.wait.max.ms"] = fetch_wait_ms
        return self._client(Consumer, url, login, properties)

    def producer(self, url: TopicUrl, owned: Mapping[str, Property]) -> Producer:
        """Creates a producer.

        Raises AlderError(INVALID_ARGUMENT) for invalid connection settings.
        """
        login = login_of(self._config_file, url.brokers)
        return self._client(Producer, url, login, _properties(url, login, owned))

    def topic(self, url: TopicUrl) -> Topic:
        """Fetches the topic's current metadata. Raises TopicMissing if it does not exist."""
        shared = self._descriptions.setdefault((url.brokers, url.topic), SharedCall())
        return shared.result(lambda: self._described(url))

    def _described(self, url: TopicUrl) -> Topic:
        asked = TopicCollection([url.topic])
        try:
            admin = self.admin(url)
            answers = admin.describe_topics(asked, request_timeout=self.timeout_s)
            described = answers[url.topic].result()
            self._last_errors[url.brokers].clear()
        except KafkaException as error:
            raise self.failure(url, error.args[0]) from error
        return Topic(
            str(described.topic_id), tuple(sorted(entry.id for entry in described.partitions))
        )

    def matching_topics(self, url: TopicUrl) -> list[str]:
        """Returns the topics that match the URL's pattern and are visible to the client.

        The result is sorted.
        """
        try:
            listed = self.admin(url).list_topics(timeout=self.timeout_s)
        except KafkaException as error:
            raise self.failure(url, error.args[0]) from error
        self._last_errors[url.brokers].clear()
        return sorted(filter(url.matches, listed.topics))

    def offsets_at(
        self, url: TopicUrl, partitions: tuple[int, ...], time_ms: int
    ) -> dict[int, int]:
        """For each partition, the first offset at or after ``time_ms``, or else the end offset."""
        # Fetch the end offsets first, or a record written between the two calls would be skipped.
        ends = self.stable_offsets(url, partitions)
        found = self._offsets(url, partitions, OffsetSpec.for_timestamp(time_ms))
        return ends | {number: offset for number, offset in found.items() if offset >= 0}

    def first_offsets(self, url: TopicUrl, partitions: tuple[int, ...]) -> dict[int, int]:
        """The first offset that each partition still has."""
        return self._offsets(url, partitions, OffsetSpec.earliest())

    def end_offsets(self, url: TopicUrl, partitions: tuple[int, ...]) -> dict[int, int]:
        """The offset after the last record of each partition (its high watermark)."""
        return self._offsets(url, partitions, OffsetSpec.latest(), IsolationLevel.READ_UNCOMMITTED)

    def stable_offsets(self, url: TopicUrl, partitions: tuple[int, ...]) -> dict[int, int]:
        """Returns the last stable offset of each partition.

        That is the start of the first open transaction, or the end offset if no transaction is
        open.
        """
        return self._offsets(url, partitions, OffsetSpec.latest())

    def _offsets(
        self,
        url: TopicUrl,
        partitions: tuple[int, ...],
        spec: OffsetSpec,
        level: IsolationLevel = IsolationLevel.READ_COMMITTED,
    ) -> dict[int, int]:
        try:
            admin = self.admin(url)
            answers = admin.list_offsets(
                {TopicPartition(url.topic, number): spec for number in partitions},
                isolation_level=level,
                request_timeout=self.timeout_s,
            )
            return {entry.partition: answer.result().offset for entry, answer in answers.items()}
        except KafkaException as error:
            raise self.failure(url, error.args[0]) from error

    def is_compacted(self, url: TopicUrl) -> bool:
        """Whether the topic is compacted: brokers keep only the newest records of each key."""
        resource = ConfigResource(ConfigResource.Type.TOPIC, url.topic)
        try:
            admin = self.admin(url)
            (answer,) = admin.describe_configs([resource], request_timeout=self.timeout_s).values()
            return "compact" in str(answer.result()["cleanup.policy"].value)
        except KafkaException as error:
            raise self.failure(url, error.args[0], "DescribeConfigs") from error

    def failure(self, url: TopicUrl, error: KafkaError, right: str = "Read") -> AlderError:
        """Converts a Kafka error to an AlderError.

        ``right`` is the Kafka ACL operation that the failed call needs; an authorization error
        names it.
        """
        match error.code():
            case KafkaError.UNKNOWN_TOPIC_OR_PART:
                why = "the brokers have no such topic; check its name, or create it"
                return TopicMissing(Reason.UNAVAILABLE, unreadable(url, why).message)
            case KafkaError.TOPIC_AUTHORIZATION_FAILED:
                return unreadable(
                    url, f"the Kafka user needs an ACL that allows {right} on this topic"
                )
            case KafkaError._TIMED_OUT | KafkaError._TRANSPORT | KafkaError._TIMED_OUT_QUEUE:
                why = self.with_connection_error(url, "no broker answers")
                # A client never reconnects after a recovering cluster has sent it an empty list of
                # brokers (librdkafka issue 5301), so the next call gets a new one.
                self._forget_admin(url)
                return unreadable(url, why)
        return unreadable(url, self.with_connection_error(url, error.str()))

    def with_connection_error(self, url: TopicUrl, why: str) -> str:
        """Adds the last connection error to the description of a failure, and redacts secrets."""
        last_error = self._last_errors[url.brokers]
        with self._lock:
            admin = self._admins.get(url.brokers)
        if admin is not None:
            admin.poll(0)
        if last_error.depends_on_settings:
            # Forget the client, so that the next one is made with the newest settings.
            self._forget_admin(url)
        login = login_of(self._config_file, url.brokers)
        return login.without_secrets(last_error.appended_to(why))

    def admin(self, url: TopicUrl) -> AdminClient:
        """The cached admin client for the URL's brokers.

        Keep a reference to the client while you wait for a result: another thread may replace it.
        """
        with self._lock:
            known = self._admins.get(url.brokers)
            if known is None:
                login = login_of(self._config_file, url.brokers)
                known = self._client(AdminClient, url, login, _properties(url, login, {}))
                self._admins[url.brokers] = known
        return known

    def _forget_admin(self, url: TopicUrl) -> None:
        with self._lock:
            self._admins.pop(url.brokers, None)

    def _client[T](
        self, kind: Callable[..., T], url: TopicUrl, login: Login, properties: dict[str, Property]
    ) -> T:
        settings = with_iam_login(properties, url.brokers)
        try:
            client = kind(settings, logger=logger, error_cb=self._last_errors[url.brokers].record)
        except KafkaException as error:
            raise _refused(url, login, error) from error
        # Destroying a producer waits for brokers that are down, which no event loop may do.
        if "oauth_cb" in settings or "transactional.id" in settings:
            destroy_when_unused(client)
        return client


def unreadable(url: TopicUrl, why: str) -> AlderError:
    """The error for a topic that can't be read at this moment."""
    return unavailable(f"the topic {url.topic} at {url.brokers} can't be read: {why}")


def _properties(url: TopicUrl, login: Login, owned: Mapping[str, Property]) -> dict[str, Property]:
    """Builds the librdkafka configuration of a client.

    It combines Alder's defaults, the operator's settings (``login``), and the properties that Alder
    must control (``owned``). Raises AlderError(INVALID_ARGUMENT) if the operator's settings include
    a property in ``owned``.
    """
    base: dict[str, Property] = {
        "bootstrap.servers": url.brokers,
        "client.id": "alder",
        "log_level": _LOG_LEVEL,
        "reconnect.backoff.max.ms": 1_000,
    }
    decided = owned.keys() & login.properties.keys()
    if decided:
        raise invalid(
            f"the property {min(decided)} of the brokers {url.brokers} is managed by Alder; "
            "remove the property from the settings"
        )
    return {**base, **login.properties, **owned}


def _refused(url: TopicUrl, login: Login, error: KafkaException) -> AlderError:
    why = login.without_secrets(str(error.args[0].str()))
    return invalid(
        f"can't create a client for the brokers {url.brokers} with these settings: {why}"
    )
