"""Statements that write and export, on every port of a server that needs a login."""

import asyncio
import io
import json
import os
import re
import shutil
import urllib.request
from dataclasses import replace
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path

import asyncpg
import grpc
import numpy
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
from aggregator.commands.writes import delete, rename
from alder.catalog.model import CollectionSettings, DeclaredColumn
from alder.client.channel import _only_reads
from alder.contract import log_records
from alder.contract.erasures import ERASURE
from alder.contract.row_deletions import RowDeletion
from alder.v1.log_pb2 import AppendRequest
from alder.v1.query_pb2 import ExecuteRequest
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


@pytest.mark.quick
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
def test_existing_fields_keep_their_types(ask):
    ask("CREATE COLLECTION t")
    ask("INSERT INTO t (n, f, s, day, o) VALUES (1, 1.5, 'a', DATE '2026-01-01', {'k': 1})")
    ask("""INSERT INTO t (N, f, s, day, o) VALUES ('2', '2', 2, '2026-01-02', '{"k": 2}')""")
    ask("INSERT INTO t BY NAME SELECT sum(n) AS n, max(f) AS f FROM t")
    ask("INSERT INTO t (_doc) VALUES (?)", ['{"n":  4}'])
    assert [row[2] for row in ask("DESCRIBE t")[:4]] == [["int"], ["float"], ["string"], ["date"]]
    ask("INSERT INTO t VALUES (0.5)")
    assert ask("SELECT sum(n), sum(o.k), max_by(_doc::VARCHAR, n) FROM t") == [
        (10.5, 3, '{"n":  4}')
    ]


@pytest.mark.quick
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


@pytest.mark.quick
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
        "TRUNCATE t": "TRUNCATE is not supported; to delete all rows, write DELETE",
        "CREATE TABLE t AS SELECT 1 AS id": "exists",
        "CREATE TABLE u AS SELECT 'inf'::DOUBLE AS f": "infinity",
        "CREATE TABLE u (a int DEFAULT 1)": "DEFAULT",
        "CREATE TABLE u (a nothing)": "nothing",
        "CREATE TABLE u (a int, b int, PRIMARY KEY (a, b))": "one column",
        "CREATE TABLE u WITH (shards = 99999999999)": "shards is invalid",
        "DROP TABLE t": "view v reads",
        "DROP TABLE T CASCADE": "no collection",
        "ALTER TABLE t RENAME TO v": "exists",
        "SET policy = 'COVERAGE >= 0.5'; INSERT INTO t FROM t": "missing shards",
    }.items():
        with pytest.raises(alder.Error, match=message):
            ask(sql)
    assert (len(ask("SHOW TABLES")), ask("SELECT count(*) FROM v")) == (1, [(0,)])


def test_a_large_insert_that_fails_says_what_it_stored(pg):
    pg.execute("CREATE TABLE t (f float); BEGIN")
    rows = (
        "SELECT CASE WHEN g < 90000 THEN g ELSE 'inf'::float END FROM generate_series(1, 90000) g"
    )
    with fails_with("42804", r"at least [1-9]\d+ of 90000 rows were written"):
        pg.execute(f"INSERT INTO t {rows}")
    with fails_with("0A000"):
        pg.execute("ROLLBACK")


@pytest.mark.quick
@pytest.mark.parametrize("database", ["alder", "alder_pg"])
def test_rollback_never_pretends(server, ask, database):
    ask("CREATE TABLE t (n int)")
    with connected(server.pg_port, dbname=database, password=server.token) as pg:
        pg.execute("BEGIN; SAVEPOINT a; INSERT INTO t VALUES (1); SAVEPOINT b; ROLLBACK TO b")
        assert pg.execute("SELECT n FROM t").fetchall() == [(1,)]
        for sql in ("ROLLBACK TO a", "ROLLBACK"):
            with fails_with("0A000", "can't undo"):
                pg.execute(sql)
        with fails_with("22P02"):
            pg.execute("BEGIN; INSERT INTO t VALUES ('x')")
        pg.execute("ROLLBACK; BEGIN READ ONLY")
        for sql in ("INSERT INTO t VALUES (2)", "POSTGRES DROP TABLE t"):
            with fails_with("25006"):
                pg.execute(sql)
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


