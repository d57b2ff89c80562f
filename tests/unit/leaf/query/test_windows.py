"""Moving windows give the results of a scan, and read only their edges and the changed rows."""

import gc
import math
import random
import statistics
from contextlib import closing
from datetime import datetime, timedelta

import pyarrow as pa
import pytest
from asked_shard import AskedShard, asked_shard, calls_of, fragment_of
from shard_model import archive_now, merge_now, put, seal_now

from leaf.engine.duckdb_pool import Engine
from leaf.kernels.runner import Kernels
from leaf.query.model import FragmentTools
from leaf.snapshot.partial_cache import PartialCache
from leaf.windows import cutting
from leaf.windows.cutting import Spread, cut
from leaf.windows.ranges import ENDLESS, Span
from leaf.windows.text_times import number_of, numbers_of_texts

CELL_ROWS = 16
START = datetime(2026, 3, 1)
PANELS = [
    "select kind, count(*), sum(few), avg(big) from c where {} group by kind",
    "select kind, sum(few) from c where {} and few > 0 group by kind",
    "select n // 100, min(few), max(f), count(word) from c where {} group by 1",
    "select sum(f), avg(f) filter (kind = 'a'), min(n) from c where {}",
    "select word, sum(f) from c where {} and kind <> 'b' group by word",
    "select kind, count(distinct word) from c where {} group by kind",
    "select distinct few, upper(kind) from c where {}",
    "select kind, min(word), count(*) from c where {} group by kind",
    "select kind, sum(few * 1.25), avg(few::decimal(9, 2)) from c where {} group by kind",
    "select floor(n / 300) * 300, count(*) from c where {} group by 1",
]


@pytest.fixture(autouse=True)
def small_cells(monkeypatch):
    monkeypatch.setattr(cutting, "CELL_ROWS", CELL_ROWS)


class Stream:
    """Events whose time ``n`` mostly follows their offset."""

    def __init__(self, asked: AskedShard, seed=0, odd=0.0, keyed=False):
        self.asked, self.rng, self.odd, self.keyed = asked, random.Random(seed), odd, keyed
        self.now = self.offset = 0
        self.times = {}
        engine, partials = asked.tools.engine, PartialCache(1 << 26)
        asked.tools = FragmentTools(
            engine, Kernels(engine, partials, 1 << 26, 1 << 24), partials, 1 << 28
        )

    def document(self, time):
        rng = self.rng
        return {
            "n": time,
            "kind": rng.choice(["a", "b", "c", None]),
            "word": f"w{rng.randrange(40)}",
            "few": rng.choice([None, *range(-2, 6)]),
            "big": rng.randrange(-(1 << 62), 1 << 62),
            "f": 1e18 if rng.random() < self.odd / 9 else rng.randrange(1, 4000) / 10,
        }

    def add(self, count, seal=False):
        rng, rows = self.rng, []
        for _ in range(count):
            self.now += 1
            odd = [None, self.now - rng.randrange(5000), self.now + rng.randrange(5000), 1 << 62]
            self.times[self.now] = time = rng.choice(odd) if rng.random() < self.odd else self.now
            rows.append((self.now, self.document(time)))
        self._put(rows)
        if seal:
            seal_now(self.asked.shard)

    def change(self, count, deletes=0.3):
        keys = self.rng.sample(range(1, self.now + 1), count)
        self._put(
            [
                (key, None if self.rng.random() < deletes else self.document(self.times[key]))
                for key in keys
            ]
        )

    def _put(self, rows):
        begin, self.offset = self.offset, self.offset + len(rows)
        documents = {at: document for at, (_, document) in enumerate(rows, begin)}
        keys = {at: f"k{key}" for at, (key, _) in enumerate(rows, begin)} if self.keyed else None
        put(self.asked.shard, documents, begin, self.offset, keys=keys)

    def check(self, sql, at=None, **mode):
        """Compares with a scan, and returns the number of rows that were read."""
        expected = self._merged(sql, self.asked.ask(sql, at, memoise=False, kernels=False))
        found = self._merged(sql, self.asked.ask(sql, at, **mode))
        assert found.keys() == expected.keys(), sql
        for key, values in found.items():
            assert all(map(is_close, values, expected[key], strict=True)), (
                sql,
                key,
                values,
                expected[key],
            )
        return self.asked.scan.rows_scanned

    @staticmethod
    def _merged(sql, rows):
        """DuckDB's partials have a group once for each piece."""
        fragment, groups = fragment_of(sql), {}
        functions = [one.function for one in fragment.aggregation.aggregates]
        keys = len(fragment.aggregation.keys)
        for row in rows:
            before = groups.get(row[:keys], [None] * len(functions))
            groups[row[:keys]] = [*map(combined, functions, before, row[keys:], strict=True)]
        return groups


