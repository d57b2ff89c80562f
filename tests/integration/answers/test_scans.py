"""The streaming scan gives DuckDB's results, and reads only what a statement needs.

``--statement NUMBER`` runs only that generated statement.
"""

import shutil
import threading
import tracemalloc

import duckdb
import pytest
import volume
from asked_shard import calls_of
from generated_scans import Scans
from reference import same_rows
from scanned_tables import BATCH_ROWS, ROWS, counting, lowered_limits, reference, serving
from waiting import eventually

import alder
from aggregator.engine import engine
from aggregator.execution.run_plan import PlanRunner
from alder.common_errors import corrupt
from alder.v1 import leaf_pb2
from leaf.format.pages import PAGE_ROWS
from leaf.query.scan import Scan
from leaf.scan.batches import Batch

STATEMENTS, STATEMENTS_LONG = 160, 6000
PAGES = 10
"""The pages of a column of numbers, in both segments together."""
WAYS = ["", "", "SET code_kernels = false; ", "SET memoise_partials = true; "]


@pytest.fixture(scope="module")
def truth():
    with reference() as made:
        yield made


@pytest.fixture(scope="module")
def loaded(tmp_path_factory):
    root = tmp_path_factory.mktemp("scans")
    with serving(root):
        pass
    with lowered_limits():
        yield root


@pytest.fixture
def server(loaded):
    """A server with empty caches."""
    with serving(loaded) as connection:
        yield connection


@pytest.fixture
def work_of(server, truth):
    def run(sql):
        with counting() as work:
            rows = server.execute(sql).fetchall()
        assert same_rows(rows, truth.sql(sql).fetchall(), ordered=True)
        return work

    return run


@pytest.fixture
def on_the_leaf(monkeypatch):
    """Makes the leaf run each fragment itself, as it does for an aggregator in another process."""
    attempt = PlanRunner._attempt
    monkeypatch.setattr(PlanRunner, "_attempt", lambda *given, **_: attempt(*given[:3], False))


@pytest.mark.parametrize("where", ["in the aggregator", "on the leaf", "in kernels"])
def test_generated_statements_equal_duckdb(
    server, truth, where, request, pytestconfig, monkeypatch
):
    if where == "in kernels":
        monkeypatch.setattr("leaf.query.kernel_choice.BUILT_ROWS_MAX", ROWS)
    if where == "on the leaf":
        request.getfixturevalue("on_the_leaf")
    numbers = range(where == "on the leaf", volume.size(STATEMENTS, STATEMENTS_LONG), 2)
    one, wrong = pytestconfig.getoption("--statement"), []
    for number in numbers if one is None else [one]:
        sql, way = Scans(number).statement(), WAYS[number // 2 % len(WAYS)]
        try:
            expected = truth.sql(sql).fetchall()
        except duckdb.ConversionException:
            continue  # DuckDB 2.0 fails on some sums over an outer join of its own tables.
        try:
            rows = server.execute(f"RESET ALL; SET memoise_partials = false; {way}{sql}").fetchall()
        except alder.Error as error:
            rows = [[error]]
        if not same_rows(rows, expected, ordered=True):
            wrong.append(f"{number}: {way}{sql}\n  got {rows!s:.300}\n  not {expected!s:.300}")
    assert not wrong, "\n".join(wrong[:10])


def test_other_columns_are_read_only_for_the_first_rows(work_of):
    work = work_of(
        "SELECT id, page, price, tags FROM events WHERE note LIKE '%abc%' ORDER BY seen LIMIT 5"
    )
    assert sum(scan.rows_scanned for scan in work.scans) == 5
    assert max(work.pages[name] for name in ("id", "page", "price", "tags")) <= 2
    assert work.pages["seen"] < PAGES / 2, "the threshold rules out the later pages"


def test_other_columns_are_read_only_for_rows_that_match(work_of):
    work = work_of("SELECT min(note), max(price) FROM events WHERE upper(page) LIKE '%/599_'")
    assert 0 < work.values["note"] == work.values["price"] < ROWS / 100


def test_a_range_of_times_reads_only_its_pages(work_of):
    work = work_of("SELECT max(price) FROM events WHERE seen BETWEEN '2026-01-08' AND '2026-01-09'")
    assert set(work.pages) <= {"seen", "price"}
    assert work.pages["price"] <= BATCH_ROWS / PAGE_ROWS


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT EXISTS (SELECT * FROM events WHERE small + gaps > 900)",
        "SELECT count(*) FROM (SELECT note FROM events WHERE small + gaps > 900 LIMIT 3)",
    ],
)
def test_limit_and_exists_stop_early(work_of, sql, monkeypatch):
    monkeypatch.setattr("leaf.scan.batches.PAGE_ROWS", 1024)
    monkeypatch.setattr("leaf.scan.batches.SPAN_ROWS_MAX", 1024)
    work = work_of(sql)
    assert 0 < work.values["small"] < ROWS / 2
    assert set(work.values) <= {"small", "gaps", "note"}


