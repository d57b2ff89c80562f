"""The files of earlier releases keep their offsets, and no rebuild brings deleted lines back."""

import asyncio
from dataclasses import replace

import pytest
import zstandard
from file_reading import LIMITS
from small_server import running
from waiting import until

from alder.catalog.file_blocks import CSV_WITH_HEADER, EARLIER_FORMAT
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2
from alder_common.file_identity import identity_of
from controller.changes import PutCollection
from tailer.sources.files.reader import FileReader
from upgrade.catalog import read_collection
from upgrade.sources import migrate_sources, rebuild_obstacle, source_faults

LOG = "".join(f"2024-01-01T00:00:0{n}Z INFO line {n}\n" for n in range(5))


def entry_of(versions, url="file:///d", in_block=False, has_deletions=False, identity="1:1"):
    """The entry that an earlier release stored for files with these versions of its rules."""
    if in_block:
        listed = catalog_pb2.FileList(
            names=versions,
            identities=[identity] * len(versions),
            rules=versions.values(),
            offsets=[10] * len(versions),
        )
        data = zstandard.compress(listed.SerializeToString())
        partitions = [
            {"blocks": [{"data": data, "count": len(versions), "end": 10 * len(versions)}]}
        ]
    else:
        partitions = [
            {"partition": number, "name": name, "identity": identity, "rules": version}
            for number, (name, version) in enumerate(versions.items())
        ]
    source = {"name": "file1", "url": url, "partitions": partitions}
    return catalog_pb2.Collection(name="c", rules=8, sources=[source], has_deletions=has_deletions)


def files_of(source):
    return [file for partition in source.partitions for file in partition.files()]


@pytest.mark.parametrize("in_block", [False, True])
def test_each_file_gets_the_format_that_keeps_its_offsets(in_block):
    cases = {
        "/d/a.CSV.gz": (0, CSV_WITH_HEADER),
        "/d/b.txt": (0, "jsonl"),
        "/d/c.parquet": (0, EARLIER_FORMAT),
        "/d/d.log": (5, EARLIER_FORMAT),
        "/d/e.log": (6, ""),
    }
    entry = entry_of({name: version for name, (version, _) in cases.items()}, in_block=in_block)
    (source,) = read_collection(entry).sources
    assert [file.format for file in files_of(source)] == [found for _, found in cases.values()]
    assert source.has_old_offsets
    migrate_sources(entry)
    once = entry.SerializeToString()
    migrate_sources(entry)
    assert entry.SerializeToString() == once


@pytest.mark.parametrize("in_block", [False, True])
def test_files_of_the_last_version_need_no_change_and_have_no_fault(in_block):
    entry = entry_of({"/d/k=1/a.log": 6}, in_block=in_block, has_deletions=True)
    collection = read_collection(entry)
    assert (collection.baseline.faults, collection.sources[0].has_old_offsets) == ((), False)
    assert not rebuild_obstacle(entry)


def test_a_table_of_the_first_version_keeps_its_first_line_as_the_header(tmp_path):
    (path := tmp_path / "a.csv").write_text("Report\n\nn,m\n1,2\n3,4\n")

    def offsets(version):
        identity = identity_of(path.stat())
        entry = entry_of({str(path): version}, f"file://{tmp_path}", identity=identity)
        (source,) = read_collection(entry).sources
        batches = list(FileReader.of(source, LIMITS).batches(files_of(source)[0], 0))
        return batches[-1].end

    assert (offsets(0), offsets(6)) == (3, 2)


@pytest.mark.parametrize(
    ("url", "name", "version", "fault"),
    [
        ("file:///d", "/d/a.parquet", 0, "Parquet times"),
        ("file:///d", "/d/a.parquet", 1, ""),
        ("file:///d", "/d/a.avro", 1, "NaN values"),
        ("file:///d", "/d/a.avro", 2, ""),
        ("file:///d", "/d/part-0.orc", 5, "dates before 1900"),
        ("file:///d", "/d/a.log", 5, "lines of logs"),
        ("file:///d", "/d/a.log", 0, ""),
        ("file:///d?format=csv", "/d/a.log", 5, ""),
        ("file:///d", "/d/day=1/a.jsonl", 5, "key=value folders"),
        ("file:///d/day=1", "/d/day=1/a.jsonl", 5, ""),
    ],
)
def test_only_faults_that_a_file_may_have_are_named(url, name, version, fault):
    faults = source_faults(entry_of({name: version}, url))
    assert [fault in one and one.endswith(name) for one in faults] == ([True] if fault else [])


@pytest.mark.parametrize(
    ("name", "version", "has_deletions", "is_obstacle"),
    [
        ("/d/a.log", 5, True, True),
        ("/d/a.log", 5, False, False),
        ("/d/a.log", 0, True, False),
        ("/d/a.csv", 5, True, False),
    ],
)
def test_only_a_regrouped_log_with_deletions_prevents_a_rebuild(
    name, version, has_deletions, is_obstacle
):
    entry = entry_of({name: version}, has_deletions=has_deletions)
    for message in entry, read_collection(entry).to_proto():
        assert (name in rebuild_obstacle(message)) == is_obstacle


async def load_as_earlier_release(server, path):
    """Loads a log into the collection c, and gives its file the marks of a migration."""
    path.write_text(LOG)
    controller = server.parts.controller
    request = catalog_pb2.CreateCollectionRequest(name="c", source_urls=[f"file://{path}"])
    await controller.create_collection(request)
    await until(lambda: has_rows(server, 5))

    def marked(state):
        collection = state.snapshot.collections["c"]
        log, source = collection.sources
        partition = replace(source.partitions[0], format=EARLIER_FORMAT)
        source = replace(source, partitions=(partition,), has_old_offsets=True)
        return [PutCollection(replace(collection, sources=(log, source)))]

    await controller.change(marked)


async def has_rows(server, count):
    return (await server.rows("SELECT count(*) FROM c"))[0] == [(count,)]


async def rebuild(server, step, **fields):
    request = catalog_pb2.RebuildRequest(name="c", step=step, **fields)
    return (await server.parts.controller.rebuild(request, 10)).collection


@pytest.mark.slow
def test_a_manual_rebuild_is_refused_if_lines_of_an_earlier_log_were_erased(tmp_path):
    async def main():
        async with running(tmp_path / "data") as server:
            await load_as_earlier_release(server, tmp_path / "a.log")
            await server.rows("ERASE FROM c WHERE message LIKE '%line 2'")
            with pytest.raises(AlderError, match=r"a\.log can't be read again, because") as refusal:
                await rebuild(server, catalog_pb2.REBUILD_STEP_BEGIN)
            assert refusal.value.reason is Reason.OUT_OF_RANGE
            assert list(server.parts.controller.snapshot.collections) == ["c"]
            assert await has_rows(server, 4)
            await rebuild(server, catalog_pb2.REBUILD_STEP_BEGIN, remove_sources=["file1"])

    asyncio.run(main())


@pytest.mark.slow
def test_deletions_after_a_rebuild_prevent_no_further_rebuild(tmp_path):
    async def main():
        async with running(tmp_path / "data") as server:
            await load_as_earlier_release(server, tmp_path / "a.log")
            for count in 5, 4:
                copy = await rebuild(server, catalog_pb2.REBUILD_STEP_BEGIN)
                await rebuild(
                    server, catalog_pb2.REBUILD_STEP_FINISH, collection_id=copy.collection_id
                )
                await until(lambda count=count: has_rows(server, count))
                await server.rows("DELETE FROM c WHERE message LIKE '%line 2'")

    asyncio.run(main())
