"""``executemany`` of an INSERT needs few appends, and behaves like one statement after another."""

import asyncio
import datetime as dt

import asyncpg
import pytest
from listening_server import listening
from postgres_client import RawClient, connected, fails_with
from pygwire import messages

import alder
from aggregator.commands.writes import appending, quick_insert
from aggregator.service import Aggregator
from alder.errors import AlderError, Reason

COUNT = 600
DAY = dt.date(2026, 3, 1)
ROWS = [(1_000 + n, f"s{n}", DAY) for n in range(COUNT)]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("batches"), auth=True) as running:
        yield running


@pytest.fixture(autouse=True)
def connection(server):
    with server.connect() as connection:
        connection.execute("CREATE OR REPLACE TABLE t (n int, s text, d date)")
        yield connection


@pytest.fixture
def appends(monkeypatch):
    """The number of rows of each append of the quick path."""
    sizes = []

    def commit(run, server, collection, batch):
        sizes.append(len(batch.values))
        return appending.commit_batch(run, server, collection, batch)

    monkeypatch.setattr(quick_insert, "commit_batch", commit)
    return sizes


def stored(connection):
    return connection.execute("SELECT n, s, d FROM t ORDER BY n").fetchall()


def test_the_python_client_sends_one_batch(connection, appends):
    connection.cursor().executemany("INSERT INTO t VALUES (?, ?, ?)", iter(ROWS))
    assert (stored(connection), appends) == (ROWS, [COUNT])


def test_the_python_client_resends_unused_sets(connection, appends, monkeypatch):
    def without_more(self, request):
        request.ClearField("more_parameters")
        return query_id(self, request)

    query_id = Aggregator._query_id
    monkeypatch.setattr(Aggregator, "_query_id", without_more)
    connection.cursor().executemany("INSERT INTO t VALUES (?, ?, ?)", ROWS[:9])
    assert (stored(connection), appends) == (ROWS[:9], [1] * 9)


@pytest.mark.parametrize("wrong", ["x", object()])
def test_the_python_client_stops_at_the_set_that_fails(connection, wrong):
    # Only the general path converts the third set.
    sets = [*ROWS[:2], (1002.0, "s2", DAY), *ROWS[3:6], (wrong, "", DAY), *ROWS[6:]]
    with pytest.raises(alder.Error):
        connection.cursor().executemany("INSERT INTO t VALUES (?, ?, ?)", sets)
    assert stored(connection) == ROWS[:6]


def test_the_last_set_of_a_key_wins(connection):
    connection.execute("CREATE OR REPLACE TABLE k (id int PRIMARY KEY, n int)")
    sql = "INSERT INTO k VALUES (?, ?)"
    connection.cursor().executemany(sql, [(n % 2, n) for n in range(100)])
    for n in range(20):
        connection.execute(sql, [2, n])
    assert connection.execute("FROM k ORDER BY id").fetchall() == [(0, 98), (1, 99), (2, 19)]


@pytest.mark.parametrize("threshold", [5, None])
@pytest.mark.parametrize("database", ["alder", "alder_pg"])
def test_psycopg_needs_few_appends(server, connection, appends, database, threshold):
    options = {"dbname": database, "password": server.token, "prepare_threshold": threshold}
    with connected(server.pg_port, **options) as pg, pg.cursor() as cursor:
        cursor.executemany("INSERT INTO t VALUES (%s, %s, %s)", ROWS)
        assert cursor.rowcount == COUNT
    assert stored(connection) == ROWS
    assert sum(appends) == COUNT > 2 * len(appends)


def test_psycopg_needs_few_appends_if_the_types_of_its_parameters_change(
    server, connection, appends
):
    rows = [(n + n % 2 * 100_000, *(None if n % 3 else one for one in rest)) for n, *rest in ROWS]
    with connected(server.pg_port, password=server.token) as pg, pg.cursor() as cursor:
        cursor.executemany("INSERT INTO t VALUES (%s, %s, %s)", rows)
    assert sorted(stored(connection)) == sorted(rows)
    assert sum(appends) == COUNT > 2 * len(appends)


