"""Statements that write and export, on every port of a server that needs a login."""

import asyncio
import io
import json
import math
import os
import re
import shutil
import time
import urllib.request
from dataclasses import replace
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path

import asyncpg
import grpc
import numpy
import pyarrow as pa
import pytest
import sqlalchemy as sa
from bucket import Bucket
from listening_server import listening
from obstore.store import S3Store
from postgres_client import connected, fails_with, real_postgres
from psycopg.types.json import Jsonb
from pyarrow import parquet
from waiting import eventually

import alder
from aggregator.commands.erasure import statements as erasure
from aggregator.commands.writes import appending, attempts, create, delete, insert, update
from aggregator.transactions import committing
from aggregator.transactions.transaction import Transaction
from alder.catalog.model import CollectionSettings, DeclaredColumn
from alder.client.channel import _only_reads
from alder.conversion import log_records
from alder.v1.log_pb2 import AppendRequest
from alder.v1.query_pb2 import ExecuteRequest
from alder_common.records.erasures import ERASURE
from alder_common.records.row_deletions import RowDeletion
from alder_server.serve.standalone import StandaloneSettings

TYPED = (
    "CREATE TABLE T (Id bigint NOT NULL, f double precision, p numeric(9, 2), s varchar(9), "
    "b bool, ts timestamp with time zone, d date, tags text[], sizes int8[], j jsonb, raw bytea)"
)
MOMENT = datetime(2026, 3, 1, 12, 0, 0, 5, UTC)
ROW = [
    9,
    0.1,
    Decimal("1.5"),
    "it's",
    True,
    MOMENT,
    date(2026, 1, 2),
    ["a b"],
    [1],
    {"k": 1},
    b"\0",
]


def exporting(to):
    settings = StandaloneSettings()
    return replace(settings, aggregator=replace(settings.aggregator, export_to=str(to)))


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    return tmp_path_factory.mktemp("writes")


@pytest.fixture(scope="module")
def server(root):
    with listening(root, auth=True, leaves=2, settings=exporting(root / "out")) as running:
        yield running


@pytest.fixture(autouse=True)
def ask(server):
    with server.connect() as connection:
        yield lambda *query: connection.execute(*query).fetchall()
        for kind in ("TABLE", "VIEW"):
            for name, *_ in connection.execute(f"SHOW {kind}S").fetchall():
                connection.execute(f"DROP {kind} IF EXISTS {name} CASCADE")


@pytest.fixture
def pg(server):
    with connected(server.pg_port, dbname="alder_pg", password=server.token) as connection:
        yield connection


def test_writes_give_the_rows_and_tags_of_postgres(pg):
    script = [
        ("SET TIME ZONE 'Europe/Berlin'", None),
        (TYPED, None),
        ("INSERT INTO t (id) VALUES (1), (7 / 2)", None),
        ("INSERT INTO t VALUES (2, 1e-17, 1.005), (4, 12345678901234567.8, NULL)", None),
        (
            r"""INSERT INTO public.t VALUES ('5', '1.5', '2', 3, 't', '2026-07-01 12:00',
            '2026-07-01', '{a, "b,\"c",it''s}', '{}', '{"k": [1]}', '\x00ff')""",
            None,
        ),
        (f"INSERT INTO t VALUES ({', '.join(['%s'] * 11)})", [*ROW[:-2], Jsonb(ROW[-2]), ROW[-1]]),
        ("INSERT INTO t (id, ts, j, p) (SELECT id + 10, d, j, p / 3 FROM t WHERE id > 3)", None),
        (
            """INSERT INTO t (id, p, f, s) VALUES (20, 5, 0, 5),
            (21.0::float8, '1.25', '0.4', '007'),
            (9007199254740993, 1e-2, 1 + 1, 2.125), (23, NULL, 0.5, true)""",
            None,
        ),
        ("INSERT INTO t SELECT * FROM t WHERE false", None),
        ("UPDATE t SET f = id / 2, raw = raw, tags = '{x}' WHERE j -> 'k' = '1' OR id < %s", [2]),
        ("DELETE FROM public.T x WHERE x.id / 2 = 1", None),
        ("CREATE TABLE u AS (SELECT *, id / 2 AS half FROM t)", None),
        ("CREATE TABLE IF NOT EXISTS u (other int)", None),
        ("ALTER TABLE u RENAME TO Renamed", None),
        ("CREATE VIEW public.v AS SELECT * FROM t", None),
        ("DROP TABLE t CASCADE", None),
        ("DROP TABLE IF EXISTS t", None),
    ]

    def outcome(connection):
        tags = [connection.execute(*one).statusmessage for one in script]
        return tags, connection.execute("SELECT * FROM renamed ORDER BY id").fetchall()

    with real_postgres() as connect, connect() as real:
        assert outcome(pg) == outcome(real)


@pytest.mark.parametrize("form", ["text", "csv", "binary"])
def test_a_driver_and_copy_use_the_declared_types(server, pg, form):
    async def insert():
        login = {"user": "admin", "password": server.token, "database": "alder_pg"}
        connection = await asyncpg.connect(host="127.0.0.1", port=server.pg_port, **login)
        sql = f"INSERT INTO t VALUES ({', '.join(f'${n}' for n in range(1, 12))})"
        await connection.executemany(sql, [[*ROW[:-2], json.dumps(ROW[-2]), ROW[-1]]] * 2)
        await connection.close()

    pg.execute(f"SET TIME ZONE 'Asia/Tokyo'; {TYPED}; {TYPED.replace(' T ', ' u ')}")
    asyncio.run(insert())
    with pg.cursor().copy(f"COPY t TO STDOUT (FORMAT {form})") as copy:
        data = b"".join(copy)
    with pg.cursor().copy(f"COPY u FROM STDIN (FORMAT {form})") as copy:
        copy.write(data)
    assert pg.execute("SELECT * FROM u").fetchall() == [tuple(ROW)] * 2


@pytest.mark.parametrize("database", ["alder", "alder_pg"])
def test_a_driver_and_copy_keep_their_values_in_undeclared_fields(server, ask, pg, database):
    row = ['{"k":[1]}', timedelta(days=2), datetime(2026, 1, 2), [Decimal("0.8")], Decimal("2.5")]

    async def insert():
        login = {"user": "admin", "password": server.token, "database": database}
        connection = await asyncpg.connect(host="127.0.0.1", port=server.pg_port, **login)
        await connection.execute("INSERT INTO t (o, d, ts, l, n) VALUES ($1, $2, $3, $4, $5)", *row)
        await connection.close()

    ask("CREATE COLLECTION t")
    values = "{'k': 1}, INTERVAL 1 DAY, TIMESTAMP '2026-01-01', [1], 1, 0.5"
    ask(f"INSERT INTO t (o, d, ts, l, n, f) VALUES ({values})")
    asyncio.run(insert())
    with pg.cursor().copy("COPY t (f) FROM STDIN") as copy:
        copy.write("9007199254740993\n")
    assert pg.execute("SELECT count(*) FROM t WHERE f = 9007199254740993").fetchall() == [(1,)]
    assert ask("SELECT o.k[1], day(d), ts, l[1]::DOUBLE, n FROM t WHERE n > 1") == [
        (1, 2, row[2], 0.8, 2.5)
    ]


