"""The operators that a leaf chooses, and the fixed cost of a selective query."""

import itertools
import re
import sys
import threading
from contextlib import contextmanager

import pytest
from asked_shard import calls_of
from reference import same_rows
from scanned_tables import ROWS, counting, lowered_limits, reference, serving

from aggregator.engine import engine
from aggregator.gather import key_filters
from leaf.calls.fragment import FragmentCalls
from leaf.kernels import filters, partials
from leaf.query.kernel_choice import Choice
from leaf.scan.row_values import ValueReader

JOIN = (
    "SELECT name, sum(small) FROM events JOIN owners USING (owner) "
    "WHERE name = 'owner {}' GROUP BY name"
)
QUERY_CODE = ("/aggregator/", "/leaf/", "/duckdb/", "/numpy/", "/pyarrow/")


@pytest.fixture(scope="module")
def loaded(tmp_path_factory):
    root = tmp_path_factory.mktemp("cost")
    with serving(root):
        return root


@pytest.fixture(scope="module")
def truth():
    with reference() as made:
        yield made


@contextmanager
def python_calls():
    """Lists the calls of query code in all threads that start inside the block."""
    calls = []

    def note(frame, event, _):
        if event == "call" and any(part in frame.f_code.co_filename for part in QUERY_CODE):
            calls.append(frame.f_code.co_qualname)

    threading.setprofile(note)
    try:
        yield calls
    finally:
        threading.setprofile(sys.getprofile())


def test_a_selective_join_makes_few_calls_and_decodes_few_pages(loaded, truth):
    with lowered_limits(), python_calls() as calls, serving(loaded) as server:
        with counting() as work:
            rows = server.execute(JOIN.format(17)).fetchall()
        assert rows == truth.sql(JOIN.format(17)).fetchall()
        assert not work.pages, "values are picked from pages without decoding these"
        assert sum(scan.pages_read for scan in work.scans) <= 12
        runs = []
        for owner in range(18, 24):
            calls.clear()
            server.execute(JOIN.format(owner)).fetchall()
            runs.append(list(calls))
    # Background work adds calls to some runs.
    fewest = min(runs, key=len)
    assert "run_fragment" in fewest
    assert "projection" not in fewest, "columns are prepared once for each shape"
    assert len(fewest) <= 3100


@pytest.mark.parametrize(
    ("sql", "operators"),
    [
        ("SELECT note FROM events WHERE id = 7", ["index search", "direct lookup"]),
        ("SELECT id FROM events WHERE small = 3", ["index search", "direct lookup"]),
        ("SELECT kind, sum(small) FROM events GROUP BY 1", ["kernels"]),
        ("SELECT max(odd) FROM events", ["kernels skipped", "handover"]),
        ("SELECT id, price FROM events ORDER BY note LIMIT 3", ["top-N", "direct lookup"]),
        (
            "SELECT note FROM events ORDER BY id DESC NULLS FIRST LIMIT 3",
            ["top-N", "direct lookup"],
        ),
        ("SELECT id FROM events ORDER BY page DESC, id LIMIT 3", ["top-N", "direct lookup"]),
        (
            "SELECT note FROM events ORDER BY small * gaps, id LIMIT 3",
            ["top-N", "direct lookup skipped", "handover"],
        ),
    ],
)
def test_explain_names_the_operators_that_run(loaded, truth, sql, operators):
    def listed(command):
        lines = server.execute(f"{command} {sql}").fetchall()
        return re.findall(r"─ operator ([^:]+): \w", str(lines))

    with serving(loaded) as server, counting() as work:
        planned = listed("EXPLAIN")
        assert not work.scans
        assert same_rows(server.execute(sql).fetchall(), truth.sql(sql).fetchall(), "LIMIT" in sql)
        assert listed("EXPLAIN ANALYZE") == operators
    assert planned[: len(operators)] == [one.removesuffix(" skipped") for one in operators]
    assert "top-N" not in operators or work.scans[0].rows_scanned < 100


