"""Only the catalog that placed a replica on a leaf can delete it or use it for queries."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path

import pytest
from leaf_model import NODE, StillCatalog, ask, collection_of, push, rows_bytes, snapshot_of
from waiting import until

from alder.catalog.model import Collection, Snapshot
from alder.catalog.origins import Origins
from alder.errors import AlderError
from leaf.node import replica_directory
from leaf.service import Leaf
from leaf.settings import LeafSettings

QUICK = LeafSettings(follow_wait_s=2.0, catch_up_wait_s=0.05)
C, D = collection_of(), collection_of("d", collection_id=2)
FIRST = Origins({1: 5})
OTHER = Origins({1: 6})
OLDER_COPY = Origins({1: 5, 2: 8})
"""The first catalog before it had a second collection, with a new origin for later ids."""
UNKNOWN = Origins()
"""The origins from a controller of an earlier release."""


def catalog_of(origins: Origins, *collections: Collection, revision: int = 1) -> Snapshot:
    return replace(snapshot_of(*collections, revision=revision), origins=origins)


def life(
    path: Path, snapshot: Snapshot, body: Callable[[Leaf, StillCatalog], Awaitable[None]]
) -> None:
    async def main() -> None:
        catalog = StillCatalog(snapshot)
        leaf = Leaf(NODE, path, catalog, QUICK)
        await leaf.start()
        try:
            await body(leaf, catalog)
        finally:
            await leaf.close()

    asyncio.run(main())


async def fill(leaf: Leaf, _: StillCatalog) -> None:
    for number, name in ((1, "c"), (2, "d")):
        rows = rows_bytes({0: {"a": 1}, 1: {"a": 2}})
        await leaf.apply(push({0: rows}, 0, 2, collection=name, collection_id=number))


async def count(leaf: Leaf, collection: Collection) -> int:
    table, _ = await ask(
        leaf, "SELECT count(*) n FROM rows",
        collection=collection.name, collection_id=collection.collection_id,
    )  # fmt: skip
    found: int = table.to_pylist()[0]["n"]
    return found


async def both_are_whole(leaf: Leaf, _: StillCatalog) -> None:
    assert [await count(leaf, one) for one in (C, D)] == [2, 2]


async def idle(leaf: Leaf, catalog: StillCatalog) -> None:
    pass


def replicas(path: Path) -> list[str]:
    return sorted(str(found.relative_to(path)) for found in path.glob("*-*/*"))


@pytest.mark.slow
@pytest.mark.parametrize("origins", [OTHER, OLDER_COPY, UNKNOWN])
def test_a_catalog_that_never_knew_a_replica_leaves_it_alone(
    tmp_path: Path, origins: Origins, caplog: pytest.LogCaptureFixture
) -> None:
    life(tmp_path, catalog_of(FIRST, C, D), fill)
    known = () if origins == OTHER else (C,)
    life(tmp_path, catalog_of(origins, *known), idle)
    assert "2-d/0 is kept, but not used" in caplog.text
    third = collection_of("e", collection_id=3)
    life(tmp_path, catalog_of(origins, *known, third), idle)
    life(tmp_path, catalog_of(FIRST, C, D), both_are_whole)


def test_a_replica_that_its_catalog_dropped_is_deleted(tmp_path: Path) -> None:
    life(tmp_path, catalog_of(FIRST, C, D), fill)
    life(tmp_path, catalog_of(Origins({1: 5, 3: 9}), C), idle)
    assert replicas(tmp_path) == ["1-c/0"]


@pytest.mark.parametrize("stops", [False, True])
def test_a_dropped_replica_in_use_delays_no_other_change(tmp_path, stops):
    later = collection_of("e", collection_id=3)

    async def body(leaf, catalog):
        async def has_later():
            return leaf.shards.get((3, 0))

        async def is_removed():
            return replicas(tmp_path) == ["1-c/0", "3-e/0"]

        await fill(leaf, catalog)
        with leaf.shards.using([(2, 0)]):
            catalog.publish(catalog_of(FIRST, C, later, revision=2))
            await until(has_later)
            assert replicas(tmp_path) == ["1-c/0", "2-d/0", "3-e/0"]
            if stops:
                closing = asyncio.create_task(leaf.shards.close())
                await asyncio.sleep(0)
        await (closing if stops else until(is_removed))

    async def is_whole(leaf, _):
        assert await count(leaf, C) == 2

    life(tmp_path, catalog_of(FIRST, C, D), body)
    life(tmp_path, catalog_of(FIRST, C, later), is_whole)
    assert replicas(tmp_path) == ["1-c/0", "3-e/0"]


@pytest.mark.slow
def test_a_replica_is_not_mistaken_for_one_of_another_catalog(tmp_path: Path) -> None:
    """Ids and names may be equal while keys or transformations differ."""
    life(tmp_path, catalog_of(FIRST, C, D), fill)

    async def refused(leaf: Leaf, _: StillCatalog) -> None:
        with pytest.raises(AlderError, match="1-c/0 has the rows of a collection of another"):
            await count(leaf, C)

    life(tmp_path, catalog_of(OTHER, C), refused)
    life(tmp_path, catalog_of(OLDER_COPY, C, D), idle)
    life(tmp_path, catalog_of(FIRST, C, D), both_are_whole)


def test_a_running_leaf_notices_another_catalog(tmp_path: Path) -> None:
    life(tmp_path, catalog_of(FIRST, C, D), fill)

    async def body(leaf: Leaf, catalog: StillCatalog) -> None:
        await both_are_whole(leaf, catalog)
        catalog.publish(catalog_of(OTHER, C, revision=2))

        async def refused() -> bool:
            try:
                await count(leaf, C)
            except AlderError as error:
                return "of another catalog" in error.message
            return False

        await until(refused)

    life(tmp_path, catalog_of(FIRST, C, D), body)
    life(tmp_path, catalog_of(FIRST, C, D), both_are_whole)


@pytest.mark.slow
def test_replicas_of_an_earlier_release_adopt_the_first_catalog_that_places_them(
    tmp_path: Path,
) -> None:
    life(tmp_path, catalog_of(UNKNOWN, C, D), fill)
    life(tmp_path, catalog_of(OTHER), idle)
    life(tmp_path, catalog_of(FIRST, C, D), both_are_whole)
    life(tmp_path, catalog_of(OTHER), idle)
    assert replicas(tmp_path) == ["1-c/0", "2-d/0"]
    life(tmp_path, catalog_of(FIRST), idle)
    assert replicas(tmp_path) == []


def test_an_interrupted_deletion_is_finished(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    life(tmp_path, catalog_of(FIRST, C, D), fill)
    with monkeypatch.context() as patched:
        patched.setattr(replica_directory.shutil, "rmtree", lambda *_, **__: None)
        life(tmp_path, catalog_of(FIRST, C), idle)
    assert len(replicas(tmp_path)) == 2
    life(tmp_path, catalog_of(FIRST, C), idle)
    assert replicas(tmp_path) == ["1-c/0"]
