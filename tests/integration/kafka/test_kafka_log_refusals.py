"""The log in a Kafka that refuses some requests, and that soon forgets idle producers."""

import asyncio
import random
from collections.abc import Iterator
from dataclasses import replace

import pytest
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ConfigSource,
)
from kafka_broker import Broker
from kafka_cluster import KafkaCluster
from kafka_logs import Logs, numbered, text
from log_records import Record, appended
from log_scenario import append, bounds, create, message, refused
from waiting import eventually

from alder.errors import Reason
from alder.v1 import log_pb2
from alder_log.kafka.storage import KafkaStorage

EXPIRY_MS = 4_000
SETTINGS = {
    "delete.topic.enable": "false",
    "transactional.id.expiration.ms": str(EXPIRY_MS),
    "transaction.remove.expired.transaction.cleanup.interval.ms": "100",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}


@pytest.fixture(scope="module")
def strict(kafka: KafkaCluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaCluster]:
    """Requests ``kafka`` so that the tests are skipped where no broker can run."""
    broker = Broker(tmp_path_factory.mktemp("strict"), settings=SETTINGS)
    try:
        broker.start()
        yield KafkaCluster(broker.bootstrap, broker)
    finally:
        broker.kill()


@pytest.fixture
def logs(strict: KafkaCluster) -> Logs:
    return Logs(strict)


def own_settings(kafka: KafkaCluster, topic: str) -> dict[str, str]:
    (answer,) = kafka.admin.describe_configs([ConfigResource("topic", topic)]).values()
    own = ConfigSource.DYNAMIC_TOPIC_CONFIG.value
    return {name: one.value for name, one in answer.result().items() if one.source == own}


def deny(kafka: KafkaCluster, topic: str, operation: str) -> None:
    where = "TOPIC", topic, "LITERAL", "User:ANONYMOUS", "*"
    acls = [AclBinding(*where, operation, "DENY"), AclBinding(*where, "ALL", "ALLOW")]
    for answer in kafka.admin.create_acls(acls).values():
        answer.result()
    both = AclBindingFilter(*where, "ANY", "ANY")
    eventually(lambda: len(kafka.admin.describe_acls(both).result()) == 2, "the ACLs")


def noise(size_bytes: int, topic: str = "t") -> log_pb2.AppendRequest:
    record = Record(random.Random(1).randbytes(size_bytes))
    return log_pb2.AppendRequest(topic=topic, records=appended(record))


async def idle() -> None:
    """The client has no call that shows whether the transactional id has expired."""
    await asyncio.sleep(EXPIRY_MS / 1_000 + 2)


def test_a_message_that_is_too_large_fails_only_its_append(
    logs: Logs, strict: KafkaCluster
) -> None:
    async def scenario() -> None:
        log = await logs.writer()
        await create(log)
        await log.create_topic(log_pb2.CreateTopicRequest(topic="u", partitions=1))
        limit = ConfigEntry(
            "max.message.bytes", "9000", incremental_operation=AlterConfigOpType.SET
        )
        change = ConfigResource("topic", logs.topic(log), incremental_configs=[limit])
        strict.admin.incremental_alter_configs([change])[change].result()
        eventually(lambda: "9000" in own_settings(strict, change.name).values(), "the limit")
        # The payloads of all these calls share one group commit.
        *_, error, _, _ = await asyncio.gather(
            append(log, numbered(0, "a")),
            append(log, noise(20_000, "u")),
            refused(append(log, message("b"), noise(20_000), message("x")), Reason.LIMIT),
            append(log, numbered(1, "c")),
            append(log, noise(20_000, "u")),
        )
        assert "max.message.bytes" in error.message
        await refused(append(log, noise(20_000)), Reason.LIMIT)
        assert log.problems() == []
        assert await bounds(logs.reader(log)) == [(0, 3)]
        # No write is in progress, so a reader that is ahead has read another log.
        ahead = log_pb2.ReadRequest(topic="t", offset=4, generation=1)
        await refused(log.read(ahead), Reason.IDENTITY_CHANGED)
        log = await logs.writer()
        assert await append(log, numbered(1, "c", "d")) == {0: 4}
        assert await text(logs.reader(log), 4) == "abcd"
        assert log.topics.get("u").partitions[0].bounds.end == 2

    logs.run(scenario)


