"""A replica that temporarily can't be opened is kept; one that is damaged on disk is rebuilt."""

import asyncio
import os
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest
from leaf_model import push, rows_bytes
from leaf_out_of_reach import count, started
from programs import command, environment
from waiting import until

from alder.catalog.positions import PositionVector
from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from alder_common.store.rocksdb import Store
from leaf.format import keyspace
from leaf.rows.push_acceptance import PushHeader
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.page_cache import PageCache
from leaf.service import Leaf
from leaf.settings import LeafSettings
from leaf.shard.recovery import open_replica, past_of
from leaf.shard.shard import Shard

OWN_MOUNTS = ("unshare", "--mount", "--map-root-user")
ROWS = 300


def can_mount(path: Path) -> bool:
    command = [*OWN_MOUNTS, "mount", "-t", "tmpfs", "tmpfs", str(path)]
    try:
        return not subprocess.run(command, capture_output=True, check=False).returncode
    except FileNotFoundError:
        return False


@pytest.mark.slow
@pytest.mark.parametrize("used_up", ["files", "disk"])
def test_a_replica_that_can_not_be_opened_is_kept_and_retried(tmp_path: Path, used_up: str) -> None:
    if used_up == "disk" and not can_mount(tmp_path):
        pytest.skip("a small disk can't be mounted here")
    run = command("leaf_out_of_reach.py", used_up, tmp_path)
    if used_up == "disk":
        run = [*OWN_MOUNTS, *run]
    ended = subprocess.run(run, env=environment(), capture_output=True, text=True, check=False)
    assert not ended.returncode, ended.stderr


def rows() -> bytes:
    return rows_bytes({n: {"a": n, "s": os.urandom(50).hex()} for n in range(ROWS)})


async def position(leaf: Leaf) -> int:
    response = await leaf.positions(leaf_pb2.PositionsRequest(collection="c", collection_id=1))
    if not response.shards:
        return -1
    return PositionVector.from_proto(response.shards[0].positions)["log", 0]


@pytest.mark.slow
@pytest.mark.parametrize("pattern", ["*.sst", "*.blob"])
def test_a_replica_with_flipped_bytes_is_rebuilt(tmp_path: Path, pattern: str) -> None:
    async def filled() -> None:
        leaf = await started(tmp_path)
        await leaf.apply(push({0: rows()}, 0, ROWS))

        async def sealed() -> bool:
            described = await leaf.describe(leaf_pb2.DescribeLeafRequest())
            return described.shards[0].tail_rows == 0

        await until(sealed)
        await leaf.close()

    async def repaired() -> None:
        leaf = await started(tmp_path)

        async def emptied() -> bool:
            with suppress(AlderError):
                await leaf.check_index(leaf_pb2.CheckIndexRequest(collection="c", collection_id=1))
            return await position(leaf) == 0

        await until(emptied)
        await leaf.apply(push({0: rows()}, 0, ROWS))

        async def serves() -> bool:
            """The replica refuses queries until it has learned where its sources end."""
            try:
                assert await count(leaf) == ROWS
            except AlderError as error:
                if error.reason is not Reason.UNAVAILABLE:
                    raise
                return False
            return True

        await until(serves)
        await leaf.close()

    asyncio.run(filled())
    files = list((tmp_path / "1-c" / "0").glob(pattern))
    assert files
    for file in files:
        data = bytearray(file.read_bytes())
        data[len(data) // 4] ^= 0x10
        file.write_bytes(data)
    asyncio.run(repaired())


def test_a_temporarily_unreadable_block_is_not_reported_as_damaged(tmp_path: Path) -> None:
    store = Store(tmp_path, keyspace.FAMILIES)
    batch = store.batch()
    batch.put(keyspace.COLUMNS, keyspace.number_key(0) + b"page", os.urandom(10_000))
    store.write(batch)
    store.close()
    (file,) = tmp_path.glob("*.blob")
    file.rename(tmp_path / "hidden")
    file.symlink_to(file.name)
    store = Store(tmp_path, keyspace.FAMILIES)
    blocks = SegmentBlocks(store, "c/0", 0, PageCache(0))
    for read in (
        lambda: blocks.stored(keyspace.COLUMNS, b"page"),
        lambda: blocks.columns([b"page"]),
    ):
        with pytest.raises(AlderError, match="segment 0 of shard c/0") as raised:
            read()
        assert raised.value.reason is Reason.UNAVAILABLE
    store.close()


def test_damage_that_only_writes_find_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def failing(*_: object) -> None:
        raise AlderError(Reason.CORRUPT, "a block that is merged is damaged")

    shard = Shard(tmp_path, 1, False, LeafSettings(), PageCache(0))
    header = PushHeader(1, 1, "log", 0, "t", 0, ROWS)
    assert shard.damage() == ""
    with monkeypatch.context() as patched:
        patched.setattr(Store, "write", failing)
        with pytest.raises(AlderError, match="will rebuild it") as raised:
            shard.apply(header, 1, rows(), b"", False)
    assert raised.value.reason is Reason.CORRUPT
    assert "a block that is merged" in shard.damage()
    shard.close()


def test_only_corrupt_errors_count_as_damage(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, _ = open_replica(tmp_path, "c/0", PageCache(0), None)
    with pytest.raises(AlderError) as raised:
        past_of(tmp_path)
    assert raised.value.reason is Reason.UNAVAILABLE, "it is open, so nobody knows"
    batch = store.batch()
    batch.put(keyspace.META, keyspace.SCHEMA_KEY, b"\xff")
    store.write(batch)
    store.close()

    def refusal() -> Reason:
        with pytest.raises(AlderError) as raised:
            open_replica(tmp_path, "c/0", PageCache(0), None)
        return raised.value.reason

    assert refusal() is Reason.CORRUPT

    def without_memory(*_: object) -> None:
        raise MemoryError

    monkeypatch.setattr(Store, "get", without_memory)
    assert refusal() is Reason.UNAVAILABLE