@pytest.mark.smoke
def test_every_port_reads_its_writes_and_reports_their_position(server, ask, pg):
    def over_http(sql):
        headers = {"Authorization": f"Bearer {server.token}", "Content-Type": "application/json"}
        url, body = f"http://127.0.0.1:{server.http_port}/v1/query", json.dumps({"sql": sql})
        with urllib.request.urlopen(
            urllib.request.Request(url, body.encode(), headers)
        ) as response:
            return [row.values() for row in json.load(response)["rows"]]

    def over_postgres(sql):
        count = pg.execute(sql).rowcount
        return [(count, *pg.execute("SHOW alder.position").fetchone())]

    ask("CREATE COLLECTION t WITH (partitions = 1, shards = 2)")
    for count, write in enumerate([ask, over_http, over_postgres] * 5, 1):
        assert tuple(*write("INSERT INTO t (n) VALUES (1)")) == (1, f"t=log/0:{count}")
        assert ask("SELECT count(*) FROM t") == [(count,)]


@pytest.mark.quick
def test_only_declared_types_convert(ask):
    ask("CREATE TABLE d (n int, f double, s text, day date, o json)")
    ask("CREATE COLLECTION t")
    for name in "dt":
        into = f"INSERT INTO {name} (N, f, s, day, o)"
        ask(f"{into} VALUES (1, 1.5, 'a', DATE '2026-01-01', {{'k': 1}})")
        ask(f"""{into} VALUES ('2', '2', 2, '2026-01-02', '{{"k": 2}}')""")
    assert ask("FROM d WHERE n = 2") == [(2, 2.0, "2", date(2026, 1, 2), '{"k":2}')]
    assert ask("SELECT _doc FROM t WHERE n = 2") == [
        (r'{"N":"2","f":"2","s":2,"day":"2026-01-02","o":"{\"k\": 2}"}',)
    ]


@pytest.mark.quick
def test_numbers_that_fit_keep_the_type_of_their_field(ask):
    ask("CREATE COLLECTION t")
    ask("INSERT INTO t (n, f, p) VALUES (1, 1.5, 1.5::DECIMAL(9, 2))")
    ask("INSERT INTO t (N, f, p) VALUES (2, 0.10000000000000001, 2), (3, 2.5, 0.25)")
    ask("INSERT INTO t BY NAME SELECT sum(n) AS n, max(p) / 4 AS f, sum(p) AS p FROM t")
    ask("UPDATE t SET n = n * 2.0, f = 0.5 * n, p = p * 2.0")
    assert [row[2] for row in ask("DESCRIBE t")[:3:2]] == [["int"], ["decimal(9,2)"]]
    assert ask("SELECT sum(n), sum(f), sum(p) FROM t") == [(24, 6.0, Decimal("15.00"))]
    ask("INSERT INTO t (_doc) VALUES (?)", ['{"n":  40}'])
    ask("INSERT INTO t VALUES (0.5)")
    assert ask("SELECT sum(n), max_by(_doc::VARCHAR, n) FROM t") == [(64.5, '{"n":  40}')]


@pytest.mark.quick
def test_no_row_of_values_converts_another(ask):
    cells = {
        "1::BIGINT": "1",
        "'007'": '"007"',
        "NULL": "null",
        "DATE '2020-01-01'": '"2020-01-01"',
        "9007199254740992 + 1": "9007199254740993",
        "0.5::DOUBLE": "0.5",
        "123456789012345678.91": "123456789012345678.91",
        "true": "true",
    }
    ask("CREATE TABLE t WITH (key = 'k', partitions = 1)")
    rows = ", ".join(f"({n or '1 - 1'}, {cell})" for n, cell in enumerate(cells))
    ask(f"INSERT INTO t (k, v) VALUES {rows}")
    expected = [(f'{{"k":{n},"v":{text}}}',) for n, text in enumerate(cells.values())]
    assert ask("SELECT _doc FROM t ORDER BY k") == expected
    assert {"date", "decimal(38,2)"} < set(ask("DESCRIBE t")[1][2])


@pytest.mark.quick
def test_a_declared_decimal_keeps_its_digits_or_rounds(server, ask, pg):
    exact = Decimal("0.1234567890123456789012")
    ask("CREATE TABLE t AS SELECT 1.5 AS x, NULL::DECIMAL(38, 22) AS y")
    pg.execute("UPDATE t SET y = %s", [exact])
    with server.connect() as connection:
        for value in ("x::DOUBLE + 0.1 + 0.2", "x / 4"):
            cursor = connection.execute(f"UPDATE t SET x = {value}")
            assert (cursor.fetchall()[0][0], len(cursor.trailer.warnings)) == (1, 0)
    assert ask("FROM t") == [(Decimal("0.5"), exact)]


@pytest.mark.quick
def test_update_computes_in_the_declared_types(server, ask):
    ask("CREATE TABLE t (id int, d date, took interval, p numeric(20, 2))")
    ask("INSERT INTO t VALUES (1, '2020-01-01', '1 hour', 123456789012345678.91)")
    with server.connect() as connection:
        connection.append("t", [{"id": 2, "d": "2020-01-02", "took": "02:00:00", "p": 1.5}])
    ask("UPDATE t SET d = d + 1, took = t.took * 2, p = p + 1")
    assert ask("SELECT d::DATE, hour(took::INTERVAL), p::DECIMAL(20, 2) FROM t ORDER BY id") == [
        (date(2020, 1, 2), 2, Decimal("123456789012345679.91")),
        (date(2020, 1, 3), 4, Decimal("2.5")),
    ]


def test_patches_keep_the_types_of_all_members(server, ask, monkeypatch):
    ask("CREATE COLLECTION m WITH (key = 'id', merge = true)")
    values = r"DATE '2020-01-01', '\xFF'::BLOB, INTERVAL 1 HOUR, {'p': 123456789012345678.91}"
    ask(f"INSERT INTO m (id, d, raw, took, o) VALUES (1, {values})")
    ask("INSERT INTO m (id, paid) VALUES (1, DATE '2020-02-01')")
    ask("UPDATE m SET d = d + 1, o.n = 1")
    with server.connect() as connection:
        token = connection.append("m", [{"id": 1, "o": {"n": 2}}])
        sql = "SELECT d, paid, raw, hour(took), o.p, o.n FROM m"
        rows = connection.execute(sql, min_positions=token).fetchall()
    assert rows == [
        (date(2020, 1, 2), date(2020, 2, 1), b"\xff", 1, Decimal("123456789012345678.91"), 2)
    ]


