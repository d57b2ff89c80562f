"""The catalog file: commits are durable, and apply only to the revision they were made for."""

import asyncio
import shutil
import sqlite3
from dataclasses import replace
from pathlib import Path

import pytest

from alder.catalog.index_settings import IndexSetting
from alder.catalog.model import Collection, CollectionSettings, Node, Shard, Snapshot
from alder.catalog.origins import Origins
from alder.catalog.sources import Source, SourcePartition
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2
from controller.catalog import Catalog
from controller.changes import PutCollection, PutNode, RemoveCollection
from controller.store import FIRST_REVISION, CatalogStore

FULL = Collection(
    "x",
    1,
    key_path="k",
    time_path="t",
    shard_by_path="s",
    settings=CollectionSettings(("a", "_time"), 7, 9, (IndexSetting("tags", "none"),)),
    sources=(Source("log", "log", "id", (SourcePartition(0), SourcePartition(1, "n", "i"))),),
    shards=(Shard(0, 0, 4096, "leaf1"),),
    epoch=3,
)
NODE = Node("leaf1", catalog_pb2.NODE_ROLE_LEAF, "h:1", live=True, generation=7)


def test_a_new_catalog_is_empty_and_has_a_revision_above_zero(tmp_path: Path) -> None:
    store = CatalogStore(tmp_path / "new" / "catalog.db")
    state = store.load()
    assert state.snapshot.revision == FIRST_REVISION > 0
    assert (state.snapshot.collections, state.snapshot.nodes) == ({}, {})


def test_commits_survive_a_restart(tmp_path: Path) -> None:
    store = CatalogStore(tmp_path / "c.db")
    state = store.commit(store.load(), [PutCollection(FULL), PutNode(NODE)])
    state = store.commit(state, [PutCollection(Collection("y", 2))])
    state = store.commit(state, [RemoveCollection("y")])
    store.close()
    again = CatalogStore(tmp_path / "c.db").load()
    assert again.snapshot.collections == {"x": FULL}
    assert again.snapshot.revision == state.snapshot.revision == FIRST_REVISION + 3
    assert again.next_collection_id == 3, "a number of a dropped collection is not used again"
    assert again.snapshot.nodes == {"leaf1": replace(NODE, live=False)}


def test_the_second_of_two_concurrent_writers_gets_a_conflict(tmp_path: Path) -> None:
    first, second = CatalogStore(tmp_path / "c.db"), CatalogStore(tmp_path / "c.db")
    seen = first.load()
    assert second.load() == seen
    first.commit(seen, [PutCollection(FULL)])
    with pytest.raises(AlderError) as caught:
        second.commit(seen, [PutCollection(Collection("y", 1))])
    assert caught.value.reason is Reason.CONFLICT
    newer = second.load()
    assert list(newer.snapshot.collections) == ["x"], "nothing of the refused change is there"
    second.commit(newer, [RemoveCollection("x")])
    assert first.load().snapshot.collections == {}


def test_a_file_that_is_not_a_catalog_is_reported(tmp_path: Path) -> None:
    path = tmp_path / "c.db"
    path.write_bytes(b"not a database at all" * 100)
    with pytest.raises(AlderError) as caught:
        CatalogStore(path)
    assert caught.value.reason is Reason.CORRUPT


def test_a_damaged_row_is_reported(tmp_path: Path) -> None:
    store = CatalogStore(tmp_path / "c.db")
    store.commit(store.load(), [PutCollection(FULL)])
    store.close()
    connection = sqlite3.connect(tmp_path / "c.db")
    connection.execute("UPDATE collections SET message = X'FFFFFF'")
    connection.commit()
    connection.close()
    with pytest.raises(AlderError) as caught:
        CatalogStore(tmp_path / "c.db").load()
    assert caught.value.reason is Reason.CORRUPT


def test_a_path_that_can_not_be_opened_is_reported(tmp_path: Path) -> None:
    (tmp_path / "c.db").mkdir()
    with pytest.raises(AlderError) as caught:
        CatalogStore(tmp_path / "c.db")
    assert caught.value.reason is Reason.UNAVAILABLE


def begun(path: Path, *names: str) -> Origins:
    """Starts a catalog, creates collections, closes it, and returns its origins."""

    async def main() -> Origins:
        catalog = Catalog(path, 1 << 20, lambda _: True)
        await catalog.begin(await catalog.load())
        for name in names:
            await catalog.change(
                lambda state, name=name: (
                    PutCollection(Collection(name, state.next_collection_id)),
                )
            )
        origins = Snapshot.from_proto(catalog.state.snapshot.to_proto()).origins
        catalog.drain()
        await catalog.close()
        return origins

    return asyncio.run(main())


def test_origins_distinguish_a_catalog_from_others_and_from_its_older_copies(
    tmp_path: Path,
) -> None:
    path, copy = tmp_path / "c.db", tmp_path / "copy.db"
    begun(path, "a", "b")
    shutil.copy(path, copy)
    newer = begun(path, "c")
    older = begun(copy, "d")
    assert newer.of(1) == newer.of(2) == older.of(1) == older.of(2) != 0
    assert len({newer.of(2), newer.of(3), older.of(3), begun(tmp_path / "new.db", "a").of(1)}) == 4
    assert begun(path).of(3) == newer.of(3)


def test_a_catalog_of_an_earlier_release_gets_an_origin_for_all_its_ids(tmp_path: Path) -> None:
    store = CatalogStore(tmp_path / "c.db")
    store.commit(store.load(), [PutCollection(FULL), PutCollection(Collection("y", 2))])
    store.close()
    first = begun(tmp_path / "c.db")
    assert first.of(1) == first.of(2) != 0
    assert begun(tmp_path / "c.db").of(2) == first.of(1)


def with_a_node(path: Path) -> CatalogStore:
    store = CatalogStore(path)
    store.commit(store.load(), [PutNode(Node("leaf-0", catalog_pb2.NODE_ROLE_LEAF, "host:7710"))])
    return store


def test_a_changed_value_is_damage(tmp_path: Path) -> None:
    path = tmp_path / "catalog.sqlite"
    with_a_node(path).close()
    path.write_bytes(path.read_bytes().replace(b"host:7710", b"host:7711"))
    with pytest.raises(AlderError, match=f"{path} is damaged.*checksum") as caught:
        CatalogStore(path).load()
    assert caught.value.reason is Reason.CORRUPT


def test_nothing_is_committed_to_a_file_that_is_gone(tmp_path: Path) -> None:
    store = with_a_node(tmp_path / "catalog.sqlite")
    state = store.load()
    (tmp_path / "catalog.sqlite").unlink()
    with pytest.raises(AlderError, match="is gone"):
        store.commit(state, [])
