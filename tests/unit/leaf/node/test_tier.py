"""Leaves with object storage: copies by reference, pins, and what they report."""

import asyncio
import shutil
import threading
from dataclasses import replace

import pytest
from event_loops import on_a_loop
from leaf_model import collection_of, snapshot_of
from peer_leaves import SETTINGS, Leaves, on
from waiting import WAIT_S_MAX, until

from alder.catalog.model import Node
from alder.catalog.shards import Shard
from alder.errors import AlderError
from alder.v1 import catalog_pb2
from alder_common.backup.claims import DELETIONS, Notice
from alder_common.backup.objects import DirectoryObjects
from alder_common.backup.pins import Holder, Owner, Pin, listed_pins, read_pin, write_pin
from alder_common.backup.pruning import Pruner
from alder_common.backup.store import MARKER, BackupStore
from leaf.node.tier.release import is_released

TIERED = replace(SETTINGS, disk_bytes=1, checkpoint_interval_s=0.1, merge_factor=0)


def with_storage(body):
    """Leaves a and b run, and a has 300 rows in object storage."""

    async def main(leaves, store):
        leaves.place("a")
        try:
            for name in "ab":
                await leaves.start(name, storage=store.location)
            await leaves.feed("a", 300)
            await until(lambda: reads_object(leaves.running["a"].open_shards()[1, 0].view))
            await body(leaves, store)
        finally:
            for name in list(leaves.running):
                await leaves.stop(name)

    def test(tmp_path):
        asyncio.run(main(Leaves(tmp_path, TIERED), BackupStore(str(tmp_path / "store"))))

    return test


def reads_object(view):
    """A shard has its object a moment before its queries read from it."""
    return any(segment.blocks.location for segment in view.segments)


def objects(leaves, name, shard=0):
    return leaves.running[name].open_shards()[1, shard].objects()


def holders(store):
    return {(pin.holder.shard, pin.holder.leaf) for pin in listed_pins(store)}


def problems(leaves, name):
    return " ".join(one.message for one in leaves.running[name].problems())


@with_storage
async def test_a_moved_replica_takes_over_the_objects(leaves, store):
    before = store.segment_sizes()
    leaves.place("a", on("b"))
    await leaves.complete("b")
    assert holders(store) == {(0, "a"), (0, "b")}
    leaves.place("b", on("a", "DROPPED"))
    await until(lambda: holders(store) == {(0, "b")})
    shutil.rmtree(f"{store.location}/shards")
    Pruner(store).delete_all_unused(print)
    assert store.segment_sizes() == before
    assert await leaves.has_all("b")
    leaves._publish(collections={})
    await until(lambda: not (holders(store) or store.segment_sizes() or store.chunk_sizes()))
    await until(lambda: not list(leaves.directory.glob("b/cache/*.*")))


@with_storage
async def test_a_lost_leaf_comes_back_from_a_checkpoint_that_names_the_objects(leaves, store):
    def is_named():
        folders = [f"shards/{key}".rpartition("/")[0] for key in store.objects.listing("shards")]
        return folders and store.manifest(store.ids(folders[0])[-1], folders[0]).parts[0].objects

    await until(is_named)
    before, leaves.begin = store.segment_sizes(), 300
    await leaves.stop("a")
    shutil.rmtree(leaves.directory / "a")
    await leaves.start("a", storage=store.location)
    await leaves.wait("a", lambda one: one.rows == 300 and not one.incomplete)
    assert await leaves.has_all("a")
    assert store.segment_sizes() == before


@with_storage
async def test_a_split_reads_its_parent_from_the_store_if_the_rows_fit(leaves, store):
    halves = on("b", shard=1, slots=range(2048)), on("b", shard=2, slots=range(2048, 4096))
    leaves.place("a", *halves)
    rows = [(await leaves.wait("b", lambda one: one.open, shard)).rows for shard in (1, 2)]
    assert sum(rows) == 300
    assert min(rows) > 0


@with_storage
async def test_a_leaf_without_the_store_refuses_a_copy(leaves, store):
    await leaves.stop("b")
    await leaves.start("b", storage=str(leaves.directory / "another"))
    leaves.begin = 300
    leaves.place("a", on("b"))
    await leaves.wait("b", lambda one: "must have the same `storage`" in one.incomplete)


@with_storage
async def test_a_wrong_store_is_reported_and_gets_no_segment(leaves, store):
    await leaves.stop("a")
    with pytest.raises(AlderError, match=f"start it with `--storage {store.url}`"):
        await leaves.start("a", storage="")
    await leaves.start("a", storage=(location := f"{store.location}2"))
    await until(lambda: "lacks 1 of" in problems(leaves, "a"))
    await leaves.feed("a", 200)
    await leaves.sealed("a")
    with pytest.raises(AlderError, match="object storage"):
        await leaves.numbers("a")
    await until(lambda: "lacks the leaf's segments" in problems(leaves, "a"))
    assert not BackupStore(location).segment_sizes()
    await leaves.stop("a")
    await leaves.start("a", storage=store.location)
    assert await leaves.has_all("a")