def test_copy_finds_declared_columns_and_needs_the_key(pg):
    def copy(data):
        with pg.cursor().copy("COPY t FROM STDIN (FORMAT csv, HEADER)") as stream:
            stream.write(data)

    pg.execute("CREATE TABLE t (id int PRIMARY KEY, name text)")
    copy("ID,Name\n1,7\n")
    with fails_with("22023", "a value for id"):
        copy("id,name\n2,a\n,b\n")
    assert pg.execute("SELECT * FROM t").fetchall() == [(1, "7")]


@pytest.mark.smoke
def test_inserts_are_records_for_keys_versions_patches_and_transformations(ask):
    ask("CREATE TABLE v (id int PRIMARY KEY, n int) WITH (version = 'n', retain = '9 days')")
    ask("INSERT INTO v VALUES (1, 5), (1, 3)")
    assert ask("FROM v") == [(1, 5)]
    ask("CREATE COLLECTION m WITH (key = 'id', merge = true)")
    ask("INSERT INTO m (id, a) VALUES (1, 'x')")
    ask("INSERT INTO m (id, b) VALUES (1, 'y')")
    assert ask("FROM m") == [(1, "x", "y")]
    ask("CREATE TABLE x WITH (transform = 'SELECT len(_doc ->> ''s'') AS s FROM _input')")
    for _ in range(2):
        ask("INSERT INTO x (s) VALUES ('abc')")
    assert ask("FROM x") == [(3,), (3,)]
    ask("CREATE TABLE last WITH (key = 'k') AS SELECT 1 AS k, range AS n FROM range(25000)")
    assert ask("FROM last") == [(1, 24_999)]


@pytest.mark.smoke
def test_a_refused_statement_changes_nothing(ask):
    ask("CREATE TABLE t (id int, n int NOT NULL, CONSTRAINT k PRIMARY KEY (id))")
    ask("CREATE VIEW v AS FROM t")
    for sql, message in {
        "INSERT INTO t VALUES (1, 1), (2, NULL)": "a value for n",
        "INSERT INTO t (n) VALUES (1)": "a value for id",
        "INSERT INTO t VALUES (1, 'x')": "convert",
        "INSERT INTO t VALUES (1, 2, 3)": "3 values",
        "INSERT INTO t (id, ID) VALUES (1, 2)": "two columns",
        "INSERT INTO t VALUES (1, 2) RETURNING id": "not support RETURNING",
        "INSERT INTO t VALUES (1, 2) ON CONFLICT DO NOTHING": "not support ON CONFLICT",
        "INSERT INTO t VALUES (1, 2); SELECT 1": "2 statements",
        "INSERT INTO t FROM read_csv('x')": "not allowed",
        "INSERT INTO v VALUES (1, 2)": "no collection",
        "TRUNCATE t, v": "expected the end",
        "INSERT INTO t (_doc) VALUES ({'id': 1})": "use to_json",
        "INSERT INTO t (_doc) SELECT [1]": "use to_json",
        "CREATE TABLE other AS SELECT {'id': 1} AS _doc": "use to_json",
        "CREATE TABLE other WITH (shards = -1)": "write a whole number",
        """INSERT INTO t (_doc) VALUES ('{"id": 1}'), ('{"n": 1}')""": "no value at key path",
        "INSERT INTO t (id, n, f) VALUES (1, 1, ['nan'::DOUBLE])": "NaN",
        "CREATE TABLE u WITH (key = 'a', version = 'v') AS SELECT 1 a, 0.5 v": "quarantine",
        "CREATE TABLE t AS SELECT 1 AS id": "exists",
        "CREATE TABLE u AS SELECT 'nan'::DOUBLE AS f": "NaN",
        "CREATE TABLE u (a int DEFAULT 1)": "DEFAULT",
        "CREATE TABLE u (a nothing)": "nothing",
        "CREATE TABLE u (a int, b int, PRIMARY KEY (a, b))": "one column",
        "CREATE TABLE u WITH (shards = 99999999999)": "shards is invalid",
        "CREATE TABLE u WITH (key = 'v.x') AS SELECT 1 a, 1 v": "no value at key path 'v.x'",
        "CREATE TABLE u WITH (key = 'v.y') AS SELECT 1 a, 1 v": "no value at key path 'v.y'",
        "DROP TABLE t": "view v reads",
        "DROP TABLE T CASCADE": "no collection",
        "DROP TABLE IF EXISTS T CASCADE": "exact letter case",
        "ALTER TABLE t RENAME TO v": "exists",
        "SET policy = 'COVERAGE >= 0.5'; INSERT INTO t FROM t": "missing shards",
    }.items():
        with pytest.raises(alder.Error, match=message):
            ask(sql)
    assert (len(ask("SHOW TABLES")), ask("SELECT count(*) FROM v")) == (1, [(0,)])


def test_a_large_insert_checks_all_rows_first(pg):
    pg.execute("CREATE TABLE t (f float)")
    pg.execute("BEGIN")
    rows = (
        "SELECT CASE WHEN g < 90000 THEN g ELSE 'nan'::float END FROM generate_series(1, 90000) g"
    )
    with fails_with("42804", "NaN"):
        pg.execute(f"INSERT INTO t {rows}")
    pg.execute("ROLLBACK")
    assert pg.execute("SELECT count(*) FROM t").fetchall() == [(0,)]


def test_a_large_statement_that_loses_a_race_stores_nothing(server, ask, pg, monkeypatch):
    async def send_commit(log, messages, timeout_s, real=committing.send_commit):
        async def with_append_at_the_end():
            async for message in messages:
                yield message
            await asyncio.to_thread(other.append, "t", [{"id": 11, "s": "new"}])

        return await real(log, with_append_at_the_end(), timeout_s)

    ask("CREATE TABLE t WITH (key = 'id') AS SELECT range id, repeat('x', 900000) s FROM range(12)")
    monkeypatch.setattr(committing, "send_commit", send_commit)
    monkeypatch.setattr(appending, "_KEPT_BYTES_MAX", 1 << 20)
    monkeypatch.setattr(attempts, "ATTEMPTS_MAX", 1)
    with server.connect() as other, fails_with("40001", "nothing was written"):
        pg.execute("UPDATE t SET s = s || 'y'")
    monkeypatch.undo()
    assert ask("DELETE FROM t WHERE s LIKE '%y' OR s = 'new'")[0][0] == 1


