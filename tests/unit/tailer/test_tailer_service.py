"""The whole tailer: every record reaches its shard exactly once, whatever fails."""

import asyncio
import gzip
import json
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pyarrow as pa
import pytest
from log_records import Record
from tailer_world import (
    FAST,
    World,
    contains,
)
from waiting import until

from alder.catalog.positions import PositionVector
from alder.catalog.sources import SkippedRange
from alder.errors import AlderError, Reason
from alder.v1 import common_pb2, quarantine_pb2, tailer_pb2
from alder_common.catalog.slots import shard_indexes, slots_of_keys, slots_of_offsets, split_evenly
from tailer.connectors import Connectors
from tailer.partition.reader import PartitionReader
from tailer.rows.row_builder import RowBuilder, Rows
from tailer.service import Tailer
from tailer.settings import KafkaSettings
from tailer.sources.model import RawBatch


def documents(begin: int, end: int) -> list[bytes]:
    return [json.dumps({"n": n, "text": "x" * (n % 5)}).encode() for n in range(begin, end)]


def put(path: Path, data: bytes) -> None:
    """Writes a file atomically, so that a tailer never sees it partly written."""
    written = path.parent.with_suffix(".written")
    written.write_bytes(data)
    written.rename(path)


async def progress(
    tailers: list[Tailer],
) -> dict[tuple[str, int], tailer_pb2.PartitionProgress]:
    responses = [await t.describe(tailer_pb2.DescribeTailerRequest()) for t in tailers]
    return {(p.source, p.partition): p for r in responses for p in r.partitions}


async def equals(value: Awaitable[object], expected: object) -> bool:
    return await value == expected


def run(main: Callable[[], object]) -> None:
    asyncio.run(main())


@pytest.mark.slow
def test_every_record_becomes_one_row_on_its_own_shard() -> None:
    async def main() -> None:
        world = World(shards=3, partitions=2)
        async with world.running():
            world.log.add(*documents(0, 5_000))
            world.log.add(*documents(0, 9_000), partition=1)
            await until(lambda: world.reached("log", 0, 5_000))
            await until(lambda: world.reached("log", 1, 9_000))
        rows = world.rows()
        assert [row["_offset"] for row in rows] == [*range(5_000), *range(9_000)]
        assert all(json.loads(str(row["_doc"]))["n"] == row["_offset"] for row in rows)
        assert all(row["int:n"] == row["_offset"] for row in rows)
        ends = [end for _, end in split_evenly(3)]
        for number, shard in world.stored.items():
            for table in shard.rows:
                for row in table.to_pylist():
                    partition = int(row["born"].split("/")[1])
                    slot = slots_of_offsets("log", partition, pa.array([row["_offset"]]).to_numpy())
                    assert shard_indexes(slot, ends)[0] == number

    run(main)


def test_single_appends_arrive_one_by_one() -> None:
    async def main() -> None:
        world = World()
        async with world.running() as tailers:
            for n in range(20):
                world.log.add(*documents(n, n + 1))
                await until(lambda n=n: world.reached("log", 0, n + 1))

            async def numbers() -> tuple[int, int, int]:
                entry = (await progress(tailers))["log", 0]
                return entry.next_offset, entry.end_offset, entry.records

            # The leaves have the rows shortly before the tailer gets their response.
            await until(lambda: equals(numbers(), (20, 20, 20)))
        assert len(world.rows()) == 20

    run(main)


@pytest.mark.slow
def test_lost_responses_and_lost_suffixes_neither_lose_nor_repeat_a_row() -> None:
    async def main() -> None:
        world = World(shards=4)
        small = replace(FAST, batch_rows_max=300)
        async with world.running(small):
            for n in range(10):
                world.log.add(*documents(n * 1_000, (n + 1) * 1_000))
                world.leaves["leaf0"].lose_answers = 2
                await until(lambda n=n: world.reached("log", 0, n * 1_000 + 300))
                world.leaves["leaf1"].lose_last_pushes(3)
            await until(lambda: world.reached("log", 0, 10_000))
            # Nothing more comes: only the comparison with the leaves can find this loss.
            world.leaves["leaf1"].lose_last_pushes(2)
            assert not world.reached("log", 0, 10_000)
            await until(lambda: world.reached("log", 0, 10_000))
        assert [row["_offset"] for row in world.rows()] == list(range(10_000))

    run(main)


