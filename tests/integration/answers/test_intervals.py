"""Stored intervals give the results of DuckDB, in the live tail and in segments."""

from dataclasses import replace
from datetime import timedelta

import duckdb
import pyarrow as pa
import pytest
from listening_server import listening
from postgres_client import connected, fails_with
from waiting import eventually

from alder_server.serve.standalone import StandaloneSettings

TEXTS = [
    *("1 day", "24:00:00", "10 days", "2 days", "1 month", "30 days", "-1 day 01:00:00"),
    *("-23:00:00", "1 year 2 months -3 days 04:05:06.000007", "00:00:00", "2000000:00:00"),
]
COLUMNS = "(id BIGINT PRIMARY KEY, d INTERVAL, l INTERVAL[], g BIGINT)"
QUERIES = [
    "SELECT * FROM t ORDER BY id",
    "SELECT * FROM t WHERE id = 8",
    "SELECT id FROM t ORDER BY d DESC, id LIMIT 7",
    "SELECT id FROM t WHERE id IN (1, 2, 3) ORDER BY d LIMIT 2",
    "SELECT sum(id) FROM t GROUP BY d ORDER BY d",
    "SELECT sum(id) FROM t GROUP BY d ORDER BY 1 DESC LIMIT 2",
    "SELECT count(DISTINCT d), count(DISTINCT l), max(d), avg(d) FROM t",
    "SELECT g, epoch_us(min(d)), avg(d) FROM t GROUP BY g ORDER BY max(d) DESC, g LIMIT 2",
    "SELECT id FROM t WHERE d = '24 hours' OR d > INTERVAL 29 DAY ORDER BY id",
    "SELECT count(*) FROM t WHERE d IN ('1 day', '720 hours')",
    "SELECT count(*) FROM t WHERE list_contains(l, INTERVAL 24 HOUR)",
    "SELECT count(*) FROM t a JOIN t b USING (d)",
    "SELECT TIMESTAMP '2026-01-31' + d FROM t ORDER BY id",
]


def insert(table: str, first: int) -> str:
    values = [*(f"INTERVAL '{text}'" for text in TEXTS), "NULL"]
    rows = (f"({n}, {one}, [{one}, NULL], {n % 3})" for n, one in enumerate(values, first))
    return f"INSERT INTO {table} VALUES {', '.join(rows)}"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("intervals"), leaves=2) as running:
        yield running


@pytest.fixture
def connection(server):
    with server.connect() as opened:
        opened.execute(f"CREATE TABLE t {COLUMNS}")
        opened.execute(insert("t", 0))
        yield opened
        opened.execute("DROP TABLE t")


def test_queries_agree_with_duckdb_also_after_sealing_and_a_restart(tmp_path):
    def check(connection):
        for sql in QUERIES:
            expected = model.sql(sql).to_arrow_table().to_pydict().values()
            assert connection.execute(sql).fetchall() == list(zip(*expected, strict=True)), sql

    def is_sealed():
        return not any(one.tail_rows for leaf in connection.status().leaves for one in leaf.shards)

    model, settings = duckdb.connect(), StandaloneSettings()
    model.execute(f"CREATE TABLE t {COLUMNS}")
    with listening(tmp_path, leaves=2) as server, server.connect() as connection:
        connection.execute(f"CREATE TABLE t {COLUMNS} WITH (shards = 3, cluster_by = 'd')")
        check(connection)
        for engine in (model, connection):
            engine.execute(insert("t", 0))
        check(connection)
    leaf = replace(settings.leaf, seal_age_s=0, seal_rows_min=1, sync_interval_s=0.1)
    with (
        listening(tmp_path, leaves=2, settings=replace(settings, leaf=leaf)) as server,
        server.connect() as connection,
    ):
        for engine in (model, connection):
            engine.execute(insert("t", 100))
        eventually(is_sealed, "sealed segments")
        check(connection)
        texts = connection.execute("SELECT _doc ->> 'd' FROM t WHERE id < 11 ORDER BY id")
        assert [text for (text,) in texts] == TEXTS
        assert {row[4] for row in connection.execute("CHECK INDEX t")} == {"equal"}