@pytest.mark.quick
@pytest.mark.parametrize("database", ["alder", "alder_pg"])
def test_rollback_undoes_in_both_dialects(server, ask, database):
    ask("CREATE TABLE t (n int)")
    with connected(server.pg_port, dbname=database, password=server.token) as pg:
        pg.execute("BEGIN; SAVEPOINT a; INSERT INTO t VALUES (1); SAVEPOINT b; ROLLBACK TO b")
        assert pg.execute("SELECT n FROM t").fetchall() == [(1,)]
        pg.execute("ROLLBACK TO a")
        assert pg.execute("SELECT n FROM t").fetchall() == []
        pg.execute("INSERT INTO t VALUES (1); COMMIT")
        with fails_with("22P02"):
            pg.execute("BEGIN; INSERT INTO t VALUES ('x')")
        for sql in ("INSERT INTO t VALUES (2)", "POSTGRES DROP TABLE t", "CREATE VIEW v AS FROM t"):
            with fails_with("25006"):
                pg.execute(f"ROLLBACK; BEGIN READ ONLY; {sql}")
        pg.execute("ROLLBACK")
        with fails_with("0A000"):
            pg.execute("COPY (INSERT INTO t VALUES (2)) TO STDOUT")
    engine = sa.create_engine(f"alder://{server.target}", connect_args={"token": server.token})
    with engine.connect() as connection, pytest.raises(sa.exc.NotSupportedError):
        connection.execute(sa.text("INSERT INTO t VALUES (3)"))
    engine.dispose()
    assert ask("FROM t") == [(1,)]


@pytest.mark.quick
def test_the_client_never_repeats_a_write():
    for sql in ("insert into t values (1)", "POSTGRES DROP TABLE t", "COPY t TO 'a.parquet'"):
        assert not _only_reads("Query.execute", ExecuteRequest(sql=sql))


def test_views_keep_the_old_name_and_a_rename_keeps_a_write_beside_it(ask, monkeypatch):
    ask("CREATE TABLE t AS SELECT range AS n FROM range(30000)")
    ask("CREATE VIEW v AS SELECT sum(n) FROM t")
    ask("ALTER VIEW v RENAME TO w")
    ask("ALTER TABLE t RENAME TO old")
    ask("CREATE VIEW unrelated AS SELECT count(DISTINCT n) FROM old")
    ask("CREATE TABLE t AS SELECT 7 AS n")
    assert ask("FROM w, unrelated") == [(7, 30_000)]

    async def commit(*arguments, real=Transaction.commit):
        await asyncio.to_thread(ask, "INSERT INTO t VALUES (1)")
        return await real(*arguments)

    monkeypatch.setattr(Transaction, "commit", commit)
    ask("ALTER TABLE t RENAME TO other")
    assert (ask("SELECT sum(n) FROM other"), len(ask("SHOW TABLES"))) == ([(8,)], 2)


@pytest.mark.quick
def test_privileges(server, ask):
    for name in ("secret", "managed", "mine"):
        ask(f"CREATE TABLE {name} AS SELECT 1 AS n")
    ask("CREATE COLLECTION inbox")
    ask("INSERT INTO inbox (hidden) VALUES (1)")
    ask("CREATE VIEW theirs AS FROM mine")
    ask("CREATE VIEW mine_too AS FROM mine")
    with server.connect() as admin:
        admin.access.grant("writer", ["define", "append", "query"], on="mine*")
        admin.access.grant("writer", "append", on="inbox")
        admin.access.grant("writer", "define", on="managed*")
        token = admin.access.create_token("ann", roles=["writer"]).secret
    with server.connect(token=token) as ann:
        for sql in (
            "INSERT INTO secret VALUES (1)",
            "INSERT INTO mine FROM secret",
            "CREATE TABLE other (n int)",
            "CREATE TABLE mine2 AS FROM secret",
            "CREATE TABLE mine2 WITH (source = 'file:///nowhere/*.json')",
            "ALTER TABLE managed RENAME TO mine2",
            "ALTER TABLE mine RENAME TO managed2",
            "DROP TABLE secret",
            "DROP TABLE mine CASCADE",
            "COPY mine TO 'mine.parquet'",
        ):
            with pytest.raises(alder.Error) as refusal:
                ann.execute(sql)
            assert refusal.value.reason.name == "FORBIDDEN", sql
            assert "theirs" not in refusal.value.message
        with pytest.raises(alder.Error, match="knows 0 columns"):
            ann.execute("INSERT INTO inbox VALUES (2)")
        ann.execute("INSERT INTO inbox (n) FROM mine_too")
    assert (ask("SELECT count(*) FROM inbox"), len(ask("SHOW TABLES"))) == ([(2,)], 4)


@pytest.mark.quick
def test_a_declared_type_never_becomes_sql(server, ask):
    column = DeclaredColumn("n", "INT + 41")
    with server.connect() as connection:
        connection.create_collection("t", settings=CollectionSettings(columns=(column,)))
    ask("INSERT INTO t VALUES (1)")
    assert ask("FROM t") == [(1,)]


@pytest.mark.quick
def test_exports_continue_from_their_position(ask, pg, root):
    ask("CREATE TABLE t AS SELECT range AS n, {'k': range} AS o FROM range(3)")
    [(rows, first, file)] = pg.execute(
        "COPY (SELECT n / 2 AS n FROM t) TO 'a/1.parquet'"
    ).fetchall()
    assert (rows, sorted(parquet.read_table(file)["n"].to_pylist())) == (3, [0, 0, 1])
    ask("INSERT INTO t VALUES (7, {'k': 7})")
    [(_, second, _)] = ask(f"COPY t TO '{root}/out/all.parquet' (FORMAT parquet)")
    [(*_, file)] = ask(
        f"COPY (DIFF (FROM t) BETWEEN POSITION '{first}' AND '{second}') TO 'd.parquet'"
    )
    [row] = parquet.read_table(file).to_pylist()
    assert (row["n"], row["o"], row["_change"]) == (7, '{"k":7}', "added")
    for target in ("../x", "a/../../x", f"{root}/x", f"{root}/outer/x", "s3://bucket/x"):
        with pytest.raises(alder.Error, match="must be in"):
            ask(f"COPY t TO '{target}.parquet'")
    with pytest.raises(alder.Error, match="exists"):
        ask("COPY t TO 'd.parquet'")
    with pytest.raises(alder.Error, match="cast it"):
        ask("COPY (SELECT INTERVAL 1 DAY) TO 'e.parquet'")
    assert sorted(one.name for one in (root / "out").iterdir()) == ["a", "all.parquet", "d.parquet"]


def test_exports_are_off_by_default(tmp_path):
    with (
        listening(tmp_path) as running,
        running.connect() as connection,
        pytest.raises(alder.Error, match="COPY TO is off"),
    ):
        connection.execute("COPY (SELECT 1) TO 'a.parquet'")


def test_the_examples_of_the_manual(ask, root):
    docs = Path(__file__).parents[3] / "docs"
    page = (docs / "query/writes.md").read_text() + (docs / "operate/erasure.md").read_text()
    for sql in "".join(re.findall(r"```sql\n(.*?)```", page, re.DOTALL)).splitlines():
        ask(sql)
    changes = parquet.read_table(root / "out/prices/changes.parquet")
    assert sorted(changes["item"].to_pylist()) == ["rye", "tea"]
    shutil.rmtree(root / "out/prices")


