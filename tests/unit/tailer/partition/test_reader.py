"""What a reader prepares when it is sent back to an earlier offset."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pyarrow as pa
import pytest

from alder.catalog.model import Shard
from alder_common.catalog.slots import SLOTS
from tailer.decode import JsonDecoder
from tailer.partition.reader import TICK_S_MAX, PartitionReader, tick_s
from tailer.rows.row_builder import RowBuilder, RowSpec
from tailer.settings import TailerSettings
from tailer.sources.model import PartitionSource, Range, RawBatch

SHARDS = (Shard(0, 0, SLOTS, "leaf"),)
RECORDS = [b'{"a":1}', b'{"a":2,"b":null}', b'{"c":1}']


class Records:
    """A source that gives one record at a time."""

    finite = False

    async def read(self, offset: int, wait_ms: int, leader_epoch: int = -1) -> RawBatch:
        times = np.asarray([offset])
        return RawBatch(
            offset, offset + 1, pa.array([RECORDS[offset]], pa.binary()), times, times, None
        )


def reader_of(source: PartitionSource, executor: ThreadPoolExecutor) -> PartitionReader:
    def make() -> RowBuilder:
        return RowBuilder(RowSpec("log", 0), TailerSettings(), JsonDecoder(known_paths=["a"]))

    return PartitionReader(source, make, executor, lambda: 0, asyncio.Semaphore(1))


def test_new_fields_are_reported_again_to_a_replica_that_lost_them() -> None:
    async def told(offsets: list[int]) -> list[list[str]]:
        with ThreadPoolExecutor(1) as executor:
            reader = reader_of(Records(), executor)
            ranges = [await reader.next(offset, lambda: SHARDS) for offset in offsets]
        return [[one.path for one in prepared.fields] for prepared in ranges]

    found = asyncio.run(told([0, 1, 2, 1, 2]))
    assert found == [["a"], ["b"], ["c"], ["a", "b"], ["c"]]


class Stream:
    """A source that receives records one at a time, and returns all that it has."""

    finite = False
    end = 0

    async def read(self, offset: int, wait_ms: int, leader_epoch: int = -1) -> RawBatch:
        self.end = max(self.end, offset + 1)
        offsets = np.arange(offset, self.end)
        records = pa.array([RECORDS[0]] * len(offsets), pa.binary())
        return RawBatch(offset, self.end, records, offsets, offsets, source_end=self.end)


def test_the_read_interval_is_long_only_after_several_appends_in_one_read() -> None:
    one, several = np.asarray([7, 8, 9]), np.asarray([7, 8, 900])
    assert tick_s(one, 0.001) == tick_s(one[:0], 0.001) < TICK_S_MAX
    assert tick_s(several, 0.001) == tick_s(one, 1.0) == TICK_S_MAX


def test_only_a_busy_stream_of_small_appends_gets_larger_pushes() -> None:
    small, large = np.arange(20) * 1_000, np.concatenate([np.arange(200), np.arange(900, 1_100)])
    assert tick_s(small, 0.001) == TICK_S_MAX < tick_s(small, 0.003) < tick_s(small, 1.0) < 0.1
    assert tick_s(large, 1.0) == tick_s(small[:3], 1.0) == TICK_S_MAX


def test_records_are_batched_between_reads_at_the_end_of_a_partition(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    stream = Stream()
    # On a slow machine preparing alone would take the whole tick.
    monkeypatch.setattr("tailer.partition.reader.tick_s", lambda *_: 3600.0)

    async def sleep(seconds: float) -> None:
        stream.end += 40 * (seconds > 0)

    async def ranges() -> list[Range]:
        with ThreadPoolExecutor(1) as executor:
            reader = reader_of(stream, executor)
            return [(await reader.next(offset, lambda: SHARDS)).range for offset in (0, 1, 41)]

    monkeypatch.setattr("tailer.partition.reader.asyncio.sleep", sleep)
    assert asyncio.run(ranges()) == [Range(0, 1), Range(1, 41), Range(41, 81)]
