"""Transactions on the PostgreSQL port and in Python: what they undo, see and conflict with."""

# ruff: noqa: PT012, SIM117 - a transaction is a block of several statements.

import asyncio
import random
import threading
import time
from contextlib import nullcontext, suppress
from dataclasses import replace

import asyncpg
import pandas
import psycopg
import pytest
import sqlalchemy as sa
import volume
from listening_server import listening
from postgres_client import connected, fails_with, real_postgres, warnings_of
from psycopg.pq import TransactionStatus
from sqlalchemy import orm
from waiting import eventually

import alder
from alder.errors import Reason
from alder.v1 import catalog_pb2
from alder_server.serve.standalone import StandaloneSettings

pytestmark = pytest.mark.quick
ACCOUNTS = "CREATE TABLE a (id int PRIMARY KEY, n int); INSERT INTO a VALUES (1, 10), (2, 20)"
BEFORE = [(1, 10), (2, 20)]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("transactions"), auth=True, leaves=2) as running:
        yield running


@pytest.fixture(autouse=True)
def db(server):
    with server.connect() as connection:
        yield connection
        for kind in ("VIEW", "TABLE"):
            for name, *_ in connection.execute(f"SHOW {kind}S").fetchall():
                connection.execute(f"DROP {kind} IF EXISTS {name} CASCADE")
    eventually(lambda: not private_tables(server), "the end of all private tables")


def session(server, **options):
    return connected(server.pg_port, **{"dbname": "alder_pg", "password": server.token, **options})


@pytest.fixture
def pg(server):
    with session(server) as connection:
        connection.execute(ACCOUNTS)
        yield connection


@pytest.fixture
def other(server):
    with session(server) as connection:
        yield connection


def rows(connection, sql="SELECT * FROM a ORDER BY id"):
    return connection.execute(sql).fetchall()


def tables(connection):
    sql = (
        "SELECT table_name FROM information_schema.tables WHERE table_schema = 'public' ORDER BY 1"
    )
    return [name for (name,) in rows(connection, sql)]


def private_tables(server):
    with server.connect(token=server.secret) as node:
        watching = node._open_channel().stream("Catalog.watch", catalog_pb2.WatchRequest(), 5)
        names = [collection.name for collection in next(watching).collections]
        watching.close()
    return [name for name in names if "#" in name]


def copy(connection, table, text):
    with connection.cursor().copy(f"COPY {table} FROM STDIN") as sending:
        sending.write(text)


CHANGES = [
    "INSERT INTO a VALUES (3, 30)",
    "INSERT INTO a SELECT id + 5, n FROM a",
    "UPDATE a SET n = n + 1",
    "DELETE FROM a WHERE id = 1",
    "TRUNCATE a",
    "DROP TABLE a",
    "ALTER TABLE a RENAME TO b",
    "ALTER TABLE a ADD COLUMN c text",
    "CREATE TABLE b (id int)",
    "CREATE TABLE b AS SELECT * FROM a",
    "CREATE OR REPLACE TABLE a AS SELECT 7 AS id",
    "CREATE VIEW v AS SELECT * FROM a",
    "CREATE MATERIALIZED VIEW v AS SELECT count(*) FROM a",
]


def state(connection):
    return {
        name: rows(connection, f"SELECT * FROM {name} ORDER BY 1") for name in tables(connection)
    }


@pytest.mark.parametrize("change", CHANGES)
def test_only_the_commit_shows_a_change_to_others(server, pg, other, change):
    before = state(other)
    pg.execute("BEGIN")
    pg.execute(change)
    seen = state(pg)
    assert seen != before == state(other)
    pg.execute("ROLLBACK")
    assert state(pg) == state(other) == before

    with session(server, autocommit=False) as lost:
        lost.execute(change)
        lost.close()
    assert state(other) == before

    pg.execute("BEGIN READ ONLY")
    with fails_with("25006"):
        pg.execute(change)
    pg.execute("ROLLBACK")

    pg.execute("BEGIN")
    pg.execute(change)
    pg.execute("COMMIT")
    assert state(other) == state(pg) == seen


