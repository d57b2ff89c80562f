"""Shards are recovered from periodic checkpoints, and replicated shards from backups."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest
from small_server import SETTINGS, Server, User, patiently, running, submit
from waiting import until

from alder.catalog.positions import PositionVector
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, cluster_pb2
from alder.v1.backup_pb2 import BackupManifest
from alder_common.backup.create import Backup
from alder_common.backup.shard_checkpoints import ShardName
from alder_common.backup.store import BackupStore
from alder_server import restoring
from controller.settings import ControllerSettings, PlacementSettings

OFTEN = replace(
    SETTINGS,
    leaf=replace(SETTINGS.leaf, checkpoint_interval_s=0.05),
    controller=ControllerSettings(placement=PlacementSettings(grace_s=0.1, disk_reserve_bytes=0)),
)


@asynccontextmanager
async def storing(root: Path, leaves: int = 1, data: str = "data") -> AsyncIterator[Server]:
    settings = replace(OFTEN, checkpoints=str(root / "store"))
    async with running(root / data, leaves, settings) as server:
        yield server


async def stored(root: Path, server: Server, offset: int) -> list[BackupManifest]:
    """Waits until every shard has a checkpoint at this offset."""
    store, snapshot = BackupStore(str(root / "store")), server.parts.controller.snapshot
    collection = snapshot.collections["t"]
    folders = [ShardName.of(snapshot, collection, one).folder for one in collection.shards]

    def newest() -> list[BackupManifest]:
        found = (store.manifest(one, at) for at in folders for one in store.ids(at)[-1:])
        return [one for one in found if one.parts[0].positions.positions[0].next_offset == offset]

    await until(lambda: len(newest()) == len(folders))
    return newest()


async def back_up(root: Path, server: Server) -> BackupStore:
    async def snapshot():
        return server.parts.controller.snapshot

    store = BackupStore(str(root / "store"))
    await Backup(snapshot, server.parts.checkpoints, store, len).create()
    return store


async def restore(store: BackupStore, data: Path, **to: PositionVector) -> None:
    await asyncio.to_thread(restoring.restore, store, data, restoring.Request(to=to), len)


@pytest.mark.parametrize("loss", ["disk", "disk, and the store for a while", "leaf"])
def test_the_only_replica_is_fully_recovered_although_the_log_is_truncated(
    tmp_path: Path, loss: str
) -> None:
    async def main() -> None:
        user, store = User(keyed=False), tmp_path / "store"
        async with storing(tmp_path, leaves=2) as server:
            await user.create(server)
            await user.append(server, 200)
            await submit(server, "JOB_KIND_MOVE", shards=[0], to_leaf="leaf-1")
            await until(lambda: server.parts.controller.snapshot.collections["t"].epoch > 1)
            await stored(tmp_path, server, 200)
        async with running(tmp_path / "data", 2) as server:
            await patiently(lambda: user.append(server, 30))
            await patiently(lambda: user.ask(server))
            log = server.parts.log
            await log.exclusively(log._writes.truncate, log.topics.by_name["t"].partitions[0], 200)
        shutil.rmtree(tmp_path / "data/leaf-1")
        if "store" in loss:
            store.rename(tmp_path / "away")
        async with storing(tmp_path, leaves=1 if loss == "leaf" else 2) as server:
            if "store" in loss:
                await asyncio.sleep(0.5)
                (tmp_path / "away").rename(store)
            await patiently(lambda: user.ask(server))
            assert user.answered == 230

    asyncio.run(main())


def test_checkpoints_follow_changes_and_splits_and_a_broken_store_blocks_nothing(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        user = User(keyed=True)
        (tmp_path / "store").write_text("no directory")
        async with storing(tmp_path) as server:
            await user.create(server)
            await user.append(server, 100)
            parts = ("checkpoint of shard 0 on leaf-0", "pruning on leaf-0")
            await patiently(lambda: server.problems_are([(one, "unavailable") for one in parts]))
            await patiently(lambda: user.ask(server))
            (tmp_path / "store").unlink()
            first = await stored(tmp_path, server, 100)
            await patiently(lambda: server.problems_are([]))
            await asyncio.sleep(0.2)
            assert await stored(tmp_path, server, 100) == first, "nothing has changed"
            (parent,) = (tmp_path / "store/shards").iterdir()
            await submit(server, "JOB_KIND_SPLIT", shards=[0])
            await until(lambda: not parent.exists())
            assert len(await stored(tmp_path, server, 100)) == 2

    asyncio.run(main())


def test_records_that_a_restore_cut_off_do_not_return_from_a_checkpoint(tmp_path: Path) -> None:
    async def main() -> None:
        user = User(keyed=False)
        async with storing(tmp_path) as server:
            await user.create(server)
            await user.append(server, 100)
            await stored(tmp_path, server, 100)
            store = await back_up(tmp_path, server)
        await restore(store, tmp_path / "cut", t=PositionVector({("log", 0): 40}))
        user = User(keyed=False, acknowledged=40)
        async with storing(tmp_path, data="cut") as server:
            await patiently(lambda: user.ask(server))
            assert user.answered == 40
            await stored(tmp_path, server, 40)

    asyncio.run(main())


def test_a_backup_with_one_replica_down_and_one_joining_restores_all_serving_replicas(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        user = User(keyed=False)
        async with running(tmp_path / "data", 3) as server:
            await server.parts.controller.create_collection(
                catalog_pb2.CreateCollectionRequest(
                    name="t", shards=1, log_partitions=1, replicas=2
                )
            )
            await user.append(server, 100)
            await patiently(lambda: user.ask(server))
            serving = server.parts.controller.snapshot.collections["t"].shards[0].leaves
            (spare,) = server.parts.leaves.keys() - serving
            away = AlderError(Reason.UNAVAILABLE, "away")
            with (
                patch.object(server.parts.leaves[serving[0]].checkpoints, "hold", side_effect=away),
                patch("leaf.node.copying.build.adopt", side_effect=away),
            ):
                await submit(server, "JOB_KIND_MOVE", shards=[0], to_leaf=spare)
                await until(lambda: server.parts.controller.snapshot.collections["t"].in_transit)
                store = await back_up(tmp_path, server)
        await restore(store, tmp_path / "restored")
        assert {one.name for one in (tmp_path / "restored").glob("leaf-*")} == set(serving)
        async with running(tmp_path / "restored", 3) as server:
            await patiently(lambda: user.append(server, 10))
            await patiently(lambda: user.ask(server))
            replicas = [server.parts.leaves[one].open_shards()[1, 0] for one in serving]
            await until(lambda: [one.view.rows_stored for one in replicas] == [110, 110])
            (job,) = (await server.parts.cluster.list_jobs(cluster_pb2.ListJobsRequest())).jobs
            assert job.state == cluster_pb2.JOB_STATE_CANCELLED
            assert not server.parts.controller.snapshot.collections["t"].in_transit

    asyncio.run(main())