def test_export_to_a_bucket(tmp_path, s3_server, monkeypatch):
    for name, value in s3_server.environment.items():
        monkeypatch.setenv(name, value)
    bucket = Bucket(s3_server)
    sql = "COPY (FROM range(300000)) TO 'a.parquet'"
    with (
        listening(tmp_path, settings=exporting(bucket.url("out"))) as running,
        running.connect() as connection,
    ):
        assert connection.execute(sql).fetchall() == [(300_000, None, bucket.url("out/a.parquet"))]
        with pytest.raises(alder.Error, match="exists"):
            connection.execute(sql)
    data = S3Store(bucket.name).get("out/a.parquet").bytes()
    assert parquet.read_table(io.BytesIO(data))[0].to_pylist() == list(range(300_000))


def test_a_sink_to_a_bucket_resumes_from_its_last_file(tmp_path, s3_server, monkeypatch):
    for name, value in s3_server.environment.items():
        monkeypatch.setenv(name, value)
    bucket = Bucket(s3_server)
    store, settings = S3Store(bucket.name), exporting(bucket.url("out"))
    for n in 1, 2:
        with listening(tmp_path, settings=settings) as running, running.connect() as connection:
            connection.execute("CREATE TABLE IF NOT EXISTS t (n BIGINT)")
            connection.execute(f"INSERT INTO t VALUES ({n})")
            connection.execute("CREATE OR REPLACE SINK s INTO 'feed/' AS SELECT n FROM t")

            def sent():
                paths = sorted(one["path"] for one in store.list("out/feed").collect())
                files = (parquet.read_table(io.BytesIO(store.get(one).bytes())) for one in paths)
                return [tuple(row.values()) for file in files for row in file.to_pylist()]

            expected = [(1, "added", 1), (2, "added", 2)][:n]
            eventually(lambda: sent() == expected, "the file")  # noqa: B023


@pytest.mark.quick
def test_deleted_rows_stay_in_the_history(ask):
    [(_, before)] = ask("CREATE TABLE t WITH (partitions = 1) AS SELECT range AS n FROM range(3)")
    [(rows, after)] = ask("DELETE FROM t WHERE n = ?", [1])
    assert (rows, ask(f"SELECT count(*) FROM t AS OF POSITION '{before}'")) == (1, [(3,)])
    changes = ask(f"DIFF (FROM t) BETWEEN POSITION '{before}' AND '{after}'")
    assert changes == [(1, "removed", ["log/0/3"])]
    ask("ALTER TABLE t RENAME TO u")
    assert ask("FROM u ORDER BY n") == [(0,), (2,)]


@pytest.mark.quick
def test_update_keeps_the_rest_of_a_document(ask):
    text = '{"n":%d,"exact":0.10000000000000000000001,"o":{"big":123456789012345678901234}}'
    ask("CREATE COLLECTION t")
    assert ask("INSERT INTO t (_doc) VALUES (?), (NULL)", [text % 1])[0][0] == 1
    ask("UPDATE t SET n = n + ? WHERE n = ?", [4, 1])
    assert ask("SELECT _doc::VARCHAR FROM t") == [(text % 5,)]
    ask("CREATE TABLE m WITH (key = 'id', merge = true) AS SELECT 1 id, 2 n, {'a': 1} o")
    ask("UPDATE m SET o = {'b': 2}")
    assert ask("SELECT n, o.a, o.b FROM m") == [(2, None, 2)]
    ask("DELETE FROM m")
    ask("INSERT INTO m (id) VALUES (1)")
    assert ask("SELECT id, n FROM m") == [(1, None)]


@pytest.mark.quick
def test_no_position_has_the_old_and_the_new_row(ask):
    ask("CREATE TABLE t WITH (partitions = 1, shards = 2) AS SELECT range id FROM range(3)")
    assert ask("UPDATE t SET n = 1") == [(3, "t=log/0:7")]
    for offset in range(3, 8):
        sql = f"SELECT count(*) - count(DISTINCT id) FROM t AS OF POSITION 'log/0:{offset}'"
        assert ask(sql) == [(0,)]


def test_changes_of_more_rows_than_fit_one_message(ask):
    ask("CREATE TABLE t AS SELECT range AS n FROM range(120000)")
    assert ask("UPDATE t SET n = -n WHERE n % 4 = 1")[0][0] == 30_000
    assert ask("DELETE FROM t WHERE n >= 0")[0][0] == 90_000
    assert ask("SELECT count(*), sum(n) FROM t") == [(30_000, -sum(range(1, 120_000, 4)))]


def in_between(monkeypatch, act, times=1, module=delete):
    """Calls a function after a statement has read its rows, and before it appends."""
    left = list(range(times))

    async def source_rows(*arguments, real=module.source_rows):
        found = await real(*arguments)
        if left:
            await asyncio.to_thread(act, left.pop())
        return found

    monkeypatch.setattr(module, "source_rows", source_rows)
    return left


@pytest.mark.smoke
@pytest.mark.parametrize(
    ("options", "sql", "rows"),
    [
        ("", "DELETE FROM t", [(1, 2, "other")]),
        ("", "UPDATE t SET s = 'new'", [(1, 2, "new")]),
        ("", "INSERT INTO t SELECT id, v + 10, s FROM t", [(1, 12, "other")]),
        (", version = 'v'", "UPDATE t SET s = 'new'", [(1, 2, "new")]),
        (", merge = true", "UPDATE t SET v = v + 10", [(1, 12, "other")]),
        (", merge = true", "DELETE FROM t WHERE v = 1", [(1, 2, "other")]),
    ],
)
def test_an_append_in_between_is_not_undone(server, ask, monkeypatch, options, sql, rows):
    ask(f"CREATE TABLE t WITH (key = 'id'{options}) AS SELECT 1 AS id, 1 AS v, 'old' AS s")
    with server.connect() as other:
        module, newer = insert if "INSERT" in sql else delete, [{"id": 1, "v": 2, "s": "other"}]
        in_between(monkeypatch, lambda _: other.append("t", newer), module=module)
        ask(sql)
        assert other.execute("FROM t", min_positions=other.log_end("t")).fetchall() == rows


@pytest.mark.quick
def test_only_appends_of_its_keys_make_a_statement_fail(server, ask, pg, monkeypatch):
    ask("CREATE TABLE t WITH (key = 'id') AS SELECT range AS id, 0 AS n FROM range(2)")
    monkeypatch.setattr(attempts, "ATTEMPTS_MAX", 3)
    with server.connect() as other:
        left = in_between(monkeypatch, lambda _: other.append("t", [{"id": 1, "n": 7}]), 9)
        assert (ask("UPDATE t SET n = n + 1 WHERE id = 0")[0][0], len(left)) == (1, 8)
        with fails_with("40001", "nothing was written in 3 attempts"):
            pg.execute("UPDATE t SET n = n + 1")
    assert (ask("FROM t ORDER BY id"), len(left)) == ([(0, 1), (1, 7)], 5)


