"""Leaves aggregate a large table before a join or an exact quantile, and reuse their partials."""

import re
from collections.abc import Iterator
from dataclasses import replace

import duckdb
import pytest
import volume
from generated_preaggregations import VIEWS, Statements, rows_sql
from listening_server import ListeningServer, listening
from waiting import eventually

from aggregator.gather import preaggregated
from aggregator.planning import join_order, preaggregation
from alder.client import Connection
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

SEAL_ROWS = 5_000
ROWS = {"facts": 36_000, "kinds": 20, "words": 8}
TABLES = {name: rows_sql(name, 0, rows) for name, rows in ROWS.items()} | {
    "users": "SELECT i AS k, 'user ' || i AS name FROM range(200) r(i)"
}
BY_TEAM = "SELECT team, sum(n) FROM facts JOIN {} USING (k) WHERE ts >= '2024-01-02' GROUP BY 1"


@pytest.fixture(scope="module")
def reference() -> Iterator[duckdb.DuckDBPyConnection]:
    with duckdb.connect() as connection:
        for name, sql in TABLES.items():
            connection.execute(f"CREATE TABLE {name} AS {sql}")
        for name, sql in VIEWS.items():
            connection.execute(f"CREATE VIEW {name} AS {sql}")
        yield connection


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ListeningServer]:
    root = tmp_path_factory.mktemp("preaggregation")
    settings = StandaloneSettings(leaf=LeafSettings(seal_rows=SEAL_ROWS))
    with (
        pytest.MonkeyPatch.context() as patch,
        listening(root, auth=True, postgres=False, http=False, settings=settings) as server,
        server.connect() as admin,
    ):
        patch.setattr(preaggregation, "LARGE_ROWS", 10_000)
        for name, sql in TABLES.items():
            file = root / f"{name}.parquet"
            duckdb.sql(sql).write_parquet(str(file))
            admin.create_collection(name, shards=1, source_urls=[f"file://{file}"])

        def is_loaded() -> bool:
            shards = [admin.status().shards(name)[0] for name in TABLES]
            is_sealed = shards[0].tail_rows < SEAL_ROWS
            return is_sealed and [one.rows for one in shards] == [*ROWS.values(), 200]

        eventually(is_loaded, "sealed tables")
        for name, sql in VIEWS.items():
            admin.execute(f"CREATE VIEW {name} AS {sql}")
        yield server


@pytest.fixture
def admin(server: ListeningServer) -> Iterator[Connection]:
    with server.connect() as connection:
        yield connection


def bag(rows: list[tuple[object, ...]]) -> list[str]:
    """Floats must have the same bits, apart from the sign of zero."""
    return sorted(re.sub(r"-0\.0\b(?!\d)", "0.0", repr(row)) for row in rows)


def analyzed(admin: Connection, sql: str) -> str:
    """The report of EXPLAIN ANALYZE, after checking the result."""
    expected = admin.execute(sql, plan_class="gather").fetchall()
    for _ in range(2):
        assert bag(admin.execute(sql).fetchall()) == bag(expected)
    return "\n".join(line for (line,) in admin.execute(f"EXPLAIN ANALYZE {sql}").fetchall())


@pytest.mark.parametrize("kind", ["join", "quantiles"])
@pytest.mark.parametrize("seed", range(int(volume.size(3, 100))))
def test_generated_statements_give_the_results_of_duckdb(admin, reference, kind, seed):
    admin.execute("SET join_strategy = 'preaggregate'")
    statements, rewritten = Statements(seed), 0
    for _ in range(15):
        sql = getattr(statements, kind)()
        assert bag(admin.execute(sql).fetchall()) == bag(reference.sql(sql).fetchall()), sql
        rewritten += "pre-aggregated" in str(admin.execute(f"EXPLAIN ANALYZE {sql}").fetchall())
    assert rewritten >= 9


def test_partials_are_reused_when_the_small_table_changes(admin: Connection) -> None:
    admin.execute("CREATE TABLE owners AS SELECT k, team FROM kinds")
    sql = BY_TEAM.format("owners")
    before = admin.execute(sql).fetchall()
    analyzed(admin, sql)
    admin.execute("INSERT INTO owners VALUES (1, 'new'), (1, 'new')")
    report = "\n".join(line for (line,) in admin.execute(f"EXPLAIN ANALYZE {sql}").fetchall())
    assert "pre-aggregated: 13 partials" in report
    assert re.search(r"partials of [1-9]\d* from memory, 0 computed; by kernels", report)
    assert len(admin.execute(sql).fetchall()) == len(before) + 1
    analyzed(admin, sql)


