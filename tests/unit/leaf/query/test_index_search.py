"""A search of all segments at once gives what a scan gives, in a fixed number of calls."""

import random
import re
from contextlib import closing, suppress
from dataclasses import replace
from itertools import product
from unittest.mock import Mock

import numpy as np
import pyarrow as pa
import pytest
import volume
from asked_shard import asked_shard, calls_of, fragment_of, python_calls
from checked_loops import damage_blocks
from kernels_model import FIELDS
from pyroaring import BitMap
from shard_model import put, seal_now

from alder_common.engine.prepared_connection import PreparedConnection
from alder_common.fragments.lookup_call import values_of
from leaf.compiled import page_loops
from leaf.engine import duckdb_pool
from leaf.engine.duckdb_pool import Cancellation
from leaf.query import executor, few_rows, search
from leaf.query.lookup import Lookup
from leaf.query.scan import Scan
from leaf.scan import found_rows, row_values
from leaf.scan.checks import Comparison
from leaf.scan.threads import ScanThreads
from leaf.scan.unsupported import Unsupported
from leaf.segment import page_reader, raw_blocks
from leaf.segment.descriptions import Parts
from leaf.segment.page_cache import PageCache
from leaf.snapshot.memtable import MemtableChunk

SIZES = [9_000, 20_000, 40, 3_000, 1]
ROWS = sum(SIZES) + 700
COLUMNS = ["kind", "word", "n", "big", "few", "f", "flag", "mixed", "_id", "_time"]
OTHERS = ["n > 9000", "n <= 12345", "f > 0.5", "kind <> 'a'", "few is null", "word >= 'é'"]
OTHERS += ["few < 3.5", "few >= -2.5", "few <> 1.5", "f <= 0", "f is not null", "word like 'é1%'"]
OTHERS += ["word < 'w'", "big > -9", "flag <> true", "n between 8190 and 8195"]
HARDER = ["(kind = 'cc' or word like '%7%')", "n % 3 = 0", "mixed > 2"]
SCAN = {"point_lookup": False, "kernels": False, "excluded_indexes": frozenset({"terms", "hashes"})}


def document(rng, n, part):
    """Each segment stores the fields in other forms: coded or not, hashed, absent, all null."""
    words = [f"{n:08x}", f"é{n % 7000}" * (1 + n % 7000 % 3), "", f"w{n}", "w"]
    made = {
        "kind": rng.choice(["a", "a", "a", "cc", "", f"rare{n % 300}"]),
        "word": words[part % 5],
        "n": n,
        "big": rng.choice([-(1 << 63), (1 << 63) - 1, rng.getrandbits(62), -n]),
        "few": n % (5_000 if part == 1 else 50) - 7,
        "f": round(rng.random(), 2) if part % 2 else rng.random() * 1e300,
        "flag": n % 997 == 0,
        "mixed": rng.choice([1, 2.5]),
        "odd": rng.choice([1, "x"]),
        "tags": rng.sample(["x", "", "é", f"t{n}"], rng.randrange(1, 4)),
    }
    absent = {"few"} if part == 3 else {"f"} if 9_000 < n < 20_000 else ()
    return {k: v for k, v in made.items() if k == "n" or (k not in absent and rng.random() > 0.05)}


@pytest.fixture(autouse=True)
def routes_of_large_collections(monkeypatch):
    monkeypatch.setattr("alder_common.fragments.physical_plan.TOP_N_ROWS_MIN", 0)
    monkeypatch.setattr("alder_common.fragments.physical_plan.SEARCHED_ROWS_MIN", 0)


@pytest.fixture(scope="module")
def asked(tmp_path_factory):
    rng = random.Random(1)
    with asked_shard(tmp_path_factory.mktemp("selective")) as shard:
        for part, size in enumerate([*SIZES, 700]):
            first = len(shard.rows)
            shard.push([document(rng, first + n, part) for n in range(size)], seal=part < 5)
        yield shard


