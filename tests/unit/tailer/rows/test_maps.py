"""A map is stored like the JSON object that it equals, from a file and from the client."""

import datetime as dt
import json
from decimal import Decimal

import numpy as np
import pyarrow as pa
import pytest

from alder.catalog.model import Collection
from alder.conversion.tables import documents_of
from alder_common.records.sparse_columns import packed_names, unpack
from tailer.rows.factory import builder_of
from tailer.rows.row_builder import Rows
from tailer.settings import TailerSettings
from tailer.sources.model import RawBatch

DAY = dt.date(2024, 2, 29)
LONG = Decimal("12345678901234567890.125")
TEXT_TO_INT = pa.map_(pa.string(), pa.int64())


def build(records: pa.Table | pa.Array, types: str | None = None) -> Rows:
    offsets = np.arange(len(records))
    declared = None if types is None else pa.repeat(types, len(records))
    raw = RawBatch(0, len(records), records, offsets, offsets, types=declared)
    builder = builder_of(Collection("c", 1), "log", 0, TailerSettings(), ())
    (rows,) = builder.build(raw)
    return rows


def from_file(column: pa.Array) -> Rows:
    return build(pa.table({"m": column}))


def from_client(column: pa.Array) -> Rows:
    ((texts, types),) = documents_of(pa.table({"m": column}).to_batches())
    return build(texts, types)


def from_json(values: list) -> Rows:
    return build(pa.array([json.dumps({"m": one}).encode() for one in values]))


def fields(rows: Rows) -> list[dict]:
    return [
        {name: value for name, value in row.items() if value is not None and name[0] != "_"}
        for row in unpack(rows.table).to_pylist()
    ]


@pytest.mark.parametrize("route", [from_file, from_client])
@pytest.mark.parametrize(
    ("kind", "maps", "objects"),
    [
        (TEXT_TO_INT, [None, {}, {"a": None}, {"a.b": 1, "": 2, "*": 3}], None),
        (TEXT_TO_INT, [[("a", 1), ("b", 2), ("a", 3)], None], [{"a": 3, "b": 2}, None]),
        (pa.map_(pa.int32(), pa.string()), [{-1: 'é"'}], [{"-1": 'é"'}]),
        (pa.map_(pa.bool_(), pa.float64()), [{True: 0.5}], [{"true": 0.5}]),
        (pa.map_(pa.date32(), pa.bool_()), [{DAY: True}], [{"2024-02-29": True}]),
        (pa.map_(pa.string(), TEXT_TO_INT), [{"a": {"b": 1}, "c": {}}], None),
        (pa.struct({"s": TEXT_TO_INT}), [{"s": [("a", 1), ("a", 2)]}], [{"s": {"a": 2}}]),
        (pa.list_(TEXT_TO_INT), [[{"a": 1}, {}], None], None),
    ],
)
def test_a_map_equals_its_object(route, kind, maps, objects):
    rows = route(pa.array([None, *maps], kind)[1:])
    expected = from_json(objects or maps)
    assert fields(rows) == fields(expected)
    assert list(rows.first_seen) == list(expected.first_seen)
    documents = [json.loads(text)["m"] for text in rows.table["_doc"].to_pylist()]
    assert documents == (objects or maps)


@pytest.mark.parametrize("route", [from_file, from_client])
@pytest.mark.parametrize("keys", [2, 200], ids=["few keys", "rare keys"])
@pytest.mark.parametrize(
    ("kind", "tag", "value"),
    [
        (pa.date32(), "date", DAY),
        (pa.decimal128(30, 3), "decimal(30,3)", LONG),
        (pa.binary(), "binary", b"\xffab"),
        (pa.list_(pa.date32()), "list<date>", [DAY, None]),
    ],
)
def test_the_values_of_a_map_keep_their_type(route, keys, kind, tag, value):
    maps = [{f"k{row % keys}": {"v": value, "text": "2024-02-29"}} for row in range(400)]
    items = pa.struct({"v": kind, "text": pa.string()})
    rows = route(pa.array(maps, pa.map_(pa.string(), items)))
    assert bool(packed_names(rows.table)) == (keys > 2)
    assert fields(rows) == [
        {f"{tag}:m.{key}.v": value, f"string:m.{key}.text": "2024-02-29"} for (key,) in maps
    ]


def test_a_star_outside_a_map_is_an_ordinary_key():
    column = pa.array([{"*": DAY, "text": "2024-02-29"}])
    assert fields(from_client(column)) == [{"date:m.*": DAY, "string:m.text": "2024-02-29"}]


@pytest.mark.slow
def test_the_limits_on_keys_are_those_of_json():
    maps = [{f"k{row}": row} for row in range(4_100)] + [{f"k{n}": n for n in range(4_001)}]
    rows, expected = from_file(pa.array(maps, TEXT_TO_INT)), from_json(maps)
    assert (rows.overflow, rows.quarantine["offset"].to_pylist()) == (True, [4_100])
    assert rows.quarantine["reason"] == expected.quarantine["reason"]
    assert rows.table.drop_columns("_doc") == expected.table.drop_columns(["_doc", "_template"])