def test_each_argument_of_quantiles_has_its_own_cached_counts(admin: Connection) -> None:
    calls = "median(n), quantile_cont(n, [0.9, 0.99]), median(f), avg(n)"
    report = analyzed(admin, f"SELECT g, {calls} FROM facts GROUP BY 1")
    assert re.findall(r"pre-aggregated: (\d+)", report) == [str(4 * 91), str(4 * 51), "4"]
    assert len(re.findall(r"partials of [1-9]\d* from memory, 0 computed", report)) == 3


@pytest.mark.parametrize(
    "call", ["approx_quantile(n, [0.5, 0.9])", "approx_count_distinct(word)", "stddev(n)"]
)
@pytest.mark.parametrize("source", ["facts", "facts JOIN kinds USING (k)"])
def test_sketches_of_segments_are_reused(admin: Connection, call: str, source: str) -> None:
    sql = f"SELECT g, {call} FROM {source} GROUP BY 1 ORDER BY 1"
    expected = admin.execute(sql, plan_class="gather").fetchall()
    admin.execute("SET join_strategy = 'preaggregate'")
    for (_, found), (_, value) in zip(admin.execute(sql).fetchall(), expected, strict=True):
        assert found == pytest.approx(value, abs=2 if "quantile" in call else 1e-9)
    report = str(admin.execute(f"EXPLAIN ANALYZE {sql}").fetchall())
    assert re.search(r"partials of [1-9]\d* from memory, 0 computed", report)


def list_choices(connection: Connection, statements: list[str]) -> list[bool]:
    """Runs each statement, and returns whether it was pre-aggregated."""
    reports = (connection.execute(f"EXPLAIN ANALYZE {sql}").fetchall() for sql in statements)
    return ["pre-aggregated" in str(report) for report in reports]


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT g, quantile_disc(id, 0.9) FROM facts GROUP BY 1",
        "SELECT team, count(*) FROM facts a JOIN kinds b ON a.id = b.k GROUP BY 1",
        "SELECT count(*), sum(n) FROM facts JOIN users USING (k) WHERE name = 'user 3'",
    ],
)
def test_unique_keys_and_selective_conditions_keep_the_usual_plan(admin, sql, monkeypatch):
    costs = replace(join_order.SHARED_MEMORY, stage_rows=500)
    monkeypatch.setattr(join_order, "SHARED_MEMORY", costs)
    assert "pre-aggregate facts" in str(admin.execute(f"EXPLAIN {sql}").fetchall())
    assert list_choices(admin, [sql] * 3) == [False] * 3


def test_the_usual_plan_runs_until_it_has_read_many_rows(admin: Connection) -> None:
    sql = "SELECT word, median(g) FROM facts WHERE n > {} GROUP BY 1"
    statements = [sql.format(low) for low in (68, 67, 5, 6, 68)]
    assert list_choices(admin, statements) == [False, False, False, True, True]


def test_too_many_groups_reverse_the_decision(admin, monkeypatch):
    monkeypatch.setattr(preaggregation, "SAMPLE_ROWS", 1000)
    monkeypatch.setattr(preaggregated, "GROUPS_FEW", 1000)
    sql = "SELECT median(CASE WHEN id < 2000 THEN g ELSE id END) FROM facts"
    assert list_choices(admin, [sql] * 3) == [False, True, False]


def test_an_expression_may_fail_for_rows_that_the_join_drops(admin: Connection) -> None:
    admin.execute("SET join_strategy = 'preaggregate'")
    value = "CAST(CASE WHEN k < 4 THEN word ELSE '1' END AS INTEGER)"
    sql = f"SELECT sum({value}) FROM facts JOIN kinds USING (k)"
    assert "pre-aggregate facts" in str(admin.execute(f"EXPLAIN {sql}").fetchall())
    assert "pre-aggregated" not in analyzed(admin, sql)


def test_the_choice_does_not_depend_on_rows_that_a_view_hides(server, admin, monkeypatch):
    admin.execute("CREATE VIEW shown AS SELECT word, n FROM facts WHERE word || 'x' = 'w3x'")
    admin.access.grant("reader", ["query"], on="shown")
    token = admin.access.create_token("reader", roles=["reader"]).secret
    samples, estimate = [], preaggregated.estimate_groups
    monkeypatch.setattr(
        preaggregated,
        "estimate_groups",
        lambda keys, rows: samples.extend(keys) or estimate(keys, rows),
    )
    with server.connect(token=token) as reader:
        for _ in range(2):
            assert reader.execute("SELECT median(word) FROM shown").fetchall() == [("w3",)]
    assert [len(set(one)) for one in samples] == [1]