def test_a_leaf_that_is_down_is_waited_for_and_reported() -> None:
    async def main() -> None:
        world = World()
        async with world.running() as tailers:
            world.log.add(*documents(0, 10))
            await until(lambda: world.reached("log", 0, 10))
            world.leaves["leaf1"].down = True
            world.log.add(*documents(10, 20))

            async def error() -> str:
                return (await progress(tailers))["log", 0].error

            await until(lambda: contains(error(), "can't push rows to leaf leaf1: down"))
            world.leaves["leaf1"].down = False
            await until(lambda: world.reached("log", 0, 20))
            await until(lambda: equals(error(), ""))
        assert [row["_offset"] for row in world.rows()] == list(range(20))

    run(main)


def test_two_tailers_on_one_partition_write_each_row_once() -> None:
    async def main() -> None:
        world = World(shards=3)
        both = [world.tailer("t1"), world.tailer("t1")]
        others = [world.tailer("t2"), world.tailer("t2")]
        for tailer in [*both, *others]:
            await tailer.start()
        for n in range(30):
            world.log.add(*documents(n * 100, n * 100 + 100))
            await asyncio.sleep(0.002)
        await until(lambda: world.reached("log", 0, 3_000))
        for tailer in [*both, *others]:
            await tailer.close()
        assert [row["_offset"] for row in world.rows()] == list(range(3_000))

    run(main)


def test_a_tailer_with_an_older_assignment_is_refused_until_it_gets_the_newer() -> None:
    async def main() -> None:
        world = World()
        world.catalog.set(assignment=4)
        async with world.running() as tailers:
            world.log.add(*documents(0, 100))
            await until(lambda: world.reached("log", 0, 100))
            for leaf in world.leaves.values():
                leaf.assignment = 5
            world.log.add(*documents(100, 200))
            refused = [leaf.refused for leaf in world.leaves.values()]
            await until(lambda: all(refused))

            async def error() -> str:
                return (await progress(tailers))["log", 0].error

            await until(lambda: contains(error(), "newer assignment"))
            calls = [leaf.calls for leaf in world.leaves.values()]
            await asyncio.sleep(4 * FAST.audit_interval_s)
            assert [leaf.calls for leaf in world.leaves.values()] == calls, "it pushes on"
            assert not world.reached("log", 0, 101)
            world.catalog.set(assignment=5)
            await until(lambda: world.reached("log", 0, 200))
            await until(lambda: equals(error(), ""))
        assert {number for entry in refused for number in entry} == {4}
        assert [row["_offset"] for row in world.rows()] == list(range(200))

    run(main)


def test_a_tailer_without_a_lease_has_no_partition_and_pushes_nothing() -> None:
    async def main() -> None:
        world = World()
        held = [True]
        tailers = [world.tailer(name, FAST, lambda: held[0]) for name in ("t1", "t2")]
        for tailer in tailers:
            await tailer.start()
        world.log.add(*documents(0, 100))
        await until(lambda: world.reached("log", 0, 100))
        held[0] = False
        calls = [leaf.calls for leaf in world.leaves.values()]
        world.log.add(*documents(100, 200))

        async def has_none() -> bool:
            return not await progress(tailers)

        await until(has_none)
        assert [leaf.calls for leaf in world.leaves.values()] == calls
        request = quarantine_pb2.TailerRedriveRequest(collection="events", collection_id=7)
        with pytest.raises(AlderError) as caught:
            await tailers[0].redrive(request)
        assert caught.value.reason is Reason.STALE_ASSIGNMENT
        held[0] = True
        await until(lambda: world.reached("log", 0, 200))
        for tailer in tailers:
            await tailer.close()
        assert [row["_offset"] for row in world.rows()] == list(range(200))

    run(main)