def test_views_keep_the_old_name_and_a_rename_yields_to_writers(ask, monkeypatch):
    ask("CREATE TABLE t AS SELECT range AS n FROM range(30000)")
    ask("CREATE VIEW v AS SELECT sum(n) FROM t")
    ask("ALTER VIEW v RENAME TO w")
    ask("ALTER TABLE t RENAME TO old")
    ask("CREATE VIEW unrelated AS SELECT count(DISTINCT n) FROM old")
    ask("CREATE TABLE t AS SELECT 7 AS n")
    assert ask("FROM w, unrelated") == [(7, 30_000)]

    async def written(*arguments, real=rename.written):
        await asyncio.to_thread(ask, "INSERT INTO t VALUES (1)")
        return await real(*arguments)

    monkeypatch.setattr(rename, "written", written)
    with pytest.raises(alder.Error, match="stop its writers"):
        ask("ALTER TABLE t RENAME TO other")
    assert (ask("FROM w"), len(ask("SHOW TABLES"))) == ([(8,)], 2)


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
    page = (docs / "writes.md").read_text() + (docs / "erasure.md").read_text()
    for sql in "".join(re.findall(r"```sql\n(.*?)```", page, re.DOTALL)).splitlines():
        ask(sql)
    assert parquet.read_table(root / "out/prices/changes.parquet")["item"].to_pylist() == ["rye"]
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
    ask("INSERT INTO t (_doc) VALUES (?)", [text % 1])
    ask("UPDATE t SET n = n + ? WHERE n = ?", [4, 1])
    assert ask("SELECT _doc::VARCHAR FROM t") == [(text % 5,)]
    ask("CREATE TABLE m WITH (key = 'id', merge = true) AS SELECT 1 id, 2 n, {'a': 1} o")
    ask("UPDATE m SET o = {'b': 2}")
    assert ask("SELECT n, o.a, o.b FROM m") == [(2, None, 2)]
    ask("DELETE FROM m")
    ask("INSERT INTO m (id) VALUES (1)")
    assert ask("SELECT id, n FROM m") == [(1, None)]


def test_changes_of_more_rows_than_fit_one_message(ask):
    ask("CREATE TABLE t AS SELECT range AS n FROM range(120000)")
    assert ask("UPDATE t SET n = -n WHERE n % 4 = 1")[0][0] == 30_000
    assert ask("DELETE FROM t WHERE n >= 0")[0][0] == 90_000
    assert ask("SELECT count(*), sum(n) FROM t") == [(30_000, -sum(range(1, 120_000, 4)))]


@pytest.mark.quick
@pytest.mark.parametrize(
    ("options", "sql", "rows"),
    [
        ("", "DELETE FROM t", [(1, 2, "other")]),
        ("", "UPDATE t SET s = 'new'", [(1, 1, "new")]),
        (", version = 'v'", "UPDATE t SET s = 'new'", [(1, 2, "other")]),
        (", merge = true", "UPDATE t SET s = 'new'", [(1, 2, "new")]),
        (", merge = true", "DELETE FROM t", []),
    ],
)
def test_a_key_that_changes_in_between(ask, monkeypatch, options, sql, rows):
    async def source_rows(*arguments, real=delete.source_rows):
        found = await real(*arguments)
        await asyncio.to_thread(ask, "INSERT INTO t VALUES (1, 2, 'other')")
        return found

    ask(f"CREATE TABLE t WITH (key = 'id'{options}) AS SELECT 1 AS id, 1 AS v, 'old' AS s")
    monkeypatch.setattr(delete, "source_rows", source_rows)
    ask(sql)
    assert ask("FROM t") == rows


@pytest.mark.quick
def test_refused_changes(ask, root):
    ask("CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL, raw bytea)")
    ask("INSERT INTO t VALUES (1, 1, 'a')")
    ask("CREATE TABLE x WITH (transform = 'SELECT _doc FROM _input') AS SELECT 1 AS n")
    ask("CREATE TABLE many WITH (transform = 'SELECT unnest([1, 2]) AS n FROM _input')")
    (file := root / "late.jsonl").write_text('{"id": 1}\n')
    os.utime(file, (4e9, 4e9))
    ask(f"CREATE TABLE f WITH (source = 'file://{file}', key = 'id')")
    eventually(lambda: ask("FROM f"), "the file")
    for sql, message in {
        "UPDATE t SET id = 2": "can't change id",
        "UPDATE t SET n = NULL": "a value for n",
        "UPDATE t SET n = 2": 'SET "raw" = "raw"',
        "UPDATE t SET n = 2 FROM x": "can't be parsed",
        "UPDATE x SET n = 2": "transformation",
        "DELETE FROM many": "several from one record",
        "UPDATE f SET n = 1": "future log time",
        "UPDATE t SET n = unnest([1, 2])": "returns rows",
        "DELETE FROM t WHERE": "expected an expression",
        "DELETE FROM t WHRE id = 2": "expected the end",
        "DELETE FROM t WHERE false) UNION (SELECT 'log', 0, 0": "expected the end",
        "DELETE FROM t WHERE nothing = 1": "no column",
        "SET as_of = 'log/0:1'; DELETE FROM t": "RESET as_of",
    }.items():
        with pytest.raises(alder.Error, match=message):
            ask(sql)
    ask("RESET ALL; UPDATE t SET n = n + 1, raw = raw")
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
                    assert user.execute("ERASE FROM t WHERE n = 1").fetchone()[::5] == (1, lacking)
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
    pg.execute("BEGIN")
    assert (
        pg.execute("ERASE FROM T WHERE who = %s AND id / 2 <= 1", ["ann"]).statusmessage
        == "ERASE 4"
    )
    with pytest.raises(Exception, match="ROLLBACK"):
        pg.execute("ROLLBACK")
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
        "ALTER TABLE t RENAME TO u": "after an ERASE",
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
    [(rows, *_, remaining)] = ask(f"ERASE FROM t WHERE {condition}")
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
