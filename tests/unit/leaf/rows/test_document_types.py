"""Merge patches keep the types of the values that they set, and of those that they leave alone."""

import datetime as dt
import json
from decimal import Decimal

import pyarrow as pa
import pytest
from reshard_model import ALL, HIGH, LOW, Fed, World

from alder.catalog.model import Collection, CollectionSettings
from alder_common.catalog.slots import slot_of_key

pytestmark = pytest.mark.slow
COLLECTION = Collection("c", 1, "k", settings=CollectionSettings(merge=True))
KEY = next(key for key in "abcdefgh" if slot_of_key(key.encode()) in HIGH)
DAY, LONG = dt.date(2024, 2, 29), Decimal("12345678901234567890.125")
VALUES = {
    "k": [KEY],
    "day": [DAY],
    "o": [{"sum": LONG, "raw": b"\xff"}],
    "m": pa.array([{"a": DAY, "b": DAY}], pa.map_(pa.string(), pa.date32())),
}
STORED = {
    "date:day": DAY,
    "decimal(23,3):o.sum": LONG,
    "binary:o.raw": b"\xff",
    "date:m.a": DAY,
    "date:m.b": DAY,
}


def patch(**members) -> tuple[int, str, str]:
    return 1, "", json.dumps({"k": KEY, **members})


def last_row(fed: Fed) -> dict:
    row = fed.shard.view.tail[-1].table.to_pylist()[-1]
    assert row.pop("string:k") == KEY
    return {name: value for name, value in row.items() if value is not None and name[0] != "_"}


@pytest.mark.parametrize("mode", [{}, {"$patch": ["replace"]}], ids=["patch", "replacement"])
def test_a_value_keeps_its_type_until_a_patch_changes_it(tmp_path, mode):
    with World(tmp_path, COLLECTION) as world:
        world.append(0, pa.table(mode | VALUES))
        assert last_row(fed := world.from_start(ALL)) == STORED
        world.append(0, [patch(n=1), patch(o={"n": 2})])
        assert last_row(world.feed(fed)) == STORED | {"int:n": 1, "int:o.n": 2}
        text = "2024-03-01"
        world.append(0, [patch(day=text, m={"a": text, "c": text}, o=None, n=None)])
        strings = dict.fromkeys(["string:day", "string:m.a", "string:m.c"], text)
        assert last_row(world.feed(fed)) == strings | {"date:m.b": DAY}
        world.append(0, [(1, KEY, ""), patch(m={"b": text})])
        assert last_row(world.feed(fed)) == {"string:m.b": text}


def test_types_survive_when_a_shard_merge_rolls_a_key_back(tmp_path):
    with World(tmp_path, COLLECTION) as world:
        world.append(0, pa.table(VALUES))
        low = world.from_start(LOW)
        world.append(0, [patch(n=1)])
        merged = world.feed(world.child(ALL, low, world.from_start(HIGH)))
        assert last_row(merged) == STORED | {"int:n": 1}