@pytest.mark.parametrize("options", ["", "WITH (key = 'id')"])
@pytest.mark.parametrize("first", ["UPDATE", "ERASE"])
def test_an_update_never_keeps_an_erased_row(ask, monkeypatch, options, first):
    statements = {"UPDATE": "UPDATE t SET n = n + 1", "ERASE": "ERASE FROM t WHERE who = 'ann'"}
    ask(f"CREATE TABLE t {options} AS FROM (VALUES (1, 'ann', 0), (2, 'bob', 0)) v(id, who, n)")
    for module in (attempts, erasure):  # As if the statements ran on two aggregators.
        monkeypatch.setattr(module, "turn_of", lambda *_: asyncio.Lock())
    sql = statements.pop(first)
    in_between(monkeypatch, lambda _: ask(*statements.values()))
    ask(sql)
    assert ask("FROM t") == [(2, "bob", 1)]


@pytest.mark.parametrize(
    ("other", "rows"),
    [
        ("INSERT INTO t VALUES (5)", [(2,), (10,)]),
        ("UPDATE t SET n = 3", [(6,)]),
        ("ERASE FROM t WHERE n = 1", []),
        ("CREATE OR REPLACE TABLE t AS SELECT n + 1 AS n FROM t", [(4,)]),
    ],
)
def test_a_replacement_from_its_own_rows_undoes_no_write(ask, monkeypatch, other, rows):
    ask("CREATE TABLE t AS SELECT 1 AS n")
    for module in (attempts, erasure):
        monkeypatch.setattr(module, "turn_of", lambda *_: asyncio.Lock())
    in_between(monkeypatch, lambda _: ask(other), module=create)
    ask("CREATE OR REPLACE TABLE t AS SELECT n * 2 AS n FROM t")
    assert ask("FROM t ORDER BY n") == rows


@pytest.mark.parametrize(
    "other",
    ["UPDATE t SET n = 9", "INSERT INTO t VALUES (9)", "CREATE OR REPLACE TABLE t AS FROM t"],
)
def test_no_write_finds_a_new_table_empty(ask, monkeypatch, other):
    async def fill(*arguments, real=Transaction.fill):
        with pytest.raises(alder.Error, match=r"there is no collection 't'$"):
            await asyncio.to_thread(ask, other)
        return await real(*arguments)

    monkeypatch.setattr(attempts, "turn_of", lambda *_: asyncio.Lock())
    monkeypatch.setattr(Transaction, "fill", fill)
    ask("CREATE TABLE t AS SELECT 1 AS n")
    assert ask("FROM t") == [(1,)]


def test_update_keeps_maps_and_lists_with_nan(server, ask):
    ask("CREATE COLLECTION t")
    tags = pa.array([[("a", 1)], []], pa.map_(pa.string(), pa.int64()))
    rows = pa.table({"n": [1, 2], "tags": tags, "f": [[math.nan, 1.5], []], "l": [[{"a": 1}], []]})
    with server.connect() as connection:
        connection.append("t", rows)
    ask("UPDATE t SET n = 0 WHERE false")
    before = ask("DESCRIBE t"), repr(ask("SELECT tags, f, l FROM t ORDER BY n"))
    ask("UPDATE t SET n = n + 1")
    assert (ask("DESCRIBE t"), repr(ask("SELECT tags, f, l FROM t ORDER BY n"))) == before


@pytest.mark.parametrize("options", ["shards = 1", "key = 'k', merge = true"])
def test_an_update_copies_a_long_list_without_parsing_it(server, ask, options):
    ask(f"CREATE COLLECTION t WITH ({options})")
    text = '{"k":1,"o":{"n":1,"v":[' + "1.10," * 60_000 + '0]},"f":2.50}'
    with server.connect() as connection:
        connection.append("t", [text])
    ask("UPDATE t SET o.n = o.n + 1")
    assert ask("SELECT _doc::VARCHAR FROM t") == [(text.replace('"n":1', '"n":2'),)]
    assert not isinstance(update._decoded(pa.array([text]))[0]["o"]["v"], list)


def test_a_patch_keeps_a_key_with_a_null_member(server, ask):
    ask("CREATE COLLECTION t WITH (key = 'k', merge = true)")
    with server.connect() as connection:
        connection.append("t", [{"k": {"a": 1, "b": None}, "x": 1}, {"k": {"a": 1}, "x": 2}])
        connection.append("t", [{"k": "{", "x": 3}])
    ask("UPDATE t SET x = x + 100 WHERE x <> 2")
    assert ask("SELECT x FROM t ORDER BY x") == [(2,), (101,), (103,)]


def test_an_unfinished_or_ambiguous_statement_changes_nothing(ask):
    ask("CREATE TABLE t AS SELECT 1 AS n, 2 AS m")
    ask("CREATE TABLE u AS SELECT 3 AS other")
    for sql, words in {
        "UPDATE t SET n = *, m = 5": r"can't be \*",
        "DELETE FROM t LIMIT": "LIMIT",
        "DELETE FROM t WHERE n IN (SELECT n FROM u)": "write u.n or t.n",
        "DELETE FROM t WHERE n < 'yesterday'": "which is no number",
    }.items():
        with pytest.raises(alder.Error, match=words):
            ask(sql)
    assert ask("FROM t") == [(1, 2)]


@pytest.mark.quick
def test_a_write_waits_for_acknowledged_appends_or_changes_nothing(server, ask):
    ask("CREATE TABLE t AS SELECT 1 AS n")
    ask("CREATE TABLE u (n int)")
    with server.connect() as other:
        other.change_sources("t", paused=True)
        eventually(lambda: is_behind(other), "the pause")
        for sql in ("UPDATE t SET n = 0", "TRUNCATE t", "INSERT INTO u FROM t"):
            with pytest.raises(alder.Error, match=r"nothing was changed.*alder source t resume"):
                other.execute(sql)
        other.change_sources("t", paused=False)
        appended = other.log_end("t").positions["t"].offsets
    assert ask("INSERT INTO u FROM t WHERE n = 1")[0][0] == sum(appended.values())


