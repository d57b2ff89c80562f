"""Old, new and merged segments and the live tail have the same members, and keep their JSON."""

import json
from itertools import count
from random import Random
from unittest import mock

import numpy as np
import pyarrow as pa
import pytest
from member_columns import damaged, model, random_lists
from shard_model import merge_now, opened, put, seal_now
from stored_segments import StoredSegments
from volume import size

from alder import IndexSetting
from alder.errors import AlderError, Reason
from alder_common.catalog.members import ELEMENTS
from alder_common.sql.spellings import spellings_of
from leaf.engine.duckdb_pool import Cancellation, NeedsThread
from leaf.format import keyspace, shredding
from leaf.format.frame import framed, payload_bytes
from leaf.format.meta_block import decode_meta
from leaf.format.pages import encode_page
from leaf.format.segment_meta import META_SUFFIX, PAGE, suffix
from leaf.format.shredding import extract, path_of
from leaf.format.skeletons import placeholder
from leaf.scan.found_rows import FoundRows
from leaf.scan.row_values import ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.segment import builder, member_choice, merge_job, merge_lists, stored_members
from leaf.segment.read_counts import ReadCounts
from leaf.shard import merge_choice
from leaf.snapshot import tail_members
from leaf.snapshot.memtable import MemtableChunk, appended
from leaf.snapshot.selection import MemberColumn, SelectedRows

E = "f" + ELEMENTS
SKU = f"string:{E}.sku"


def document(text):
    return "{}" if text is None else f'{{"f":{text}}}'


def table_of(texts, first=0):
    row_ids = np.arange(first, first + len(texts))
    columns = {
        "_doc": list(map(document, texts)),
        "json:f": [None if text == "[]" else text for text in texts],
        "list<null>:f": [text if text == "[]" else None for text in texts],
    }
    strings = {name: pa.array(values, pa.string()) for name, values in columns.items()}
    return pa.table({"_birth": row_ids, "int:k": row_ids * 5 % 7, **strings})


def carts(rows):
    def item(n):
        return {"sku": f"s{n % 500}", "qty": n % 3, "parts": [{"w": n / 4}] * (n % 3)}

    return [json.dumps([item(n + m) for m in range(n % 5)]) for n in range(rows)]


class Segments(StoredSegments):
    rows = 0

    def sealed(self, texts, old=False, indexes=()):
        table, self.rows = table_of(texts, self.rows), self.rows + len(texts)
        with mock.patch.object(member_choice, "TEXT_BYTES_MIN", 1 << 60 if old else 0):
            number = super().sealed([table], (), indexes).number
        return self.opened(number)


@pytest.fixture
def segments(tmp_path):
    with Segments.at(tmp_path) as found:
        yield found


@pytest.fixture
def parsed(monkeypatch):
    """The number of rows in each call of the parser."""
    rows, tokens = [], shredding.Tokens
    monkeypatch.setattr(shredding, "Tokens", lambda texts: rows.append(len(texts)) or tokens(texts))
    return rows


