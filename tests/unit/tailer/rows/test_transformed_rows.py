"""Transformed rows don't depend on batch boundaries, and no record is lost."""

import itertools
import json
import random
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest
import volume
from leaf_model import content
from shard_model import seal_now

from alder.catalog.model import Collection, CollectionSettings
from alder.catalog.positions import PositionVector
from alder.conversion.arrow_ipc import to_bytes
from alder_common.sql.transformation import ordinal_bits_of
from leaf.rows.push_acceptance import PushHeader
from leaf.segment.page_cache import PageCache
from leaf.settings import LeafSettings
from leaf.shard.shard import Shard
from tailer.partition.redrive import chosen_of
from tailer.rows.factory import builder_of
from tailer.rows.row_builder import Rows
from tailer.settings import TailerSettings
from tailer.sources.model import RawBatch

SQL = (
    "SELECT _doc->>'$.k' AS k, CAST(_doc->>'$.n' AS INTEGER) AS n, _offset AS at FROM _input "
    "WHERE coalesce(_doc->>'$.skip', 'no') <> 'yes'"
)
TWICE = "SELECT _doc->>'$.day' AS day, n FROM _input, unnest([1, 2]) AS t(n)"
RECORDS = [
    b'{"k": "a", "n": 1}',
    b'{"k": "b", "n": "x"}',
    b'{"k": "c", "n": 3, "skip": "yes"}',
    b"{",
    b'{"n": 5}',
    b'{"k": "f", "n": 6, "n": 7}',
    b"[1]",
    b'{"k": "h", "n": "8"}',
    b"",
    b'{"k": "\xff"}',
    b'{"a":' * 200 + b"1" + b"}" * 200,
]


def raw_of(records: list[bytes], keys: list[bytes | None] | None = None) -> RawBatch:
    offsets = np.arange(len(records), dtype=np.int64)
    return RawBatch(
        0,
        len(records),
        pa.array(records, pa.binary()),
        offsets,
        offsets + 1_000_000,
        None if keys is None else pa.array(keys, pa.binary()),
    )


def collection_of(key: str, sql: str = SQL) -> Collection:
    settings = CollectionSettings(transform_sql=sql, ordinal_bits=ordinal_bits_of(sql))
    return Collection("c", 1, key_path=key, settings=settings)


def built(
    raw: RawBatch,
    cuts: list[int],
    key: str = "",
    sql: str = SQL,
    settings: TailerSettings | None = None,
) -> list[Rows]:
    builder = builder_of(collection_of(key, sql), "log", 0, settings or TailerSettings(), ())
    found = []
    bounds = [raw.begin, *cuts, raw.end]
    for begin, end in itertools.pairwise(bounds):
        part = chosen_of(raw, np.arange(begin, end, dtype=np.int64))
        found += builder.build(replace(part, begin=begin, end=end))
    return found


def rows_of(parts: list[Rows]) -> list[tuple[int, str]]:
    return [
        pair
        for part in parts
        for pair in zip(
            part.table.column("_offset").to_pylist(),
            part.table.column("_doc").to_pylist(),
            strict=True,
        )
    ]


def refused_of(parts: list[Rows]) -> list[dict[str, object]]:
    return [entry for part in parts for entry in part.quarantine.to_pylist()]


@pytest.mark.slow
def test_a_record_becomes_the_same_rows_in_any_batching() -> None:
    raw = raw_of(RECORDS)
    whole = built(raw, [])
    assert rows_of(whole) == [
        (0, '{"k":"a","n":1,"at":0}'),
        (4, '{"k":null,"n":5,"at":4}'),
        (5, '{"k":"f","n":7,"at":5}'),
        (7, '{"k":"h","n":8,"at":7}'),
    ]
    refused = refused_of(whole)
    assert [entry["offset"] for entry in refused] == [1, 3, 6, 8, 9, 10]
    assert [entry["value"] for entry in refused] == [RECORDS[n] for n in (1, 3, 6, 8, 9, 10)]
    assert "can't be transformed" in str(refused[0]["reason"])
    assert [part.range.end for part in whole] == [len(RECORDS)]
    chance = random.Random(1)
    for _ in range(10):
        cuts = sorted(chance.sample(range(1, len(RECORDS)), chance.randrange(1, 8)))
        parts = built(raw, cuts)
        assert rows_of(parts) == rows_of(whole)
        assert refused_of(parts) == refused


def test_keys_come_from_transformed_documents_and_deletions_pass_through() -> None:
    keys: list[bytes | None] = [None] * len(RECORDS)
    keys[8] = b"a"
    (rows,) = built(raw_of(RECORDS, keys), [], "k")
    assert rows.table.column("_key").to_pylist() == ["a", "f", "h", "a"]
    assert rows.table.column("_offset").to_pylist() == [0, 5, 7, 8]
    keyless = [entry for entry in rows.quarantine.to_pylist() if entry["offset"] == 4]
    assert keyless[0]["value"] == RECORDS[4]
    assert "key path" in keyless[0]["reason"]


def test_typed_records_are_transformed_as_documents() -> None:
    table = pa.table({"k": ["a", "b"], "n": [1, 2], "skip": ["yes", None]})
    raw = replace(raw_of([b"", b""]), records=table)
    builder = builder_of(collection_of(""), "log", 0, TailerSettings(), ())
    assert rows_of(builder.build(raw)) == [(1, '{"k":"b","n":2,"at":1}')]


