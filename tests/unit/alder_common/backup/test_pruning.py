"""Pruning removes unused data, and keeps all that a backup, an upload or a download needs."""

import asyncio
import itertools
import os
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest
from backup_models import NAME, FakeServer, files_in, restore_files

from alder.catalog.identity import ServerIdentity
from alder.catalog.model import Snapshot
from alder.catalog.shards import Replica, ReplicaState
from alder.errors import AlderError
from alder_common.backup import claims
from alder_common.backup.checkpoints import chunk_of
from alder_common.backup.pruning import Pruner, outdated
from alder_common.backup.shard_checkpoints import ShardName
from alder_common.backup.store import BackupStore


@pytest.fixture
def server(tmp_path: Path) -> FakeServer:
    return FakeServer(tmp_path / "server")


@pytest.fixture
def store(tmp_path: Path) -> BackupStore:
    """A store with one chunk of the server's data that no manifest references."""
    made = BackupStore(str(tmp_path / "store"))
    made.put_chunk(chunk_of(b"rows 1"), b"rows 1")
    return made


def test_two_checkpoints_and_all_backups_stay(server, store, tmp_path) -> None:
    server.backup(store)
    backed_up = files_in(server.root)
    for size in (1, 2, 3):
        server.write("leaf-0/1-events/0/2.sst", b"x" * size)
        assert server.upload(store).added_bytes == size
    Pruner(store).prune(asyncio.run(server.snapshot()))
    assert [store.has(chunk_of(b"x" * size)) for size in (1, 2, 3)] == [False, True, True]
    Pruner(store).prune(Snapshot(revision=2))
    assert not store.ids(NAME.folder)
    restore_files(store, tmp_path / "data")
    assert files_in(tmp_path / "data") == backed_up


def test_a_drop_on_a_restored_copy_leaves_the_checkpoints_of_the_original(server, store) -> None:
    server.upload(store)
    Pruner(store).prune(Snapshot(revision=2, identity=ServerIdentity("c0", is_restored=True)))
    assert store.ids(NAME.folder)


def test_pinned_foreign_and_unknown_checkpoints_stay(server) -> None:
    now = asyncio.run(server.snapshot())
    events, three = now.collections["events"], [1, 1, 1]
    joining = replace(events, in_transit=(Replica(0, 0, 4096, "b", ReplicaState.JOINING),))
    assert outdated(now, events, NAME, three) == 1
    assert outdated(now, events, NAME._replace(shard=5), three) == 3
    assert outdated(now, events, NAME._replace(shard=5), [2]) == 0
    assert outdated(now, joining, NAME, three) == 0
    assert outdated(now, None, NAME._replace(origin=9), three) == 0
    assert outdated(now, events, NAME._replace(restore_id=9), three) == 0


def test_a_prune_before_the_manifest_is_written_spares_its_chunks(server, store, tmp_path) -> None:
    put = store.put_manifest
    store.put_manifest = lambda one: Pruner(store).prune(Snapshot()) or put(one)
    server.backup(store)
    restore_files(store, tmp_path / "data")
    assert files_in(tmp_path / "data") == files_in(server.root)


@pytest.mark.parametrize("step", range(12))
def test_a_backup_may_begin_between_any_steps_of_a_prune(server, store, tmp_path, step) -> None:
    pruned, steps, goes_on = BackupStore(store.location), itertools.count(), threading.Event()
    real, sleep, backups = pruned.objects, asyncio.sleep, []

    class Interrupted:
        def __getattr__(self, name: str) -> object:
            if next(steps) == step:
                backups.append(thread.submit(server.backup, store))
                backups[0].add_done_callback(lambda _: goes_on.set())
                goes_on.wait()
            return getattr(real, name)

    pruned.objects = Interrupted()
    with (
        patch("asyncio.sleep", lambda _: goes_on.set() or sleep(0)),
        ThreadPoolExecutor() as thread,
    ):
        Pruner(pruned).prune(Snapshot())
    backups[0].result() if backups else server.backup(store)
    restore_files(store, tmp_path / "data")
    assert files_in(tmp_path / "data") == files_in(server.root)


def test_the_notice_of_a_killed_pruner_expires(server, store, monkeypatch) -> None:
    monkeypatch.setattr(claims, "POLL_S", 0)
    claims.Notice(store.objects, claims.DELETIONS, store.chunk_sizes()).post()
    os.utime(*Path(store.location, claims.DELETIONS).iterdir(), (1, 1))
    assert server.backup(store).backup_id in store.ids()
    assert not store.objects.listing(claims.DELETIONS)


def test_a_damaged_backup_keeps_all_chunks(server, store) -> None:
    Path(store.location, "manifests", f"{server.backup(store).backup_id}.json").write_text("{")
    before = store.chunk_sizes()
    with pytest.raises(AlderError, match="its chunks are unknown"):
        Pruner(store).prune(Snapshot())
    assert store.chunk_sizes() == before


def test_only_valid_folder_names_parse_as_shard_names() -> None:
    chance = random.Random(1)
    for _ in range(500):
        name = ShardName(*(chance.getrandbits(chance.randint(0, 63)) for _ in range(6)))
        assert ShardName.parse(name.folder) == name
        at = chance.randrange(len(name.folder))
        assert (
            ShardName.parse(name.folder[:at] + chance.choice("_ +/x٣") + name.folder[at:]) is None
        )