def test_asyncpg_needs_few_appends(server, connection, appends):
    async def insert():
        pg = await asyncpg.connect(
            host="127.0.0.1", port=server.pg_port, user="admin", password=server.token
        )
        await pg.executemany("INSERT INTO t VALUES ($1, $2, $3)", ROWS)
        await pg.close()

    asyncio.run(insert())
    assert stored(connection) == ROWS
    assert sum(appends) == COUNT > 10 * len(appends)


def pipeline(values):
    """The messages that insert each of these values, and a Sync."""
    runs = [
        message
        for one in values
        for message in (messages.Bind("", "", [], [one], []), messages.Execute("", 0))
    ]
    return [messages.Parse("", "INSERT INTO t (n) VALUES ($1)", []), *runs, messages.Sync()]


@pytest.mark.parametrize(("wrong", "answer"), [(b"x", "2 22P02"), (b"\xff", "22P02")])
def test_a_run_that_fails_undoes_its_pipeline(server, connection, appends, wrong, answer):
    with RawClient(server.pg_port, password=server.token) as client:
        said = client.ask(*pipeline([b"1", b"2", b"3", wrong, b"4"]))
    assert said == f"1 2 C 2 C 2 C {answer} Z"
    assert ([n for n, *_ in stored(connection)], appends) == ([], [3])


def test_no_run_is_acknowledged_if_the_append_fails(server, monkeypatch):
    async def fail(*_):
        raise AlderError(Reason.UNAVAILABLE, "the log is down")

    monkeypatch.setattr(quick_insert, "commit_batch", fail)
    with RawClient(server.pg_port, password=server.token) as client:
        assert "C" not in client.ask(*pipeline([b"1", b"2"])).split()


def test_a_pipeline_commits_at_its_sync(server, connection):
    *first, sync = pipeline([b"1", b"2"])
    with RawClient(server.pg_port, password=server.token) as client:
        assert client.ask(*first, messages.Flush(), until="C") == "1 2 C"
        assert stored(connection) == []
        assert client.ask(sync) == "2 C Z"
    assert [n for n, *_ in stored(connection)] == [1, 2]


def test_a_pipeline_reports_a_conflict_at_its_sync(server, connection):
    connection.execute("INSERT INTO t (n) VALUES (1)")
    update = messages.Parse("", "UPDATE t SET n = n + 10", []), messages.Bind("", "", [], [], [])
    with RawClient(server.pg_port, password=server.token) as client:
        assert client.ask(*update, messages.Execute("", 0), messages.Flush(), until="C") == "1 2 C"
        connection.execute("UPDATE t SET n = n + 1")
        assert client.ask(messages.Sync()) == "40001 Z"
    assert [n for n, *_ in stored(connection)] == [2]


def test_begin_takes_over_the_earlier_runs_of_a_pipeline(server, connection):
    with connected(server.pg_port, password=server.token) as pg:
        with pg.pipeline():
            pg.execute("INSERT INTO t (n) VALUES (%s)", [1])
            pg.execute("BEGIN")
        assert pg.execute("SELECT n FROM t").fetchall() == [(1,)]
        pg.execute("ROLLBACK")
    assert stored(connection) == []


def test_a_rollback_undoes_every_run(server):
    with connected(server.pg_port, password=server.token, autocommit=False) as pg:
        pg.cursor().executemany("INSERT INTO t VALUES (%s, %s, %s)", ROWS)
        assert pg.execute("SELECT count(*) FROM t").fetchall() == [(COUNT,)]
        pg.rollback()
        assert pg.execute("SELECT count(*) FROM t").fetchall() == [(0,)]


def test_a_revoked_privilege_stops_a_repeated_statement(server, connection):
    connection.access.grant("writer", ["append"], "t")
    token = connection.access.create_token("app", roles=["writer"]).secret
    with connected(server.pg_port, user="app", password=token) as pg:
        for n in range(8):
            pg.execute("INSERT INTO t (n) VALUES (%s)", [n])
        connection.access.revoke("writer", ["append"], "t")
        with fails_with("42501"):
            pg.execute("INSERT INTO t (n) VALUES (%s)", [8])
    assert len(stored(connection)) == 8