def test_top_n_with_nulls_first(loaded, truth):
    with lowered_limits(), serving(loaded) as server:
        for key, condition, rest, limit in itertools.product(
            ("gaps", "note", "page"), ("true", "id % 997 = 1", "small = 3"), ("", ", id"), (2, 900)
        ):
            sql = f"SELECT {key}{rest} FROM events WHERE {condition} ORDER BY 1 DESC NULLS FIRST"
            sql += f"{rest} LIMIT {limit}"
            assert server.execute(sql).fetchall() == truth.sql(sql).fetchall(), sql


def test_counts_and_extremes_of_whole_segments_read_no_page(loaded, truth):
    sql = "SELECT count(*), count(note), min(gaps), max(day), min(seen), max(price) FROM events"
    with lowered_limits(), serving(loaded) as server, counting() as work:
        assert server.execute(sql).fetchall() == truth.sql(sql).fetchall()
    assert not work.pages


def test_an_aggregate_that_supplies_keys_drops_its_groups_at_once(loaded, truth, monkeypatch):
    sql = (
        "SELECT count(note), sum(s) FROM events JOIN (SELECT team, avg(owner) AS s, min(name) "
        "FROM owners GROUP BY team HAVING sum(owner) < 95100) ON owner = team"
    )
    sizes, attach = [], engine.Session.attach

    def counted(session, name, rows, ranges):
        sizes.append(len(rows))
        return attach(session, name, rows, ranges)

    monkeypatch.setattr(engine.Session, "attach", counted)
    with lowered_limits(), serving(loaded) as server:
        assert server.execute(sql).fetchall() == truth.sql(sql).fetchall()
    assert 5 in sizes
    assert 500 not in sizes


def test_a_handed_over_table_is_reused_until_it_changes(loaded):
    sql = "SELECT sum(a.n * b.n) FROM small a JOIN small b USING (n)"
    with serving(loaded) as server:
        server.create_collection("small")
        for n, total in [(2, 4), (3, 13)]:
            token = server.append("small", [{"n": n}])
            assert server.execute(sql, min_positions=token).fetchall() == [(total,)]
            with counting() as work:
                for _ in range(5):
                    assert server.execute(sql).fetchall() == [(total,)]
            assert len(work.results) <= 2


def test_the_kernels_filter_no_rows_for_a_sum_that_they_would_refuse(loaded, truth, monkeypatch):
    filtered = calls_of(monkeypatch, partials, "matching_rows")
    with lowered_limits(), serving(loaded) as server, monkeypatch.context() as patch:
        patch.setattr("leaf.query.kernel_choice.BUILT_ROWS_MAX", ROWS // 8)
        filtered.clear()
        for factor, is_supported in [("0.5", False), ("5", True)]:
            sql = f"SELECT sum(small * {factor}) FROM events WHERE id % 2 = 0"
            assert server.execute(sql).fetchall() == truth.sql(sql).fetchall()
            assert bool(filtered) == is_supported


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT count(*) FROM events WHERE regexp_matches(note, 'a.b')",
        "SELECT count(*) FROM events WHERE regexp_matches(kind, 'g.t')",
        "SELECT sum(small * 7) FROM events",
        "SELECT upper(kind), count(*) FROM events GROUP BY 1",
        "SELECT count(nullif(small, 3)), sum(id) FILTER (id % 9 = 1) FROM events",
    ],
)
def test_without_memoised_partials_every_run_computes_again(loaded, truth, sql, monkeypatch):
    evaluations = calls_of(monkeypatch, ValueReader, "run")

    def evaluated_values(statement):
        evaluations.clear()
        assert same_rows(server.execute(statement).fetchall(), truth.sql(sql).fetchall(), False)
        return sum(len(table) for _, table, *_ in evaluations)

    with serving(loaded) as server:
        first = evaluated_values(sql)
        evaluated_values(f"SET memoise_partials = true; {sql}")
        assert evaluated_values(sql) == 0
        assert evaluated_values(f"SET memoise_partials = false; {sql}") == first > 0


