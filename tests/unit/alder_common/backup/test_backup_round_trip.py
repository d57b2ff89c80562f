"""Taking and restoring backups while things change, fail or are damaged."""

import asyncio
import errno
import itertools
import json
import os
import random
import shutil
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
from backup_models import FakeServer, files_in, restore_files
from click.testing import CliRunner

from alder.catalog.sources import SkippedRange
from alder.cli.main import cli
from alder.errors import AlderError
from alder_common.backup import checkpoints
from alder_common.backup.create import Backup
from alder_common.backup.plan import plan_of
from alder_common.backup.staging import staged
from alder_common.backup.store import BackupStore
from alder_common.interfaces.checkpoints import CONTROLLER
from alder_common.rpc.channels import open_channel
from alder_common.rpc.clients import checkpoint_client
from alder_common.rpc.server import Server
from alder_log import LogSettings
from alder_server.nodes.controller import control_plane
from controller.settings import ControllerSettings


@pytest.fixture
def server(tmp_path: Path) -> FakeServer:
    return FakeServer(tmp_path / "server")


@pytest.fixture
def store(tmp_path: Path) -> BackupStore:
    return BackupStore(str(tmp_path / "store"))


@pytest.fixture
def data(tmp_path: Path) -> Path:
    return tmp_path / "data"


def a_chunk(store: BackupStore) -> Path:
    return Path(store.location, "chunks", checkpoints.chunk_of(b"records").sha256)


@contextmanager
def failing(call: str, number: int) -> Iterator[None]:
    """Makes call ``number`` of the function ``os.<call>`` fail with a full disk."""
    calls, real = itertools.count(), getattr(os, call)

    def fail(*arguments):
        if next(calls) == number:
            raise OSError(errno.ENOSPC, "No space left on device")
        return real(*arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, call, fail)
        yield


def check_no_server_starts(data: Path) -> None:
    async def start() -> None:
        async with AsyncExitStack() as stack:
            await control_plane(stack, data, ControllerSettings(), LogSettings())

    with pytest.raises(AlderError, match=r"a restore into .* has not finished"):
        asyncio.run(start())


def test_only_new_files_are_hashed_and_copied(server, store, data, monkeypatch) -> None:
    monkeypatch.setattr(checkpoints, "CHUNK_BYTES", 100)
    for size in (99, 100, 101, 1_000):
        server.write(f"log/{size}.blob", random.Random(size).randbytes(size))
    server.backup(store)
    hashed, real = [], checkpoints.chunk_of
    monkeypatch.setattr(checkpoints, "chunk_of", lambda data: hashed.append(data) or real(data))
    server.write("log/3.blob", b"new")
    server.write("catalog.sqlite", b"THE CATALOG")
    assert server.backup(store).added_bytes == 14
    assert hashed == [b"THE CATALOG", b"new"]
    restore_files(store, data)
    assert files_in(data) == files_in(server.root)


@pytest.mark.parametrize("node", ["leaf-0", CONTROLLER])
def test_a_backup_restarts_after_a_rebuild(server, store, data, node) -> None:
    server.before_checkpoint = lambda at: (
        at == node and server.collection_id < 3 and server.rebuild()
    )
    server.backup(store)
    restore_files(store, data)
    assert files_in(data / "leaf-0") == {"3-events/0/1.sst": b"rows 3"}


def test_shards_are_not_copied_during_a_redrive(server, store) -> None:
    server.since_redrive_s = 0
    with pytest.raises(AlderError, match="redriven"):
        server.backup(store)


def test_a_backup_gives_up_if_collections_keep_changing(server, store) -> None:
    server.before_checkpoint = lambda at: at == CONTROLLER and server.rebuild()
    with pytest.raises(AlderError, match="the backup failed 5 times"):
        server.backup(store)
    assert store.ids() == []


def test_the_log_is_never_behind_a_shard(server, store) -> None:
    server.before_checkpoint = lambda _: setattr(server, "records", server.records + 1)
    assert server.backup(store).topics["events"].end.positions[0].next_offset == 12
    server.before_checkpoint = lambda _: setattr(server, "records", server.records - 1)
    with pytest.raises(AlderError, match="leaf-0 is ahead of the log of events"):
        server.backup(store)


def test_a_backup_succeeds_after_a_seek_beyond_the_end_of_the_log(server, store, data) -> None:
    server.skipped = (SkippedRange(8, 500),)
    server.before_checkpoint = lambda at: setattr(server, "records", 500 if at == "leaf-0" else 10)
    server.backup(store)
    restore_files(store, data)
    assert files_in(data) == files_in(server.root)


def test_a_server_without_checkpoints_is_reported(server, store) -> None:
    async def run() -> None:
        old = Server()
        try:
            async with open_channel(f"127.0.0.1:{await old.start('127.0.0.1:0')}") as channel:
                await Backup(server.snapshot, checkpoint_client(channel), store, print).create()
        finally:
            await old.stop(0)

    with pytest.raises(AlderError, match=r"leaf-0 can't be backed up: .* check the address"):
        asyncio.run(run())


