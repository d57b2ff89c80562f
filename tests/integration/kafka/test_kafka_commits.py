"""A commit is one transaction of a log in Kafka."""

from dataclasses import replace

from kafka_cluster import KafkaCluster
from kafka_logs import Logs
from log_scenario import bounds, create, message, read_all, refused, stream

from alder.errors import Reason
from alder.v1 import log_pb2
from alder_log.commits import keys
from alder_log.commits.index import CommitList


def commit(log, *messages):
    for request in messages:
        request.commit.last = request is messages[-1]
    return log.append(stream(*messages))


def test_a_reader_names_a_catalog_that_knows_of_the_commit(kafka: KafkaCluster) -> None:
    logs = Logs(kafka)

    async def scenario() -> None:
        log = await logs.writer()
        await create(log, 1)
        await commit(log, message("a", "b"))
        log.topics.get("t").commits_revision = 7
        request = log_pb2.ReadRequest(topic="t", size_bytes_max=300, wait_ms=100)
        assert (await logs.reader(log, has_commits=True).read(request)).commits_revision == 1
        assert (await logs.reader(log, log).read(request)).commits_revision == 7
        await refused(logs.reader(log).read(request), Reason.UNAVAILABLE)

    logs.run(scenario)


def test_the_next_controller_knows_the_commits(kafka: KafkaCluster, monkeypatch) -> None:
    logs, large = Logs(kafka), "x" * (3 << 20)

    async def scenario() -> None:
        log = await logs.writer()
        topic_id = await create(log, 2)
        other = await log.create_topic(log_pb2.CreateTopicRequest(topic="u", partitions=1))
        await commit(log, *[message(large)] * 3, message("a", topic="u"), message("b", partition=1))
        too_large = [message(large) for _ in range(2)]
        log._parts = replace(log._parts, settings=replace(log.settings, kafka_commit_bytes_max=1))
        assert (await refused(commit(log, *too_large), Reason.LIMIT)).metadata["stored"] == "no"
        log = await logs.writer()
        assert await bounds(log) == [(0, 3), (0, 1)]
        assert [record.value for record in await read_all(log)] == [large.encode()] * 3
        request = log_pb2.RoundCutRequest()
        request.topics.add(topic="t", topic_id=topic_id, offsets=[3, 1])
        request.topics.add(topic="u", topic_id=other.topic_id, offsets=[0])
        assert [list(cut.offsets) for cut in (await log.round_cut(request)).topics] == [[0, 0], [0]]
        monkeypatch.setattr(keys, "IN_KAFKA_MAX", 2)
        for _ in range(5):
            await commit(log, message("1", "2"))
        key = log.topics.get("t").spec.key
        kept = await log.on_reader(
            lambda store: CommitList(store, key).between(0, keys.NEVER_US, 9)
        )
        assert [entry.after[0] for entry in kept] == [9, 11, 13]
        # The first commit has left that list, but its blocks say when it ended.
        inside_us = (await read_all(log))[2].timestamp_us
        for source in (log, logs.reader(log)):
            for time_us, offsets in ((inside_us, [0, 0]), (inside_us + 2, [3, 1])):
                found = await source.offsets(
                    log_pb2.OffsetsRequest(topic="t", at_timestamp_us=time_us)
                )
                assert [entry.at_offset for entry in found.partitions] == offsets

    logs.run(scenario)
