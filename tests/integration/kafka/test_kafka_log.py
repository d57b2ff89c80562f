"""The log stored in a real Kafka, with its writers and readers in this process."""

import asyncio
import random
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest
from confluent_kafka.admin import AclBinding, AclBindingFilter, ConfigResource
from kafka_broker import GUEST, Broker
from kafka_cluster import PASSWORD, KafkaCluster
from kafka_logs import Logs, numbered, records, text
from log_records import Record, appended, records_of
from log_scenario import append, bounds, create, message, read, read_all, refused
from waiting import WAIT_S_MAX, eventually

from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_log import EmbeddedLog, LogSettings
from alder_log.kafka.writer import Writer


@pytest.fixture
def logs(kafka: KafkaCluster) -> Logs:
    return Logs(kafka)


async def at(log, moment_us: int) -> list[int]:
    answer = await log.offsets(log_pb2.OffsetsRequest(topic="t", at_timestamp_us=moment_us))
    return [one.at_offset for one in answer.partitions]


async def retried(log: EmbeddedLog, *messages: log_pb2.AppendRequest) -> dict[int, int]:
    async with asyncio.timeout(WAIT_S_MAX):
        while True:
            try:
                return await append(log, *messages)
            except AlderError as error:
                if error.reason is not Reason.UNAVAILABLE:
                    raise
            await asyncio.sleep(0.05)


def test_the_kafka_log_behaves_like_the_log_on_disk(
    logs: Logs, kafka: KafkaCluster, tmp_path: Path
) -> None:
    chance = random.Random(1)
    kinds = [{}, {"key": b"k"}, {"types": '{"a":"date"}'}, {"original_size_bytes": 1 << 30}]

    async def scenario() -> None:
        model, log = EmbeddedLog(tmp_path / "log", logs.clock), await logs.writer()
        await model.start()
        logs.stack.push_async_callback(model.close)
        await create(model, 3)
        await create(log, 3)
        for step in range(30):
            count = chance.randint(1, 9)
            sent = [Record(chance.randbytes(step), **chance.choice(kinds)) for _ in range(count)]
            request = message(partition=chance.randrange(2))
            request.records = appended(*sent)
            logs.clock.now_us += chance.randint(-5, 20)
            assert await append(log, request) == await append(model, request)
            if step == 15:
                kafka.produce(logs.topic(log), [b"of another program"])
                log = await logs.writer()
        ends, expected = await bounds(model), await read_all(model)
        for reader in (await logs.writer(), logs.reader(log)):
            assert await bounds(reader) == ends
            for number, (_, end) in enumerate(ends):
                assert await records(reader, end, number) == await records(model, end, number)
            for offset in chance.sample(range(len(expected)), 5):
                answer = await read(reader, offset, size_bytes_max=1)
                assert (records_of(answer), answer.end_offset) == ([expected[offset]], ends[0][1])
            for moment_us in (0, *chance.sample(range(1_000_000, logs.clock.now_us), 5)):
                assert await at(reader, moment_us) == await at(model, moment_us)

    logs.run(scenario)


def test_a_deposed_writer_changes_nothing(logs: Logs) -> None:
    async def scenario() -> None:
        first = await logs.writer()
        await create(first)
        await append(first, numbered(0, "a", "b"))
        second, third = await logs.writer(), await logs.writer()
        error = await refused(append(first, numbered(2, "x")), Reason.UNAVAILABLE)
        assert "another controller writes now" in error.message
        await refused(
            second.delete_topic(log_pb2.DeleteTopicRequest(topic="t")), Reason.UNAVAILABLE
        )
        async with asyncio.timeout(WAIT_S_MAX):
            while "does not lead" not in error.message:
                await asyncio.sleep(0.05)
                error = await refused(append(first, numbered(2, "x")), Reason.UNAVAILABLE)
        assert await append(third, numbered(0, "a", "b", "c")) == {0: 3}
        assert await text(logs.reader(third), 3) == "abc"

    logs.run(scenario)


@pytest.mark.parametrize("first_name", ["t#private01", "other"])
def test_a_renamed_topic_keeps_its_records(logs: Logs, first_name: str) -> None:
    async def scenario() -> None:
        log = await logs.writer()
        await create(log)
        await append(log, message("old"))
        await log.create_topic(log_pb2.CreateTopicRequest(topic=first_name, partitions=1))
        await append(log, message("new", topic=first_name))
        await log.rename_topic(log.topics.get("t"), "before")
        await log.rename_topic(log.topics.get(first_name), "t")
        log = await logs.writer()
        assert await append(log, message("next")) == {0: 2}
        assert await append(log, message("next", topic="before")) == {0: 2}
        assert [one.value for one in await records(logs.reader(log), 2)] == [b"new", b"next"]

    logs.run(scenario)


