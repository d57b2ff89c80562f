"""A regular checkpoint costs only what is new, and still lists only chunks that are stored."""

import asyncio
import itertools
import os
import shutil
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import patch

import pytest
from backup_models import NAME, FakeServer, files_in

from alder.catalog.model import Snapshot
from alder.errors import AlderError
from alder_common.backup import checkpoints
from alder_common.backup.checkpoints import HASHES_FILE, chunk_of
from alder_common.backup.pruning import Pruner
from alder_common.backup.shard_checkpoints import SAMPLED_CHUNKS, ShardCheckpoints
from alder_common.backup.store import BackupStore

DROPPED = Snapshot(revision=2)
"""A catalog without the shard, with which a pruner deletes all its checkpoints."""


class Observed:
    """An object store that calls ``before`` with the method and key of each request."""

    def __init__(self, objects: object, before: Callable[[str, str], object]) -> None:
        self._objects, self._before = objects, before

    def __getattr__(self, method: str) -> Callable[..., object]:
        def call(key: str, *more: object) -> object:
            self._before(method, key)
            return getattr(self._objects, method)(key, *more)

        return call


class Uploader:
    """A leaf with one shard. It records the requests and hashed bytes of its last upload."""

    def __init__(self, root: Path) -> None:
        self.server, self.store = FakeServer(root / "server"), BackupStore(str(root / "store"))
        self.shard = root / "server/leaf-0/1-events/0"
        self.before_request: Callable[[str, str], object] = lambda method, key: None
        self.client = self._connect()

    def restart(self) -> None:
        self.client.close()
        self.server.restart()
        self.client = self._connect()

    def add_files(self, count: int) -> None:
        for number in range(count):
            (self.shard / f"{number}.blob").write_bytes(b"segment %d" % number)

    def upload(self) -> None:
        async def run() -> None:
            try:
                await self.client.upload(self.server.nodes["leaf-0"], NAME, 1, "")
            finally:
                await self.server.nodes["leaf-0"].close()

        self.requests: list[tuple[str, str]] = []
        with patch.object(checkpoints, "chunk_of", wraps=chunk_of) as hashing:
            asyncio.run(run())
        self.hashed_bytes = sum(len(call.args[0]) for call in hashing.call_args_list)

    def check_restorable(self) -> None:
        newest = self.store.manifest(self.store.ids(NAME.folder)[-1], NAME.folder)
        files = newest.parts[0].files
        stored = {one.name: b"".join(map(self.store.chunk, one.chunks)) for one in files}
        assert stored == files_in(self.shard)

    def newest_manifest(self) -> Path:
        return Path(self.store.location, NAME.folder, f"{self.store.ids(NAME.folder)[-1]}.json")

    def _connect(self) -> ShardCheckpoints:
        def before(method: str, key: str) -> None:
            self.requests.append((method, key))
            self.before_request(method, key)

        client = ShardCheckpoints(self.store.location)
        client.store.objects = Observed(client.store.objects, before)
        return client


@pytest.fixture
def leaf(tmp_path: Path) -> Iterator[Uploader]:
    with patch("os.fsync"):
        uploader = Uploader(tmp_path)
        yield uploader
        uploader.client.close()


@pytest.mark.parametrize("restarts", [False, True])
def test_unchanged_files_are_neither_hashed_nor_looked_up(leaf, restarts) -> None:
    leaf.add_files(1_000)
    leaf.upload()
    if restarts:
        leaf.restart()
    (leaf.shard / "new.blob").write_bytes(b"new")
    leaf.upload()
    assert leaf.hashed_bytes == len(b"new")
    assert len(leaf.requests) <= SAMPLED_CHUNKS + 10 <= 50
    leaf.check_restorable()


def test_a_rebuilt_replica_is_hashed_again_even_if_its_files_look_the_same(leaf, tmp_path) -> None:
    leaf.upload()
    file = (leaf.shard / "1.sst").rename(tmp_path / "1.sst")
    before = file.stat()
    shutil.rmtree(leaf.shard)
    leaf.shard.mkdir()
    file.write_bytes(b"rows 2")
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    file.rename(leaf.shard / "1.sst")
    leaf.upload()
    leaf.check_restorable()


def test_a_file_that_was_rewritten_is_hashed_again(leaf) -> None:
    os.utime(leaf.shard / "1.sst", (1, 1))
    leaf.upload()
    (leaf.shard / "1.sst").write_bytes(b"rows 2")
    leaf.upload()
    leaf.check_restorable()