@pytest.mark.parametrize("call", ["min({})", "max({})", "arg_max({}, id)"])
def test_computed_intervals_of_many_hours_survive_an_aggregate(connection, call):
    hours = call.format("to_hours((id + 1) * 9000000)")
    sql = f"SELECT g, {hours}::VARCHAR FROM t GROUP BY g ORDER BY g"
    assert (
        connection.execute(sql).fetchall()
        == connection.execute(sql, plan_class="gather").fetchall()
    )
    assert "class gather" in connection.execute(f"EXPLAIN {sql}").fetchall()[0][0]


def test_intervals_among_other_types_compare_by_length(connection):
    def ids(clause):
        return [one for (one,) in connection.execute(f"SELECT id FROM t {clause}")]

    connection.execute("ALTER TABLE t ALTER d TYPE variant")
    token = connection.append("t", [{"id": 20, "d": "soon"}, {"id": 21, "d": True}])
    connection.execute("FROM t", min_positions=token)
    assert ids("ORDER BY d, id") == [20, 6, 7, 9, 0, 1, 3, 2, 4, 5, 8, 10, 21, 11]
    assert ids("WHERE d > INTERVAL 9 DAY ORDER BY id") == [2, 4, 5, 8, 10]
    assert ids("WHERE d IN ('24 hours', 'soon') ORDER BY id") == [0, 1, 20]
    summary = connection.execute("SELECT max(d), count(DISTINCT d) FROM t WHERE id < 4")
    assert summary.fetchall() == [("10 days", 3)]


def test_an_update_keeps_the_intervals_of_other_columns(connection):
    before = connection.execute("SELECT d, l FROM t ORDER BY id").fetchall()
    connection.execute("UPDATE t SET g = 7")
    assert connection.execute("SELECT d, l FROM t ORDER BY id").fetchall() == before


def test_a_client_appends_intervals_as_strings(connection):
    table = pa.table({"id": [20], "new": pa.array([(1, 2, 0)], pa.month_day_nano_interval())})
    token = connection.append("t", table)
    found = connection.execute("SELECT new FROM t WHERE id = 20", min_positions=token)
    assert found.fetchall() == [("1 month 2 days",)]


@pytest.mark.parametrize("form", ["text", "csv", "binary"])
def test_the_postgres_port_copies_and_binds_intervals(server, connection, form):
    with connected(server.pg_port, dbname="alder_pg") as pg:
        pg.execute(f"CREATE TABLE {form}_copy {COLUMNS}")
        with pg.cursor().copy(f"COPY t TO STDOUT (FORMAT {form})") as copy:
            data = b"".join(copy)
        with pg.cursor().copy(f"COPY {form}_copy FROM STDIN (FORMAT {form})") as copy:
            copy.write(data)
        value, place = timedelta(hours=-22), "%b" if form == "binary" else "%t"
        pg.execute(f"INSERT INTO {form}_copy (id, d) VALUES (20, {place})", [value])
        found = pg.execute(f"SELECT d FROM {form}_copy WHERE d = {place}", [value])
        assert found.fetchall() == [(value,)]
    rows = "SELECT * FROM {} WHERE id < 20 ORDER BY id"
    copied = connection.execute(rows.format(f"{form}_copy")).fetchall()
    assert copied == connection.execute(rows.format("t")).fetchall()


@pytest.mark.parametrize("text", ["soon", "3000000:00:00"])
def test_copy_refuses_an_interval_that_it_cannot_store(server, connection, text):
    with (
        connected(server.pg_port) as pg,
        fails_with("22P02", "column 'd'"),
        pg.cursor().copy("COPY t (id, d) FROM STDIN") as copy,
    ):
        copy.write(f"20\t{text}\n")