def combined(function, left, right):
    if isinstance(right, dict):
        right = tuple(right.values())
    if left is None or right is None:
        return right if left is None else left
    if isinstance(left, tuple):
        return tuple(a + b for a, b in zip(left, right, strict=True))
    return {"min": min, "max": max}.get(function, sum)([left, right])


def is_close(left, right):
    if isinstance(left, tuple):
        return all(map(is_close, left, right, strict=True))
    return math.isclose(left, right, rel_tol=1e-11) if isinstance(left, float) else left == right


def window_sql(form, now, length):
    low, moment = now - length, lambda at: f"TIMESTAMP '{START + timedelta(seconds=at)}'"
    time = f"TIMESTAMP '{START}' + to_seconds(n % 1000000)"
    return [
        f"n > {low}",
        f"n between {low} and {now - 7}",
        f"{time} >= {moment(low)} and {moment(now + 3)} > {time}",
        f"n >= {low} and n < {now} and few < {4 + now // 700 % 2}",
        f"{time} between {moment(low)} and {moment(now)}",
    ][form]


@pytest.mark.parametrize(
    "seed", [0, 1, *(pytest.param(n, marks=pytest.mark.slow) for n in range(2, 8))]
)
def test_results_equal_those_of_a_scan(tmp_path, seed):
    keyed, rng = seed % 4 != 3, random.Random(seed)
    with asked_shard(tmp_path, keyed=keyed, merge_factor=3) as asked:
        stream = Stream(asked, seed, odd=[0.01, 0.2, 0.0][seed % 3], keyed=keyed)
        for _ in range(3):
            stream.add(rng.randrange(200, 900), seal=True)
        panels = [
            (sql, (at + seed) % 5, rng.choice([25, 300, 1500]), rng.random() < 0.75)
            for at, sql in enumerate(PANELS)
        ]
        for _ in range(22):
            stream.add(rng.choice([1, 5, 5, 30]), seal=rng.random() < 0.25)
            if keyed and rng.random() < 0.6:
                stream.change(rng.choice([1, 8, 40]))
            if rng.random() < 0.15:
                rng.choice([merge_now, archive_now])(asked.shard)
            at = stream.offset - rng.randrange(50) if rng.random() < 0.15 else None
            for sql, form, length, kernels in panels:
                now = stream.now - rng.choice([0, 0, 0, 2])
                stream.check(sql.format(window_sql(form, now, length)), at, kernels=kernels)


def test_cells_and_pieces_have_each_value_of_the_window_once():
    rng = random.Random(1)
    for _ in range(3000):
        ends = sorted(rng.sample(range(-400, 400), 4))
        spread = Spread(1000, Span(ends[0], ends[3]), Span(*rng.choice([ends[1:3], ends[::3]])), ())
        low, high = sorted(rng.sample(range(-420, 420), 2))
        window = Span(rng.choice([low, low, -ENDLESS]), rng.choice([high, high, ENDLESS]))
        found = cut(window, spread, 1 << rng.randrange(5), 1 << rng.randrange(5))
        spans = [*(one.within(window) for one in found.cells), *found.brief, *found.lasting]
        values = [value for one in spans for value in range(*one.within(spread.extent))]
        if not window.within(spread.extent).is_empty:
            assert sorted(values) == [*range(*window.within(spread.extent))], (window, spread)