def test_a_file_with_bit_rot_is_not_stored(server, store) -> None:
    server.backup(store)
    a_chunk(store).unlink()
    status = (server.root / "log/1.blob").stat()
    server.write("log/1.blob", b"recorts")
    os.utime(server.root / "log/1.blob", ns=(status.st_atime_ns, status.st_mtime_ns))
    with pytest.raises(AlderError, match=r"checksum of its file log/1\.blob changed"):
        server.backup(store)
    assert not a_chunk(store).exists()


@pytest.mark.parametrize("number", range(4))
def test_an_interrupted_backup_is_not_listed(server, store, data, number) -> None:
    with failing("replace", number), pytest.raises(OSError, match="No space"):
        server.backup(store)
    assert store.ids() == []
    assert list(server.root.glob("**/checkpoints/*")) == []
    server.backup(store)
    restore_files(store, data)
    assert files_in(data) == files_in(server.root)


@pytest.mark.parametrize("number", range(3))
def test_no_server_starts_on_an_incomplete_restore(server, store, data, number) -> None:
    server.backup(store)
    with failing("rename", number), pytest.raises(OSError, match="No space"):
        restore_files(store, data)
    check_no_server_starts(data)


def test_a_damaged_chunk_is_named_and_the_restore_can_be_run_again(server, store, data) -> None:
    server.backup(store)
    a_chunk(store).write_bytes(b"recorts")
    with pytest.raises(AlderError, match=f"{a_chunk(store)} is damaged"):
        restore_files(store, data)
    assert files_in(data) == {}
    check_no_server_starts(data)
    a_chunk(store).write_bytes(b"records")
    shutil.copytree(server.root, data / "restoring/built")  # As a killed command leaves it.
    restore_files(store, data)
    assert files_in(data) == files_in(server.root)
    assert not (data / "restoring").exists()


def test_the_list_reports_incomplete_backups(server, store) -> None:
    def listed() -> tuple[int, list[str], str]:
        done = CliRunner().invoke(cli, ["backup", "list", store.location, "--format", "json"])
        return done.exit_code, [one["id"] for one in json.loads(done.stdout)], done.stderr

    first = server.backup(store).backup_id
    a_chunk(store).write_bytes(b"rec")
    code, ids, said = listed()
    assert (code, ids, f"{first} is incomplete" in said) == (1, [], True)
    second = server.backup(store).backup_id
    assert listed()[:2] == (0, [first, second])
    Path(store.location, "manifests", f"{first}.json").write_text("{")
    code, ids, said = listed()
    assert (code, ids, f"{first}.json is damaged" in said) == (1, [second], True)


@pytest.mark.parametrize(
    "name", ["log/x", "leaf-0/x", "catalog.sqlite", "catalog.sqlite-wal", "catalog.sqlite-journal"]
)
def test_nothing_is_restored_over_data(server, store, data, name) -> None:
    server.backup(store)
    (data / name).parent.mkdir(parents=True)
    (data / name).write_bytes(b"mine")
    with pytest.raises(AlderError, match="already exists"):
        restore_files(store, data)
    assert files_in(data) == {name: b"mine"}
    assert not (data / "restoring").exists()


def test_parts_can_be_restored_one_by_one(server, store, data) -> None:
    server.backup(store)
    (data / "log").mkdir(parents=True)
    restore_files(store, data, "log")
    assert files_in(data) == {"log/1.blob": b"records", "log/2.log": b""}
    (data / "catalog.sqlite-journal").write_bytes(bytes(28) + b"pages of a commit that ended")
    restore_files(store, data, "catalog", "leaf-0")
    assert files_in(data).items() >= files_in(server.root).items()


def test_a_restore_needs_free_space_and_exclusive_use_of_the_directory(
    server, store, data, monkeypatch
) -> None:
    plan = plan_of(server.backup(store), [], {}, [])
    with staged(data, plan), pytest.raises(AlderError, match="another restore"):
        restore_files(store, data)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=5))
    with pytest.raises(AlderError, match="free some space"):
        restore_files(store, data)


def test_backups_are_found_by_id_or_number(server, store) -> None:
    with pytest.raises(AlderError, match="has no backups"):
        store.find(None)
    ids = [server.backup(store).backup_id for _ in range(11)]
    assert [store.find(one) for one in (None, "1", ids[4])] == [ids[10], ids[0], ids[4]]
    with pytest.raises(AlderError, match="has no backup '12'"):
        store.find("12")


@pytest.mark.parametrize("location", ["", "s3://", "gs://bucket", "file://"])
def test_invalid_locations_are_rejected(location) -> None:
    with pytest.raises(AlderError, match="not a valid backup location"):
        BackupStore(location)
