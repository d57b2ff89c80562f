"""A log that is moved from the disk to Kafka keeps its offsets, gaps and producers."""

from contextlib import closing

import pytest
from kafka_logs import Logs, numbered
from log_records import records_of
from log_scenario import append, bounds, create, message, read, refused

from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_log import EmbeddedLog, LogSettings
from alder_log.kafka.storage import KafkaPlace
from alder_log.offline.to_kafka import copy_to_kafka
from alder_log.storage import LogStorage


def move(path, logs, spec):
    with (
        closing(LogStorage(path)) as source,
        closing(KafkaPlace(logs.url, LogSettings(), lambda: True).open()) as target,
    ):
        copy_to_kafka(source, target, [spec], lambda *_: None)


async def contents(log, offsets):
    answers = [await read(log, offset, size_bytes_max=1) for offset in offsets]
    described = await log.offsets(log_pb2.OffsetsRequest(topic="t"))
    return [(records_of(one), one.generation) for one in answers], [
        (one.begin_offset, one.end_offset, one.expired_offset, [*one.lost])
        for one in described.partitions
    ]


def test_a_trimmed_log_with_a_gap_is_the_same_in_kafka(kafka, tmp_path):
    logs, kept = Logs(kafka), (2, 3, 9, 10)

    async def scenario():
        disk = EmbeddedLog(tmp_path / "log", logs.clock)
        await disk.start()
        await create(disk, 2)
        topic = disk.topics.get("t")
        for value in "abcd":
            await append(disk, message(value))
        await disk.starts.advance(topic.partitions[0], 3, 2, lambda: True)
        await disk.skip_to(topic.spec, {0: 9})
        assert await append(disk, numbered(0, "e", "f")) == {0: 11}
        expected = await contents(disk, kept)
        await disk.close()

        move(tmp_path / "log", logs, topic.spec)
        with pytest.raises(AlderError, match="choose an unused prefix"):
            move(tmp_path / "log", logs, topic.spec)
        log = await logs.writer()
        assert await contents(log, kept) == expected
        assert expected[1][0][:3] == (2, 11, 2)
        for gone in (1, 5):
            await refused(read(log, gone), Reason.OUT_OF_RANGE)
        await append(log, numbered(0, "e", "f"))
        assert await bounds(log) == [(2, 11), (0, 0)]
        await log.grow(log.topics.get("t"), 3)
        assert await append(log, message("g", partition=2)) == {2: 1}
        assert await bounds(await logs.writer()) == [(2, 11), (0, 0), (0, 1)]

    logs.run(scenario)