@pytest.mark.parametrize(
    ("sql", "count", "after"),
    [
        ("DELETE FROM t WHERE n = 1", 1, [(2,)]),
        ("UPDATE t SET n = 3 WHERE n = 1", 1, [(2,), (3,)]),
        ("INSERT INTO t SELECT 3 AS n", 1, [(1,), (2,), (3,)]),
        ("TRUNCATE t", 2, []),
    ],
)
def test_a_write_to_a_paused_collection_says_at_once_that_it_is_committed(
    server, ask, sql, count, after
):
    ask("CREATE TABLE t AS SELECT unnest([1, 2]) AS n")
    with server.connect() as db:
        db.change_sources("t", paused=True)
        eventually(lambda: any(one.paused for one in db.status().progress()), "the pause")
        begun_s = time.monotonic()
        cursor = db.execute(sql, timeout_s=60)
        [(rows, _)] = cursor.fetchall()
        assert time.monotonic() - begun_s < 20
        assert rows == count
        [warning] = cursor.trailer.warnings
        assert "is committed" in warning
        assert "alder source t resume" in warning
        db.change_sources("t", paused=False)
        eventually(lambda: ask("SELECT n FROM t ORDER BY n") == after, "the change")


def is_behind(connection):
    token = connection.append("t", [{"n": 1}])
    try:
        connection.execute("FROM t", min_positions=token, timeout_s=0.4)
    except alder.Error:
        return True
    return False


@pytest.mark.quick
def test_mistakes_are_errors_and_explain_counts(ask, pg):
    ask("CREATE COLLECTION t")
    ask("INSERT INTO t (ts, o, it) VALUES (1916199868, {'a': 1}, [{'sku': 'a'}]), (1, NULL, NULL)")
    for verb in ("DELETE FROM t", "ERASE FROM t", "UPDATE t SET n = 1"):
        for condition in ("ts < '2025-01-01'", "it[1].skuu IS NULL"):
            for sql in (f"{verb} WHERE {condition}", f"EXPLAIN {verb} WHERE {condition}"):
                with pytest.raises(alder.Error, match="nothing was changed"):
                    ask(sql)
        [(line,)] = pg.execute(f"EXPLAIN {verb} WHERE TS / 2 = %s", [0]).fetchall()
        assert re.fullmatch(rf"would {verb.split()[0].lower()} 1 \w+ of t", line)
    with pytest.raises(alder.Error, match="only counts"):
        ask("EXPLAIN ANALYZE DELETE FROM t")
    assert (len(ask("FROM t")), ask("SHOW ERASURES")) == (2, [])
    assert pg.execute("TRUNCATE TABLE T RESTART IDENTITY").statusmessage == "TRUNCATE TABLE"
    assert ask("FROM t") == []


@pytest.mark.quick
@pytest.mark.parametrize("options", ["", "WITH (key = 'id', merge = true)"])
def test_update_sets_members(ask, options):
    ask(f"CREATE COLLECTION t {options}")
    before = {"id": "", "user": {"Name": "a", "age": 3}, "http.status": 1, "_id": 1, "s": "x"}
    ask("INSERT INTO t (_doc) VALUES (?)", [json.dumps(before)])
    ask(r"""UPDATE t x SET user.name = ?, x.new.a = [1], "http\.status" = 2, "\_id" = 2""", ["b"])
    changed = {"user": {"Name": "b", "age": 3}, "new": {"a": [1]}, "http.status": 2, "_id": 2}
    assert json.loads(ask("SELECT _doc FROM t")[0][0]) == before | changed
    for sql, message in {
        "UPDATE t SET s.a = 1": "s is not an object",
        "UPDATE t SET user = NULL, user.age = 1": "user.age twice",
        "UPDATE t SET _id = 1": "can't change _id",
    }.items():
        with pytest.raises(alder.Error, match=message):
            ask(sql)
    assert (ask("DELETE FROM t")[0][0], ask("FROM t")) == (1, [])


@pytest.mark.smoke
def test_update_keeps_the_type_of_each_value(ask, root):
    values = [
        "DATE '2026-01-02'",
        "'2026-01-02'",
        "1.5",
        "1.5::DECIMAL(9, 2)",
        "18446744073709551615",
        "5",
        r"'\xFFabc'::BLOB",
        "['ab'::BLOB]",
        "INTERVAL 1 DAY",
    ]
    ask("CREATE COLLECTION t")
    for value in reversed(values):
        ask(f"INSERT INTO t (v, o) VALUES ({value}, {{'v': {value}}})")
    parquet.write_table(pa.table({"v": [b"abcd", b"\xff"]}), root / "bytes.parquet")
    ask(f"CREATE TABLE f WITH (source = 'file://{root}/bytes.parquet')")
    eventually(lambda: ask("FROM f"), "the file")
    for query in (
        "SELECT variant_typeof(v), v, variant_typeof(o.v), o.v FROM t",
        "SELECT v FROM f",
    ):
        before = sorted(ask(query), key=repr)
        ask(f"UPDATE {query[-1]} SET n = 1")
        assert sorted(ask(query), key=repr) == before


@pytest.mark.smoke
def test_refused_changes(ask, root):
    ask("CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL, raw bytea)")
    ask("INSERT INTO t VALUES (1, 1, 'a')")
    ask("CREATE TABLE x WITH (transform = 'SELECT _doc FROM _input') AS SELECT 1 AS n")
    ask("CREATE TABLE versioned WITH (key = 'k', version = 'v') AS SELECT 1 k, '2026-01-01' v")
    ask("CREATE TABLE many WITH (transform = 'SELECT unnest([1, 2]) AS n FROM _input')")
    (file := root / "late.jsonl").write_text('{"id": 1}\n')
    os.utime(file, (4e9, 4e9))
    ask(f"CREATE TABLE f WITH (source = 'file://{file}', key = 'id')")
    eventually(lambda: ask("FROM f"), "the file")
    ask("UPDATE f SET n = 1")
    assert ask("SELECT id, n FROM f") == [(1, 1)], "the date of a file decides nothing"
    for sql, message in {
        "UPDATE t SET id = 2": "can't change id",
        "UPDATE t SET n = NULL": "a value for n",
        "UPDATE t SET o = (SELECT json_group_object(range, 1) FROM range(4100))": "quarantine",
        "UPDATE t SET n.a = 1": "declared as INTEGER",
        "UPDATE versioned SET v = '2026-01-01T01:00:00+02:00'": "lower v",
        "UPDATE t SET n = 2 FROM x": "can't be parsed",
        "UPDATE x SET n = 2": "transformation",
        "DELETE FROM many": "several from one record",
        "UPDATE t SET z = COLUMNS('n|id'), y = 1": "COLUMNS",
        "UPDATE t SET n = unnest([1, 2])": "returns rows",
        "DELETE FROM t WHERE": "expected an expression",
        "DELETE FROM t WHRE id = 2": "expected the end",
        "DELETE FROM t WHERE false) UNION (SELECT 'log', 0, 0": "expected the end",
        "DELETE FROM t WHERE nothing = 1": "no column",
        "SET as_of = 'log/0:1'; DELETE FROM t": "RESET as_of",
    }.items():
        with pytest.raises(alder.Error, match=message):
            ask(sql)
    ask("RESET ALL; UPDATE t SET n = n + 1")
    ask("DELETE FROM x")
    assert (ask("FROM t"), ask("FROM x")) == ([(1, 2, b"a")], [])