def test_without_memoised_partials_only_stored_columns_are_built_in_the_background(loaded):
    def builds(sql):
        plans = [server.execute(f"EXPLAIN ANALYZE {sql}").fetchall() for _ in range(3)]
        return Choice.BUILD_INPUTS.value in str(plans)

    with lowered_limits(), serving(loaded) as server:
        assert not builds("SELECT sum(id) FROM events WHERE regexp_matches(note, 'a.b')")
        assert not builds("SELECT sum(small * 7) FROM events")
        assert builds("SELECT sum(gaps) FROM events")


def test_a_cut_is_used_again_until_a_shard_changes(loaded, monkeypatch):
    asked = calls_of(monkeypatch, FragmentCalls, "positions")
    with serving(loaded) as server:
        server.create_collection("growing", shards=2)
        for count in (1, 2, 3):
            token = server.append("growing", [{"n": count, f"new{count}": 1}])
            server.execute("SELECT 1 FROM growing", min_positions=token).fetchall()
            assert asked
            asked.clear()
            for _ in range(9):
                found = server.execute(f"SELECT count(*), sum(new{count}) FROM growing")
                assert found.fetchall() == [(count, 1)]
            assert len(asked) <= 5


@pytest.mark.parametrize(
    ("sql", "is_narrowed"),
    [
        ("SELECT page, kind, count(*), sum(small) FROM events GROUP BY 1, 2", True),
        ("SELECT kind, page, count(DISTINCT small) FROM events WHERE gaps > 9 GROUP BY ALL", True),
        ("SELECT DISTINCT note FROM events WHERE small < 0", True),
        ("SELECT drifting, median(id) FROM events WHERE id > 50000 GROUP BY 1", True),
        ("SELECT kind, count(*) FROM events GROUP BY 1", False),
        ("SELECT page, count(*) FROM events WHERE id % 25000 = 1 GROUP BY 1", False),
        ("SELECT page, count(*) FROM events GROUP BY 1 HAVING count(*) > 25", False),
        ("SELECT page, sum(count(*)) OVER () FROM events GROUP BY 1", False),
        ("SELECT DISTINCT count(*) FROM events GROUP BY page", False),
        ("SELECT page, count(*) FROM events GROUP BY ROLLUP (page)", False),
    ],
)
def test_a_limit_without_an_order_reads_only_some_whole_groups(
    loaded, truth, sql, is_narrowed, monkeypatch
):
    every, added = set(truth.sql(sql).fetchall()), calls_of(monkeypatch, key_filters, "add_filter")
    with lowered_limits(), serving(loaded) as server:
        for ending, most in [("LIMIT 20", 20), ("LIMIT 3 OFFSET 2", min(3, len(every) - 2))]:
            with counting() as work:
                rows = server.execute(f"SELECT * FROM ({sql} {ending})").fetchall()
            assert len(rows) == len({*rows} & every) == min(most, len(every))
            assert bool(added) == is_narrowed
            assert not added or work.scans[-1].rows_scanned < 1000


def test_a_range_of_time_decodes_only_the_pages_at_its_ends(loaded, truth, monkeypatch):
    masks = calls_of(monkeypatch, filters, "_mask_by_zones")
    with lowered_limits(), serving(loaded) as server, monkeypatch.context() as patch:
        patch.setattr("leaf.query.kernel_choice.BUILT_ROWS_MAX", ROWS)
        patch.setattr("leaf.query.lookup._WINDOW_ROWS_MAX", 0)  # As if the ranges were large.
        for where in [
            "seen BETWEEN '2026-01-09' AND '2026-01-14 07:00'",
            "id > 8191 AND id <= 49152",
            "day >= '2026-02-01'",
            "gaps < 500",
        ]:
            sql = (
                f"SELECT kind, count(*), max(price), sum(gaps) FROM events WHERE {where} GROUP BY 1"
            )
            assert same_rows(server.execute(sql).fetchall(), truth.sql(sql).fetchall(), False)
    assert len(masks) >= 3