@with_storage
async def test_a_damaged_object_is_reported_and_the_replica_is_kept(leaves, store):
    (path,) = (leaves.directory / "store/segments").iterdir()
    intact = path.read_bytes()
    path.write_bytes(bytes(len(intact)))
    with pytest.raises(AlderError, match="checksum is wrong"):
        await leaves.numbers("a")
    await until(lambda: f"{path.name} is damaged" in problems(leaves, "a"))
    path.write_bytes(intact)
    await until(lambda: not problems(leaves, "a"))
    assert await leaves.has_all("a")


@on_a_loop
async def test_a_slow_upload_is_not_repeated_while_the_store_answers(tmp_path, monkeypatch):
    put, size, uploads, probes = (
        DirectoryObjects.put,
        DirectoryObjects.size,
        [],
        threading.Semaphore(0),
    )

    def slow_put(self, key, data):
        if key.startswith("segments/"):
            uploads.append(key)
            assert all(probes.acquire(timeout=WAIT_S_MAX) for _ in range(3))
        put(self, key, data)

    def noted_size(self, key):
        if uploads and key == MARKER:
            probes.release()
        return size(self, key)

    monkeypatch.setattr(DirectoryObjects, "put", slow_put)
    monkeypatch.setattr(DirectoryObjects, "size", noted_size)
    leaves = Leaves(tmp_path, replace(TIERED, fetch_timeout_s=0.1))
    leaves.place("a")
    await leaves.start("a", storage=str(tmp_path / "store"))
    try:
        await leaves.feed("a", 300)
        await until(lambda: objects(leaves, "a"))
        assert len(uploads) == len(set(uploads))
    finally:
        await leaves.stop("a")


def test_pruning_stops_at_a_damaged_pin_and_removes_unfinished_uploads(tmp_path):
    store, (a, b) = BackupStore(str(tmp_path)), ("a" * 64, "b" * 64)
    key = Holder(Owner(1, 2, 3), 4, "leaf/1 ~%+").new_key(5)
    write_pin(store, key, [a])
    assert listed_pins(store) == [Pin(key, Holder(Owner(1, 2, 3), 4, "leaf/1 ~%+"), 5)]
    for name in (a, b, f"{a}.1.unfinished", f"{'c' * 64}.1.unfinished"):
        store.objects.put(f"segments/{name}", b"x")
    intact = store.objects.get(key)
    for damaged in (intact[:-1], b"", b"2" + intact[1:]):
        store.objects.put(key, damaged)
        with pytest.raises(AlderError, match="can't prune"):
            Pruner(store).delete_all_unused(print)
        assert store.segment_sizes().keys() == {a, b}
    store.objects.put(key, intact)
    store.objects.put("pins/.DS_Store", b"\0\0\0\1Bud1")
    Pruner(store).delete_all_unused(print)
    assert [one.name for one in (tmp_path / "segments").iterdir()] == [a]
    Notice(store.objects, DELETIONS, [b]).post()
    with pytest.raises(AlderError, match="being pruned"):
        write_pin(store, f"{key}0", [a, b])
    assert read_pin(store, key) == {a}


@pytest.mark.parametrize(
    ("holder", "revision", "has_files", "expected"),
    [
        ((7, 1, 0, 0, "me"), 1, False, False),
        ((7, 1, 0, 0, "down"), 1, False, False),
        ((7, 1, 0, 5, "me"), 1, False, True),
        ((7, 1, 0, 5, "me"), 1, True, False),
        ((7, 1, 0, 5, "me"), 10, False, False),
        ((7, 1, 0, 5, "down"), 1, True, True),
        ((7, 1, 0, 5, "up"), 1, False, False),
        ((7, 2, 0, 0, "up"), 1, False, True),
        ((7, 2, 99, 0, "up"), 1, False, False),
        ((7, 1, 99, 5, "me"), 1, False, False),
        ((7, 1, 3, 0, "down"), 1, False, False),
        ((8, 2, 0, 0, "me"), 1, False, False),
    ],
)
def test_a_pin_is_released_only_if_its_own_catalog_has_dropped_it(
    holder, revision, has_files, expected
):
    collection = replace(collection_of(), shards=(Shard(0, 0, 4096, "me", ("down",)),))
    nodes = {
        name: Node(name, catalog_pb2.NODE_ROLE_LEAF, "", name != "down")
        for name in ("me", "up", "down")
    }
    snapshot = replace(snapshot_of(collection, revision=9), nodes=nodes)
    pin = Pin("", Holder(Owner(*holder[:3]), *holder[3:]), revision)
    known = {Owner(7, 1, 0), Owner(7, 2, 0), Owner(7, 1, 3), Owner(8, 2, 0)}
    assert is_released(pin, snapshot, "me", known, lambda _: has_files) == expected