def test_an_error_fails_the_transaction_until_a_rollback(pg):
    pg.execute("BEGIN")
    pg.execute("UPDATE a SET n = 0 WHERE id = 1")
    pg.execute("SAVEPOINT s")
    with fails_with("42P01"):
        pg.execute("UPDATE nothing SET n = 1")
    assert pg.info.transaction_status is TransactionStatus.INERROR
    for refused in ("SELECT 1", "SHOW timezone", "SAVEPOINT t", "INSERT INTO a VALUES (9, 9)"):
        with fails_with("25P02"):
            pg.execute(refused)
    pg.execute("ROLLBACK TO s")
    assert rows(pg) == [(1, 0), (2, 20)]
    with fails_with("3B001"):
        pg.execute("RELEASE missing")
    assert pg.execute("COMMIT").statusmessage == "ROLLBACK"
    assert rows(pg) == BEFORE
    with fails_with("25P01"):
        pg.execute("SAVEPOINT s")


@pytest.mark.parametrize(
    "sql", ["ERASE FROM a WHERE id = 1", "ALTER COLLECTION a SET REPLICAS 2", "DROP ALERT x"]
)
def test_what_cannot_be_undone_is_refused(pg, sql):
    pg.execute("BEGIN")
    with fails_with("25001", "can't be undone"):
        pg.execute(sql)
    pg.execute("ROLLBACK")
    assert rows(pg) == BEFORE


def test_statements_in_one_message_and_a_copy_are_atomic(pg):
    with fails_with("42P01"):
        pg.execute("DELETE FROM a; INSERT INTO nothing VALUES (1)")
    many = "".join(f"{number}\t{number}\n" for number in range(10**6, 10**6 + 600_000))
    with fails_with("22P02"):
        copy(pg, "a", many + "oops\t1\n")
    assert rows(pg) == BEFORE
    assert pg.info.transaction_status is TransactionStatus.IDLE
    pg.execute("BEGIN")
    copy(pg, "a", "3\t30\n")
    assert rows(pg) == [*BEFORE, (3, 30)]
    pg.execute("ROLLBACK")
    assert rows(pg) == BEFORE


@pytest.mark.parametrize(
    ("script", "kept"),
    [
        ("{3}; ROLLBACK", []),
        ("{3}; BEGIN; {4}; ROLLBACK", []),
        ("{3}; SELECT error('x'); COMMIT", []),
        ("BEGIN; {3}; COMMIT; {4}; SELECT error('x')", [3]),
        ("{3}; ERASE FROM a WHERE id = 9; {4}; SELECT error('x')", [3]),
        ("{3}; COMMIT; {4}", [3, 4]),
    ],
)
def test_a_message_with_control_statements(pg, script, kept):
    with suppress(psycopg.Error):
        pg.execute(script.format(*(f"INSERT INTO a VALUES ({n}, 0)" for n in range(5))))
    assert pg.info.transaction_status is TransactionStatus.IDLE
    assert rows(pg) == BEFORE + [(n, 0) for n in kept]


@pytest.mark.parametrize("last", ["COMMIT", "SELECT * FROM t"])
@pytest.mark.parametrize("change", ["rebuild", "key"])
def test_a_table_that_reads_its_records_differently_conflicts(pg, other, db, change, last):
    pg.execute("CREATE TABLE t (id text PRIMARY KEY)")
    pg.execute("BEGIN; INSERT INTO t VALUES ('01'), ('001')")
    if change == "key":
        other.execute("ALTER TABLE t ALTER COLUMN id TYPE int")
    else:
        copy_id = db.rebuild("t", catalog_pb2.REBUILD_STEP_BEGIN).collection_id
        db.rebuild("t", catalog_pb2.REBUILD_STEP_FINISH, collection_id=copy_id)
    with fails_with("40001", "rebuilt"):
        pg.execute(last)
    pg.rollback()
    assert rows(pg, "SELECT * FROM t") == []


def test_asyncpg_copies_narrow_numbers(server, pg):
    pg.execute("CREATE TABLE t (a smallint, b int, c real)")

    async def send():
        options = {"host": "127.0.0.1", "port": server.pg_port, "password": server.token}
        connection = await asyncpg.connect(user="admin", database="alder_pg", **options)
        async with connection.transaction():
            await connection.copy_records_to_table("t", records=[(1, 2, 0.5)])
        await connection.close()

    asyncio.run(send())
    assert rows(pg, "SELECT * FROM t") == [(1, 2, 0.5)]


