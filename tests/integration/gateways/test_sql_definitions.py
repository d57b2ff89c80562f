"""CREATE OR REPLACE TABLE, ALTER TABLE ... ADD and materialized views."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
from listening_server import listening
from postgres_client import connected

import alder
from aggregator.transactions.transaction import Transaction
from alder.common_errors import unavailable


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("definitions"), auth=True, leaves=2) as running:
        yield running


@pytest.fixture
def client(server):
    with server.connect() as connection:
        yield connection
        for kind in ("TABLE", "VIEW"):
            for name, *_ in connection.execute(f"SHOW {kind}S").fetchall():
                connection.execute(f"DROP {kind} IF EXISTS {name} CASCADE")


@pytest.fixture
def ask(client):
    return lambda *query: client.execute(*query).fetchall()


@pytest.mark.parametrize("dropped", ["TABLE t", "VIEW root"])
def test_a_cascade_is_one_commit_of_the_catalog(client, ask, dropped):
    ask("CREATE TABLE t AS SELECT 1 AS n")
    ask("CREATE VIEW root AS FROM t")
    ask("CREATE VIEW unrelated AS SELECT 1 AS n")
    for number in range(6):
        ask(f"CREATE VIEW v{number} AS FROM {f'v{number - 2}' if number > 1 else 'root'}")
    before = client.status().catalog.revision
    ask(f"DROP {dropped} CASCADE")
    assert client.status().catalog.revision == before + 1
    left = ["unrelated"] if dropped == "TABLE t" else ["t", "unrelated"]
    assert [row[0] for row in ask("SHOW TABLES") + ask("SHOW VIEWS")] == left


def test_a_table_is_replaced_under_its_views(ask):
    ask("CREATE OR REPLACE TABLE t AS SELECT range AS n FROM range(5)")
    ask("INSERT INTO t VALUES (5)")
    ask("CREATE VIEW v AS SELECT sum(n) AS total FROM t")
    assert ask("FROM v") == [(15,)]
    ask("CREATE OR REPLACE TABLE t AS SELECT n * 2 AS n, 'x' AS s FROM t WHERE n = ?", [4])
    assert (ask("FROM t"), ask("FROM v")) == ([(8, "x")], [(8,)])
    ask("CREATE OR REPLACE TABLE t (n int PRIMARY KEY)")
    assert (ask("FROM t"), ask("FROM v")) == ([], [(None,)])


def test_a_refused_replacement_keeps_the_table(ask):
    ask("CREATE TABLE t AS SELECT 'x' AS s")
    ask("CREATE VIEW v AS FROM t")
    for rest, message in {
        "t AS SELECT s::int AS s FROM t": "x",
        "t (a int, a int)": "two columns",
        "t (a nonsense)": "nonsense",
        "t WITH (merge = true)": "with a key",
        "t WITH (partitions = 5000)": "partitions",
        "t WITH (transform = 'SELEC')": "SELEC",
        "t WITH (key = 'id') AS SELECT 1 AS n": "id",
        "t AS SELECT list(repeat('x', 1000000)) AS s FROM range(20)": "MiB",
        "T (a int)": "letter case",
        "v (a int)": "the view v exists",
    }.items():
        with pytest.raises(alder.Error, match=message):
            ask(f"CREATE OR REPLACE TABLE {rest}")
        assert ask("FROM v") == [("x",)], rest


def test_readers_see_all_old_or_all_new_rows(server, ask):
    sql = "CREATE OR REPLACE TABLE t AS SELECT range AS n, {} AS v FROM range(25000)".format
    ask(sql(0))
    seen = []
    with ThreadPoolExecutor(1) as threads, server.connect() as reader:
        writing = threads.submit(lambda: [ask(sql(version)) for version in range(1, 5)])
        while not writing.done():
            [row] = reader.execute("SELECT count(*), min(v), max(v) FROM t").fetchall()
            seen.append(row)
        writing.result()
    assert set(seen) <= {(25_000, version, version) for version in range(5)}
    assert seen == sorted(seen)


def test_a_replacement_that_fails_while_it_stores_rows_keeps_the_table(server, ask, monkeypatch):
    seen = []

    def read():
        with server.connect() as reader:
            seen.extend(reader.execute("FROM t").fetchall())

    async def fill(*arguments, real=Transaction.fill):
        await real(*arguments)
        await asyncio.to_thread(read)
        raise unavailable("the disk is full")

    ask("CREATE TABLE t AS SELECT 1 AS n")
    monkeypatch.setattr(Transaction, "fill", fill)
    with pytest.raises(alder.Error, match="the disk is full"):
        ask("CREATE OR REPLACE TABLE t AS SELECT 2 AS n")
    monkeypatch.undo()
    ask("INSERT INTO t VALUES (3)")
    assert (seen, ask("FROM t ORDER BY n")) == ([(1,)], [(1,), (3,)])
    ask("CREATE OR REPLACE TABLE t AS SELECT 4 AS n")
    assert ask("FROM t") == [(4,)]


def test_added_columns_reach_cached_plans_and_convert_values(ask):
    ask("CREATE TABLE t AS SELECT 1 AS n")
    assert ask("FROM t") == [(1,)]
    ask("ALTER TABLE t ADD COLUMN price numeric(9, 2), ADD IF NOT EXISTS n text, ADD tags text[];")
    assert ask("FROM t") == [(1, None, None)]
    ask("CREATE VIEW v AS SELECT sum(price)::text AS total FROM t")
    ask("INSERT INTO t VALUES (2, '1.5', ['a'])")
    assert ask("FROM v") == [("1.50",)]
    assert ask("ALTER TABLE IF EXISTS missing ADD a int") == []


def test_a_column_must_be_new_and_plain(ask):
    ask("CREATE TABLE t (n int)")
    ask("""INSERT INTO t (_doc) VALUES ('{"s": "x", "i": 1, "o": {"a": 1}, "l": [1]}')""")
    ask("CREATE VIEW v AS FROM t")
    for rest, message in {
        "t ADD a int, ADD N int": "already declared",
        "t ADD a int, ADD a int": "already declared",
        "t ADD a int NOT NULL": "support NOT NULL",
        "t ADD a int DEFAULT 1": "support DEFAULT",
        "t ADD PRIMARY KEY (n)": "support PRIMARY KEY",
        "t ALTER a TYPE int": "has no column a",
        "v ADD a int": "not a table",
    }.items():
        with pytest.raises(alder.Error, match=message):
            ask(f"ALTER TABLE {rest}")
    ask("ALTER TABLE t ADD s text, ADD i double, ADD o json, ADD l int[], ADD a int")
    assert ask("SELECT s, i, o.a, l, a FROM t") == [("x", 1, 1, [1], None)]


@pytest.mark.parametrize("database", ["alder", "alder_pg"])
def test_statements_on_the_postgres_port(server, ask, database):
    def accelerated():
        return {row[0]: row[3] for row in ask("SHOW VIEWS")}

    with connected(server.pg_port, dbname=database, password=server.token) as pg:
        notices = []
        pg.add_notice_handler(lambda one: notices.append(one.message_primary))
        tags = [
            pg.execute(sql).statusmessage
            for sql in (
                "CREATE OR REPLACE TABLE t (k text)",
                "ALTER TABLE public.t ADD COLUMN n int8",
                "CREATE MATERIALIZED VIEW m AS SELECT k, sum(n) AS n FROM t GROUP BY k WITH DATA",
                "CREATE OR REPLACE TABLE t AS SELECT 'a' AS k, 2 AS n",
                "REFRESH MATERIALIZED VIEW CONCURRENTLY m",
            )
        ]
        assert tags[:2] + tags[3:4] == ["CREATE TABLE", "ALTER TABLE", "SELECT 1"]
        if database == "alder_pg":
            assert tags[2::2] == ["CREATE MATERIALIZED VIEW", "REFRESH MATERIALIZED VIEW"]
        assert (ask("FROM m"), accelerated()) == ([("a", 2)], {"m": True})
        pg.execute("CREATE OR REPLACE MATERIALIZED VIEW m AS SELECT k FROM t")
        assert "m is a plain view" in notices[-1]
        pg.execute("CREATE MATERIALIZED VIEW IF NOT EXISTS m AS SELECT count(*) FROM t")
        assert (ask("FROM m"), accelerated()) == ([("a",)], {"m": False})
        pg.execute("DROP MATERIALIZED VIEW IF EXISTS m")
        assert accelerated() == {}


def test_an_erasure_without_time_to_search_the_log_says_so(ask, monkeypatch):
    monkeypatch.setattr("aggregator.commands.erasure.repeated_members.TIME_SHARE", 0)
    ask("CREATE OR REPLACE TABLE t AS SELECT 1 AS n")
    [(*_, [line], _)] = ask("ERASE FROM t WHERE n = 1")
    assert line.startswith("not checked: earlier values")
