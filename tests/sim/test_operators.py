"""Servers with one object store, and an operator who makes every mistake (invariant I16).

The operator copies directories, starts old copies, runs two at once, omits the option, drops,
erases, forks and restores. At the end, each state that had reached the store is restored.
"""

import asyncio
import json
import random
import re
import shutil
import time
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field, replace
from itertools import count

import pytest
import volume
from event_loops import on_a_loop
from log_scenario import message, stream
from small_server import SETTINGS, TICK_S, patiently, running

from alder.errors import AlderError
from alder.v1 import catalog_pb2
from alder_common.backup.ownership import Note, NotOwner
from alder_common.backup.points import listed_points, names_in, read_point
from alder_common.backup.store import BackupStore
from alder_server import restoring
from alder_server.nodes.process import FAIL

LEAF = replace(SETTINGS.leaf, disk_bytes=1, merge_rest_s=TICK_S, checkpoint_interval_s=10 * TICK_S)


@dataclass
class Directory:
    """``rows`` are the numbers in its collection; None while it has none."""

    path: object
    rows: set | None = None
    stack: AsyncExitStack | None = None
    server: object = None
    failures: list = field(default_factory=list)

    @property
    def name(self):
        return Note.read(self.path).server


class Operator:
    def __init__(self, root, seed):
        self.root, self.chance, self.numbers = root, random.Random(seed), count()
        self.store = BackupStore(str(root / "store"))
        log = replace(SETTINGS.log, trim_interval_s=2 * TICK_S)
        self.settings = replace(SETTINGS, leaf=LEAF, log=log, storage=self.store.location)
        self.directories = [self.new_directory()]
        self.states = []
        """Each saved state: its server, its time and its rows."""
        self.erased = {}
        """For each server and collection, the rows after its last erasure."""

    def new_directory(self, rows=None):
        return Directory(self.root / f"data{next(self.numbers)}", rows and set(rows))

    async def start(self, directory, settings=None):
        FAIL.set(directory.failures.append)
        stack = AsyncExitStack()
        directory.server = await stack.enter_async_context(
            running(directory.path, settings=settings or self.settings)
        )
        directory.stack = stack
        await self.check(directory)

    async def stop(self, directory):
        stack, directory.stack = directory.stack, None
        await stack.aclose()

    async def check(self, directory):
        async def has_rows():
            found, _ = await directory.server.rows("SELECT n, s FROM t")
            return sorted(found) == [(n, f"text {n}") for n in sorted(directory.rows)]

        has_collection = "t" in directory.server.parts.controller.snapshot.collections
        assert has_collection == (directory.rows is not None)
        if has_collection:
            await patiently(has_rows)

    async def note_saved(self, directory):
        async def is_saved():
            return not directory.server.parts.controller.storage.describe().unsaved_s

        await patiently(is_saved)
        rows = directory.rows and set(directory.rows)
        self.states.append(
            (directory.name, self.topic_id(directory), time.time_ns() // 1_000, rows)
        )

    def topic_id(self, directory):
        return directory.server.parts.log.topics.by_name["t"].spec.topic_id

    async def step(self):
        directory = self.chance.choice(self.directories)
        if directory.stack:
            actions = [self.append] * 4 + [
                self.drop,
                self.erase,
                self.copy,
                self.stop,
                self.restore,
            ]
        else:
            actions = [self.try_start] * 3 + [self.copy, self.omit_the_option, self.fork]
        await self.chance.choice(actions)(directory)
        names = [one.name for one in self.directories if one.stack]
        assert len(names) == len(set(names))
        assert not any(one.failures for one in self.directories)

    async def append(self, directory):
        if directory.rows is None:
            request = catalog_pb2.CreateCollectionRequest(name="t", shards=1, log_partitions=1)
            await directory.server.parts.controller.create_collection(request)
            directory.rows = set()
        new = [next(self.numbers) for _ in range(70)]
        request = message(*(json.dumps({"n": n, "s": f"text {n}"}) for n in new))
        await patiently(lambda: directory.server.parts.log.append(stream(request)))
        directory.rows.update(new)
        await self.check(directory)
        await self.note_saved(directory)

    async def drop(self, directory):
        if directory.rows is not None:
            await directory.server.rows("DROP TABLE t")
            directory.rows = None

    async def erase(self, directory):
        if directory.rows:
            directory.rows.remove(n := self.chance.choice(sorted(directory.rows)))
            await directory.server.rows(f"ERASE FROM t WHERE n = {n}")
            controller = directory.server.parts.controller

            async def is_finished():
                return bool(controller.snapshot.collections["t"].erasures[-1].finished_us)

            await patiently(is_finished)
            key = directory.name, self.topic_id(directory)
            self.erased[key] = time.time_ns() // 1_000, set(directory.rows)

    async def copy(self, directory):
        """The copy is on another machine, or is a snapshot that will be rolled back to."""
        if was_running := directory.stack:
            await self.stop(directory)
        self.directories.append(copy := self.new_directory(directory.rows))
        shutil.copytree(directory.path, copy.path)
        for folder in (copy.path, copy.path / "leaf-0"):
            Note.read(folder)._replace(directory=str(folder)).write(folder)
        if was_running:
            await self.start(directory)

    async def try_start(self, directory):
        try:
            await self.start(directory)
        except NotOwner:
            directory.failures.clear()

    async def omit_the_option(self, directory):
        with pytest.raises(AlderError, match="can't be turned off"):
            await self.start(directory, replace(self.settings, storage=""))

    async def fork(self, directory):
        """A fork has all rows of its directory, or is refused for an object that was not kept.

        The store keeps no object that was erased, or that was removed before a restore point
        named it. The rows of the latter are restored from the log.
        """
        try:
            await asyncio.to_thread(restoring.fork, self.store, directory.path)
        except AlderError as error:
            lost = re.search(r"such as \w+/(\w+), so it was not forked", str(error))
            if not (lost and (self.erased or not self.is_restorable(lost[1]))):
                raise
        else:
            await self.start(directory)

    def is_restorable(self, name):
        for point in listed_points(self.store):
            with suppress(FileNotFoundError):  # A running server has replaced it.
                if name in names_in(read_point(self.store, point)):
                    return True
        return False

    async def restore(self, _=None, state=None):
        name, topic_id, at_us, rows = state or self.chance.choice(self.states)
        erased_us, rest = self.erased.get((name, topic_id), (0, None))
        restored = self.new_directory(rest if erased_us > at_us else rows)
        request = restoring.Request(at_us=at_us, server=name)
        await asyncio.to_thread(restoring.restore, self.store, restored.path, request, len)
        self.directories.append(restored)
        await self.start(restored)
        return restored


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(volume.size(3, 30)))
@on_a_loop
async def test_every_saved_state_can_be_restored(tmp_path, seed):
    operator = Operator(tmp_path, seed)
    try:
        await operator.start(operator.directories[0])
        await operator.append(operator.directories[0])
        for _ in range(25):
            await operator.step()
        for one in (one for one in operator.directories if one.stack):
            await operator.check(one)
            await operator.stop(one)
        for state in operator.states:
            await operator.stop(await operator.restore(state=state))
    finally:
        for one in (one for one in operator.directories if one.stack):
            await operator.stop(one)