@pytest.mark.parametrize(
    ("key", "settings", "column"),
    [
        ("", CollectionSettings(), "date:day"),
        ("k", CollectionSettings(), "date:day"),
        ("k", CollectionSettings(merge=True), None),
        ("k", CollectionSettings(envelope="debezium"), "date:day"),
        ("", CollectionSettings(transform_sql=TWICE, ordinal_bits=10), "string:day"),
    ],
    ids=["as it came", "key", "merge", "envelope", "transformed"],
)
def test_declared_types_apply_only_to_untransformed_documents(
    key: str, settings: CollectionSettings, column: str | None
) -> None:
    """A transformed document is plain JSON: its dates are strings, whatever was declared."""
    row = {"k": "a", "day": "2026-01-31"}
    records = [json.dumps(row | {"op": "c", "after": row}).encode(), b"{", b"", b'{"k":"b"}']
    told = '{"day":"date","after.day":"date"}'
    raw = replace(
        raw_of([*records, records[0]], [None, None, b"a", None, None]),
        types=pa.array([told, None, None, None, told]),
    )
    collection = Collection("c", 1, key_path=key, settings=settings)
    parts = builder_of(collection, "log", 0, TailerSettings(), ()).build(raw)
    found = {
        (row["_offset"], name)
        for part in parts
        for row in part.table.to_pylist()
        for name, value in row.items()
        if name.endswith(":day") and value is not None
    }
    assert found == ({(0, column), (4, column)} if column else set())


def test_filtering_a_batch_keeps_its_columns_aligned() -> None:
    raw = replace(
        raw_of([b"a", b"b", b"c"], [b"x", None, b"z"]), columns=pa.table({"c": [1, 2, 3]})
    )
    chosen = chosen_of(raw, np.asarray([0, 2]))
    assert chosen.offsets.tolist() == [0, 2]
    assert chosen.records.to_pylist() == [b"a", b"c"]
    assert chosen.keys is not None
    assert chosen.keys.to_pylist() == [b"x", b"z"]
    assert chosen.columns is not None
    assert chosen.columns.column("c").to_pylist() == [1, 3]


LISTS = (
    "SELECT t.item->>'$.k' AS k, CAST(t.item->>'$.n' AS INTEGER) AS n FROM _input, "
    "unnest(_doc->'$.items[*]') AS t(item)"
)


def listed(number: int) -> bytes:
    chance = random.Random(number)
    items: list[dict[str, object]] = [
        {"k": chance.choice("abc"), "n": place} for place in range(chance.randrange(6))
    ]
    for item in items:
        if chance.random() < 0.05:
            item["n"] = "x"
        if chance.random() < 0.05:
            del item["k"]
    return json.dumps({"items": items}).encode()


LISTED = [listed(number) for number in range(120)]


def numbered(parts: list[Rows]) -> list[tuple[object, ...]]:
    columns = ("_offset", "_ordinal", "_doc")
    return [
        row
        for part in parts
        for row in zip(*(part.table.column(name).to_pylist() for name in columns), strict=True)
    ]


@pytest.mark.slow
def test_a_record_becomes_all_of_its_documents_or_none() -> None:
    expected, refused = [], []
    for offset, record in enumerate(LISTED):
        items = json.loads(record)["items"]
        if any(item["n"] == "x" or "k" not in item for item in items):
            refused.append(offset)
            continue
        for ordinal, item in enumerate(items):
            expected.append((offset, ordinal, f'{{"k":"{item["k"]}","n":{item["n"]}}}'))
    assert len(refused) > 10
    whole = built(raw_of(LISTED), [], "k", LISTS)
    assert numbered(whole) == expected
    waiting = refused_of(whole)
    assert [entry["offset"] for entry in waiting] == refused
    assert [entry["value"] for entry in waiting] == [LISTED[offset] for offset in refused]
    for rows in whole:
        assert len(rows.slots) == rows.table.num_rows
        assert len(rows.quarantine_slots) == rows.quarantine.num_rows


@pytest.mark.slow
@pytest.mark.parametrize("key", ["", "k"])
def test_a_shard_has_the_same_documents_in_any_batching(tmp_path: Path, key: str) -> None:
    found, records = [], LISTED[: volume.size(50, 120)]
    chance = random.Random(5)
    for run in range(4):
        cuts = sorted(chance.sample(range(1, len(records)), 7 * run))
        settings = replace(TailerSettings(), batch_rows_max=(50_000, 9, 1, 3)[run])
        kept = collection_of(key, LISTS).settings
        shard = Shard(
            tmp_path / f"{run}", 1, bool(key), LeafSettings(), PageCache(1 << 20), collection=kept
        )
        end = 0
        for rows in built(raw_of(records), cuts, key, LISTS, settings):
            assert rows.range.begin == end < rows.range.end
            end = rows.range.end
            header = PushHeader(1, 1, "log", 0, "t", rows.range.begin, end)
            parts = [rows.table, rows.quarantine]
            encoded = [to_bytes(part.combine_chunks()) for part in parts]
            assert shard.apply(header, 1, encoded[0], encoded[1], False).accepted
            if chance.random() < 0.2:
                seal_now(shard)
        assert end == len(records)
        counters = shard.view.counters
        cuts_seen = [PositionVector({("log", 0): at}) for at in range(0, len(records) + 1, 10)]
        found.append(
            (
                counters.digest,
                counters.rows_born,
                counters.quarantined,
                [content(shard.view, cut) for cut in cuts_seen],
            )
        )
        shard.close()
    assert found[1:] == [found[0]] * 3
    if key:
        lasts = {
            json.loads(text)["k"]: text
            for _, _, text in numbered(built(raw_of(records), [], "k", LISTS))
        }
        assert sorted(text for _, _, text in found[0][3][-1]) == sorted(lasts.values())
