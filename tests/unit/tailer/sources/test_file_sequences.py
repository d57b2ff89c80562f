"""Many files are read through a few partitions, each record once and at the same offset."""

import asyncio
import gzip
import os
import random
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from unittest.mock import patch

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from file_reading import LIMITS, read_all, rows_of
from tailer_world import FAST, FakeLeaf, World
from waiting import until

from alder.catalog.file_blocks import ListedFile
from alder.catalog.file_changes import FileChanges, Gone, GoneRange
from alder.catalog.sources import Source
from alder.errors import AlderError, Reason
from alder.v1 import tailer_pb2
from alder_common.file_identity import identity_of
from controller.collections.file_assignment import with_files
from tailer.sources.files.driver import Driver
from tailer.sources.files.formats import detect_format
from tailer.sources.files.partition import FileSource
from tailer.sources.files.reader import FileReader
from tailer.sources.files.registration import count_records
from tailer.sources.files.sequence import FileSequence


@pytest.fixture
def pool():
    with ThreadPoolExecutor(1) as made:
        yield made


def source_of(paths):
    files = (ListedFile(str(path), identity_of(path.stat())) for path in paths)
    source = Source("file1", f"file://{paths[0].parent}")
    return with_files(source, [count_records(FileReader(LIMITS), file) for file in files], False)


def opened(source, pool, limits=LIMITS):
    return FileSequence(lambda: source, 0, FileReader(limits), pool)


def write_lines(folder, numbers):
    paths = [folder / f"{n:04}.jsonl" for n in numbers]
    for n, path in zip(numbers, paths, strict=True):
        (unfinished := folder / ".new").write_text(f'{{"n":{n}}}\n' * 3)
        unfinished.rename(path)
    return paths


def write_any(rng, path):
    numbers = [rng.randrange(1_000) for _ in range(rng.choice([0, 1, 3, 150]))]
    lines = "".join(f'{{"n":{n}}}\n' + "\n" * (n % 7 == 0) for n in numbers).encode()
    words = pa.array([f"w{n % 100}{path.name}" for n in numbers], pa.string())
    narrow = words.cast(pa.dictionary(pa.int8(), pa.string()))
    match rng.randrange(8):
        case 0:
            path.write_bytes(lines)
        case 1:
            path.write_bytes(gzip.compress(lines)[: rng.choice([20, 10**6])])
        case 2:
            path.write_text("n,m\n" + "".join(f"{n},x\n" for n in numbers))
        case 3:
            path.write_bytes(b"PAR1 and nothing else")
        case 4:
            pq.write_table(pa.table({"s": pa.StructArray.from_arrays([narrow], ["w"])}), path)
        case _:
            pq.write_table(pa.table({"w": narrow}), path, row_group_size=60)
    return path


@pytest.mark.parametrize("seed", range(6))
def test_a_sequence_has_the_records_of_its_files_from_any_offset(seed, tmp_path, pool):
    rng = random.Random(seed)
    source = source_of([write_any(rng, tmp_path / str(n)) for n in range(30)])
    rows, refused = [], []
    for file in source.partitions[0].files():
        own, bad, _ = read_all(FileSource(file, FileReader(LIMITS), pool))
        rows += [(file.begin + offset, row) for offset, row in own]
        refused += [replace(one, offset=file.begin + one.offset) for one in bad]
    limits = replace(LIMITS, size_bytes_max=rng.choice([1_000, 10**6]), rows_max=1_000)
    end = source.partitions[0].blocks[-1].end
    assert read_all(opened(source, pool, limits)) == (rows, refused, end)
    for offset in rng.sample(range(end), 15):
        batch = asyncio.run(opened(source, pool, limits).read(offset, 0))
        assert batch.begin == offset < batch.end
        assert rows_of(batch) == [row for row in rows if offset <= row[0] < batch.end]


def test_a_lost_file_is_waited_for_until_it_is_known_to_be_gone(tmp_path, pool):
    paths = write_lines(tmp_path, range(4))
    source = source_of(paths)
    subject = FileSequence(lambda: source, 0, FileReader(LIMITS), pool)

    def read(offset):
        return asyncio.run(subject.read(offset, 0))

    def waits(offset):
        with pytest.raises(AlderError, match=r"0001\.jsonl") as raised:
            read(offset)
        return raised.value.reason is Reason.UNAVAILABLE

    paths[1].write_text("{}")
    assert read(0).end == 4
    assert waits(4)
    (gap,) = Driver(FAST, None).gaps(source)
    assert f"{paths[1]} has changed" in gap.reason
    gone = (GoneRange(0, 4, 8, Gone.MISSING),)
    source = replace(source, changes=FileChanges(gone=gone))
    lost = read(4)
    assert (lost.end, lost.is_loss, [one.offset for one in lost.quarantined]) == (8, True, [7])
    assert f"3 records of {paths[1]} were not read" in lost.quarantined[0].reason
    assert [offset for offset, _ in rows_of(read(8))] == [8, 9, 10, 12, 13, 14]
    (gap,) = Driver(FAST, None).gaps(source)
    assert f"{paths[1]} has been removed or replaced" in gap.reason
    source = replace(source, changes=FileChanges(gone=gone, unread=gone))
    assert not list(Driver(FAST, None).gaps(source)), "a rebuilt copy does without it"
    assert not read(4).quarantined


def test_files_that_keep_arriving_are_read_once_with_few_pushes(tmp_path):
    async def main():
        paths = write_lines(tmp_path, range(300))
        world = World(shards=1, leaves=1, url=f"file://{tmp_path}")

        async def warning():
            replies = [await one.describe(tailer_pb2.DescribeTailerRequest()) for one in tailers]
            return "".join(one.message for reply in replies for one in reply.warnings)

        def source():
            return next(iter(world.catalog.snapshot.collections.values())).source("file1")

        async with world.running() as tailers:
            await until(lambda: len(world.rows()) >= 900)
            assert len(world.stored[0].pushes) <= 10
            for first in range(300, 320, 2):
                write_lines(tmp_path, range(first, first + 2))
                await asyncio.sleep(0.03)
            await until(lambda: len(world.rows()) >= 960)
            assert not await warning()
            paths[5].unlink()
            os.utime(paths[7], (1, 1))
            await until(lambda: source().changes.gone)
            ((partition, begin, end, *_),) = source().changes.gone
            gone = next(source().partitions[partition].files(begin))
            assert (gone.name, gone.end) == (str(paths[5]), end), "a new date is no change"
        assert sorted(row["int:n"] for row in world.rows()) == sorted([*range(320)] * 3)
        assert len(world.stored[0].state.positions.offsets) <= 5

    asyncio.run(main())


@pytest.mark.parametrize("files", [3, 40], ids=["own partitions", "shared partitions"])
def test_the_format_of_a_file_is_detected_once_also_across_a_restart(tmp_path, files):
    async def main():
        paths = write_lines(tmp_path, range(files))
        world = World(shards=1, leaves=1, url=f"file://{tmp_path}")
        with patch("tailer.sources.files.reader.detect_format", wraps=detect_format) as detection:
            for _ in range(2):
                world.leaves["leaf0"] = FakeLeaf(1, [0])  # An empty shard needs all files again.
                async with world.running():
                    await until(lambda: len(world.rows()) == 3 * files)
        assert sorted(call.args[0].name for call in detection.mock_calls) == list(map(str, paths))

    asyncio.run(main())
