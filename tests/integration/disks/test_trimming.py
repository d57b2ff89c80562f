"""The embedded log is trimmed, and what needs old records either holds them or does without."""

import asyncio
import json
import re
import shutil
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing
from dataclasses import dataclass, field, replace
from pathlib import Path
from unittest.mock import patch

import pytest
from log_scenario import Clock, append, message
from manual import terminal
from small_server import SETTINGS, TICK_S, Server, patiently, running, text
from waiting import eventually

from alder.catalog.model import LogTrimming
from alder.client import Error
from alder.v1 import catalog_pb2, log_pb2, query_pb2
from alder_common.backup.create import Backup
from alder_common.backup.store import BackupStore
from alder_server.restoring import Request, restore
from controller.changes import PutCollection
from controller.collections.retention_clock import RetentionClock
from controller.store import CatalogStore

SECOND_US = 1_000_000
RETAIN_S, BATCH, KEYS = 80, 20, 600
ROWS = BATCH - 1
Scenario = Callable[[Server], Awaitable[None]]


@dataclass
class Stream:
    """Batches of numbered events, ten seconds of log time apart. Each number is its offset.

    A clock record ends each batch. It has no time in ``times_s``.
    """

    root: Path
    clock: Clock
    checkpoints: str = ""
    times_s: list[int | None] = field(default_factory=list)

    def life(self, scenario: Scenario) -> None:
        settings = replace(
            SETTINGS,
            log=replace(SETTINGS.log, trim_interval_s=TICK_S),
            leaf=replace(SETTINGS.leaf, checkpoint_interval_s=5 * TICK_S),
            checkpoints=self.checkpoints,
        )

        async def run() -> None:
            async with running(self.root / "data", 2, settings) as server:
                await scenario(server)

        asyncio.run(run())

    async def create(self, server: Server, retain_s: int = RETAIN_S, **fields: object) -> None:
        async def both_leaves_live() -> bool:
            return len(server.parts.controller.snapshot.live_nodes(catalog_pb2.NODE_ROLE_LEAF)) == 2

        await patiently(both_leaves_live)
        request = catalog_pb2.CreateCollectionRequest(
            name="t", time_path="at", shards=2, log_partitions=1, **fields
        )
        request.shard_by_path = "" if request.key_path else "n"
        request.settings.retain_us = retain_s * SECOND_US
        await server.parts.controller.create_collection(request)

    async def add(self, server: Server, batches: int, ahead_s: int = 0, version: int = 5) -> None:
        for _ in range(batches):
            self.clock.now_us += 10 * SECOND_US
            at_s, first = self.clock.now_us // SECOND_US + ahead_s, len(self.times_s)
            documents = [
                json.dumps({"n": n, "k": n % KEYS, "v": version, "at": at_s, "s": text(n)})
                for n in range(first, first + ROWS)
            ]
            await patiently(lambda sent=documents: append(server.parts.log, message(*sent)))
            controller = server.parts.controller
            await controller.retention_clock.tick(
                controller.snapshot, controller.snapshot.collections["t"]
            )
            self.times_s += [*[at_s] * ROWS, None]

    async def add_lasting(self, server: Server) -> None:
        """Replaces the visible rows with some that a server with the real time keeps too."""
        await self.add(server, RETAIN_S // 10, ahead_s=2 * 86_400)

    def numbers(self, begin: int = 0) -> list[int]:
        return [n for n in range(begin, len(self.times_s)) if self.times_s[n]]

    def visible(self, at_s: int | None = None) -> list[int]:
        oldest_s = (at_s or self.clock.now_us // SECOND_US) - RETAIN_S
        return [n for n in self.numbers() if self.times_s[n] > oldest_s]

    async def check(self, server: Server, expected: list[int] | None = None) -> None:
        """Waits for a result that includes the last record, and compares it."""

        async def is_current() -> bool:
            rows, trailer = await server.rows("SELECT n FROM t ORDER BY n")
            positions = trailer.collections[0].positions.positions
            if sum(one.next_offset for one in positions) < len(self.times_s):
                return False
            assert [n for (n,) in rows] == (self.visible() if expected is None else expected)
            return True

        await patiently(lambda: server.problems_are([]))
        await patiently(is_current)

    async def fill(self, server: Server) -> None:
        """Creates the collection, and waits until its expired records are gone."""
        await self.create(server)
        await self.add(server, 30)
        await until_trimmed(server, self.visible()[0] - 4 * BATCH)
        await self.check(server)


@pytest.fixture
def stream(tmp_path: Path) -> Iterator[Stream]:
    clock = Clock((int(time.time()) - 86_400) * SECOND_US)
    with (
        patch("alder_server.nodes.kafka_log._now_us", clock),
        patch("alder_log.trimming.trimmer.ROUND_S_MAX", TICK_S),
        patch("controller.collections.rebuild_start.HOLD_MS", 1),
        patch.object(RetentionClock, "run_forever", lambda _: asyncio.Event().wait()),
    ):
        yield Stream(tmp_path, clock)


async def partition(server: Server, hold_ms: int = 0) -> log_pb2.PartitionOffsets:
    request = log_pb2.OffsetsRequest(topic="t", hold_ms=hold_ms)
    return (await server.parts.log.offsets(request)).partitions[0]


async def until_trimmed(server: Server, begin: int) -> None:
    async def is_trimmed() -> bool:
        return (await partition(server)).begin_offset >= begin

    await patiently(is_trimmed)


async def held_at(server: Server, reason: str) -> int:
    """Waits until the log's start is held for this reason, and returns the start."""

    async def is_held() -> bool:
        return reason in (await partition(server)).held_by

    await patiently(is_held)
    return (await partition(server)).begin_offset


async def warnings(server: Server) -> str:
    return " ".join((await server.aggregator.status(query_pb2.StatusRequest())).warnings)


async def choose(server: Server, trimming: LogTrimming) -> None:
    request = catalog_pb2.SetLogTrimmingRequest(collection="t", trimming=trimming.value)
    await server.parts.controller.set_log_trimming(request)


async def rebuild(server: Server, step: int, **fields: object) -> catalog_pb2.Collection:
    request = catalog_pb2.RebuildRequest(name="t", step=step, **fields)
    return (await server.parts.controller.rebuild(request)).collection


async def backup(server: Server, store: BackupStore) -> None:
    async def snapshot():
        return server.parts.controller.snapshot

    await Backup(snapshot, server.parts.checkpoints, store, len).create()


@pytest.mark.smoke
def test_expired_records_go_and_a_lost_shard_is_built_from_the_rest(stream: Stream) -> None:
    async def first(server: Server) -> None:
        await stream.fill(server)
        found = await partition(server)
        assert 0 < found.expired_offset == found.begin_offset <= stream.visible()[0]
        assert not await warnings(server)

    stream.life(first)
    shutil.rmtree(stream.root / "data" / "leaf-0")

    async def second(server: Server) -> None:
        await stream.check(server)
        await stream.add(server, 10)
        await until_trimmed(server, stream.visible()[0] - 4 * BATCH)
        await stream.check(server)

    stream.life(second)


def test_the_history_stays_readable_by_time(stream: Stream) -> None:
    async def scenario(server: Server) -> None:
        await stream.fill(server)
        at_s = stream.times_s[-2] - 10
        moment = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(at_s + 1))
        rows, _ = await server.rows(f"SELECT n FROM t AS OF TIMESTAMP '{moment}Z' ORDER BY n")
        assert [n for (n,) in rows] == stream.visible(at_s)[:-ROWS]

    stream.life(scenario)


def test_a_row_from_the_future_holds_the_log_and_the_status_warns(stream: Stream) -> None:
    async def first(server: Server) -> None:
        await stream.create(server)
        await stream.add(server, 5)
        await stream.add(server, 1, ahead_s=20_000)
        await stream.add(server, 30)
        await until_trimmed(server, 4 * BATCH)
        assert await held_at(server, "has rows that have not expired") == 5 * BATCH - 1
        assert not await warnings(server)
        stream.clock.now_us += 7_200 * SECOND_US
        await stream.add(server, 1)

        async def warns() -> bool:
            return "has rows that have not expired" in await warnings(server)

        await patiently(warns)

    stream.life(first)
    shutil.rmtree(stream.root / "data" / "leaf-1")
    stream.life(stream.check)


def test_a_rebuild_holds_the_start_and_gives_the_same_rows(stream: Stream) -> None:
    async def scenario(server: Server) -> None:
        await stream.fill(server)
        built = await rebuild(server, catalog_pb2.REBUILD_STEP_BEGIN)
        begin = (await partition(server)).begin_offset
        await stream.add(server, 5)
        assert await held_at(server, "a rebuild reads them") == begin
        await rebuild(server, catalog_pb2.REBUILD_STEP_FINISH, collection_id=built.collection_id)
        await until_trimmed(server, begin + 1)
        await stream.check(server)

    stream.life(scenario)


def test_a_longer_retention_brings_back_what_the_log_still_has(stream: Stream) -> None:
    expected: list[int] = []

    async def scenario(server: Server) -> None:
        await stream.fill(server)
        built = await rebuild(server, catalog_pb2.REBUILD_STEP_BEGIN, retain_us=0)
        await rebuild(server, catalog_pb2.REBUILD_STEP_FINISH, collection_id=built.collection_id)
        await stream.add(server, 20)
        expected.extend(stream.numbers(await held_at(server, "no retention")))
        await stream.check(server, expected)

    stream.life(scenario)
    shutil.rmtree(stream.root / "data" / "leaf-0")
    stream.life(lambda server: stream.check(server, expected))


def test_a_reader_can_hold_the_start(stream: Stream) -> None:
    async def scenario(server: Server) -> None:
        await stream.fill(server)
        begin = (await partition(server, hold_ms=600_000)).begin_offset
        await stream.add(server, 5)
        assert await held_at(server, "has asked for them") == begin

    stream.life(scenario)


def test_a_replica_that_is_missing_holds_the_start(stream: Stream) -> None:
    async def first(server: Server) -> None:
        await stream.create(server, replicas=2)
        await stream.add(server, 1)
        await stream.check(server)
        await server.parts.leaves["leaf-1"].close()
        await stream.add(server, 30)
        assert await held_at(server, "on leaf-1 is down or being built") == 0

    async def second(server: Server) -> None:
        await until_trimmed(server, stream.visible()[0] - 4 * BATCH)
        await stream.check(server)

    stream.life(first)
    stream.life(second)


def test_replicas_that_are_all_lost_name_a_rebuild_that_works(stream: Stream) -> None:
    async def first(server: Server) -> None:
        await stream.create(server, replicas=2)
        await stream.add(server, 30)
        await until_trimmed(server, 1)

    async def second(server: Server) -> None:
        async def names_rebuild() -> bool:
            problems = (await server.aggregator.status(query_pb2.StatusRequest())).problems
            return any("`alder rebuild t` loses none" in one.message for one in problems)

        await patiently(names_rebuild)
        built = await rebuild(server, catalog_pb2.REBUILD_STEP_BEGIN)
        await rebuild(server, catalog_pb2.REBUILD_STEP_FINISH, collection_id=built.collection_id)
        await stream.check(server)

    stream.life(first)
    for leaf in ("leaf-0", "leaf-1"):
        shutil.rmtree(stream.root / "data" / leaf)
    stream.life(second)


def test_a_collection_of_an_earlier_release_keeps_its_log_until_asked(stream: Stream) -> None:
    stream.life(stream.create)
    with closing(CatalogStore(stream.root / "data" / "catalog.sqlite")) as catalog:
        state = catalog.load()
        older = replace(state.snapshot.collections["t"], log_trimming=LogTrimming.UNDECIDED)
        catalog.commit(state, [PutCollection(older)])

    async def scenario(server: Server) -> None:
        await stream.add(server, 30)
        await stream.check(server)
        assert await held_at(server, "a release that never trimmed") == 0
        assert "`alder log trim t`" in await warnings(server)
        await choose(server, LogTrimming.KEEP)
        assert await held_at(server, "an operator chose") == 0
        assert not await warnings(server)
        await choose(server, LogTrimming.EXPIRED)
        await until_trimmed(server, 1)

    stream.life(scenario)


def test_a_keyed_log_is_trimmed_only_behind_checkpoints(stream: Stream) -> None:
    async def without_store(server: Server) -> None:
        settings = catalog_pb2.CollectionSettings(version_path="v")
        await stream.create(server, key_path="k", settings=settings)
        await stream.add(server, 30)
        assert await held_at(server, "stores none") == 0
        assert "--checkpoints" in await warnings(server)

    async def with_store(server: Server) -> None:
        await until_trimmed(server, BATCH)
        assert (await partition(server)).expired_offset == 0

    async def after_loss(server: Server) -> None:
        # Only the checkpoint knows that the first keys had a higher version.
        await stream.add(server, 1, version=4)
        await stream.check(server, stream.visible()[:-ROWS])

    stream.life(without_store)
    stream.checkpoints = str(stream.root / "checkpoints")
    stream.life(with_store)
    for leaf in ("leaf-0", "leaf-1"):
        shutil.rmtree(stream.root / "data" / leaf)
    stream.life(after_loss)


def test_a_log_without_retention_is_trimmed_on_request(stream: Stream) -> None:
    stream.checkpoints = str(stream.root / "checkpoints")

    async def first(server: Server) -> None:
        await stream.create(server, retain_s=0)
        await stream.add(server, 10)
        assert await held_at(server, "no retention") == 0
        await choose(server, LogTrimming.CHECKPOINTED)

        async def advances() -> bool:
            await stream.add(server, 1)
            return (await partition(server)).begin_offset >= 10 * BATCH

        await patiently(advances)

    stream.life(first)
    shutil.rmtree(stream.root / "data" / "leaf-0")
    stream.life(lambda server: stream.check(server, stream.numbers()))


def test_a_backup_starts_over_if_the_log_passes_its_shards(stream: Stream) -> None:
    store = BackupStore(str(stream.root / "backups"))

    async def scenario(server: Server) -> None:
        await stream.fill(server)
        copy_log, copies = server.parts.log.checkpoint, []

        async def late(target: Path):
            copies.append(target)
            if len(copies) == 1:
                end = len(stream.times_s)
                await stream.add(server, 30)
                await until_trimmed(server, end + 1)
            return await copy_log(target)

        with patch.object(server.parts.log, "checkpoint", late):
            await backup(server, store)
        assert len(copies) == 2

    stream.life(scenario)
    shutil.rmtree(stream.root / "data")
    restore(store, stream.root / "data", Request(), len)
    stream.life(stream.check)


def test_a_leaf_from_an_older_backup_skips_what_has_expired_since(stream: Stream) -> None:
    store = BackupStore(str(stream.root / "backups"))

    async def scenario(server: Server) -> None:
        await stream.fill(server)
        await backup(server, store)
        end = len(stream.times_s)
        await stream.add(server, 30)
        await until_trimmed(server, end + 1)

    stream.life(scenario)
    shutil.rmtree(stream.root / "data" / "leaf-0")
    restore(store, stream.root / "data", Request(only=["leaf-0"]), len)
    stream.life(stream.check)


def test_an_operator_trims_and_can_still_verify_rebuild_and_restore(stream: Stream) -> None:
    async def kept(server: Server) -> None:
        await stream.create(server)
        await choose(server, LogTrimming.KEEP)
        await stream.add(server, 30)
        await stream.add_lasting(server)
        await stream.check(server)

    def begin() -> int:
        (topic,) = json.loads(shell.run("alder log status t --format json").stdout)
        return topic["partitions"][0]["begin"]

    def numbers() -> list[int]:
        with shell.connect() as connection:
            sql = "SELECT list(n ORDER BY n) FROM t"
            return eventually(lambda: connection.execute(sql).fetchone(), "a result", Error)[0]

    stream.life(kept)
    serve = "alder serve --data data --leaves 2 &"
    with terminal(stream.root) as shell:
        shell.run(serve)
        eventually(lambda: "`alder log trim t`" in shell.run("alder log status").stdout, "advice")
        shell.run("alder log trim t")
        eventually(begin, "a trimmed log")
        assert "not verified" not in shell.run("alder verify t").stdout
        shell.run("alder log keep t && alder rebuild t && alder verify t")
        assert numbers() == stream.visible()
        shell.run("alder backup create backups")
        shell.stop_server()
        shell.run("rm -r data && alder backup restore backups --data data")
        shell.run(serve)
        assert numbers() == stream.visible()


def test_a_collection_that_is_created_again_resumes_with_the_named_seek(stream: Stream) -> None:
    """The catalog is lost without a backup, and the log no longer begins at offset 0."""
    stream.life(stream.fill)
    stream.life(stream.add_lasting)
    with terminal(stream.root) as shell:
        shell.run("rm -r data/leaf-* data/catalog.sqlite* && touch data/catalog.sqlite")
        shell.run("alder serve --data data &")
        shell.run(f"alder collection create t --time at --retain '{RETAIN_S} seconds' --shards 1")
        named = eventually(
            lambda: re.findall(
                r"`(alder source [^`]+)`", " ".join(shell.run("alder status --all").stdout.split())
            ),
            "the advice",
        )
        for command in dict.fromkeys(named):
            shell.run(f"echo y | {command}")
        with shell.connect() as connection:
            sql = "SELECT list(n ORDER BY n) FROM t"
            eventually(
                lambda: connection.execute(sql).fetchone() == (stream.visible(),), "all rows"
            )
