"""The collections of a server are saved to object storage side by side."""

import threading
from dataclasses import replace
from types import SimpleNamespace

import pytest
from event_loops import on_a_loop
from log_scenario import message, stream
from small_server import SETTINGS, TICK_S, running
from waiting import WAIT_S_MAX, until

from alder.v1 import catalog_pb2
from alder_common.backup.objects import DirectoryObjects
from alder_common.backup.points import DROPPED
from alder_common.backup.store import BackupStore
from alder_server.saving.composing import Composer


def with_storage(path):
    log = replace(SETTINGS.log, trim_interval_s=TICK_S)
    return running(path / "data", settings=replace(SETTINGS, log=log, storage=str(path / "store")))


def restored(path, at_us=None):
    return Composer(BackupStore(str(path / "store"))).compose(at_us, "")


async def fill(server, name):
    request = catalog_pb2.CreateCollectionRequest(name=name, shards=1, log_partitions=1)
    await server.parts.controller.create_collection(request)
    (records := message("{}")).topic = name
    await server.parts.log.append(stream(records))


def names(path, at_us=None):
    return {*restored(path, at_us).catalog.snapshot.collections}


@pytest.fixture
def uploads(monkeypatch):
    """The next upload of the log after ``uploads.holds`` was set waits for ``uploads.go_on``."""
    put, state = DirectoryObjects.put, SimpleNamespace(holds=False, go_on=threading.Event())

    def held_put(self, key, data):
        if key.startswith("log/") and state.holds:
            state.holds = False
            assert state.go_on.wait(WAIT_S_MAX)
        put(self, key, data)

    monkeypatch.setattr(DirectoryObjects, "put", held_put)
    yield state
    state.go_on.set()


@on_a_loop
async def test_a_long_upload_delays_no_other_collection(tmp_path, uploads):
    async with with_storage(tmp_path) as server:
        describe, uploads.holds = server.parts.controller.storage.describe, True
        await until(lambda: not describe().unsaved_s)
        await fill(server, "slow")
        await until(lambda: not uploads.holds)
        await fill(server, "other")
        await until(lambda: describe().unsaved_records == 1 and describe().unsaved_s > 20 * TICK_S)
        await until(lambda: "other" in names(tmp_path))
        state, moment_us = restored(tmp_path), server.parts.log.now_us()
        assert "slow" in state.catalog.snapshot.collections or "slow is missing" in str(state.notes)
        uploads.go_on.set()
        await until(lambda: not describe().unsaved_s)
        assert names(tmp_path, moment_us) == {"slow", "other"}


@on_a_loop
async def test_a_drop_counts_only_once_the_copy_is_saved(tmp_path, uploads):
    async with with_storage(tmp_path) as server:
        describe = server.parts.controller.storage.describe
        await fill(server, "old")
        await until(lambda: not describe().unsaved_s)
        uploads.holds = True
        await fill(server, "copy")
        await until(lambda: not uploads.holds)
        await server.rows("DROP TABLE old")
        await fill(server, "later")
        await until(lambda: "later" in names(tmp_path))
        await until(lambda: describe().unsaved_s > 20 * TICK_S)
        assert "old" in names(tmp_path)
        uploads.go_on.set()
        await until(lambda: list(tmp_path.glob(f"store/points/*/*/*-{DROPPED}")))
        assert names(tmp_path) == {"copy", "later"}
