"""The ad-hoc rows: tables have the stated shape, and statements are checked and compared."""

from datetime import datetime
from decimal import Decimal

import duckdb
import pyarrow.parquet as pq
import pytest

from bench import options
from bench.generators import lists, logs, orders, web
from bench.harness import tables
from bench.queries import lists as list_queries
from bench.queries import orders as order_queries
from bench.queries import web as web_queries
from bench.report import Row
from bench.rows import scans
from bench.rows.scans import FIRST, HOT, Measured


def results(folder, files, statements):
    with tables.duck(tables.Tables(folder, files)) as run:
        return {name: run(sql) for name, sql in statements.items()}


@pytest.mark.slow
def test_page_views_have_the_stated_shape_and_answer_the_statements(tmp_path):
    files = web.write(tmp_path / "parquet", 4_000, 1)
    assert len(pq.read_schema(files["views"])) == 105
    shape = """SELECT count(DISTINCT visitor_id) / 4000, count(DISTINCT url) / 4000,
        count(DISTINCT title) / 4000, count(DISTINCT phrase) / 4000, avg((phrase = '')::INTEGER),
        avg(strlen(url)), count(DISTINCT view_id) FROM views"""
    found = results(tmp_path, files, web_queries.statements(4_000, 1) | {"shape": shape})
    assert found["shape"][0] == pytest.approx((0.18, 0.18, 0.09, 0.06, 0.87, 80, 4_000), rel=0.1)
    assert found["one_visitor"]


@pytest.mark.slow
def test_orders_have_their_events_and_items_and_answer_the_statements(tmp_path):
    files = orders.write(tmp_path / "parquet", 3_400, 1)
    times = pq.read_table(files["events"])["happened"].to_pylist()
    assert (len(times), times) == (3_400, sorted(times))
    found = results(tmp_path, files, order_queries.statements(3_400, 1))
    assert [row[0] for row in found["timeline"]] == list(range(1, 18))
    assert len(found["invoice"]) == 10
    assert sum(count for *_, count in found["events_by_channel"]) == 3_400


def test_logs_follow_their_seed_and_each_request_has_its_lines(tmp_path):
    made = [logs.write(tmp_path / name, 800, int(name[0])) for name in ("2", "2 again", "3")]
    first, again, other = (pq.read_table(files["logs"]) for files in made)
    assert first.equals(again)
    assert not first.equals(other)
    sql = """SELECT DISTINCT count(*) FROM logs
        GROUP BY regexp_extract(message, 'request_id=.*')"""
    assert results(tmp_path, made[0], {"": sql})[""] == [(logs.LINES_PER_REQUEST,)]


@pytest.mark.slow
def test_lists_are_the_same_as_json_and_have_the_rare_values(tmp_path):
    files = lists.write(tmp_path / "parquet", 200, 1)
    for table, file in lists.as_json(files).items():
        assert "null" not in file.read_text()
        typed = duckdb.read_parquet(str(files[table]))
        columns = dict(zip(typed.columns, map(str, typed.types), strict=True))
        assert duckdb.read_json(str(file), columns=columns).fetchall() == typed.fetchall()
    [(literals,)] = results(tmp_path, files, {"": list_queries.rare_values(1, 1)})[""]
    lookups = {name: sql.format(**literals) for name, sql in list_queries.LOOKUPS.items()}
    assert all(results(tmp_path, files, list_queries.statements(200, 1) | lookups).values())


def test_literals_follow_their_seed():
    for queries in (web_queries, order_queries):
        assert queries.statements(9_000, 1) == queries.statements(9_000, 1)
        assert queries.statements(9_000, 1) != queries.statements(9_000, 2)


def test_a_finished_load_is_reused_and_an_unfinished_one_is_repeated(tmp_path):
    file = tmp_path / "t.parquet"
    file.write_bytes(b"no table")
    with pytest.raises(duckdb.Error):
        results(tmp_path, {"t": file}, {})
    duckdb.sql("SELECT 7 AS n").write_parquet(str(file))
    assert results(tmp_path, {"t": file}, {"all": "FROM t"}) == {"all": [(7,)]}
    file.unlink()
    assert results(tmp_path, {"t": file}, {"all": "FROM t"}) == {"all": [(7,)]}


def test_results_are_compared_in_order_whatever_their_form():
    expected = [(datetime(2025, 1, 2, 3), {"a": [1], "b": None}, Decimal("0.3")), (None, "x", 1)]
    got = [("2025-01-02 03:00:00.000", '{"b": null, "a": [1]}', 0.1 + 0.2), (None, "x", True)]
    assert scans.same(got, expected)
    assert not scans.same(got[::-1], expected)
    assert not scans.same(got[:1], expected)
    assert not scans.same([(0.3001,)], [(0.3,)])
    assert not scans.same([(None,)], [(0.0,)])


def test_refused_and_wrong_statements_are_reported_and_left_out():
    row, measured = Row("web-analytics", "work"), Measured()
    answers = {"right": iter([1, 1, 1]), "wrong when hot": iter([1, 1, 2])}
    systems = {"duckdb": lambda sql: [(1,)], "alder": lambda sql: [(next(answers[sql]),)]}
    for name in ("refused", *answers):
        scans.measure(row, measured, systems, name, name, hot_runs=2)
    assert [error.split(" ")[:2] for error in row.errors] == [
        ["alder:", "refused"],
        ["alder:", "wrong"],
    ]
    assert list(measured.ratios(HOT, "duckdb")) == ["right"]
    scans.summarize(row, measured, 3, {})
    assert (row.lines[0].ours, row.lines[0].verdicts[0].met) == (1, False)


def test_times_are_shifted_before_they_are_compared():
    times = {"duckdb": {"a": 0.0, "b": 90.0}, "alder": {"a": 80.0, "b": 90.0}}
    row = Row("orders", "work")
    limits = {(HOT, "duckdb"): 2.0, (FIRST, "duckdb"): 4.0}
    scans.summarize(row, Measured({FIRST: times, HOT: times}), 2, limits)
    verdicts = [(round(one.value, 6), one.met) for line in row.lines for one in line.verdicts]
    assert verdicts == [(1, True), (3, True), (9, None), (3, False), (9, False)]
    assert row.lines[4].what == "hot: worst statement (a)"


def test_a_run_of_some_statements_is_not_saved():
    given = options.parse(["--only", "web-analytics", "--statements", "totals", "--each-statement"])
    assert (given.results, given.options.each_statement) == (None, True)
    assert not given.options.restart_each