def test_damaged_or_unwritable_hashes_only_cost_hashing(leaf) -> None:
    leaf.upload()
    cache, sha256 = leaf.shard / HASHES_FILE, chunk_of(b"rows 1").sha256.encode()
    for damaged in (b"", cache.read_bytes()[:-1], cache.read_bytes().replace(sha256, b"0" * 64)):
        cache.write_bytes(damaged)
        leaf.upload()
        assert leaf.hashed_bytes == len(b"rows 1")
    cache.unlink()
    cache.mkdir()
    leaf.upload()
    cache.with_suffix(".new").unlink()
    leaf.check_restorable()


@pytest.mark.parametrize("folder", ["", "chunks", "shards"])
def test_an_emptied_store_is_filled_by_the_next_upload(leaf, folder) -> None:
    leaf.add_files(3 * SAMPLED_CHUNKS)
    leaf.upload()
    shutil.rmtree(Path(leaf.store.location, folder))
    leaf.upload()
    leaf.check_restorable()


def test_the_sample_visits_every_chunk_and_replaces_a_lost_one(leaf) -> None:
    leaf.add_files(4 * SAMPLED_CHUNKS - 1)
    leaf.upload()
    visited = set()
    for _ in range(4):
        leaf.upload()
        visited |= {key for method, key in leaf.requests if method == "size"}
    assert len(visited) == 4 * SAMPLED_CHUNKS
    leaf.store.objects.delete(min(visited))
    for _ in range(4):
        leaf.upload()
    leaf.check_restorable()
    leaf.upload()
    assert len(leaf.requests) <= 50


def test_an_interrupted_repair_is_resumed(leaf) -> None:
    leaf.add_files(3 * SAMPLED_CHUNKS)
    leaf.upload()
    shutil.rmtree(Path(leaf.store.location, "chunks"))
    leaf.before_request = lambda method, key: (
        method == "put" and key.startswith("shards/") and Path(leaf.shard, "absent").read_bytes()
    )
    with pytest.raises(AlderError, match="can't be used"):
        leaf.upload()
    leaf.before_request = lambda method, key: None
    leaf.upload()
    assert len(leaf.requests) > 3 * SAMPLED_CHUNKS


def test_a_damaged_manifest_vouches_for_no_chunk(leaf) -> None:
    leaf.upload()
    leaf.add_files(3)
    leaf.upload()
    leaf.newest_manifest().write_text("{")
    Pruner(leaf.store).prune(asyncio.run(leaf.server.snapshot()))
    with patch("alder_common.backup.shard_checkpoints.SAMPLED_CHUNKS", 0):
        leaf.upload()
    leaf.check_restorable()


def test_a_pruner_keeps_the_chunks_of_a_manifest_that_it_misread_once(leaf) -> None:
    leaf.upload()
    manifest, reads = leaf.newest_manifest(), itertools.count()
    intact, store = manifest.read_bytes(), BackupStore(leaf.store.location)
    store.objects = Observed(
        store.objects,
        lambda method, _: method == "get" and manifest.write_bytes(intact if next(reads) else b"{"),
    )
    Pruner(store).prune(asyncio.run(leaf.server.snapshot()))
    manifest.write_bytes(intact)
    leaf.check_restorable()


@pytest.mark.parametrize("step", range(8))
@patch("alder_common.backup.shard_checkpoints.SAMPLED_CHUNKS", 0)  # A sample would hide a race.
def test_the_previous_checkpoint_may_be_pruned_before_any_request(leaf, step) -> None:
    leaf.upload()
    steps = itertools.count()
    leaf.before_request = lambda *_: next(steps) == step and Pruner(leaf.store).prune(DROPPED)
    leaf.upload()
    assert next(steps) > step
    if step < 7:  # The last request follows the new manifest, which is then pruned too.
        leaf.check_restorable()


@pytest.mark.parametrize("step", range(3, 15))
@patch("alder_common.backup.shard_checkpoints.SAMPLED_CHUNKS", 0)
def test_an_upload_may_begin_before_any_request_of_a_prune(leaf, step) -> None:
    leaf.upload()
    store, steps, resume = BackupStore(leaf.store.location), itertools.count(), threading.Event()
    sleep, uploads = asyncio.sleep, []

    def before(method: str, key: str) -> None:
        if next(steps) == step:
            uploads.append(thread.submit(leaf.upload))
            uploads[0].add_done_callback(lambda _: resume.set())
            resume.wait()

    store.objects = Observed(store.objects, before)
    with patch("asyncio.sleep", lambda _: resume.set() or sleep(0)), ThreadPoolExecutor() as thread:
        Pruner(store).prune(DROPPED)
    uploads[0].result() if uploads else leaf.upload()
    leaf.check_restorable()
