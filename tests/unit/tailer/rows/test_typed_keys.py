"""The texts of keys with declared types, and the records that must find a key by them."""

import json

import numpy as np
import pyarrow as pa
import pytest

from alder.catalog.model import Collection, CollectionSettings, DeclaredColumn
from alder_common.catalog import key_types
from alder_common.catalog.key_types import declared_key_types, typed_texts
from alder_log import key_hashes
from tailer.rows.factory import builder_of
from tailer.settings import TailerSettings
from tailer.sources.model import RawBatch

UUID = "6f1c2e3a-0b4d-4c5e-8f60-718293a4b5c6"
STORED = [
    ("INTEGER", "3", ["3.0", "3.00"]),
    ("BIGINT", "x", []),
    ("HUGEINT", str(2**70), [f"{2**70}.0"]),
    ("DOUBLE", "100", ["1e2", "100.0"]),
    ("DOUBLE", "0", ["-0.0"]),
    ("DOUBLE", "0.1", ["0.10", "1e-1"]),
    ("DECIMAL(9,2)", "10", ["10.00", "+10", "9.995", "1e1"]),
    ("DECIMAL(9,2)", "0", ["-0.001"]),
    ("DECIMAL(2,2)", "-0.5", ["-0.50"]),
    ("UUID", UUID, [UUID.upper(), UUID.replace("-", "")]),
    ("BOOLEAN", "true", ["TRUE", "t", "1"]),
    ("DATE", "2026-03-01", ["2026-03-01T00:00:00Z"]),
    ("TIME", "09:30:00", ["9:30", "09:30:00.000"]),
    ("TIMESTAMP", "2026-03-01T10:00:00.5Z", ["2026-03-01 12:00:00.500+02:00"]),
    ("TIMESTAMP_NS", "2026-03-01T10:00:00.00000001Z", ["2026-03-01 10:00:00.000000010"]),
    ("INTERVAL", "1 day", ["1 DAYS"]),
    ("BLOB", r"\x01ff", [r"\x01FF", "Af8="]),
    ("BIGINT[]", '["1","2"]', ['[1,"2.0"]']),
]


def collection_of(sql_type, shard_by="", **settings):
    columns = (DeclaredColumn("id", sql_type),)
    return Collection(
        "c", 1, "id", "", shard_by, settings=CollectionSettings(columns=columns, **settings)
    )


def build(collection, records, keys, is_kafka=True):
    values = [b"" if one is None else json.dumps(one).encode() for one in records]
    texts = [one if one is None or isinstance(one, str) else json.dumps(one) for one in keys]
    offsets = np.arange(len(values), dtype=np.int64)
    columns = pa.table({"string:_key": pa.array(texts, pa.string())}) if is_kafka else None
    arrays = pa.array(values, pa.binary()), offsets, offsets, pa.array(texts, pa.binary())
    raw = RawBatch(0, len(values), *arrays, columns=columns)
    [rows] = builder_of(collection, "log", 0, TailerSettings(), ()).build(raw)
    return rows


@pytest.mark.parametrize(("sql_type", "text", "others"), STORED)
def test_the_stored_texts_never_change(sql_type, text, others, monkeypatch):
    target, texts = declared_key_types(collection_of(sql_type)).key, pa.array([text, *others, None])
    expected = [text] * (1 + len(others)) + [None]
    assert typed_texts(texts, target).to_pylist() == expected
    monkeypatch.setattr(key_types, "_canonical_pattern", lambda _: "")
    assert typed_texts(texts, target).to_pylist() == expected


@pytest.mark.parametrize("is_kafka", [False, True])
@pytest.mark.parametrize("shard_by", ["", "tenant"])
def test_a_tombstone_finds_its_key_in_another_spelling(shard_by, is_kafka):
    named = {"id": "2026-03-01 00:00:00", "tenant": "a"}
    records = [{"id": "2026-03-01T00:00:00Z", "tenant": "a"}, None]
    keys = [None, named if shard_by or is_kafka else named["id"]]
    rows = build(collection_of("DATE", shard_by), records, keys, is_kafka)
    assert len(rows.table) == 2
    assert len({*rows.table["_key"].to_pylist()}) == len({*rows.slots}) == 1


@pytest.mark.parametrize("settings", [{"envelope": "debezium"}, {"deleted_path": "__deleted"}])
def test_changes_whose_primary_key_lacks_the_shard_key_are_refused(settings):
    row = {"id": 1, "tenant": "a"}
    record = {"op": "c", "after": row} if "envelope" in settings else row
    rows = build(collection_of("", "tenant", **settings), [record] * 3, [row, {"id": 1}, "1"])
    assert rows.quarantine["offset"].to_pylist() == [1, 2]
    assert "would leave two rows" in rows.quarantine["reason"][0].as_py()


def test_an_update_that_changes_the_shard_key_is_refused():
    before = {"id": 1, "tenant": "a"}
    events = [{"op": "u", "before": before, "after": {"id": 1, "tenant": to}} for to in "ab"]
    rows = build(collection_of("", "tenant", envelope="debezium"), events, [None] * 2, False)
    assert rows.quarantine["offset"].to_pylist() == [1]


def test_the_default_flag_deletes_unless_another_is_named():
    records = [{"id": 1, "__deleted": flag} for flag in ("true", True, "false", None)]
    for settings, deleted in (({}, 2), ({"deleted_path": "gone"}, 0)):
        rows = build(collection_of("", **settings), records, [None] * 4)
        assert rows.table["_doc"].is_null().to_pylist() == [at < deleted for at in range(4)]


@pytest.mark.parametrize(("sql_type", "text", "others"), STORED)
def test_the_log_sees_a_conflict_between_the_spellings_of_a_key(sql_type, text, others):
    key_type = declared_key_types(collection_of(sql_type)).key
    values = [json.dumps({"id": spelling}).encode() for spelling in (text, *others, "another")]
    records = pa.table({"value": values, "key": [b""] * len(values)})
    *equal, other = key_hashes.of_records(records, "id", key_type).hashes
    assert {*equal} == {*key_hashes.of_keys(pa.array([text]), "id", key_type).hashes} != {other}