def test_a_larger_string_never_has_a_smaller_number():
    rng, texts = random.Random(1), ["", "~", "é"]
    for _ in range(5000):
        text = list(rng.choice(["2026-03-01T08:00:00Z", "2026-03-01 23:59:59.5", "9999-19-39T29"]))
        for _ in range(rng.randrange(3)):
            text[rng.randrange(len(text))] = rng.choice("\0 -./0123569:ATZé")
        texts.append("".join(text[: rng.choice([99, 99, rng.randrange(20)])]))
    numbers = numbers_of_texts(pa.array([None, *sorted(texts)])[1:]).to_pylist()
    assert numbers == sorted(numbers)
    assert number_of("2026-03-01T08:00:59.5") + 1 == number_of("2026-03-01T08:01:00Z")


def test_bounds_within_one_second_of_strings_give_different_results(tmp_path):
    with asked_shard(tmp_path) as asked:
        stream, words = (
            Stream(asked),
            [f"2026-03-01T08:{n // 600:02}:{n // 10 % 60:02}.{n % 10}" for n in range(900)],
        )
        for begin in range(0, 900, 300):
            asked.push([{"word": one} for one in words[begin : begin + 300]], seal=begin < 600)
        for kernels in (True, False):
            for at in (0, 3, 5, 295, 300, 303, *range(2, 30), 299, 301):
                condition = f"word > '{words[at]}' and word <= '{words[at + 590]}'"
                stream.check(f"select count(*) from c where {condition}", kernels=kernels)
                assert sum(asked.ask(f"select count(*) from c where {condition}")[0]) == 590


def test_floats_that_are_times_compare_as_in_sql(tmp_path):
    with asked_shard(tmp_path) as asked:
        stream, begin = Stream(asked), 1_800_000_000
        for part in range(3):
            asked.push(
                [{"f": begin + n / 4} for n in range(part * 300, part * 300 + 300)], seal=part < 2
            )
        for step in range(12):
            for value in ("f", "f * 1", "if(f % 50 = 0, 'nan'::double, f)"):
                condition = f"{value} > {begin + 70 + step} and {value} <= {begin + 145 + step}"
                read = stream.check(f"select count(*), min(f) from c where {condition}")
        assert read < 150


def test_segments_inside_any_range_share_their_partials(tmp_path):
    with asked_shard(tmp_path) as asked:
        stream = Stream(asked)
        for _ in range(6):
            stream.add(100, seal=True)
        for kernels in (True, False):
            stream.check(PANELS[0].format("n between 50 and 550"), kernels=kernels)
            assert stream.check(PANELS[0].format("n between 191 and 405"), kernels=kernels) <= 200
            assert (asked.scan.partials_hits, asked.scan.partials_misses) == (2, 2)


@pytest.mark.parametrize("kernels", [True, False])
@pytest.mark.parametrize(("form", "odd"), [(0, 0), (1, 0.01), (2, 0.01)])
def test_a_refresh_reads_its_edges_and_the_new_rows(tmp_path, form, odd, kernels):
    with asked_shard(tmp_path) as asked:
        stream = Stream(asked, odd=odd)
        for _ in range(3):
            stream.add(3000, seal=True)
        read = []
        for _ in range(40):
            stream.add(2)
            sql = PANELS[0].format(window_sql(form, stream.now, 8000))
            read.append(stream.check(sql, kernels=kernels))
        assert statistics.median(read) < 4 * CELL_ROWS, read
        assert sum(read[2:]) < 8000, read