def test_a_new_epoch_moves_shards_to_another_leaf() -> None:
    async def main() -> None:
        world = World(shards=2, leaves=2)
        async with world.running():
            world.log.add(*documents(0, 100))
            await until(lambda: world.reached("log", 0, 100))
            moved = world.leaves["leaf1"].shards.pop(1)
            world.leaves["leaf0"].shards[1] = moved
            shards = tuple(replace(s, leaf="leaf0") for s in world.collection.shards)
            for leaf in world.leaves.values():
                leaf.epoch = 2
            changed = replace(world.collection, shards=shards, epoch=2)
            world.log.add(*documents(100, 200))
            await asyncio.sleep(0.02)
            world.catalog.set(collections={"events": changed})
            await until(lambda: world.reached("log", 0, 200))
        assert [row["_offset"] for row in world.rows()] == list(range(200))

    run(main)


def test_bad_records_are_in_quarantine_with_their_offset() -> None:
    async def main() -> None:
        world = World()
        cut = Record(b'{"a": "xxxx', original_size_bytes=100_000_000)
        world.log.add(b'{"n":0}', b"{oops", b"[1]", cut, b"", b'{"n":5}')
        async with world.running():
            await until(lambda: world.reached("log", 0, 6))
        assert [row["_offset"] for row in world.rows()] == [0, 5]
        refused = world.quarantine()
        assert [entry["offset"] for entry in refused] == [1, 2, 3, 4]
        assert refused[0]["value"] == b"{oops"
        assert "array" in str(refused[1]["reason"])
        assert "100000000 bytes exceeds the limit of 16777216" in str(refused[2]["reason"])
        assert refused[2]["size_bytes"] == 100_000_000

    run(main)


def test_expired_offsets_are_quarantined_if_the_setting_allows_it() -> None:
    async def main() -> None:
        world = World()
        world.log.add(*documents(0, 10))
        world.log.begin = 4
        async with world.running(replace(FAST, kafka=KafkaSettings(lost_records="quarantine"))):
            await until(lambda: world.reached("log", 0, 10))
        assert [row["_offset"] for row in world.rows()] == [4, 5, 6, 7, 8, 9]
        (entry,) = world.quarantine()
        assert entry["offset"] == 0
        assert "offsets 0 to 3" in str(entry["reason"])

    run(main)


