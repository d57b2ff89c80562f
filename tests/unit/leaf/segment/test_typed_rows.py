"""Typed rows that are sent without text have the same documents as rows that are sent with it."""

import math
import struct
from datetime import date
from decimal import Decimal
from random import Random
from unittest.mock import patch

import numpy as np
import pyarrow as pa
import pytest
import volume
from leaf_model import content
from reshard_model import ALL, HIGH, LOW, World
from shard_model import seal_now

from alder.catalog.model import Collection, CollectionSettings
from alder.conversion.arrow_ipc import to_bytes
from alder.errors import AlderError
from alder_common.records.row_layout import LAYOUTS, decode_layout
from leaf.rows.digests import to_hex
from leaf.rows.push_acceptance import PushHeader
from leaf.rows.pushed_rows import parse_rows
from leaf.rows.value_hashes import value_hashes
from tailer.decode import TableDecoder

SCALARS = [
    *(pa.bool_(), pa.int8(), pa.uint32(), pa.int64(), pa.float32(), pa.float64(), pa.float64()),
    *(pa.string(), pa.string(), pa.large_string(), pa.date32(), pa.time32("ms"), pa.time64("us")),
    *(pa.timestamp(unit, zone) for unit in ("s", "us", "ns") for zone in (None, "Asia/Tokyo")),
    *(pa.decimal128(*size) for size in ((5, 0), (15, 2), (15, 12), (16, 0), (18, 18), (38, 9))),
]
RARE = [pa.uint64(), pa.null(), pa.binary(), pa.dictionary(pa.int8(), pa.string())]
KEYS = ["a", "b", "c.d", 'é"\x1f', "_doc", "_layout", "long name", "0"]
KINDS = [
    {},
    {"key_path": "id"},
    {"shard_by_path": "a", "settings": CollectionSettings(cluster_by_paths=("b", "_layout"))},
]


def some_type(chance, depth=0):
    draw = chance.random()
    if not depth or (draw < 0.15 and depth < 3):
        keys = chance.sample(KEYS, chance.randint(1, 3) if depth else 6)
        return pa.struct({key: some_type(chance, depth + 1) for key in keys})
    if draw < 0.35 and depth < 3:
        return pa.list_(some_type(chance, depth + 1))
    return chance.choice(RARE if draw > 0.93 and depth == 1 else SCALARS)


def some_value(chance, kind):
    if chance.random() < 0.15 or pa.types.is_null(kind):
        return None
    if pa.types.is_struct(kind):
        return {one.name: some_value(chance, one.type) for one in kind}
    if pa.types.is_list(kind):
        return [some_value(chance, kind.value_type) for _ in range(chance.randrange(3))]
    if pa.types.is_boolean(kind):
        return chance.random() < 0.5
    if pa.types.is_primitive(kind) or pa.types.is_decimal(kind):
        return some_number(chance, kind)
    return "".join(chance.choices('ab "\\/\n\x00\x1f\x7fé李\u2028', k=chance.choice([0, 3, 9, 40])))


def some_number(chance, kind):
    sign = chance.choice([1, -1])
    if pa.types.is_floating(kind):
        usual = [sign * 0.0, sign * 1.5 * 10.0 ** chance.randint(-9, 23), chance.random(), 17.0]
        return chance.choice([*usual * 4, math.nan, *struct.unpack("4d", chance.randbytes(32))])
    if pa.types.is_decimal(kind):
        digits = chance.randrange(10 ** chance.randint(0, kind.precision))
        return Decimal(f"{sign * digits}e-{kind.scale}")
    if pa.types.is_time(kind):
        return chance.randrange(86_400) * chance.choice([1, 1000])
    if pa.types.is_unsigned_integer(kind):
        return chance.getrandbits(kind.bit_width)
    bits = 40 if getattr(kind, "unit", "") == "s" else min(kind.bit_width - 1, 62)
    return sign * chance.getrandbits(chance.randint(0, 24 if kind == pa.date32() else bits))


def some_table(chance, rows=40):
    columns = {
        one.name: pa.array([some_value(chance, one.type) for _ in range(rows)], one.type)
        for one in some_type(chance)
    }
    return pa.table({"id": chance.choices([None, *range(99)], k=rows), **columns})


def world_of(directory, tables, **kind):
    world = World(directory, Collection("c", 1, **kind))
    for table in tables:
        world.append(0, table)
    return world


def world_with_texts(directory, tables, **kind):
    with patch("tailer.rows.row_builder.row_layouts", return_value=None):
        return world_of(directory, tables, **kind)