def equality(rng, rows):
    field = rng.choice(["kind", "word", "word", "few", "few", "big", "flag"])
    values = [one[field] for one in rng.sample(rows, rng.choice([1, 1, 1, 4])) if field in one]
    texts = [f"'{one}'" if isinstance(one, str) else str(one) for one in values]
    absent = {"kind": "'b'", "word": "'é'", "flag": "true"}.get(field, "4999")
    return f"{field} in ({', '.join(texts or [absent])})"


def statement(rng, rows):
    conditions = [equality(rng, rows) for _ in range(rng.choice([1, 1, 2]))]
    where = " and ".join(conditions + rng.sample(OTHERS, rng.choice([0, 0, 1, 2])))
    columns = ", ".join(rng.sample(COLUMNS, rng.randrange(1, 5)))
    order = rng.choice(["n", "n desc", "few desc, n", "f, n desc", "big desc, n", "word, n"])
    ending = rng.choice(["", f"order by {order} limit {rng.choice([1, 7, 100])}"])
    return f"select {columns} from c where {where} {ending}", where


def test_generated_searches_equal_a_scan_and_a_search_of_each_segment(asked, monkeypatch):
    rng, searches = random.Random(2), calls_of(monkeypatch, search.Search, "add")
    count = volume.cases(150)
    for _ in range(count):
        (sql, where), at = statement(rng, asked.rows), rng.choice([None, None, 9_000, 21_234])
        order = list if "order by" in sql else lambda rows: sorted(rows, key=repr)
        expected = order(asked.ask(sql, at, **SCAN))
        assert order(asked.ask(sql, at)) == expected, sql
        assert order(asked.ask(sql, at, point_lookup=False)) == expected, sql
        with monkeypatch.context() as patch:
            patch.setattr(executor, "lookup_of", lambda *_: None)
            assert order(asked.ask(sql, at)) == expected, sql
            patch.setattr(few_rows, "is_equality", lambda _: False)
            assert order(asked.ask(sql, at)) == expected, sql
        matches = asked.ask(f"select n from c where {where}", at, **SCAN)
        assert asked.ask(f"select count(*) from c where {where}", at) == [(len(matches),)], where
        some = asked.ask(f"select n from c where {where} limit 5", at)
        assert len({*some} & {*matches}) == len(some) == min(5, len(matches)), where
    assert len(searches) > 3 * count