@pytest.mark.parametrize("order", ["", "ORDER BY count(*) DESC"])
@pytest.mark.parametrize(
    "rows", ["regexp_split_to_table({}, ' ')", "generate_subscripts(split({}, ' '), 1)"]
)
def test_a_limit_counts_the_rows_that_groups_expand_to(server, rows, order):
    rare = rows.format("CASE WHEN max(id) % 50 = 0 THEN 'x' END")
    sql = f"SELECT id, {rare} FROM events GROUP BY id {order} LIMIT 100"
    assert len(server.execute(sql).fetchall()) == 100


def test_the_keys_of_a_few_rows_narrow_a_join(work_of):
    work = work_of("SELECT sum(price) FROM events JOIN owners USING (owner) WHERE name = 'owner 7'")
    assert max(scan.rows_scanned for scan in work.scans if scan.rows_total == ROWS) == 10
    assert work.pages["price"] <= 1


@pytest.mark.parametrize(
    "sql",
    [
        f"SELECT {', '.join(f'sum(small + {number})' for number in range(90))} FROM events",
        "SELECT 'x', page, count(*) n FROM events GROUP BY 1, page ORDER BY n, page LIMIT 3",
        "SELECT large, id, count(*) AS n FROM events GROUP BY large, id ORDER BY n, id LIMIT 3",
    ],
    ids=["many expressions", "a constant key", "unique groups"],
)
def test_a_first_aggregation_is_one_scan(work_of, sql):
    work = work_of(sql)
    assert [scan.engine for scan in work.scans] == [leaf_pb2.FRAGMENT_ENGINE_DUCKDB]
    assert set(work.values.values()) == {ROWS}
    assert set(work.pages.values()) == {PAGES}


@pytest.mark.parametrize("sql", ["{}", "SELECT max(n), count(*) FROM ({})"])
def test_one_leaf_aggregates_nothing_twice(work_of, sql, monkeypatch):
    statements = calls_of(monkeypatch, engine, "with_tables")
    work_of(sql.format("SELECT sum(id) AS n FROM events GROUP BY owner ORDER BY n LIMIT 5"))
    assert [text.count("GROUP BY") for text, _ in statements if "sum(" in text] == [1]
    assert not any("EXPORT_STATE" in text for text, _ in statements)


def test_a_repeated_aggregation_gets_the_kernels_without_building_their_inputs(work_of):
    sql = "SELECT page, count(*) AS n FROM events GROUP BY page ORDER BY n DESC, page LIMIT 3"
    assert work_of(sql).results[0].build is None
    kernels = leaf_pb2.FRAGMENT_ENGINE_KERNELS
    eventually(lambda: work_of(sql).scans[0].engine == kernels, "the kernels' inputs")
    assert not work_of(sql).pages


def test_the_memory_of_a_scan_is_that_of_a_few_batches(loaded, monkeypatch):
    monkeypatch.setattr("leaf.scan.batches.BATCH_BYTES_MAX", 0)
    monkeypatch.setattr("leaf.scan.batches.PAGE_ROWS", 1024)
    with serving(loaded, cache_bytes=0, scan_bytes_max=1 << 16, scan_threads=2) as server:
        server.execute("SELECT min(note) FROM events WHERE id < 200").fetchall()
        tracemalloc.start()
        try:
            [(size_bytes,)] = server.execute("SELECT sum(length(note)) FROM events").fetchall()
            _, peak_bytes = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert peak_bytes < size_bytes / 2