@pytest.mark.parametrize("kernels", [True, False])
def test_many_late_rows_do_not_widen_the_edge(tmp_path, kernels):
    with asked_shard(tmp_path) as asked:
        stream = Stream(asked)
        for begin in range(0, 3000, 1000):
            late = (-stream.rng.randrange(10**6) for _ in range(100))
            asked.push([*map(stream.document, [*range(begin, begin + 1000), *late])], seal=True)
        sqls = (PANELS[0].format(f"n > {low}") for low in range(1200, 1230))
        read = [stream.check(sql, kernels=kernels) for sql in sqls]
        assert statistics.median(read) <= 2 * CELL_ROWS, read


def test_a_refresh_does_not_plan_again(tmp_path, monkeypatch):
    with asked_shard(tmp_path) as asked:
        stream = Stream(asked)
        stream.add(3000, seal=True)
        for low in range(100, 140):
            if low == 102:
                statements = calls_of(monkeypatch, Engine, "run")
            asked.ask(PANELS[0].format(f"n > {low}"))
        assert not statements


@pytest.mark.parametrize("panel", [0, 1, 4, 5, 8, 9])
@pytest.mark.parametrize("moves", [0, 1])
def test_updates_and_deletions_cost_the_rows_that_they_touch(tmp_path, panel, moves):
    with asked_shard(tmp_path, keyed=True) as asked:
        stream = Stream(asked, keyed=True)
        for _ in range(2):
            stream.add(1500, seal=True)
        read = []
        for step in range(10):
            stream.change(5)
            read.append(stream.check(PANELS[panel].format(f"n > {513 + step * moves}")))
        assert max(read[2:]) <= 10 + moves * 3 * CELL_ROWS, read


def test_a_sum_of_floats_keeps_no_error_of_a_large_value_that_was_deleted(tmp_path):
    with asked_shard(tmp_path, keyed=True) as asked:
        Stream(asked)
        rows = {at: {"f": 1e20 * (at == 0) - 1e20 * (at == 1) + 0.1} for at in range(100)}
        put(asked.shard, rows, 0, 100, keys={at: f"k{at}" for at in rows})
        seal_now(asked.shard)
        asked.ask("select sum(f), min(f) < 0 from c")
        asked.ask("select sum(f) from c")
        put(asked.shard, {100: None, 101: None}, 100, 102, keys={100: "k0", 101: "k1"})
        assert asked.ask("select sum(f) from c") == [(pytest.approx(9.8, rel=1e-12),)]


@pytest.mark.parametrize("kernels", [True, False])
def test_refreshes_leave_nothing_behind_in_the_caches(tmp_path, kernels):
    with asked_shard(tmp_path, keyed=True) as asked, closing(asked.tools.engine):
        stream = Stream(asked, odd=0.01, keyed=True)
        for _ in range(4):
            stream.add(500, seal=True)
        sizes = []
        for step in range(120):
            stream.change(1, deletes=1)
            for panel in (0, 5):
                asked.ask(PANELS[panel].format(f"n >= {100 + 9 * step}"), kernels=kernels)
            if step % 20 == 19:
                gc.collect()
                caches = asked.tools.partials, asked.tools.kernels.inputs.segments
                sizes.append(sum(one.usage().size_bytes for one in caches))
        assert max(sizes[1:]) <= 1.3 * sizes[0], sizes


def test_ranges_that_share_a_segment_count_the_distinct_values_of_their_own_tails(tmp_path):
    with asked_shard(tmp_path) as asked:
        asked.push([{"n": n, "word": "old"} for n in range(10)], seal=True)
        asked.push([{"n": 100 * n, "word": f"w{n}"} for n in range(1, 10)])
        sql = "select count(distinct word) from c where n between -1 and {}"
        assert [asked.ask(sql.format(high)) for high in (950, 150, 950)] == [
            [(10,)],
            [(2,)],
            [(10,)],
        ]