def test_the_next_writer_compares_repeated_records(logs: Logs) -> None:
    async def scenario() -> None:
        log = await logs.writer()
        await create(log, 2)
        await append(log, numbered(0, "a", "b"), numbered(2, "c", partition=1))
        log = await logs.writer()
        await refused(append(log, numbered(0, "a", "x", "c", "d")), Reason.CONFLICT)
        assert await append(log, numbered(1, "b", "c", "d")) == {0: 3, 1: 1}

    logs.run(scenario)


@pytest.mark.parametrize("committed", [False, True])
def test_a_write_in_doubt_is_stored_once(
    logs: Logs, monkeypatch: pytest.MonkeyPatch, committed: bool
) -> None:
    def cut_off(writer: Writer, messages) -> None:
        monkeypatch.undo()
        writer._producer.begin_transaction()
        for topic, partition, key, value in messages:
            writer._producer.produce(topic, value, key, partition)
        assert writer._producer.flush(WAIT_S_MAX) == 0
        if committed:
            writer._producer.commit_transaction()
        raise AlderError(Reason.UNAVAILABLE, "cut off")

    async def scenario() -> None:
        log = await logs.writer()
        await create(log, 2)
        await append(log, numbered(0, "a"))
        sent = numbered(1, "b", "c"), numbered(3, "d", partition=1)
        monkeypatch.setattr(Writer, "commit", cut_off)
        logs._leader = None
        await refused(append(log, *sent), Reason.UNAVAILABLE)
        # A reader may already have these records. That must not look like a rollback of the log.
        ahead = log_pb2.ReadRequest(topic="t", offset=3, generation=1)
        await refused(log.read(ahead), Reason.UNAVAILABLE)
        await refused(bounds(log), Reason.UNAVAILABLE)
        log = await logs.writer()
        reader = logs.reader(log)
        assert await bounds(reader) == ([(0, 3), (0, 1)] if committed else [(0, 1), (0, 0)])
        assert await append(log, *sent, numbered(4, "e")) == {0: 4, 1: 1}
        assert (await text(reader, 4), await text(reader, 1, 1)) == ("abce", "d")

    logs.run(scenario)


def test_a_topic_is_created_and_deleted_with_its_collection(
    logs: Logs, kafka: KafkaCluster
) -> None:
    async def scenario() -> None:
        log = await logs.writer()
        first_id, name = await create(log), logs.topic(log)
        (answer,) = kafka.admin.describe_configs([ConfigResource("topic", name)]).values()
        assert answer.result()["retention.ms"].value == "-1"
        largest = Record(random.Random(1).randbytes(LogSettings().record_bytes_max))
        await append(log, log_pb2.AppendRequest(topic="t", records=appended(largest), producer="p"))
        assert (await records(logs.reader(log), 1))[0].value == largest.value
        await refused(append(log, message("x" * (len(largest.value) + 1))), Reason.LIMIT)
        await log.delete_topic(log_pb2.DeleteTopicRequest(topic="t"))
        eventually(lambda: name not in kafka.admin.list_topics().topics, "the end of the topic")
        log = await logs.writer()
        await refused(bounds(log), Reason.UNKNOWN_COLLECTION)
        await create(log)
        assert await append(log, numbered(0, "a")) == {0: 1}
        await refused(read(logs.reader(log, log), 0, topic_id=first_id), Reason.IDENTITY_CHANGED)

    logs.run(scenario)


def test_only_a_time_lookup_that_later_records_could_change_needs_the_writer(logs: Logs) -> None:
    async def scenario() -> None:
        now_us = logs.clock.now_us = time.time_ns() // 1_000
        log = await logs.writer()
        await create(log, 2)
        await append(log, message("a", "b"))
        logs.clock.now_us += 100
        assert await at(logs.reader(log, log), now_us + 50) == [2, 0]
        alone = logs.reader(log)
        assert await at(alone, now_us) == [1, 0]
        await refused(at(alone, now_us + 50), Reason.UNAVAILABLE)

    logs.run(scenario)