@pytest.mark.quick
def test_deleting_is_a_privilege_of_its_own(server, ask):
    ask("CREATE TABLE t WITH (partitions = 1) AS SELECT 1 AS n")
    forged = log_records.encode([RowDeletion(("log", 0), numpy.array([0])).encode()])
    with server.connect() as admin:
        admin.access.grant("editor", ["append", "query", "define", "operate"], on="t")
        admin.access.grant("editor", ["append", "delete"], on="other")
        token = admin.access.create_token("bob", roles=["editor"]).secret
        with grpc.insecure_channel(server.target) as channel:
            append = channel.stream_unary("/alder.v1.Log/Append", AppendRequest.SerializeToString)
            for topic in ("t", "", "other"):
                stream = [AppendRequest(topic="t"), AppendRequest(topic=topic, records=forged)]
                with pytest.raises(grpc.RpcError, match="privilege delete"):
                    append(iter(stream), metadata=[("authorization", f"Bearer {token}")])
        with server.connect(token=token) as bob:
            with pytest.raises(alder.Error, match="privilege delete"):
                bob.execute("DELETE FROM t")
            admin.access.grant("editor", "delete", on="t")
            assert bob.execute("DELETE FROM t").fetchone()[0] == 1


def test_erasing_needs_delete_operate_and_query(server, ask):
    ask("CREATE TABLE t AS SELECT 1 AS n")
    assert ask("ERASE FROM t WHERE n = 2")[0][0] == 0
    needed = {"delete", "operate", "query"}
    with server.connect() as admin:
        for lacking in [*needed, "nothing"]:
            admin.access.grant(f"no_{lacking}", [*needed - {lacking}], on="t")
            token = admin.access.create_token(lacking, roles=[f"no_{lacking}"]).secret
            with server.connect(token=token) as user:
                assert len(user.execute("SHOW ERASURES").fetchall()) == (lacking != "operate")
                if lacking == "nothing":
                    assert user.execute("ERASE FROM t WHERE n = 1").fetchone()[:6:5] == (1, lacking)
                    continue
                with pytest.raises(alder.Error, match=f"privilege {lacking}"):
                    user.execute("ERASE FROM t WHERE n = 1")
        with pytest.raises(alder.Error, match="only the server"):
            admin.append("t", [ERASURE])
    with pytest.raises(alder.Error, match="only ERASE"):
        ask('FROM "t@@S"')


def test_erase_keeps_a_current_row_that_does_not_match(pg, ask):
    pg.execute("CREATE TABLE t (id int PRIMARY KEY, who text)")
    pg.execute("INSERT INTO t VALUES (1, 'ann'), (2, 'ann'), (3, 'bob')")
    pg.execute("INSERT INTO t VALUES (1, 'bob'), (3, 'ann'), (4, 'eve')")
    assert (
        pg.execute("ERASE FROM T WHERE who = %s AND id / 2 <= 1", ["ann"]).statusmessage
        == "ERASE 4"
    )
    assert ask("FROM t ORDER BY id") == [(1, "bob"), (4, "eve")]
    assert pg.execute("SHOW ERASURES").fetchone()[4] == "finished"
    ask("UPDATE t SET who = 'kim'")
    assert ask("ERASE FROM t WHERE id = 4 AND who = 'eve'")[0][0] == 1
    assert ask("ERASE FROM t WHERE id IN (SELECT min(id) FROM t WHERE who = 'kim')")[0][0] == 2
    assert ask("FROM t") == [(4, "kim")]


def test_erase_refusals(ask):
    ask("CREATE TABLE t (id int PRIMARY KEY, who text) WITH (merge = true)")
    assert ask("ERASE FROM t WHERE who = 'ann'")[0][0] == 0
    ask("INSERT INTO t VALUES (1, 'ann'), (1, 'bob')")
    ask("CREATE VIEW v AS FROM t")
    for sql, message in {
        "ERASE FROM t": "expected WHERE",
        "ERASE FROM t WHERE who = 'ann'": "erase them by their key",
        "ERASE FROM t WHERE woh IS NULL": "woh",
        "ERASE FROM v WHERE true": "collection",
    }.items():
        with pytest.raises(alder.Error, match=message):
            ask(sql)
    assert (ask("FROM t"), len(ask("SHOW ERASURES"))) == ([(1, "bob")], 1)


@pytest.mark.parametrize(
    ("condition", "count"),
    [
        ("WHO = 'é.*'", 2),
        ("n = 1", 2),
        ("'ann' = t.who AND n = 12", 1),
        ("who = 'ann' AND n > 0", 0),
        ("NOT who = 'x' OR who NOT IN ('x', 'ann') OR who IS NULL", 0),
        (f"n IN {tuple(range(2, 5_000))} OR length(who) = 9", 1),
        ("_doc LIKE '%;_.*'", 1),
    ],
    ids=lambda one: str(one)[:30],
)
def test_erase_finds_quarantined_records_by_their_text(server, ask, condition, count):
    ask("CREATE TABLE t AS SELECT 0 AS n, 'x' AS who")
    broken = [
        '{"who":"é.*","n":1,',
        r'{"who" : "\u00e9.*"',
        '{"who":"éa","n":"1"',
        '{"who":"ann","n":12,',
        "ann;é.*",
    ]
    with server.connect() as connection:
        connection.append("t", broken)
    [(rows, *_, remaining, _)] = ask(f"ERASE FROM t WHERE {condition}")
    assert (rows, remaining) == (count, [f"not checked: {5 - count} other records in quarantine"])


def test_changes_of_an_empty_table(pg):
    pg.execute("CREATE TABLE t (n int)")
    for sql in ("DELETE FROM t", "DELETE FROM t WHERE n = 1", "UPDATE t SET n = n / 2 WHERE n > 1"):
        assert pg.execute(sql).rowcount == 0


def test_a_view_from_alder_pg_hides_its_rows(server, pg):
    pg.execute("CREATE TABLE t AS SELECT g AS n, now() AS ts FROM generate_series(0, 3) g")
    pg.execute("CREATE VIEW v AS SELECT n::int, ts FROM t WHERE n / 2 = 1 AND ts <= now()")
    pg.execute("CREATE QUERY q(k) AS SELECT count(*) / $k FROM v")
    with server.connect() as admin:
        admin.access.grant("viewer", "query", on="v")
        token = admin.access.create_token("eve", roles=["viewer"]).secret
        assert admin.execute("EXECUTE q(3)").fetchall() == [(0,)]
    with connected(server.pg_port, dbname="alder_pg", user="eve", password=token) as eve:
        sql = "SELECT n FROM v WHERE 6 / n > 0 AND ln(n) > 0 AND ts > '2000-01-01' ORDER BY 1 DESC"
        assert eve.execute(sql).fetchall() == [(3,), (2,)]
