"""Parts of a data directory are restored from copies of different ages."""

import asyncio
import shutil
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from log_scenario import append, message, refused
from small_server import Server, patiently, running

from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, quarantine_pb2

GO_ON = catalog_pb2.NewGenerationRequest(collection="t")


def life(root: Path, scenario: Callable[[Server], Awaitable[None]], copy: str = "") -> None:
    """Runs a server with two leaves, and copies its data afterwards."""

    async def run() -> None:
        async with running(root / "data", leaves=2) as server:
            await scenario(server)

    asyncio.run(run())
    if copy:
        shutil.copytree(root / "data", root / copy)


def put_back(root: Path, copy: str, part: str) -> None:
    shutil.rmtree(root / "data" / part)
    shutil.copytree(root / copy / part, root / "data" / part)


async def create(server: Server, **fields: object) -> None:
    async def both_leaves_live() -> bool:
        return len(server.parts.controller.snapshot.live_nodes(catalog_pb2.NODE_ROLE_LEAF)) == 2

    await patiently(both_leaves_live)
    request = catalog_pb2.CreateCollectionRequest(name="t", log_partitions=1, **fields)
    await server.parts.controller.create_collection(request)


async def until_count(server: Server, rows: int) -> None:
    async def has_all() -> bool:
        return (await server.rows("SELECT count(*) FROM t"))[0] == [(rows,)]

    await patiently(has_all)


async def add(server: Server, begin: int, end: int) -> None:
    documents = message(*(f'{{"n": {n}}}' for n in range(begin, end)))
    await patiently(lambda: append(server.parts.log, documents))
    await until_count(server, end)


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """A data directory with ten rows in two shards, and a copy of it named ``early``."""

    async def first(server: Server) -> None:
        await create(server, key_path="n", shards=2)
        await add(server, 0, 10)

    life(tmp_path, first, "early")
    return tmp_path


def test_new_records_do_not_get_offsets_that_a_seek_has_skipped(root: Path) -> None:
    async def seek(server: Server) -> None:
        async def change(**fields: object) -> int:
            request = catalog_pb2.ChangeSourcesRequest(collection="t", **fields)
            return (await server.parts.controller.change_sources(request)).collection.epoch

        skip = catalog_pb2.PartitionSeek(position=10, offset=15)
        await change(seeks=[skip], epoch=await change(paused=True))
        await change(paused=False)

    async def restored(server: Server) -> None:
        await patiently(lambda: server.problems_are([("log", "went_back")]))
        await server.parts.controller.new_generation(GO_ON)
        await add(server, 10, 12)

    life(root, seek)
    put_back(root, "early", "log")
    life(root, restored)


@pytest.mark.parametrize("shard", [0, 1])
@pytest.mark.parametrize("state", ["cannot_refill", "damaged"])
def test_no_shard_is_filled_from_a_log_that_was_rolled_back(
    root: Path, shard: int, state: str
) -> None:
    async def restored(server: Server) -> None:
        await patiently(lambda: server.parts.controller.new_generation(GO_ON))
        await patiently(lambda: server.problems_are([(f"shard {shard} on leaf-{shard}", state)]))

        async def names_the_loss() -> bool:
            with pytest.raises(AlderError) as caught:
                await server.rows("SELECT count(*) FROM t")
            return "has lost offsets 10 to" in caught.value.message

        await patiently(names_the_loss)

    life(root, lambda server: add(server, 10, 40))
    put_back(root, "early", "log")
    if state == "damaged":
        (root / f"data/leaf-{shard}/1-t/{shard}/CURRENT").unlink()
    else:
        shutil.rmtree(root / f"data/leaf-{shard}")
    life(root, restored)


@pytest.mark.parametrize("leaf", ["leaf-0", "leaf-1"])
def test_the_quarantine_reports_lost_offsets_of_a_shard_that_was_behind(
    root: Path, leaf: str
) -> None:
    async def restored(server: Server) -> None:
        async def is_told() -> bool:
            found = server.aggregator.list_quarantine(
                quarantine_pb2.QuarantineRequest(collection="t")
            )
            return ["has lost offsets 10 to" in one.reason async for one in found] == [True]

        await patiently(lambda: server.parts.controller.new_generation(GO_ON))
        await patiently(is_told)

    life(root, lambda server: add(server, 10, 40))
    put_back(root, "early", "log")
    put_back(root, "early", leaf)
    # With the catalog of the same age, the restored leaf looks like a lagging one.
    shutil.copy(root / "early/catalog.sqlite", root / "data")
    life(root, restored)


def test_a_rebuild_that_began_before_a_loss_cannot_accept_the_loss(root: Path) -> None:
    begin = catalog_pb2.RebuildRequest(name="t", step=catalog_pb2.REBUILD_STEP_BEGIN)

    async def rebuilding(server: Server) -> None:
        await add(server, 10, 20)
        await server.parts.controller.rebuild(begin)

    async def restored(server: Server) -> None:
        await patiently(lambda: server.parts.controller.new_generation(GO_ON))
        begin.accept_loss = True
        error = await refused(server.parts.controller.rebuild(begin), Reason.CONFLICT)
        assert "alder rebuild t --abort" in error.message

    life(root, rebuilding)
    put_back(root, "early", "log")
    life(root, restored)


def test_an_older_catalog_does_not_confuse_source_files(tmp_path: Path) -> None:
    async def restored(server: Server) -> None:
        await patiently(lambda: server.problems_are([("shard 0 on leaf-0", "foreign")]))

    async def refilled(server: Server) -> None:
        await until_count(server, 2)
        assert sorted((await server.rows("SELECT n FROM t"))[0]) == [(1,), (2,)]

    pattern = f"file://{tmp_path}/*.jsonl"
    life(tmp_path, lambda server: create(server, shards=1, source_urls=[pattern]), "early")
    (tmp_path / "z.jsonl").write_text('{"n": 1}\n')
    life(tmp_path, lambda server: until_count(server, 1))
    (tmp_path / "a.jsonl").write_text('{"n": 2}\n')
    shutil.copy(tmp_path / "early/catalog.sqlite", tmp_path / "data")
    life(tmp_path, restored)
    shutil.rmtree(tmp_path / "data/leaf-0")
    life(tmp_path, refilled)
