"""The collections of a server are saved to object storage side by side."""

import threading
from dataclasses import replace

from event_loops import on_a_loop
from log_scenario import message, stream
from small_server import SETTINGS, TICK_S, running
from waiting import WAIT_S_MAX, until

from alder.v1 import catalog_pb2
from alder_common.backup.objects import DirectoryObjects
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


@on_a_loop
async def test_a_long_upload_delays_no_other_collection_and_shows_in_the_status(
    tmp_path, monkeypatch
):
    put, began, goes_on = DirectoryObjects.put, [], threading.Event()

    def slow_put(self, key, data):
        if key.startswith("log/"):
            began.append(key)
            assert len(began) > 1 or goes_on.wait(WAIT_S_MAX)
        put(self, key, data)

    monkeypatch.setattr(DirectoryObjects, "put", slow_put)
    async with with_storage(tmp_path) as server:
        describe = server.parts.controller.storage.describe
        await until(lambda: not describe().unsaved_s)
        try:
            await fill(server, "slow")
            await until(lambda: began)
            await fill(server, "other")
            await until(lambda: describe().unsaved_records == 1)
            await until(lambda: describe().unsaved_s > 20 * TICK_S)
            await until(lambda: "other" in restored(tmp_path).catalog.snapshot.collections)
            assert "slow is missing" in restored(tmp_path).notes[0]
            moment_us = server.parts.log.now_us()
        finally:
            goes_on.set()
        await until(lambda: not describe().unsaved_s)
        assert len(began) == 2
        assert {*restored(tmp_path, moment_us).catalog.snapshot.collections} == {"slow", "other"}