def test_a_large_scan_does_not_evict_what_small_ones_use(loaded):
    small = "SELECT sum(price) FROM events WHERE id < 9000"
    with serving(loaded, cache_bytes=1 << 20) as server:
        server.execute("SET code_kernels = false")
        server.execute(small).fetchall()
        server.execute("SELECT min(note), max(large), max(seen) FROM events").fetchall()
        with counting() as work:
            server.execute(small).fetchall()
    assert work.values["price"]
    assert not work.pages


def test_a_leaf_without_files_refuses_a_large_result_but_not_a_large_scan(loaded, on_the_leaf):
    with serving(loaded, scan_bytes_max=1 << 20, result_bytes_max=0) as server:
        assert server.execute("SELECT count(note) FROM events WHERE note > 'n'").fetchall()[0][0]
        with pytest.raises(alder.Error, match="more than 1 MiB of rows from one leaf"):
            server.execute("SELECT note, rank() OVER (ORDER BY id) FROM events").fetchall()


def test_a_stream_that_fails_never_gives_a_short_result(loaded, tmp_path, monkeypatch):
    column, failures = Batch.column, []

    def failing(self, name, kind):
        if self.rows[0] >= BATCH_ROWS and failures:
            raise failures.pop()
        return column(self, name, kind)

    monkeypatch.setattr(Batch, "column", failing)
    sql = "SELECT count(*), sum(id * 2 + small - small) FROM events"
    with serving(shutil.copytree(loaded, tmp_path / "copy")) as server:
        server.execute("SET code_kernels = false")
        failures.append(corrupt("a page is damaged"))
        assert server.execute(sql).fetchall() == [(ROWS, ROWS * (ROWS - 1))]
        assert not failures
        failures += [corrupt("a page is damaged")] * 1000
        with pytest.raises(alder.Error, match="damaged"):
            server.execute(sql, timeout_s=5).fetchall()


def test_a_deadline_stops_a_stream(server, monkeypatch):
    columns, batches = Scan._columns, []

    def slowly(self, shard, batch):
        batches.append(len(batch))
        threading.Event().wait(0.05)
        return columns(self, shard, batch)

    with monkeypatch.context() as patch:
        patch.setattr("leaf.scan.batches.PAGE_ROWS", 128)
        patch.setattr("leaf.scan.batches.SPAN_ROWS_MAX", 128)
        patch.setattr(Scan, "_columns", slowly)
        with pytest.raises(alder.Error, match="deadline"):
            server.execute(
                "SELECT max(id) FROM events WHERE id + small < -99", timeout_s=0.5
            ).fetchall()
        eventually(lambda: len(server.execute("SHOW QUERIES").fetchall()) <= 1, "its end")
    assert sum(batches) < ROWS / 2
    assert server.execute("SELECT max(id + 1) FROM events").fetchall() == [(ROWS,)]


@pytest.mark.parametrize(
    "condition",
    [
        "lower(page) IN ('/page/1', '/page/20', '/page/300', '/page/4000', '/page/5', '/page/6')",
        "page IN ('/page/1', '/page/20', '/page/300', '/page/4000', NULL)",
        "upper(kind) NOT IN ('GET', 'A', 'B', 'C', 'D', 'E')",
        "(id + 1) % 8192 IN (0, 1, 2, 3, 4, 5, 6)",
    ],
)
def test_a_long_in_list_keeps_each_result_with_its_row(server, truth, condition):
    """DuckDB runs it as a join, which returns the rows of small batches last."""
    for sql in [
        f"SELECT page, kind, count(*) FROM events WHERE {condition} GROUP BY ALL",
        f"SELECT {condition}, sum(id) FROM events GROUP BY 1",
        f"SELECT id FROM events WHERE {condition} ORDER BY id LIMIT 30",
    ]:
        assert same_rows(server.execute(sql).fetchall(), truth.sql(sql).fetchall(), False), sql
