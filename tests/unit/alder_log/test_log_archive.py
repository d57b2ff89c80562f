"""A log whose records move to object storage reads like one that keeps them on the disk."""

import random
from contextlib import asynccontextmanager, closing
from itertools import count

import numpy as np
import pytest
from event_loops import on_a_loop
from log_scenario import message, stream

from alder.conversion import arrow_ipc
from alder.conversion.log_records import TIMESTAMP
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder.v1.storage_pb2 import LogObject
from alder_common.backup.pruning import Pruner
from alder_common.backup.store import BackupStore
from alder_common.records.erasures import ERASED
from alder_log import EmbeddedLog
from alder_log.archive import log_objects
from alder_log.archive.archiver import Archiver
from alder_log.archive.reader import ArchiveReader
from alder_log.offline.salvage import salvage


@asynccontextmanager
async def opened(path, clock):
    async def is_owner():
        pass

    with closing(ArchiveReader(BackupStore(str(path / "store")))) as reader:
        log = EmbeddedLog(path / "log", clock.__next__, archive=reader)
        await log.start()
        try:
            await log.create_topic(log_pb2.CreateTopicRequest(topic="t", partitions=1))
            yield log, log.topics.by_name["t"], Archiver(log, reader, "a", is_owner)
        finally:
            await log.close()


async def read(log, offset, size_bytes=1 << 20):
    request = log_pb2.ReadRequest(topic="t", offset=offset, size_bytes_max=size_bytes)
    table = arrow_ipc.from_bytes((await log.reads.read(request)).records)
    return list(zip(table["value"].to_pylist(), table[TIMESTAMP.name].to_pylist(), strict=True))


async def move(archiver, topic):
    await archiver.save(topic)
    topic.partitions[0].read_until = topic.partitions[0].bounds.end
    for _ in range(2):
        await archiver.tidy(topic)


@pytest.mark.parametrize("seed", range(3))
@on_a_loop
async def test_reads_and_searches_do_not_depend_on_where_records_are(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(log_objects, "_PAGE_BYTES", 1_500)
    monkeypatch.setattr(log_objects, "_MERGED_MIN", 5)
    chance, clock, model, begin = random.Random(seed), count(10**15, 1_000), [], 0
    for _ in range(3):
        async with opened(tmp_path, clock) as (log, topic, archiver):
            (partition,) = topic.partitions
            assert partition.bounds == (begin, len(model))
            for _ in range(25):
                for _ in range(chance.randint(1, 3)):
                    values = [chance.randbytes(9).hex() for _ in range(chance.randint(1, 20))]
                    await log.append(stream(message(*values)))
                    model += await read(log, len(model))
                await chance.choice([move, move, Archiver.save, Archiver.tidy])(archiver, topic)
                offset = chance.randrange(begin, len(model))
                if chance.random() < 0.1:
                    await log.eraser.erase(str(topic.spec.topic_id), at := {0: np.array([offset])})
                    await archiver.erase(topic, at)
                    model[offset] = ERASED, model[offset][1]
                if chance.random() < 0.05:
                    await log.starts.advance(partition, offset, 0, lambda: True)
                    begin = partition.bounds.begin
                    assert begin <= offset
                Pruner(log.archive.store).delete_all_unused(lambda _: None)
                found = await read(log, offset, chance.choice([1, 300, 1 << 20]))
                assert found == model[offset : offset + len(found)] != []
                assert (await log.reads.find_time(partition, model[offset][1])).offset == offset + 1
            assert partition.local_begin
            assert len(partition.objects) < 15
            while (offset := begin) < len(model) and (found := await read(log, offset)):
                assert found == model[offset : offset + len(found)]
                begin = offset + len(found)
            begin = partition.bounds.begin
        salvage(tmp_path / "log", tmp_path / "new", [], lambda found: None)
        (tmp_path / "log").rename(tmp_path / f"old{len(model)}")
        (tmp_path / "new").rename(tmp_path / "log")


@on_a_loop
async def test_a_damaged_object_gives_the_right_records_or_an_error(tmp_path):
    chance = random.Random(1)
    async with opened(tmp_path, count(10**15, 1_000)) as (log, topic, archiver):
        await log.append(stream(message(*map(str, range(50)))))
        expected = await read(log, 1)
        await move(archiver, topic)
        (path,) = (tmp_path / "store/log").iterdir()
        intact, failures = path.read_bytes(), 0
        for _ in range(300):
            data = bytearray(intact)
            data[at := chance.randrange(len(data))] ^= 1 << chance.randrange(8)
            path.write_bytes(chance.choice([data, data, data[:at]]))
            log.archive._windows.clear()
            try:
                assert await read(log, 1) == expected
            except AlderError as error:
                failures += error.reason in (Reason.UNAVAILABLE, Reason.UNSUPPORTED) or -1_000
        assert failures > 250
        assert not topic.damage


@pytest.mark.parametrize("size_bytes", [1_000, 300_000, 5_000_000, 40_000_000])
def test_merges_leave_few_objects_and_copy_each_byte_a_few_times(size_bytes):
    objects, copied, rounds = [], 0, 3_000
    for number in range(rounds):
        objects.append(LogObject(begin=number, end=number + 1, size_bytes=size_bytes))
        if small := log_objects.to_merge(objects):
            copied += (total := sum(one.size_bytes for one in small))
            objects[-len(small) :] = [
                LogObject(begin=small[0].begin, end=number + 1, size_bytes=total)
            ]
    assert len(objects) <= 40 + rounds * size_bytes / log_objects.OBJECT_BYTES
    assert copied <= 5 * rounds * size_bytes