def test_a_lack_of_memory_stops_only_one_partition_and_is_reported(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    whole = RowBuilder.build

    def broken(self: RowBuilder, raw: RawBatch) -> list[Rows]:
        if b"poison" in raw.records.to_pylist():
            raise MemoryError
        return whole(self, raw)

    async def main() -> None:
        world = World(partitions=2)
        monkeypatch.setattr(RowBuilder, "build", broken)
        async with world.running() as tailers:
            world.log.add(b"poison")
            world.log.add(*documents(0, 10), partition=1)

            async def error() -> str:
                found = (await progress(tailers)).get(("log", 0))
                return "" if found is None else found.error

            await until(lambda: world.reached("log", 1, 10))
            await until(lambda: contains(error(), "unexpected failure"))
            monkeypatch.setattr(RowBuilder, "build", whole)
            await until(lambda: world.reached("log", 0, 1))
            await until(lambda: equals(error(), ""))

    run(main)


def test_a_catalog_change_is_applied_again_after_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    follow, errors = Connectors.follow, [KeyError("a defect")]

    def failing_once(self, snapshot, tailers) -> None:
        if errors and snapshot.collections:
            raise errors.pop()
        follow(self, snapshot, tailers)

    async def main() -> None:
        world = World()
        monkeypatch.setattr(Connectors, "follow", failing_once)
        async with world.running():
            world.log.add(*documents(0, 10))
            await until(lambda: world.reached("log", 0, 10))
        assert not errors

    run(main)


def test_a_recreated_topic_is_refused_until_the_right_one_is_back() -> None:
    async def main() -> None:
        world = World()
        world.log.topic_id = "topic-2"
        world.log.add(*documents(0, 10))
        async with world.running() as tailers:

            async def is_refused() -> bool:
                found = (await progress(tailers)).get(("log", 0))
                return found is not None and "another topic" in found.error

            await until(is_refused)
            reads = world.log.reads
            await until(lambda: world.log.reads > reads + 3)
            assert world.rows() == []
            world.log.topic_id = "topic-1"
            await until(lambda: world.reached("log", 0, 10))

    run(main)


def test_a_keyed_collection_routes_by_key_and_deletes_by_record_key() -> None:
    async def main() -> None:
        world = World(shards=3, key_path="user.id")
        world.log.add(
            b'{"user":{"id":"ann"},"v":1}',
            b'{"user":{"id":5},"v":2}',
            b'{"user":{"id":null},"v":3}',
            b'{"v":4}',
            Record(key=b"ann"),
            b'{"user":{"id":[1, 2]},"v":6}',
            Record(key=b"\xff"),
        )
        async with world.running():
            await until(lambda: world.reached("log", 0, 7))
        rows = world.rows()
        assert [(row["_offset"], row["_key"]) for row in rows] == [
            (0, "ann"),
            (1, "5"),
            (4, "ann"),
            (5, "[1,2]"),
        ]
        assert rows[2]["_doc"] is None
        assert [(e["offset"], e["reason"]) for e in world.quarantine()] == [
            (2, "no value at key path 'user.id'"),
            (3, "no value at key path 'user.id'"),
            (6, "the key of a delete is not valid UTF-8"),
        ]
        ends = [end for _, end in split_evenly(3)]
        for number, shard in world.stored.items():
            for table in shard.rows:
                keys = [key.encode() for key in table.column("_key").to_pylist()]
                assert set(shard_indexes(slots_of_keys(keys), ends).tolist()) == {number}

    run(main)


def test_files_are_found_and_read_once(tmp_path: Path) -> None:
    async def main() -> None:
        lines = b"\n".join(documents(0, 1_000)) + b"\n"
        (tmp_path / "a.jsonl").write_bytes(lines)
        (tmp_path / "b.jsonl.gz").write_bytes(gzip.compress(lines))
        (tmp_path / "c.csv").write_text("n,name\n1,one\nNA,two\n")
        world = World(url=f"file://{tmp_path}/*")
        async with world.running() as tailers:
            await until(lambda: world.reached("file1", 2, 2))
            await until(lambda: world.reached("file1", 0, 1_000))
            await until(lambda: world.reached("file1", 1, 1_000))
            put(tmp_path / "d.jsonl", b'{"late":true}\n')
            await until(lambda: world.reached("file1", 3, 1))
            put(tmp_path / "d.jsonl", b'{"late":true}\n{"later":true}\n')
            await until(lambda: world.reached("file1", 4, 2))  # Only the new line is read.

            async def end() -> int:
                return (await progress(tailers))["file1", 0].end_offset

            await until(lambda: equals(end(), 1_000))
        rows = world.rows()
        assert len(rows) == 2_004
        by_file = [row for row in rows if row["born"] == "file1/2"]
        assert [(row.get("int:n"), row["string:name"]) for row in by_file] == [
            (1, "one"),
            (None, "two"),
        ]
        mtime_us = (tmp_path / "c.csv").stat().st_mtime_ns // 1_000
        expected = pa.scalar(mtime_us).cast(pa.timestamp("us")).as_py()
        assert {row["_log_time"] for row in by_file} == {expected}

    run(main)


def test_a_source_without_any_file_says_so_until_there_is_one(tmp_path: Path) -> None:
    async def main() -> None:
        world = World(url=f"file://{tmp_path}/later/*.jsonl")
        async with world.running() as tailers:

            async def errors() -> str:
                return "".join(entry.error for entry in (await progress(tailers)).values())

            await until(lambda: contains(errors(), "no file"))
            (tmp_path / "later").mkdir()
            put(tmp_path / "later" / "a.jsonl", b'{"n":1}\n')
            await until(lambda: world.reached("file1", 0, 1))
            await until(lambda: equals(errors(), ""))

    run(main)


def test_a_dropped_collection_is_not_read_any_more() -> None:
    async def main() -> None:
        world = World()
        async with world.running() as tailers:
            world.log.add(*documents(0, 10))
            await until(lambda: world.reached("log", 0, 10))
            world.catalog.set(collections={})

            async def nothing_is_read() -> bool:
                return not await progress(tailers)

            await until(nothing_is_read)
            world.log.add(*documents(10, 20))
            await asyncio.sleep(0.05)
        assert len(world.rows()) == 10

    run(main)


@pytest.mark.parametrize("shards", [1, 5])
def test_positions_move_together_for_shards_without_rows(shards: int) -> None:
    async def main() -> None:
        world = World(shards=shards)
        world.log.add(*documents(0, 3))
        async with world.running():
            await until(lambda: world.reached("log", 0, 3))
        vectors = {s.state.positions["log", 0] for s in world.stored.values()}
        assert vectors == {3}
        assert PositionVector({("log", 0): 3}).to_proto() == common_pb2.PositionVector(
            positions=[common_pb2.Position(source="log", partition=0, next_offset=3)]
        )

    run(main)


def test_a_changed_file_is_read_again_at_new_offsets(tmp_path: Path) -> None:
    async def main() -> None:
        path = tmp_path / "a.jsonl"
        path.write_text('{"n":1}\n{"n":2}\n')
        world = World(url=f"file://{tmp_path}/*")
        async with world.running() as tailers:
            await until(lambda: world.reached("file1", 0, 2))
            put(path, b'{"n":3}\n{"n":4}\n{"n":5}\n')
            await until(lambda: world.reached("file1", 1, 4))

            async def states() -> dict[tuple[str, int], str]:
                return {key: part.error for key, part in (await progress(tailers)).items()}

            # The previous version of the file is no longer read, and causes no error.
            await until(lambda: equals(states(), {("log", 0): "", ("file1", 1): ""}))
        found = sorted((str(row["born"]), row["int:n"]) for row in world.rows())
        assert found == [*(("file1/0", n) for n in (1, 2)), *(("file1/1", n) for n in (3, 4, 5))]

    run(main)


class MissingFile:
    finite = True

    async def read(self, offset: int, wait_ms: int, leader_epoch: int = -1) -> RawBatch:
        raise AlderError(Reason.UNAVAILABLE, "no such file")

    def close(self) -> None: ...


def test_an_unreadable_file_does_not_block_other_files() -> None:
    async def main() -> None:
        gate = asyncio.Semaphore(1)
        with ThreadPoolExecutor(1) as pool:
            reader = PartitionReader(MissingFile(), lambda: None, pool, lambda: 0, gate)
            with pytest.raises(AlderError, match="no such file"):
                await reader.next(0, tuple)
            assert not gate.locked()
            with pytest.raises(AlderError, match="no such file"):
                await reader.next(0, tuple)

    run(main)


def test_a_paused_source_keeps_its_position_and_skipped_ranges_are_not_read() -> None:
    async def main() -> None:
        world = World(partitions=1)

        def change(paused: bool, *skipped: SkippedRange) -> None:
            (source,) = world.collection.sources
            partition = replace(source.partitions[0], skipped=skipped)
            source = replace(source, paused=paused, partitions=(partition,))
            epoch = world.collection.epoch + 1
            world.collection = replace(world.collection, sources=(source,), epoch=epoch)
            for leaf in world.leaves.values():
                leaf.epoch = epoch
            world.catalog.set(collections={"events": world.collection})

        async with world.running() as tailers:
            world.log.add(*(b'{"n": %d}' % n for n in range(10)))
            await until(lambda: len(world.rows()) == 10)
            change(paused=True)
            world.log.add(*(b'{"n": %d}' % n for n in range(10, 30)))

            async def told() -> tuple[bool, int]:
                entry = (await progress(tailers))["log", 0]
                return entry.paused, entry.next_offset

            await until(lambda: equals(told(), (True, 10)))
            assert len(world.rows()) == 10
            change(True, SkippedRange(10, 15))
            change(False, SkippedRange(10, 15))
            await until(lambda: equals(told(), (False, 30)))
            assert sorted(row["_offset"] for row in world.rows()) == [*range(10), *range(15, 30)]
            # A tailer that sees the seek and the resume in one snapshot also restarts its reader.
            change(False, SkippedRange(10, 15), SkippedRange(30, 35))
            world.log.add(*(b'{"n": %d}' % n for n in range(30, 40)))
            await until(lambda: equals(told(), (False, 40)))
            offsets = sorted(row["_offset"] for row in world.rows())
            assert offsets == [*range(10), *range(15, 30), *range(35, 40)]

    asyncio.run(main())