def test_a_topic_that_cannot_be_created_or_deleted_fails_only_that_call(logs: Logs) -> None:
    async def scenario() -> None:
        await create(await logs.writer())
        logs.url = replace(logs.url, replicas=3)
        log = await logs.writer()
        deleting = log.delete_topic(log_pb2.DeleteTopicRequest(topic="t"))
        assert "delete.topic.enable" in (await refused(deleting, Reason.UNSUPPORTED)).message
        assert await append(log, message("a")) == {0: 1}
        creating = log.create_topic(log_pb2.CreateTopicRequest(topic="u", partitions=1))
        assert "option replicas" in (await refused(creating, Reason.UNSUPPORTED)).message
        assert await append(log, message("b")) == {0: 2}
        assert list((await logs.writer()).topics.by_name) == ["t"]

    logs.run(scenario)


def test_a_missing_acl_stops_the_log_only_if_it_is_for_the_state_topic(
    logs: Logs, strict: KafkaCluster
) -> None:
    async def scenario() -> None:
        log = await logs.writer()
        await create(log)
        await log.create_topic(log_pb2.CreateTopicRequest(topic="u", partitions=1))
        deny(strict, logs.topic(log), "WRITE")
        await refused(append(log, message("a")), Reason.FORBIDDEN)
        assert await append(log, message("a", topic="u")) == {0: 1}
        deny(strict, logs.url.state.topic, "WRITE")
        await refused(append(log, message("b", topic="u")), Reason.UNAVAILABLE)
        assert len(log.problems()) == 2

    logs.run(scenario)


def test_a_refused_transaction_that_the_broker_never_began_does_not_stop_the_log(
    logs: Logs, strict: KafkaCluster
) -> None:
    async def scenario() -> None:
        log = await logs.writer()
        await create(log)
        # The producer now knows both topics, so it registers them in one request.
        assert await append(log, message("a")) == {0: 1}
        deny(strict, logs.topic(log), "WRITE")
        await refused(append(log, message("b")), Reason.FORBIDDEN)
        assert log.problems() == []

    logs.run(scenario)


def test_a_write_succeeds_after_the_transactional_id_has_expired(
    logs: Logs, monkeypatch: pytest.MonkeyPatch
) -> None:
    renewed, renew = [], KafkaStorage._replace_writer
    monkeypatch.setattr(
        KafkaStorage, "_replace_writer", lambda one: renewed.append(1) or renew(one)
    )

    async def scenario() -> None:
        log = await logs.writer()
        await idle()
        await create(log)
        await idle()
        assert await append(log, numbered(0, "a")) == {0: 1}
        assert await text(logs.reader(log), 1) == "a"
        assert len(renewed) >= 2

    logs.run(scenario)


def test_a_deposed_writer_overwrites_nothing_after_the_id_has_expired(logs: Logs) -> None:
    async def scenario() -> None:
        first = await logs.writer()
        await create(first)
        second = await logs.writer()
        await append(second, message("a"))
        await idle()
        logs._leader = first  # It has not noticed that it was deposed.
        await refused(append(first, message("x")), Reason.UNAVAILABLE)
        assert await text(logs.reader(second), 1) == "a"
        assert await bounds(logs.reader(second)) == [(0, 1)]

    logs.run(scenario)


def test_a_managed_service_gets_only_settings_that_it_accepts(
    logs: Logs, strict: KafkaCluster
) -> None:
    async def scenario() -> None:
        logs.url = replace(logs.url, managed=True)
        log = await logs.writer()
        await create(log)
        size = {"max.message.bytes": "8388608"}
        assert own_settings(strict, logs.url.state.topic) == size | {"cleanup.policy": "compact"}
        for_ever = {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
        assert own_settings(strict, logs.topic(log)) == size | for_ever
        await refused(append(log, noise(9 << 20)), Reason.LIMIT)
        assert await append(log, noise(7 << 20)) == {0: 1}

    logs.run(scenario)