def test_records_removed_by_retention_are_reported(logs: Logs, kafka: KafkaCluster) -> None:
    async def scenario() -> None:
        log = await logs.writer()
        await create(log)
        await append(log, message("a", "b", "c"))
        await append(log, message("d"))
        for kafka_offset, begin in ((2, 3), (4, 4)):
            log = await logs.writer()
            kafka.delete_records(logs.topic(log), kafka_offset)
            reader = logs.reader(log, log)
            error = await refused(read(reader, begin - 1), Reason.OUT_OF_RANGE)
            assert error.metadata["begin_offset"] == str(begin)
            await refused(at(reader, 1_000_001), Reason.OUT_OF_RANGE)
            await log.truncate_expired()
            assert await bounds(reader) == [(begin, 4)]
        assert await append(log, message("e")) == {0: 5}
        answer = await read(logs.reader(log), 4, wait_ms=60_000)
        assert [one.value for one in records_of(answer)] == [b"e"]

    logs.run(scenario)


def test_a_lost_topic_resumes_after_a_gap(logs: Logs, kafka: KafkaCluster) -> None:
    async def scenario() -> None:
        log = await logs.writer()
        await create(log)
        await append(log, message("a", "b"))
        spec, name = log.topics.get("t").spec, logs.topic(log)
        kafka.delete(name)
        eventually(lambda: name not in kafka.admin.list_topics().topics, "the end of the topic")
        error = await refused(bounds(logs.reader(log)), Reason.UNAVAILABLE)
        assert "if the topic was deleted" in error.message
        log = await logs.writer()
        assert not log.has_topics
        await log.skip_to(spec, {0: 2})
        log = await logs.writer()
        reader = logs.reader(log, log)
        error = await refused(read(reader, 0), Reason.OUT_OF_RANGE)
        assert error.metadata == {"begin_offset": "2", "lost": "true"}
        assert await append(log, message("c")) == {0: 3}
        assert [one.value for one in records_of(await read(reader, 2, wait_ms=60_000))] == [b"c"]
        of_another_past = log_pb2.ReadRequest(topic="t", offset=3, size_bytes_max=99, generation=77)
        await refused(reader.read(of_another_past), Reason.IDENTITY_CHANGED)

    logs.run(scenario)


def test_the_log_resumes_after_a_broker_outage(logs: Logs, kafka_broker: Broker) -> None:
    async def scenario() -> None:
        await create(await logs.writer())
        logs.url, log = replace(logs.url, timeout_s=2), None
        while log is None:
            with suppress(AlderError):  # 2 s may be too short on a busy machine
                log = await logs.writer()
        await retried(log, numbered(0, "a"))
        kafka_broker.pause()
        try:
            calls = append(log, numbered(1, "b")), read(logs.reader(log), 0)
            await asyncio.gather(*(refused(call, Reason.UNAVAILABLE) for call in calls))
        finally:
            kafka_broker.resume()
        assert await retried(log, numbered(1, "b", "c")) == {0: 3}
        logs.url = replace(logs.url, timeout_s=60)
        assert await text(logs.reader(log), 3) == "abc"

    logs.run(scenario)


def test_the_acls_of_the_manual_are_enough(
    logs: Logs, kafka: KafkaCluster, kafka_broker: Broker, tmp_path: Path
) -> None:
    config = tmp_path / "kafka.toml"
    config.write_text(
        f'["{kafka_broker.login_bootstrap}"]\n"security.protocol" = "SASL_PLAINTEXT"\n'
        f'"sasl.mechanism" = "PLAIN"\n"sasl.username" = "{GUEST}"\n"sasl.password" = "{PASSWORD}"\n'
    )
    logs.url = replace(logs.url, brokers=kafka_broker.login_bootstrap, config_file=str(config))
    prefix, who = logs.url.prefix, (f"User:{GUEST}", "*")
    rights = [
        ("TOPIC", f"{prefix}.", "PREFIXED", one) for one in ("CREATE", "DELETE", "READ", "WRITE")
    ]
    rights += [("TRANSACTIONAL_ID", prefix, "LITERAL", "WRITE")]

    async def scenario() -> None:
        assert "needs ACLs" in (await refused(logs.writer(), Reason.UNAVAILABLE)).message
        acls = [AclBinding(*what, *who, right, "ALLOW") for *what, right in rights]
        for answer in kafka.admin.create_acls(acls).values():
            answer.result()
        last = AclBindingFilter(*rights[-1][:3], *who, "ANY", "ANY")
        eventually(lambda: kafka.admin.describe_acls(last).result(), "the ACLs")
        log = await logs.writer()
        await create(log)
        await append(log, message("a"))
        assert await text(logs.reader(log), 1) == "a"
        await log.delete_topic(log_pb2.DeleteTopicRequest(topic="t"))

    logs.run(scenario)