@pytest.mark.slow
def test_documents_and_digests_survive_batching_seals_merges_and_splits(tmp_path, monkeypatch):
    monkeypatch.setattr("leaf.segment.member_choice.TEXT_BYTES_MIN", 0)
    monkeypatch.setattr("leaf.format.typed_documents.PAGE_ROWS", 37)
    with_layout = 0
    for seed in range(volume.size(3, 150)):
        chance, kind = Random(seed), KINDS[seed % len(KINDS)]
        tables = [some_table(chance) for _ in range(4)]
        pieces = [one for table in tables for one in (table[:1], table[1:23], table[23:])]
        with (
            world_with_texts(tmp_path / f"as_text{seed}", tables, **kind) as as_text,
            world_of(tmp_path / f"typed{seed}", tables, **kind) as typed,
            world_of(tmp_path / f"pieces{seed}", pieces[:5], **kind) as batched,
        ):
            expected, live = content(as_text.from_start(ALL).shard.view), typed.from_start(ALL)
            assert content(live.shard.view) == expected, seed
            with_layout += sum(one.table["_doc"].to_pylist().count("") for one in typed.log[0])
            merged = batched.from_start(ALL)
            seal_now(merged.shard)
            for piece in pieces[5:]:
                batched.append(0, piece)
            batched.feed(merged).compact()
            assert content(merged.shard.view) == expected, seed
            assert len(merged.shard.view.segments) in (1, 2), "dead rows may have their own"
            for segment in merged.shard.view.segments:
                some = np.arange(0, segment.rows, 3)
                assert segment.column("_doc", some) == segment.column("_doc", None).take(some), seed
            low = typed.child(LOW, merged)
            assert content(low.shard.view) == content(as_text.from_start(LOW).shard.view), seed
            joined = typed.child(ALL, low, typed.child(HIGH, live))
            assert content(joined.shard.view) == expected, seed
            assert len({one.shard.view.counters.digest for one in (live, merged, joined)}) == 1
    assert with_layout > 200


SAMPLE = pa.table(
    {
        "n": [-7, None],
        "ok": [True, False],
        "text": ['é"\n\x1f', "x" * 33],
        "floats": [[17.0, -0.0, 1e-6, 1.5e-7, 1e20, 1e21, None], []],
        "short": pa.array([Decimal("1.50"), 2], pa.decimal128(9, 2)),
        "wide": pa.array([Decimal("-1.5"), 0], pa.decimal128(20, 8)),
        "at": pa.array([1_200, 0], pa.timestamp("ms", "UTC")),
        "in": [{"day": date(1, 2, 3), "items": [{"a": 1}]}, None],
    }
)


def test_text_and_digest_are_stored_formats_and_the_tailer_writes_no_text(tmp_path, monkeypatch):
    monkeypatch.delattr(TableDecoder, "documents")
    with world_of(tmp_path, [SAMPLE]) as world:
        view = world.from_start(ALL).shard.view
        assert [text for _, _, text in content(view)] == [
            r'{"n":-7,"ok":true,"text":"é\"\n\u001F",'
            '"floats":[17.0,-0.0,0.000001,1.5e-7,100000000000000000000.0,1e21,null],'
            '"short":1.5,"wide":-1.50000000,"at":"1970-01-01 00:00:01.2+00",'
            '"in":{"day":"0001-02-03","items":[{"a":1}]}}',
            '{"n":null,"ok":false,"text":"' + "x" * 33 + '","floats":[],'
            '"short":2.0,"wide":0.00000000,"at":"1970-01-01 00:00:00+00","in":null}',
        ]
        assert to_hex(view.counters.digest) == "c7c4bc31e00c5812f231bbd78472cbf0"


def test_a_long_row_keeps_its_text(tmp_path):
    table = pa.table({"a": ["x", "x" * 50_000, "x"], "b": [[1], [1], [1] * 9_000]})
    (rows,) = world_of(tmp_path, [table]).log[0]
    assert rows.table[LAYOUTS].is_valid().to_pylist() == [True, False, False]


@pytest.mark.parametrize(
    "values",
    [
        [None, 0, 1, -1, 1 << 62],
        [None, 0.0, -0.0],
        [None, Decimal(0), Decimal(1 << 64), Decimal(1)],
        [None, "", *("x" * size + end for size in (0, 7, 8, 31, 32, 900) for end in "\0ab")],
        [None, [], [None], [None, None], [0], [1, 2], [2, 1], [1, 2, None]],
    ],
)
def test_the_hash_of_a_row_depends_on_each_value_and_its_column(values):
    pairs = [{"a": a, "b": b} for a in values for b in values]
    assert len(set(value_hashes(pa.Table.from_pylist(pairs)))) == len(pairs)


def test_a_malformed_or_newer_layout_is_refused(tmp_path):
    table = world_of(tmp_path, [SAMPLE]).log[0][0].table
    layout, chance, refused = table[LAYOUTS][0].as_py(), Random(1), 0
    newer = pa.array([layout.replace(":1", ":2", 1)] * 2).dictionary_encode()
    data = to_bytes(table.drop_columns(LAYOUTS).append_column(LAYOUTS, newer))
    with pytest.raises(AlderError, match="only version 1 of row layouts"):
        parse_rows(data, PushHeader(1, 1, "log", 0, "t", 0, 9_000), False, 9)
    for _ in range(2_000):
        at, text = chance.randrange(len(layout)), chance.choice(["", "1", "[]", "{}", '""', ","])
        try:
            decode_layout(layout[:at] + text + layout[at + chance.randrange(12) :])
        except ValueError:
            refused += 1
    assert refused > 1_000