def check_members(part, texts, random, dropped=False):
    structure, columns = model(texts, "f")
    members = part.members("f")
    assert members.structure >= columns.keys() if dropped else members.structure == structure
    for name in random.sample(sorted(columns), min(len(columns), 8)):
        expected, path = columns[name], path_of(name)
        every = range(len(expected))
        some = np.unique(random.choices(every, k=random.choice([1, 3, 60])))
        text = extract(pa.array(texts), f"text:{path}").dense(len(every))
        for rows in (some, every[len(every) // 3 :], every):
            assert members.column(name, rows).to_pylist() == [expected[row] for row in rows]
            assert members.column(f"text:{path}", rows) == text.take(np.asarray(rows))
        if name.startswith("string:"):
            assert members.spellings(path) == spellings_of(pa.array(expected))


def check_json(segment, texts):
    expected, every = table_of(texts), np.arange(len(texts))
    for name in filter(segment.has, ("json:f", "_doc")):
        for rows in (every[-1:], every[:: 1 + len(every) // 9], every[::40], every[::2], every):
            assert segment.column(name, rows) == expected[name].take(rows)
    for table in segment.tables():
        assert set(table.column_names) <= set(expected.column_names)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(size(3, 24)))
def test_all_parts_agree_with_the_model(seed, segments, monkeypatch):
    random = Random(seed)
    monkeypatch.setattr(member_choice, "TEXT_BYTES_MIN", 0)
    monkeypatch.setattr(member_choice, "FIELD_COLUMNS_MAX", random.choice([2, 12, 128]))
    monkeypatch.setattr(shredding, "RUN_BYTES", random.choice([900, 1 << 20]))
    monkeypatch.setattr(builder, "PAGE_BYTES_TARGET", 1)
    monkeypatch.setattr(stored_members, "PIECE_PAGES", 2)
    monkeypatch.setattr(merge_lists, "PARSED_BYTES_MAX", 1)
    monkeypatch.setattr(merge_lists, "_READ_PAGES", 2)
    monkeypatch.setattr(tail_members, "KEPT_BYTES_MIN", 300)
    monkeypatch.setattr(merge_job, "WHOLE_BYTES_MAX", 0 if seed % 4 == 2 else 1 << 20)
    groups = [random_lists(random, rows, random.choice([2, 3])) for rows in (2, 25, 60)]
    groups.insert(seed % 4, [random.choice([None, "[]", "{}"])] * 3)
    inputs = [segments.sealed(texts, old=random.random() < 0.3) for texts in groups]
    whole, tail = [], ()
    for segment, texts in zip(inputs, groups, strict=True):
        check_members(segment, texts, random)
        check_json(segment, texts)
        whole += texts
        tail = appended(tail, MemtableChunk(0, table_of(texts)), 0)
        check_members(tail[-1], whole[-tail[-1].rows :], random)
    for share in (random.choice([0, 0.3]), 0.9):
        dropped = [
            np.array([row for row in range(1, one.rows) if random.random() < share], np.int64)
            for one in inputs
        ]
        merged = segments.merged(inputs, dropped=dropped, cluster_by=("k",) * (seed % 2))
        assert merged.rows == sum(one.rows for one in inputs) - sum(map(len, dropped))
        texts, inputs = [whole[row] for row in merged.row_ids()], [merged]
        check_members(merged, texts, random, dropped=share > 0)
        check_json(merged, texts)
        assert not merged.merge_facts.needs_rebuild


@pytest.mark.parametrize("seed", range(size(2, 16)))
def test_any_text_is_restored(seed, segments):
    random = Random(seed)
    texts = [damaged(random, text) for text in random_lists(random, 300, 2) if text]
    texts += ['["\x01abc", 007, +1, -01]', "\x01", ""]
    check_json(segments.sealed(texts), texts)


@pytest.mark.slow
def test_an_old_segment_is_converted_and_then_nothing_is_parsed(segments, parsed):
    texts = carts(9000)
    old = segments.sealed(texts, old=True)
    assert old.merge_facts.needs_rebuild
    for name in (SKU, f"int:{E}.qty", f"int:{E}.absent"):
        old.members("f").column(name, range(18000))
    assert sum(parsed) == len(texts)
    inputs = [segments.merged([old]), segments.sealed(texts[:50])]
    parsed.clear()
    merged = segments.merged(inputs, cluster_by=("k",))
    texts = [texts[row % 9000] for row in merged.row_ids()]
    check_json(merged, texts)
    members = merged.members("f")
    assert members.compact(SKU, range(9)).type == pa.int16()
    elements = members.indexes(SKU)[0].find("=", ["s7"]).rows().rows()
    assert set(members.column(SKU, elements).to_pylist()) == {"s7"}
    expected = [row for row, text in enumerate(texts) if '"s7"' in text]
    assert members.rows_of(f"{E}.sku", elements).tolist() == expected
    assert not parsed
    assert not merged.merge_facts.needs_rebuild
    members.column(f"text:{E}", elements)
    assert parsed == [len(expected)]
    assert [bool(one.members("f").stored) for one in (old, merged)] == [False, True]


def test_a_shard_converts_old_segments_once_and_limits_merged_elements(tmp_path, monkeypatch):
    with opened(tmp_path, merge_factor=0) as shard, monkeypatch.context() as patch:
        patch.setattr(member_choice, "TEXT_BYTES_MIN", 1 << 60)
        for at in (0, 400):
            put(shard, {at + n: {"f": [{"sku": f"s{n}"}] * 60} for n in range(400)}, at, at + 400)
            assert seal_now(shard)
    with opened(tmp_path, merge_factor=0) as shard:
        assert [merge_now(shard) for _ in range(3)] == [True, True, False]
        assert all(SKU in one.members("f").stored for one in shard.view.segments)
    for limit, merges in ((47_000, False), (48_000, True)):
        monkeypatch.setattr(merge_choice, "MERGED_ELEMENTS_MAX", limit)
        with opened(tmp_path, merge_factor=2) as shard:
            assert merge_now(shard) == merges


def test_only_members_with_rare_values_are_indexed_unless_the_field_has_no_index(segments):
    none = (IndexSetting.parse("f=none"),)
    auto = segments.sealed(carts(300))
    assert auto.members("f").stored[SKU].indexes
    assert not auto.members("f").stored[f"int:{E}.qty"].indexes
    for one in (segments.sealed(carts(300), indexes=none), segments.merged([auto], indexes=none)):
        assert not one.members("f").stored[SKU].indexes


@pytest.mark.parametrize("whole_bytes", [0, 1 << 20])
def test_only_the_floats_of_members_are_scaled(segments, monkeypatch, whole_bytes):
    monkeypatch.setattr(merge_job, "WHOLE_BYTES_MAX", whole_bytes)
    prices = [n * 37 % 9973 / 100 for n in range(1000)]
    texts = [json.dumps([{"price": price}]) for price in prices]
    table = table_of(texts).append_column("float:total", pa.array(prices))
    monkeypatch.setattr(member_choice, "TEXT_BYTES_MIN", 0)
    segments.files.write(number := segments.files.new_number(), builder.seal([table]).blocks)
    sealed = segments.opened(number)
    for segment in (sealed, segments.merged([sealed])):
        columns = decode_meta(segment.blocks.block(keyspace.COLUMNS, META_SUFFIX), "meta").columns
        for name, width in ((f"float:{E}.price", 2), ("float:total", 8)):
            page = segment.blocks.block(keyspace.COLUMNS, suffix(columns[name].number, PAGE))
            assert payload_bytes(page) // len(prices) == width
        assert segment.column("json:f", range(1000)).to_pylist() == texts


def test_a_few_long_lists_are_stored_and_a_few_short_ones_are_not():
    for length, is_stored in ((10_000, True), (10, False)):
        sealed = builder.seal([table_of([json.dumps([{"sku": "s"}] * length)] * 3)])
        assert bool(decode_meta(sealed.blocks[-1].value, "it").lists) == is_stored


def test_a_lookup_of_a_rare_list_reads_no_members(segments):
    texts = [one for text in carts(20) for one in (text, *[None] * 19)]
    rare = segments.sealed(texts)
    with ReadCounts() as counts:
        assert rare.column("json:f", np.array([40])).to_pylist() == [texts[40]]
    assert sum(counts.read.values()) == 1
    check_json(segments.merged([rare, segments.sealed(carts(30))]), texts + carts(30))


def test_sparse_members_do_not_cost_elements_times_paths(segments):
    texts = [json.dumps([{f"k{n % 250}": n}]) for n in range(1000)]
    segment = segments.sealed(texts)
    assert 50 < len(segment.members("f").stored) < 100
    check_members(segment, texts, Random(0))


@pytest.mark.slow
def test_a_merge_that_opens_a_path_keeps_its_values(segments):
    texts = [json.dumps([{"n": n, "m": {f"k{n}": n}}]) for n in range(300)]
    merged = segments.merged([segments.sealed(texts[:150]), segments.sealed(texts[150:])])
    assert f"open:{E}.m" in merged.members("f").structure
    assert merged.members("f").column(f"int:{E}.m.k1", range(300)).drop_null().to_pylist() == [1]
    check_json(merged, texts)


def test_members_with_the_same_placeholder_are_kept_apart(segments):
    seen, keys = {}, (f"k{n**3}" for n in count())
    while (other := seen.setdefault(placeholder(f"int:{E}.{(key := next(keys))}"), key)) == key:
        pass
    texts = [json.dumps([{key: 1, other: 2}])] * 5
    segment = segments.sealed(texts)
    check_json(segment, texts)
    check_members(segment, texts, Random(0))


def test_concatenated_chunks_are_not_parsed_again(parsed):
    first, *later, last = (MemtableChunk(0, table_of(carts(n))) for n in (4000, 900, 800, 800))
    assert SKU in first.members("f").structure
    (both,) = appended((first, *later), last, 0)
    assert both.members("f").column(SKU, range(7999, 8001)).to_pylist() == ["s2", "s1"]
    assert parsed == [4000, 2500]


@pytest.mark.parametrize("rows", [None, np.array([1])])
@pytest.mark.parametrize("page", [b"\x04" * 20, encode_page(pa.nulls(20, pa.int64()))])
def test_a_damaged_member_is_reported(segments, rows, page):
    segment = segments.sealed(carts(10))
    key = suffix(segment.members("f").stored[f"int:{E}.qty"].number, PAGE)
    batch = segments.store.batch()
    batch.put(keyspace.COLUMNS, keyspace.number_key(segment.number) + key, page)
    segments.store.write(batch)
    with pytest.raises(AlderError) as caught:
        segment.column("_doc", rows)
    assert caught.value.reason is Reason.CORRUPT


@pytest.mark.parametrize("name", [f"int:{E}.qty", "list:f", "json:f"])
@pytest.mark.parametrize("page", [b"\x04" * 20, framed(b"\0\0\0\0\x0a\x09")])
def test_damage_is_reported_for_the_candidates_of_a_search(segments, name, page):
    segment = segments.sealed(carts(10))
    key = suffix(segment.stored_meta.columns[name].number, PAGE)
    batch = segments.store.batch()
    batch.put(keyspace.COLUMNS, keyspace.number_key(segment.number) + key, page)
    segments.store.write(batch)
    reader = ValueReader(None, {}, False, Cancellation())
    with pytest.raises(AlderError) as caught:
        FoundRows.joined([(SelectedRows(segment, np.array([1])), None)], reader).values(("json:f",))
    assert caught.value.reason is Reason.CORRUPT


def test_few_members_are_read_on_the_event_loop_and_too_many_by_a_scan(segments, monkeypatch):
    found = [(SelectedRows(segments.sealed(carts(10)), np.arange(10)), None)]
    lists = MemberColumn("list", "f", (("q", MemberColumn("int", f"{E}.qty")),))
    brief = ValueReader(None, {}, False, Cancellation(brief=True))
    texts = FoundRows.joined(found, brief).values(("json:f",))["json:f"].to_pylist()
    assert texts == [None if text == "[]" else text for text in carts(10)]
    expected = [[{"q": item["qty"]} for item in json.loads(text)] for text in carts(10)]
    assert FoundRows.joined(found, brief).struct_lists(lists).to_pylist() == expected
    monkeypatch.setattr("leaf.segment.page_reader.BRIEF_VALUES", 15)
    with pytest.raises(NeedsThread):
        FoundRows.joined(found, brief).values(("json:f",))
    monkeypatch.setattr("leaf.segment.picked_rows.VALUES_MAX", 15)
    with pytest.raises(Unsupported):
        FoundRows.joined(found, brief).struct_lists(lists)
