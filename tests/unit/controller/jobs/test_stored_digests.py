"""Old and new replicas are compared by what they store, on a real leaf."""

import asyncio
import json
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace

import pytest
from leaf_model import NODE
from reshard_model import ALL, HIGH, LOW, Fed, Record, World

from alder.catalog.model import Collection, CollectionSettings
from alder.catalog.positions import cut
from alder.catalog.shards import Replica
from alder.errors import AlderError
from controller.jobs.stored_digests import difference

KEYED = Collection("c", 1, "k")
SHORT = Collection("c", 1, "k", settings=CollectionSettings(retain_us=40_000_000))


def records(begin: int, end: int) -> list[Record]:
    return [(n, "", json.dumps({"k": n % 9}) if n % 7 else "{") for n in range(begin, end)]


def compared(world: World, old: Fed, new: Sequence[Fed]) -> str:
    shards = [old, *new]
    replicas = [Replica(n, one.slots.start, one.slots.stop, NODE) for n, one in enumerate(shards)]
    at = cut(one.shard.view.positions for one in shards)

    async def main() -> str:
        async with world.prover(*shards) as prover:
            directory = SimpleNamespace(prover={NODE: prover}.get)
            return await difference(directory, world.collection, replicas[:1], replicas[1:], at)

    return asyncio.run(main())


@pytest.mark.slow
def test_halves_add_up_despite_expired_and_newer_rows(tmp_path: Path) -> None:
    with World(tmp_path, SHORT) as world:
        world.append(0, records(0, 100))
        parent = world.from_start(ALL)
        low, high = (world.child(slots, parent) for slots in (LOW, HIGH))
        world.append(0, records(100, 103))
        world.feed(parent).compact()
        assert parent.shard.view.rows_stored < 20
        assert compared(world, parent, [low, high]) == ""
        assert "the rows of log/0" in compared(world, parent, [low, low])
        world.append(0, records(103, 200))
        world.feed(parent).compact()
        with pytest.raises(AlderError, match="rows expired"):
            compared(world, parent, [low, high])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("one", "other", "what"),
    [
        (("", '{"k":1}'), ("", '{"k":2}'), "rows"),
        (("1", ""), ("2", ""), "tombstones"),
        (("", "{"), ("", "["), "quarantined records"),
    ],
)
def test_a_single_different_record_is_detected(
    tmp_path: Path, one: tuple[str, str], other: tuple[str, str], what: str
) -> None:
    with World(tmp_path / "a", KEYED) as a, World(tmp_path / "b", KEYED) as b:
        for world, last in ((a, one), (b, other)):
            world.append(0, records(0, 20))
            world.append(1, [*records(20, 40), (40, *last)])
        assert f"the {what} of log/1" in compared(a, a.from_start(ALL), [b.from_start(ALL)])