def test_a_full_cache_keeps_the_pages_that_the_loops_read(asked, monkeypatch):
    cache, sql = asked.shard.view.segments[0].blocks.cache, "select n, word from c where few = 11"
    cache.clear()
    asked.ask("select n, f from c where kind = 'rare7'")
    unused = {key for key, _ in cache.items()}
    expected, loads = asked.ask(sql), calls_of(monkeypatch, raw_blocks, "load")
    monkeypatch.setattr(cache, "size_max", 2 * cache.size)
    for other in range(40):
        cache.put((other,), "page", cache.size_max // 8)
        assert asked.ask(sql) == expected
    assert not loads
    assert any(type(key) is int and key not in cache for key in unused)
    cache.clear()


def test_duckdb_sees_only_the_candidates_and_runs_once(asked, monkeypatch):
    rng, statements = random.Random(6), calls_of(monkeypatch, duckdb_pool, "_result")
    kept = calls_of(monkeypatch, PreparedConnection, "_execute")
    scans, attached = calls_of(monkeypatch, Scan, "__init__"), []
    monkeypatch.setattr(
        PreparedConnection,
        "attach",
        lambda self, name, rows, attach=PreparedConnection.attach: (
            attached.append(rows.num_rows) or attach(self, name, rows)
        ),
    )
    for number in range(volume.cases(120)):
        where = f"kind = 'rare{number}' and {rng.choice(HARDER)}"
        sql = rng.choice(
            [
                f"select n, word, mixed, _doc from c where {where} order by n desc limit 5",
                f"select n, _id, odd from c where {where} order by n % 7, n limit 5",
                f"select distinct flag from c where {where} order by 1",
                f"select n from c where {where} order by word, n limit 5",
            ]
        )
        expected = asked.ask(sql, **SCAN)
        for calls in (statements, kept, scans, attached):
            calls.clear()
        assert {*map(repr, asked.ask(sql, defers_builds=True))} == {*map(repr, expected)}, sql
        assert len(statements + kept) <= 1, sql
        assert not scans, sql
        assert max(attached, default=0) < 50, sql


def test_a_sorted_index_gives_the_candidates_too(tmp_path, monkeypatch):
    scans = calls_of(monkeypatch, Scan, "__init__")
    with asked_shard(tmp_path) as asked:
        for first in (0, 30_000):
            numbers = range(first, first + 30_000)
            asked.push([{"n": n, "big": n * 7919 % 20_011} for n in numbers], seal=True)
        expected = [(one["n"],) for one in asked.rows if one["big"] == 77 and one["n"] % 5]
        assert asked.ask("select n from c where big = 77 and n % 5 > 0 order by n") == expected
        assert asked.scan.access_paths == ["sorted values(big)"]
        assert asked.scan.operators[0].startswith("index search:")
        assert expected
        assert not scans


def test_many_rows_are_read_on_all_cores_from_stored_and_decoded_pages(asked, monkeypatch):
    rng, batches = random.Random(4), calls_of(monkeypatch, ScanThreads, "shared")
    monkeypatch.setattr(row_values, "SHARED_BLOCKS_MIN", 1)
    monkeypatch.setattr(row_values, "PARALLEL_ROWS_MIN", 1)
    monkeypatch.setattr(found_rows, "BRIEF_VALUES", 0)
    with closing(ScanThreads(2)) as threads:
        monkeypatch.setattr(asked, "tools", replace(asked.tools, threads=threads))
        for _ in range(volume.cases(40)):
            asked.shard.view.segments[0].blocks.cache.clear()
            monkeypatch.setattr(page_reader, "_HELD_BYTES_MAX", rng.choice([-1, 1 << 30]))
            sql, _ = statement(rng, asked.rows)
            order = list if "order by" in sql else lambda rows: sorted(rows, key=repr)
            found = [order(asked.ask(sql)) for _ in range(2)]
            assert found == [order(asked.ask(sql, **SCAN))] * 2, sql
    assert len(batches) > volume.cases(40)


KEYS = ["kind", "word", "few", "flag", "big", "few // 7", "n // 1000 * 1000", "big // 4611686018"]
KEYS += ["date_trunc('second', epoch_ms(few))", "epoch_ms(n)::DATE", "date_trunc('week', _time)"]
KEYS += ["time_bucket(INTERVAL 7 second, epoch_ms(n))", "time_bucket('5 days', _time)", "_time"]
KEYS += ["date_trunc('day', make_timestamp(few))"]
CALLS = ["count(*)", "count(word)", "count(f)", "count(flag)", "sum(big)", "sum(few)", "avg(n)"]
CALLS += ["min(big)", "max(big)", "min(few)", "max(_time)", "min(f)", "max(f)", "sum(f)", "avg(f)"]
CALLS += ["sum(mixed)", "max(mixed)"]
EXACT = [condition for condition in OTHERS if not re.fullmatch(r"few .*\.5", condition)]
ONE_PASS = "direct lookup: the search aggregates its rows in one pass"


def comparable(rows):
    """Sums of floats depend on their order in the last digits."""

    def rounded(value):
        if isinstance(value, dict):
            return {name: rounded(one) for name, one in value.items()}
        return f"{value:.9e}" if isinstance(value, float) else value

    return sorted(repr([*map(rounded, row)]) for row in rows)


def test_generated_aggregates_equal_those_of_duckdb(asked, monkeypatch):
    rng, count, in_one_pass = random.Random(3), volume.cases(200), 0
    cache = asked.shard.view.segments[0].blocks.cache
    for _ in range(count):
        where = " and ".join(
            [rng.choice([equality(rng, asked.rows), "n >= 0"]), *rng.sample(EXACT, 2)]
        )
        keys, calls = rng.sample(KEYS, rng.randrange(4)), rng.sample(CALLS, rng.randrange(2, 5))
        sql = f"select {', '.join(keys + calls)} from c where {where} group by all"
        at = rng.choice([None, None, 9_000, 21_234, ROWS - 300])
        if rng.random() < 0.3:
            cache.clear()
        found = comparable(asked.ask(sql, at, defers_builds=True))
        if asked.scan.operators[-1] == ONE_PASS:
            in_one_pass += 1
            assert found == comparable(asked.ask(sql, at, memoise=False, **SCAN)), sql
    assert in_one_pass > 0.8 * count


def test_a_top_n_sends_its_first_groups_and_their_ties(asked):
    totals = {}
    for row in asked.rows[100:]:
        totals[row.get("few")] = totals.get(row.get("few"), 0) + 1
    for direction, limit in product(("desc", "asc"), (1, 60, 70)):
        sql = f"select few, count(*) from c where n >= 100 group by 1 order by 2 {direction}"
        found = asked.ask(f"{sql} limit {limit}", defers_builds=True)
        last = sorted(totals.values(), reverse=direction == "desc")[limit - 1]
        is_needed = last.__le__ if direction == "desc" else last.__ge__
        assert dict(found) == {key: total for key, total in totals.items() if is_needed(total)}
        assert asked.scan.operators[-1] == ONE_PASS


def test_the_operators_get_what_the_search_cannot_aggregate(tmp_path, monkeypatch):
    rows = [{"n": n, "few": 1, "big": (1 << 62) + n, "f": 1e308} for n in range(40_000)]
    with asked_shard(tmp_path) as asked:
        asked.push(rows, seal=True)

        def groups(items):
            found = asked.ask(
                f"select {items} from c where few = 1 group by all", defers_builds=True
            )
            return len(found), asked.scan.operators[-1] == ONE_PASS

        assert groups("n // 2, sum(n)") == (20_000, True)
        assert groups("n // 2, sum(n)") == (20_000, False)  # A repeated one reuses partials.
        assert groups("n, sum(n)") == (40_000, False)
        assert groups("big // 7, sum(n)") == (5_715, False)
        assert groups("sum(f)") == (1, False)
        monkeypatch.setattr("leaf.query.lookup.GROUPED_ROWS_MAX", 39_999)
        assert groups("sum(n)") == (1, False)


def test_replaced_rows_are_neither_found_nor_counted(tmp_path):
    with asked_shard(tmp_path, keyed=True) as asked:
        newest = {}
        for first in range(0, 1_200, 300):
            rows = {n: {"n": n, "word": f"w{n % 7}"} for n in range(first, first + 300)}
            keys = {n: f"k{n % 500}" for n in rows}
            put(asked.shard, rows, first, first + 300, keys=keys)
            newest |= {keys[n]: n for n in rows}
            if first < 900:
                seal_now(asked.shard)
            alive = sorted(n for n in newest.values() if n % 7 == 3)
            assert asked.ask("select count(*) from c where word = 'w3'") == [(len(alive),)]
            found = asked.ask("select n from c where word = 'w3' order by n limit 9")
            assert found == [(n,) for n in alive[:9]]
            assert asked.ask("select n from c where _id = 'k7'") == [(newest["k7"],)]


@pytest.mark.parametrize("containers", [1, 3, 5])
@pytest.mark.parametrize("step", [97, 1_999])
def test_hidden_rows_are_dropped_in_every_form_of_a_bitmap(containers, step):
    rng, size = random.Random(containers), containers * 65_536 - 9
    chunk = MemtableChunk(0, pa.table({"_birth": np.arange(size), "int:k": np.arange(size) % step}))
    facts = page_loops.integers([chunk.number, id(chunk.described), size, 1, 0]).tobytes()
    plan = search.SearchPlan([Comparison("int:k", "=", (0,))], None, counts=False)
    for _ in range(volume.cases(40)):
        hidden, other = BitMap(), BitMap(rng.sample(range(size), rng.choice([0, 500])))
        for first in range(0, size, 65_536):
            rows, begin = range(first, min(first + 65_536, size)), rng.randrange(60_000)
            forms = [(), rng.sample(rows, 3_000), rng.sample(rows, 9_000), rows[begin:], rows[:970]]
            hidden.update(rng.choice(forms))
        if rng.random() < 0.7:
            hidden.run_optimize()
        value, layers = rng.randrange(step), [hidden.serialize(), other.serialize()]
        at = Mock(derived={}, hidden_in=Mock(return_value=rng.sample(layers, 2)))
        with search.Search(plan, [(value,)], None, Cancellation()) as run:
            run.add(Parts([chunk], facts, None), 0, at)
            assert run.positions().tolist() == [
                row for row in range(value, size, step) if row not in hidden and row not in other
            ]


def test_a_column_without_an_index_is_searched_in_the_pages_of_its_zones(tmp_path):
    with asked_shard(tmp_path) as asked:
        # Pages that ascend with repeats, that have a NULL, and that do not ascend.
        rows = [{"n": n, "big": n // 3 * 2 + (n > 16_384) * (n % 5)} for n in range(24_000)]
        del rows[9_000]["big"]
        asked.push(rows, seal=True)
        for value in (-1, 0, 1, 5_460, 5_462, 6_000, 10_922, 12_003, 15_998, 99_999):
            expected = [(one["n"],) for one in rows if one.get("big") == value]
            assert asked.ask(f"select n from c where big = {value} order by n") == expected
            assert asked.scan.rows_scanned == len(expected)
        assert asked.ask("select n from c where _id = 'log/0/12345'") == [(12_345,)]


def test_the_search_and_the_fetch_stay_inside_malformed_blocks(asked, monkeypatch):
    rng, refused = random.Random(4), calls_of(monkeypatch, page_reader.Unreadable, "__init__")
    cache = asked.shard.view.segments[0].blocks.cache

    def damaged(blocks):
        key = rng.choice([*blocks])
        if len(data := bytearray(blocks[key])) > 1 and rng.random() < 0.4:
            data[rng.randrange(min(len(data), 24))] = rng.choice([0, 1, 2, 3, 9, 255])
            blocks[key] = bytes(data[: rng.choice([None, None, 1, len(data) // 2])])
        return blocks

    damage_blocks(monkeypatch, cache, damaged)
    monkeypatch.setattr(found_rows.FoundRows, "_unpicked", Mock(side_effect=Unsupported))
    conditions = ["word = 'é7é7'", "kind = 'rare7' and f > 0", "big = -77", "few = 4000"]
    conditions += ["kind = 'rare9' and flag = false", "kind = 'rare1' and list_contains(tags, 'x')"]
    monkeypatch.setitem(FIELDS, "tags", frozenset({"list<string>"}))
    for _ in range(volume.cases(80)):
        columns = ", ".join(rng.sample(["word", "kind", "big", "f", "flag", "tags", "_doc"], 2))
        rest = f"from c where {rng.choice(conditions)}"
        groups = f"select word, few, sum(big), max(f) from c where n > {rng.randrange(ROWS)}"
        fragment = fragment_of(
            rng.choice([f"select {columns} {rest} limit 2", f"{groups} group by all"])
        )
        views, tools = {0: asked.shard.view}, asked.tools
        prepared = tools.prepared.get(fragment, [views[0].schema], False, 0)
        lookup = Lookup(prepared, hands_over=False)
        cache.clear()
        with suppress(Unsupported):
            lookup.run(views, None, *values_of(fragment), tools, Cancellation())
    assert len(refused) > volume.cases(10)


def test_a_sought_value_has_the_hash_that_it_has_in_a_column(tmp_path):
    rng = random.Random(5)
    strings = ["", *("".join(rng.choices("aé𝄞", k=size)) + f"{size}" for size in range(600))]
    integers = [0, -1, 1 - (1 << 63), (1 << 63) - 1, *(rng.getrandbits(63) for _ in range(597))]
    rows = [{"n": n, "word": strings[n], "big": integers[n]} for n in range(601)]
    with asked_shard(tmp_path) as asked:
        asked.push(rows, seal=True)
        asked.push(rows)
        for one in rows[:20] + rows[20::17]:
            for where in (f"word = '{one['word']}'", f"big = {one['big']}"):
                assert asked.ask(f"select n from c where {where}") == [(one["n"],)] * 2
                assert asked.scan.rows_scanned < 20


SIX = {
    "select f from c where word = 'e{0}'": 90,
    "select count(*) from c where few = {0}": 90,
    "select n, kind, f from c where few = {0} order by n desc limit 20": 95,
    "select n, word from c where few = {0} and kind = 'k1' order by n desc limit 10": 115,
    "select kind, count(*), sum(n) from c where few = {0} and n >= 500 group by 1": 130,
    "select n, word from c where big = {0}": 90,
}
"""Selective queries, each with the Python calls that it may make on a leaf."""


def test_selective_queries_make_few_calls_with_6_segments_and_with_60(tmp_path, monkeypatch):
    monkeypatch.setattr("shard_model.PageCache", lambda _: PageCache(1 << 26))
    counts = []
    for segments in (6, 60):
        with asked_shard(tmp_path / str(segments)) as asked:
            for first in range(0, 400 * segments, 400):
                rows = [
                    {"n": n, "word": f"e{n * 7919 % 100_003}", "few": n % 101, "kind": f"k{n % 2}"}
                    | {"f": n / 7, "big": n * 31 % 400 // 8 * 1000 + first // 400}
                    for n in range(first, first + 400)
                ]
                asked.push(rows, seal=True)
            values = [7919 * 77 % 100_003, 3, 3, 3, 3, 3001]
            every = [sql.format(value) for sql, value in zip(SIX, values, strict=True)]
            mode = {"memoise": False, "defers_builds": True}
            assert all(asked.ask(sql, **mode) for sql in every)
            counts.append([python_calls(asked.ask, sql, **mode) for sql in every])
    few, many = np.array(counts)
    assert (few <= [*SIX.values()]).all(), few
    assert (many <= few + 5).all(), many


@pytest.mark.parametrize(("users", "is_one_pass"), [(4_096, True), (4_097, False)])
def test_the_kernels_group_many_different_strings(tmp_path, users, is_one_pass):
    sql = "select word, count(*) from c where kind = 'a' group by word"
    with asked_shard(tmp_path) as shard:
        shard.push([{"kind": "ab"[n % 2], "word": f"w{n // 2 % users}"} for n in range(20_000)])
        counts = shard.ask(sql, defers_builds=True)
    assert (len(counts), sum(count for _, count in counts)) == (users, 10_000)
    assert (shard.scan.operators[-1] == ONE_PASS) == is_one_pass


@pytest.mark.parametrize("repeats", [1, 4])
@pytest.mark.parametrize(("rows", "is_one_pass"), [(16_384, True), (16_385, False)])
def test_many_rows_of_a_column_with_many_strings_are_not_tried(
    tmp_path, repeats, rows, is_one_pass
):
    sql = "select word, count(*) from c where kind = 'a' group by word"
    others = [{"kind": "b", "word": f"w{n // repeats}"} for n in range(40_000)]
    with asked_shard(tmp_path) as shard:
        shard.push([{"kind": "a", "word": "w0"}] * rows + others, seal=True)
        assert shard.ask(sql, defers_builds=True) == [("w0", rows)]
    assert (shard.scan.operators[-1] == ONE_PASS) == is_one_pass
