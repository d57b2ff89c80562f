"""New files share a few partitions, in which log times never decrease."""

import random
from dataclasses import replace
from itertools import pairwise

import pytest

from alder.catalog import file_blocks
from alder.catalog.file_blocks import ListedFile, end_at, list_of
from alder.catalog.model import Collection, Snapshot, next_name
from alder.catalog.sources import SkippedRange, Source
from alder.errors import AlderError
from alder.v1 import catalog_pb2
from controller.collections import file_assignment
from controller.collections.file_assignment import SHARED_PARTITIONS
from controller.collections.partitions import registered, registration
from controller.settings import ControllerSettings

SOURCE = Source("file1", "file:///d")
COLLECTION = Collection("c", 1, sources=(SOURCE,))
SETTINGS = ControllerSettings()


def file(number, time_s, size=100, offsets=5):
    identity, content = f"{size}:{time_s * 10**9}", f"{size}:{number}:text"
    return ListedFile(f"/d/{number:07}", identity, "jsonl", 0, offsets, content, 7, 0, number + 1)


def with_files(source, files, is_one_sequence=False):
    return file_assignment.with_files(source, files, is_one_sequence)


def request(files, known=0, **fields):
    return catalog_pb2.RegisterPartitionsRequest(
        source="file1", files=list_of(files), known_files=known, **fields
    )


@pytest.mark.parametrize("seed", range(20))
def test_each_file_gets_offsets_once_and_in_the_order_of_time(seed, monkeypatch):
    monkeypatch.setattr(file_blocks, "BLOCK_FILES_MAX", 7)
    rng, source, every = random.Random(seed), SOURCE, []
    for step in range(1, 16):
        newest = max((one.time_us // 10**6 for one in every), default=0)
        begin = rng.choice([100 * rng.randrange(30) + step, newest])
        times = sorted(begin + 100 * rng.randrange(4) for _ in range(rng.choice([1, 2, 40])))
        files = [
            file(len(every) + n, at, rng.choice([9, 5 << 20]), rng.choice([0, *range(1, 20)]))
            for n, at in enumerate(times)
        ]
        every += files
        source = Source.from_proto(with_files(source, files).to_proto())
    placed = sorted(one for entry in source.partitions for one in entry.files())
    assert [one._replace(begin=0, end=one.end - one.begin) for one in placed] == every
    assert source.file_count == len(every)
    for entry in (one for one in source.partitions if one.blocks):
        files = list(entry.files())
        assert all(a.end == b.begin and a.time_us <= b.time_us for a, b in pairwise(files))
        for one in files:
            assert next(entry.files(one.begin)) == next(entry.files(one.end - 1)) == one
            latest = max(other.end for other in files if other.time_us <= one.time_us)
            assert end_at(entry.blocks, one.time_us) == latest
        assert end_at(entry.blocks, -1) == 0


def test_many_files_take_few_partitions_and_a_new_one_encodes_one_block():
    source = SOURCE
    for first in range(0, 40_000, 4_000):
        source = with_files(source, [file(n, n // 100) for n in range(first, first + 4_000)])
    assert len(source.partitions) == SHARED_PARTITIONS
    assert max(one.blocks[-1].end for one in source.partitions) < 2 * 5 * 40_000 / 16
    after = with_files(source, [file(40_000, 999)])
    blocks = [{one for entry in s.partitions for one in entry.blocks} for s in (source, after)]
    assert len(blocks[1] - blocks[0]) == 1


def test_records_that_build_on_each_other_share_one_partition():
    source = SOURCE
    for first in range(0, 40, 10):
        source = with_files(source, [file(n, n, 9 << 20) for n in range(first, first + 10)], True)
    (entry,) = source.partitions
    assert [one.name for one in entry.files()] == [file(n, n).name for n in range(40)]


def test_a_request_that_is_repeated_or_outdated_adds_no_file():
    files = [file(n, n) for n in range(20)]
    source = registered(COLLECTION, SOURCE, request(files), SETTINGS)
    assert source.file_count == 20
    for outdated in (request(files), request([], 20, round=1)):
        with pytest.raises(AlderError, match="lacks files of file1"):
            registered(COLLECTION, source, outdated, SETTINGS)
    with pytest.raises(AlderError, match="at most 20 files"):
        registered(COLLECTION, source, request([file(20, 20)], 20), replace(SETTINGS, files_max=20))
    with pytest.raises(AlderError, match="each new file needs"):
        registered(
            COLLECTION, source, request([ListedFile("/d/x", "none", "jsonl", 0, 1)], 20), SETTINGS
        )


def test_no_file_gets_offsets_that_a_seek_has_skipped():
    (entry,) = with_files(SOURCE, [file(0, 0)]).partitions
    source = replace(SOURCE, partitions=(replace(entry, skipped=(SkippedRange(0, 99),)),))
    assert len(with_files(source, [file(1, 1)]).partitions) == 2


@pytest.mark.parametrize("asker", ["c", next_name("c")])
def test_both_copies_of_a_rebuild_get_the_same_files(asker):
    serving = Collection("c", 1, sources=(SOURCE,))
    built = replace(serving, name=next_name("c"), collection_id=2, topic="c")
    snapshot = Snapshot(1, {one.name: one for one in (serving, built)})
    sent = request([file(n, n) for n in range(3)])
    first, second = registration(snapshot, snapshot.collections[asker], sent, SETTINGS)
    assert first.collection.sources == second.collection.sources
    assert len(first.collection.sources[0].partitions) == 1
