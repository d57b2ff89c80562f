"""Equal values share a slot, and a shard key inside a key decides the slot of all its records."""

import json
import random

import numpy as np
import pyarrow as pa
import pytest

from alder.catalog.model import Collection, CollectionSettings
from alder_common.catalog.sharding import Sharding, normal_form, normal_forms
from tailer.rows.factory import builder_of
from tailer.settings import TailerSettings
from tailer.sources.model import RawBatch

UUID = "6f1c2e3a-0b4d-4c5e-8f60-718293a4b5c6"
TENANTS = [
    "a",
    7,
    "7",
    7.5,
    True,
    'q"\\\n',
    "é",
    "",
    UUID.upper(),
    2**70,
    {"b": 1, "a": [1.0]},
    [1],
]


@pytest.mark.parametrize(
    ("normal", "texts"),
    [
        ("42", ["42", "42.0", "042", " +42.00\n", "4.2e1", "42.", "42.000000000000000000001"]),
        ("0", ["-0", "0.0", "-.0", "1e-999999999999999999999"]),
        ("-0.5", ["-.50", "-5E-1"]),
        ("9007199254740993", ["9007199254740993.0", "9.007199254740993e15"]),
        (UUID.replace("-", ""), [UUID, UUID.upper(), f"{{{UUID}}}"]),
        ("1", ["00000000-0000-0000-0000-000000000001"]),
        *((text, [text]) for text in ("Acme", "1e999", "4 2", "-", '{"a":1.0}', "٤٢", "0x2A")),
    ],
)
def test_the_normal_form_never_changes(normal, texts):
    assert [*map(normal_form, texts)] == [normal] * len(texts)


def test_a_batch_gets_the_same_normal_forms_as_single_values():
    rng = random.Random(0)
    parts = [*"0019.-+eE \n{}aF", "00000000", UUID, UUID[:18], UUID[18:].upper()]
    texts = ["".join(rng.choices(parts, k=rng.randrange(6))) for _ in range(5_000)]
    assert normal_forms(pa.array(texts)).to_pylist() == [*map(normal_form, texts)]


def built(collection, records, keys=None, is_kafka=False):
    values = [b"" if one is None else json.dumps(one).encode() for one in records]
    keys = [None if one is None else json.dumps(one) for one in keys or [None] * len(values)]
    offsets = np.arange(len(values), dtype=np.int64)
    raw = RawBatch(
        0,
        len(values),
        pa.array(values, pa.binary()),
        offsets,
        offsets,
        pa.array(keys, pa.binary()),
        columns=pa.table({"string:_key": pa.array(keys, pa.string())}) if is_kafka else None,
    )
    [rows] = builder_of(collection, "log", 0, TailerSettings(), ()).build(raw)
    stored = rows.table["_key"].cast(pa.binary()).to_pylist()
    assert Sharding.of(collection).slots_of_keys(stored).tolist() == rows.slots.tolist()
    return rows


def collection_of(key, shard_by, **settings):
    return Collection("c", 1, key, "", shard_by, settings=CollectionSettings(**settings))


@pytest.mark.parametrize("tenant", TENANTS, ids=repr)
def test_a_document_and_its_deletions_have_one_key_and_slot(tenant):
    collection, named = collection_of("id", "org.name"), {"id": 1.0, "org": {"name": tenant}}
    document = built(collection, [named, {**named, "id": 2}])
    own = json.loads(document.table["_key"][0].as_py())
    rows = built(collection, [named, {"id": 1}, None, None, None], [None, None, named, own, 1])
    assert rows.table["_key"].to_pylist() == [document.table["_key"][0].as_py()] * 3
    assert len({*rows.slots, *document.slots}) == 1
    assert rows.quarantine["offset"].to_pylist() == [1, 4]


def test_the_slot_is_that_of_a_collection_whose_key_is_the_shard_key():
    documents = [{"k": {"id": 1, "tenant": one}, "tenant": one, "id": 1} for one in TENANTS[:-2]]
    slots = [
        built(collection_of(*paths), documents).slots.tolist()
        for paths in (("tenant", ""), ("id", "tenant"), ("k", "k.tenant"))
    ]
    assert slots[0] == slots[1] == slots[2]


@pytest.mark.parametrize("key", ["_key", "id"])
def test_change_events_are_routed_by_the_column_in_their_key(key):
    row, other = {"id": 1, "tenant": "a"}, {"id": 1, "tenant": "b"}
    events = [{"op": "c", "after": row}, {"op": "d", "before": None}, None, None]
    events += [{"op": "c", "after": other}] * (key == "_key")
    keys = [row, row, {"schema": {}, "payload": row}, {"id": 1}, row][: len(events)]
    rows = built(collection_of(key, "tenant", envelope="debezium"), events, keys, is_kafka=True)
    assert len({*rows.table["_key"].to_pylist()}) == 1
    assert rows.slots.tolist() == [Sharding("tenant", "").slot_of_text("a")] * 3
    assert rows.quarantine["offset"].to_pylist() == [*range(3, len(events))]
