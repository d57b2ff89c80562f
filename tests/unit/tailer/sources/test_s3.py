"""Objects of S3-compatible stores."""

import asyncio
import errno
import json
import os
import random
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from file_reading import LIMITS, read_all
from s3_model import LISTED_NS, S3Model, tag_of
from tailer_world import World
from waiting import until

from alder.catalog.file_blocks import ListedFile
from alder.catalog.model import Collection
from alder.catalog.sources import Source, SourcePartition
from alder.errors import AlderError
from tailer.settings import TailerSettings
from tailer.sources.files.discovery import Discovery
from tailer.sources.files.driver import Driver
from tailer.sources.files.listing import list_files
from tailer.sources.files.partition import FileSource
from tailer.sources.files.reader import FileReader
from tailer.sources.files.s3.identity import same_version
from tailer.sources.files.s3.objects import StoredObject, list_objects

Bucket = tuple[str, dict[str, bytes]]


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch) -> Iterator[Bucket]:
    """Starts a mock store, and returns its URL and its objects."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    with S3Model() as store:
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{store.server_port}")
        monkeypatch.setenv("AWS_ALLOW_HTTP", "true")
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
        threading.Thread(target=store.serve_forever, args=(0.01,)).start()
        yield f"s3://{uuid.uuid4()}", store.objects
        store.shutdown()


def documents(files: dict[str, str]) -> list[object]:
    found = []
    with ThreadPoolExecutor(1) as pool:
        for name, identity in files.items():
            rows, refused, _ = read_all(
                FileSource(ListedFile(name, identity), FileReader(LIMITS), pool)
            )
            assert refused == []
            found += [json.loads(text) for _, text in rows]
    return found


@pytest.mark.parametrize("key", ["e/a.json", "e//a.json"])
def test_etag_and_size_determine_whether_an_object_has_changed(bucket: Bucket, key: str) -> None:
    url, objects = bucket
    objects[key] = b'{"n":1}'
    # The stored identity must not change, because its time is the time of the rows.
    name, identity = f"{url}/{key}", f"7:{LISTED_NS}:{tag_of(objects[key])}"
    assert list_files(f"{url}/e/*.json", 100).files == {name: identity}
    assert documents({name: identity}) == documents(list_files(name, 100).files) == [{"n": 1}]
    objects[key] = b'{"n":2}'
    assert StoredObject(name, identity).identity() != identity
    with pytest.raises(OSError, match=f"Errno {errno.ESTALE}"):
        StoredObject(name, identity).open().read(7)
    del objects[key]
    with pytest.raises(AlderError, match="can't be read"):
        documents({name: identity})


def test_folder_markers_are_not_files(bucket: Bucket) -> None:
    url, objects = bucket
    objects |= {"e/": b"", "e/a.json": b'{"n":1}', "e/sub/": b"", "e/_SUCCESS": b""}
    for pattern in ("e", "e/", "e/*", "**"):
        assert list(list_files(f"{url}/{pattern}", 100).files) == [f"{url}/e/a.json"]
    assert documents({f"{url}/e/sub": f"0:{LISTED_NS}:{tag_of(b'')}"}) == []


@pytest.mark.slow
def test_every_key_is_found_and_read(bucket: Bucket, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tailer.sources.files.s3.objects._LISTED_AT_ONCE", 2)
    url, objects = bucket
    chance = random.Random(15)
    parts = ["", ".", "..", "a", "b c", "ü", "d=1%3A2", "x+y", "#", "&", "\t", "!", "[1]"]
    for _ in range(12):
        keys = sorted({"/".join(["e", *chance.choices(parts, k=2), "f.json"]) for _ in range(6)})
        objects.clear()
        objects |= {key: json.dumps({"key": key}).encode() for key in keys}
        listing = list_files(f"{url}/e/**/*.json", len(keys))
        assert documents(listing.files) == [{"key": key} for key in keys]
        assert not listing.is_cut
    objects["/e//g.json"] = b"{}"
    assert documents(list_files(f"{url}//e//*.json", 100).files) == [{}]


def test_identities_are_compared_by_version() -> None:
    assert same_version('7:1:"a"', "7:9000000000:a")
    assert not same_version("7:1:a", "8:1:a")
    assert same_version("7:1789000000:", "7:1000000000:")
    assert not same_version("7:2000000000:", "7:1000000000:")
    assert not same_version("7:1", "7:2"), "times of local files are exact"


def test_a_store_without_credentials_says_what_to_set(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_METADATA_ENDPOINT", "http://127.0.0.1:1")
    with pytest.raises(PermissionError, match="set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"):
        list(list_objects("a-bucket-without-credentials", ""))


def test_the_same_bytes_with_another_time_are_not_a_change(bucket: Bucket) -> None:
    url, objects = bucket
    objects |= {"same.json": b"{}", "other.json": b"[]"}
    identity = f"2:5:{tag_of(b'{}')}"
    known = tuple(SourcePartition(n, f"{url}/{key}", identity) for n, key in enumerate(objects))
    source = Source("s", f"{url}/*", "", known)
    found = Discovery(None, Collection("c", 1), source, TailerSettings())._search(source)
    assert list(found.differing) == [f"{url}/other.json"]
    assert [gap.partition for gap in Driver(TailerSettings(), None).gaps(source)] == [1]


def test_many_objects_are_read_once_with_their_partitions_and_without_a_table(bucket: Bucket):
    url, objects = bucket
    objects |= {f"t/n={n % 3}/part-{n}.json": b'{"id":%d}' % n for n in range(40)}
    objects |= {"t/n=1/.part-1.json.crc": b"x", "t/_temporary/n=1/a.json": b"{}"}
    objects |= {"t/n=9/_delta_log/0.json": b"{}", "t/n=9/part-0.json": b"{}"}

    async def main() -> None:
        world = World(url=f"{url}/t")
        async with world.running():
            await until(lambda: len(world.rows()) >= 40)
        found = sorted((row["int:id"], row["int:n"]) for row in world.rows())
        assert found == [(n, n % 3) for n in range(40)]
        assert len(world.catalog.snapshot.collections["events"].source("file1").partitions) == 1

    asyncio.run(main())
    tables = list_files(f"{url}/t/n=9/part*", 99).tables()
    assert tables.of(f"{url}/t/n=9/part-0.json") == (f"{url}/t/n=9/", "Delta")
    # The store refuses to list denied/_delta_log/.
    assert list_files(f"{url}/denied/own/", 99).tables().of(f"{url}/denied/own/a") is None
    objects["metadata/v3.metadata.json"] = b"{}"
    tables = list_files(f"{url}/t/n=1/", 99).tables()
    assert tables.of(f"{url}/t/n=1/part-1.json") == (f"{url}/", "Iceberg")