def test_settings_follow_the_transaction(pg):
    def shown(name):
        return rows(pg, f"SHOW {name}")[0][0]

    pg.execute("BEGIN ISOLATION LEVEL SERIALIZABLE")
    pg.execute("SET TIME ZONE 'Asia/Tokyo'")
    assert (shown("transaction_isolation"), shown("timezone")) == ("serializable", "Asia/Tokyo")
    rows(pg)
    with fails_with("25001"):
        pg.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
    pg.execute("ROLLBACK")
    assert (shown("transaction_isolation"), shown("timezone")) == ("read committed", "UTC")
    pg.execute("SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    pg.execute("SET default_transaction_read_only = true")
    assert shown("transaction_isolation") == "repeatable read"
    with fails_with("25006"):
        pg.execute("DELETE FROM a")
    with fails_with("25006"):
        copy(pg, "a", "3\t30\n")
    pg.execute("BEGIN READ WRITE")
    pg.execute("DELETE FROM a")
    pg.execute("COMMIT")
    assert rows(pg) == []


@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"])
def test_the_cut_of_each_level(pg, other, db, level):
    other.execute("CREATE TABLE b AS SELECT 1 AS id")
    pg.execute(f"BEGIN ISOLATION LEVEL {level}")
    assert rows(pg) == BEFORE
    other.execute("UPDATE a SET n = 0; DELETE FROM b")
    db.execute("FROM b", min_positions=db.append("b", [{"id": 2}]))
    if level == "READ COMMITTED":
        assert (rows(pg), rows(pg, "SELECT id FROM b")) == ([(1, 0), (2, 0)], [(2,)])
    else:
        assert (rows(pg), rows(pg, "SELECT id FROM b")) == (BEFORE, [(1,)])
    assert pg.execute("COMMIT").statusmessage == "COMMIT"


@pytest.mark.parametrize(
    "theirs",
    [
        "CREATE OR REPLACE TABLE b AS SELECT 2 AS id",
        "ALTER TABLE b RENAME TO c; ALTER TABLE a RENAME TO b; ALTER TABLE c RENAME TO a",
        "CREATE OR REPLACE VIEW v AS SELECT 2 AS id",
    ],
)
def test_what_was_replaced_after_the_cut_is_a_conflict(pg, other, theirs):
    other.execute("CREATE TABLE b AS SELECT 1 AS id; CREATE VIEW v AS SELECT id FROM b")
    pg.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
    pg.execute("CREATE VIEW own AS SELECT id FROM v")
    assert (rows(pg), rows(pg, "SELECT * FROM own")) == (BEFORE, [(1,)])
    other.execute(theirs)
    with fails_with("40001", "replaced"):
        rows(pg, "SELECT * FROM v")
    pg.execute("ROLLBACK")


@pytest.mark.parametrize(
    ("level", "own", "conflicts"),
    [
        ("SERIALIZABLE", "INSERT INTO t VALUES (3, 1)", True),
        ("SERIALIZABLE", "UPDATE t SET n = 2; DELETE FROM t WHERE id = 1", False),
        ("SERIALIZABLE", "INSERT INTO a SELECT * FROM t", False),
        ("REPEATABLE READ", "DROP TABLE t", True),
        ("REPEATABLE READ", "ALTER TABLE t RENAME TO u", True),
        ("READ COMMITTED", "TRUNCATE t", True),
    ],
)
def test_a_commit_undoes_no_insert_that_it_has_not_seen(pg, other, level, own, conflicts):
    pg.execute("CREATE TABLE t (id int PRIMARY KEY, n int) WITH (version = 'n')")
    pg.execute("INSERT INTO t VALUES (1, 1)")
    pg.execute(f"BEGIN ISOLATION LEVEL {level}")
    assert rows(pg, "SELECT id FROM t") == [(1,)]
    pg.execute(own)
    other.execute("INSERT INTO t VALUES (3, 1)")
    with fails_with("40001") if conflicts else nullcontext():
        pg.execute("COMMIT")
    assert rows(other, "SELECT n FROM t WHERE id = 3") == [(1,)]


def test_a_position_inside_a_commit_means_just_before_it(pg, db):
    pg.execute("CREATE TABLE t (n int) WITH (partitions = 1)")
    pg.execute("INSERT INTO t VALUES (1)")
    pg.execute("INSERT INTO t VALUES (2); INSERT INTO t VALUES (3)")
    pg.execute("CREATE TABLE u AS SELECT n FROM t")
    for table, counts in (("t", [0, 1, 1, 3]), ("u", [0, 0, 0, 3])):
        sql = f"SELECT count(*) FROM {table} AS OF POSITION 'log/0:%d'"
        assert [rows(pg, sql % offset)[0][0] for offset in range(4)] == counts
    changes = "DIFF (SELECT n FROM t) BETWEEN POSITION 'log/0:%d' AND 'log/0:%d'"
    assert [len(rows(db, changes % ends)) for ends in ((0, 2), (2, 3))] == [1, 2]


@pytest.mark.parametrize("begin", ["SELECT 1", "BEGIN", "BEGIN ISOLATION LEVEL SERIALIZABLE"])
@pytest.mark.parametrize("kind", ["", "TEMP"])
def test_a_new_table_counts_no_row_that_loses_to_a_version(pg, begin, kind):
    pg.execute(begin)
    created = pg.execute(
        f"CREATE {kind} TABLE v WITH (key = 'k', version = 'n') AS SELECT 1 AS k, n FROM a"
    )
    assert (created.rowcount, rows(pg, "FROM v")) == (1, [(1, 20)])
    pg.execute("COMMIT")


def test_now_is_the_beginning_of_the_transaction(pg):
    pg.execute("CREATE TABLE t (at timestamptz)")
    with pg.transaction():
        [(begun,)] = rows(pg, "SELECT now()")
        pg.execute("INSERT INTO t VALUES (now())")
        assert rows(pg, "SELECT at, now() FROM t") == [(begun, begun)]
        assert rows(pg, "SELECT clock_timestamp()") > [(begun,)]
    assert rows(pg, "SELECT now()") > [(begun,)]


@pytest.mark.parametrize(
    "sql",
    [
        "INSERT INTO public.a VALUES (3, 3)",
        'SELECT * FROM "public".A',
        "DROP TABLE public.a",
        "CREATE OR REPLACE TABLE a AS SELECT 1 AS id",
        "CREATE VIEW w AS SELECT * FROM a",
        "SELECT * FROM v",
    ],
)
def test_a_name_of_a_permanent_table_never_means_a_temporary_one(pg, other, sql):
    pg.execute("CREATE VIEW v AS SELECT * FROM a")
    pg.execute("CREATE TEMP TABLE a (id int, n int)")
    with fails_with("0A000", "temporary table"):
        pg.execute(sql)
    assert (rows(pg), state(other)) == ([], {"a": BEFORE, "v": BEFORE})


def test_a_row_that_two_transactions_update_is_never_seen_twice(pg, other):
    pg.execute("CREATE TABLE t AS SELECT 1 AS n")
    pg.execute("BEGIN; UPDATE t SET n = 2")
    assert rows(pg, "SELECT n FROM t") == [(2,)]
    other.execute("UPDATE t SET n = 3")
    with fails_with("40001"):
        rows(pg, "SELECT n FROM t")
    pg.rollback()


WRITES = {"update": "UPDATE t SET n = n + 1 WHERE id = {}", "delete": "DELETE FROM t WHERE id = {}"}


@pytest.mark.parametrize("key", ["PRIMARY KEY", ""])
@pytest.mark.parametrize("first", WRITES)
@pytest.mark.parametrize("second", WRITES)
def test_only_writes_to_the_same_row_conflict(pg, other, key, first, second):
    pg.execute(f"CREATE TABLE t (id int {key}, n int)")
    pg.execute("INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)")
    for own, theirs in ((1, 2), (3, 3)):
        pg.execute("BEGIN")
        pg.execute(WRITES[first].format(own))
        pg.execute("INSERT INTO a VALUES (%s, 0)", [10 + own])
        with other.transaction():
            other.execute(WRITES[second].format(theirs))
        if own != theirs:
            pg.execute("COMMIT")
            continue
        with fails_with("40001"):
            pg.execute("COMMIT")
    assert pg.info.transaction_status is TransactionStatus.IDLE
    expected = [(1, 1)] * (first == "update") + [(2, 1), (3, 1)] * (second == "update")
    assert rows(pg, "SELECT * FROM t ORDER BY id") == expected
    assert rows(pg) == [*BEFORE, (11, 0)]


@pytest.mark.parametrize("level", ["REPEATABLE READ", "SERIALIZABLE"])
@pytest.mark.parametrize(
    "write", ["UPDATE a SET n = 0 WHERE id = {}", "INSERT INTO a VALUES (1{}, 5)"]
)
def test_only_serializable_prevents_write_skew(pg, other, level, write):
    for number, connection in enumerate((pg, other), 1):
        connection.execute(f"BEGIN ISOLATION LEVEL {level}")
        assert rows(connection, "SELECT sum(n) FROM a") == [(30,)]
        connection.execute(write.format(number))
    pg.execute("COMMIT")
    if level == "SERIALIZABLE":
        with fails_with("40001"):
            other.execute("COMMIT")
    else:
        assert other.execute("COMMIT").statusmessage == "COMMIT"


@pytest.mark.parametrize(
    "theirs",
    ["DROP TABLE a", "CREATE OR REPLACE TABLE a AS SELECT 1 AS id", "ERASE FROM a WHERE id = 1"],
)
def test_a_write_to_a_table_that_has_gone_conflicts(pg, other, theirs):
    pg.execute("CREATE TABLE b (id int)")
    pg.execute("BEGIN")
    pg.execute("UPDATE a SET n = 0 WHERE id = 1")
    pg.execute("INSERT INTO b VALUES (1)")
    other.execute(theirs)
    with fails_with("40001"):
        pg.execute("COMMIT")
    assert rows(pg, "SELECT * FROM b") == []


def test_a_swap_commits_with_rows_of_other_tables(pg, other):
    pg.execute("CREATE TABLE versions AS SELECT 1 AS id")
    pg.execute("CREATE VIEW total AS SELECT sum(n) FROM a")
    with pg.transaction():
        pg.execute("CREATE TABLE next AS SELECT id, n * 2 AS n FROM a")
        pg.execute("INSERT INTO next VALUES (3, 1)")
        pg.execute("ALTER TABLE a RENAME TO previous")
        pg.execute("ALTER TABLE next RENAME TO a")
        pg.execute("INSERT INTO previous VALUES (4, 4)")
        pg.execute("UPDATE versions SET id = 2")
        assert (rows(pg, "FROM total"), rows(other, "FROM total")) == ([(61,)], [(30,)])
    assert state(other) == {
        "a": [(1, 20), (2, 40), (3, 1)],
        "previous": [*BEFORE, (4, 4)],
        "total": [(61,)],
        "versions": [(2,)],
    }


def test_two_transactions_cannot_create_one_name(pg, other):
    for connection, value in ((pg, 1), (other, 2)):
        connection.execute("BEGIN")
        connection.execute(f"CREATE TABLE b AS SELECT {value} AS id")
    other.execute("INSERT INTO a VALUES (3, 3)")
    pg.execute("COMMIT")
    with fails_with("40001", "exists"):
        other.execute("COMMIT")
    assert state(other) == {"a": BEFORE, "b": [(1,)]}


def test_temporary_tables_belong_to_their_session(server, pg, other, db):
    with session(server) as own:
        own.execute("CREATE TEMPORARY TABLE a AS SELECT id, -n AS n FROM a")
        own.execute("CREATE TEMP TABLE b (id int)")
        own.execute("INSERT INTO b VALUES (1), (2)")
        own.execute("ALTER TABLE b ADD COLUMN c text")
        own.execute("UPDATE a SET n = 0 WHERE id = 1")
        with suppress(ZeroDivisionError), own.transaction():
            own.execute("DELETE FROM b")
            own.execute("DROP TABLE a")
            assert rows(own) == BEFORE
            raise ZeroDivisionError
        with own.transaction():
            own.execute("CREATE TEMP TABLE c ON COMMIT DROP AS SELECT 1")
            own.execute("ALTER TABLE b RENAME TO d")
        assert state(own) == {"a": [(1, 0), (2, -20)], "d": [(1, None), (2, None)]}
        assert state(other) == {"a": BEFORE}
        assert [collection.name for collection in db.collections()] == ["a"]
        own.execute("DROP TABLE a")
        assert rows(own) == BEFORE
        assert len(private_tables(server)) == 1
    with pytest.raises(alder.NotSupportedError, match="needs a session"):
        db.execute("CREATE TEMP TABLE b (id int)")


def test_a_transaction_has_no_more_privileges_than_its_user(server, pg, db):
    db.access.grant("writer", ["append", "query"], on="a")
    db.access.grant("writer", ["define"], on="own_*")
    token = db.access.create_token("ann", roles=["writer"]).secret
    with session(server, user="ann", password=token) as ann:
        for refused in ("DELETE FROM a", "DROP TABLE a", "CREATE TEMP TABLE b (id int)"):
            with fails_with("42501"), ann.transaction():
                ann.execute(refused)
        with ann.transaction():
            ann.execute("INSERT INTO a VALUES (3, 3)")
            ann.execute("CREATE TABLE own_b (id int)")
        ann.execute("BEGIN")
        ann.execute("INSERT INTO a VALUES (4, 4)")
        db.access.drop_role("writer")
        with fails_with("42501"):
            ann.execute("COMMIT")
    assert state(pg) == {"a": [*BEFORE, (3, 3)], "own_b": []}


def test_limits_of_size_and_idle_time(tmp_path):
    settings = StandaloneSettings()
    limits = replace(settings.aggregator, transaction_bytes_max=2 << 20, transaction_idle_s=1.0)
    with (
        listening(tmp_path, settings=replace(settings, aggregator=limits)) as small,
        session(small) as pg,
        session(small) as reader,
    ):
        reader.execute("BEGIN")
        pg.execute("CREATE TABLE a (id int, n int)")
        with fails_with("54000", "at most 2 MiB"):
            copy(pg, "a", "1\t1\n" * 300_000)
        pg.execute("BEGIN")
        pg.execute("CREATE TABLE b AS SELECT 1 AS id")
        pg.execute("DECLARE slow CURSOR FOR SELECT * FROM range(100)")
        for _ in range(15):
            time.sleep(0.1)
            pg.execute("FETCH 1 FROM slow")
        assert rows(pg, "SELECT * FROM b") == [(1,)]
        eventually(lambda: not private_tables(small), "the rollback")
        with fails_with("25P03", "idle"):
            pg.execute("COMMIT")
        assert state(reader) == {"a": []}


def random_statement(generator):
    table, key, value = generator.choice("kpn"), generator.randrange(12), generator.randrange(100)
    return generator.choice(
        [
            f"INSERT INTO {generator.choice('pn')} VALUES ({key}, {value}), ({key + 1}, 0)",
            f"INSERT INTO k SELECT {key}, {value} WHERE {key} NOT IN (SELECT id FROM k)",
            f"INSERT INTO p SELECT id, n FROM {table} WHERE id = {key} AND n % 2 = 0",
            f"UPDATE {table} SET n = n + {value} WHERE id % 3 = {key % 3}",
            f"UPDATE {table} SET n = (SELECT count(*) FROM p) WHERE id = {key}",
            f"DELETE FROM {table} WHERE id = {key}",
            generator.choice(
                [f"TRUNCATE {table}", "DROP TABLE n", "CREATE TABLE n (id int, n int)"]
            ),
            generator.choice(["SAVEPOINT x", "SAVEPOINT y", "ROLLBACK TO x", "RELEASE y"]),
            generator.choice(["BEGIN", "BEGIN", "BEGIN ISOLATION LEVEL SERIALIZABLE", "COMMIT"]),
            generator.choice(["COMMIT", "ROLLBACK", "ROLLBACK TO y", "SELECT 1"]),
        ]
    )


def outcome(connection, sql):
    try:
        cursor = connection.execute(sql)
    except psycopg.Error as error:
        return error.sqlstate
    return cursor.fetchall() if cursor.description else cursor.statusmessage


@pytest.mark.parametrize("seed", range(volume.size(2, 20)))
def test_random_transactions_equal_those_of_postgres(server, seed):
    generator = random.Random(seed)
    script = [
        "CREATE TABLE k (id int PRIMARY KEY, n int)",
        "CREATE TABLE p (id int, n int)",
        "CREATE TABLE n (id int, n int)",
        *(random_statement(generator) for _ in range(120)),
    ]
    with real_postgres() as connect, connect() as real, session(server) as ours:
        for number, sql in enumerate(script):
            assert outcome(ours, sql) == outcome(real, sql), (number, sql)
            read = f"SELECT id, n FROM {generator.choice('kp')} ORDER BY id, n"
            assert outcome(ours, read) == outcome(real, read), (number, sql, read)
        ours.execute("ROLLBACK")


def test_python_blocks(pg, db):
    with db.transaction() as transaction:
        db.execute("UPDATE a SET n = n - 5 WHERE id = 1")
        db.append("a", [{"id": 3, "n": 5}])
        unread = db.execute("SELECT * FROM range(300000)")
        with pytest.raises(alder.ProgrammingError), db.transaction():
            db.execute("DELETE FROM a")
            db.execute("FROM nothing")
        db.cursor().executemany("INSERT INTO a VALUES (?, ?)", [(4, 0), (5, 0)])
        assert len(unread.fetchall()) == 300_000
        assert rows(db, "SELECT count(*), sum(n) FROM a") == [(5, 30)]
        elsewhere = []
        thread = threading.Thread(target=lambda: elsewhere.extend(rows(db)))
        thread.start()
        thread.join()
        assert elsewhere == rows(pg) == BEFORE
        for refused in (db.commit, lambda: db.drop_collection("a"), lambda: db.writer("a")):
            with pytest.raises(alder.NotSupportedError):
                refused()
    assert db.execute("SELECT count(*) FROM a", as_of=transaction.positions).fetchall() == [(5,)]
    committed = rows(pg)

    with pytest.raises(ZeroDivisionError), db.transaction():
        db.execute("DROP TABLE a")
        raise ZeroDivisionError
    with pytest.raises(alder.Error, match="aborted"), db.transaction():
        db.execute("DELETE FROM a")
        with suppress(alder.Error):
            db.execute("FROM nothing")
    with pytest.raises(alder.Error, match="read-only"), db.transaction(read_only=True):
        db.append("a", [{"id": 9}])
    assert rows(pg) == committed

    with pytest.raises(alder.OperationalError) as caught, db.transaction("repeatable read"):
        db.execute("UPDATE a SET n = 1 WHERE id = 1")
        pg.execute("UPDATE a SET n = 2 WHERE id = 1")
    assert caught.value.reason is Reason.CONFLICT


def test_asyncio_blocks(server, pg):
    async def change(fails):
        async with alder.connect_async(server.target, token=server.token) as connection:
            async with connection.transaction():
                await connection.execute("DELETE FROM a WHERE id = 1")
                await connection.append("a", [{"id": 3, "n": 3}])
                assert await (await connection.execute("SELECT sum(n) FROM a")).fetchall() == [
                    (23,)
                ]
                if fails:
                    raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        asyncio.run(change(fails=True))
    assert rows(pg) == BEFORE
    asyncio.run(change(fails=False))
    assert rows(pg) == [(2, 20), (3, 3)]


def test_copy_reports_rows_that_go_to_quarantine(pg):
    said = warnings_of(pg)
    copy(pg, "a (_doc)", '{"id": 3}\n{"n": 1}\n')
    assert len(said) == 1
    assert said[0].startswith("1 of 2 rows go to quarantine: row 2")


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_pandas_and_the_orm_with_their_defaults(server, other, driver):
    class Base(orm.DeclarativeBase):
        pass

    class Item(Base):
        __tablename__ = "items"
        name: orm.Mapped[str] = orm.mapped_column(primary_key=True)
        stock: orm.Mapped[int]

    url = f"postgresql+{driver}://admin:{server.token}@127.0.0.1:{server.pg_port}/alder_pg"
    engine = sa.create_engine(url)
    try:
        for count in (3, 2000):
            frame = pandas.DataFrame({"x": range(count), "y": "text"})
            frame.to_sql("frame", engine, if_exists="replace")
            assert rows(other, "SELECT count(*) FROM frame") == [(count,)]
        with pytest.raises(Exception, match="adapt"), engine.begin() as connection:
            pandas.DataFrame({"x": [object()]}).to_sql("frame", connection, if_exists="replace")
        assert rows(other, "SELECT count(*) FROM frame") == [(2000,)]

        Base.metadata.create_all(engine)
        with orm.Session(engine) as work:
            work.add_all([Item(name="tea", stock=5), Item(name="rye", stock=1)])
            work.commit()
            work.get(Item, "tea").stock -= 1
            with suppress(ZeroDivisionError), work.begin_nested():
                work.delete(work.get(Item, "rye"))
                assert work.scalar(sa.select(sa.func.sum(Item.stock))) == 4
                raise ZeroDivisionError
            work.commit()
            work.add(Item(name="never", stock=0))
            work.flush()
        assert rows(other, "SELECT * FROM items ORDER BY 1") == [("rye", 1), ("tea", 4)]
    finally:
        engine.dispose()
