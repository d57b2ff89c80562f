"""Collections that follow the tables of a real PostgreSQL server."""

import asyncio
import json
import math
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from datetime import date, datetime, time
from decimal import Decimal
from types import SimpleNamespace
from unittest.mock import AsyncMock

import psycopg
import pyarrow as pa
import pytest
from deployment import standalone
from followed_table import LARGE, Pair
from source_database import source_database
from waiting import eventually

import alder
from alder.catalog.model import Collection
from alder.catalog.sources import Source
from tailer.decode.model import DecodeLimits
from tailer.sources.connector import Target
from tailer.sources.model import ReadLimits
from tailer.sources.postgres import connector


@pytest.fixture(scope="module")
def pg():
    with source_database() as database:
        yield database


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    deployment = standalone(tmp_path_factory.mktemp("alder"), {})
    deployment.start()
    yield deployment
    deployment.stop()


@pytest.fixture
def t(pg, server):
    with server.connect() as db:
        yield (pair := Pair(pg, db))
        if db.collections():
            db.drop_collection(pair.name)
    assert not pg.sql("SELECT 1 FROM pg_replication_slots")
    assert not pg.sql("SELECT 1 FROM pg_publication WHERE pubname LIKE 'alder%'")


@pytest.fixture
def small(t):
    t.write("CREATE TABLE @ (id int PRIMARY KEY, v text); INSERT INTO @ VALUES (1, 'a'), (2, '')")
    t.follow()
    t.check()
    return t


@pytest.mark.smoke
def test_each_change_is_appended_once(small, server):
    for statement in (
        "INSERT INTO @ VALUES (3, NULL), (4, 'd')",
        "UPDATE @ SET v = NULL WHERE id = 1",
        "UPDATE @ SET id = 7 WHERE id = 4",
        "DELETE FROM @ WHERE id = 2",
        "BEGIN; DELETE FROM @; ROLLBACK",
        "ALTER TABLE @ ADD n int; UPDATE @ SET n = 5 WHERE id = 7",
        "VACUUM FULL @",
        "TRUNCATE @; INSERT INTO @ VALUES (1, 'again', 1)",
    ):
        small.write(statement)
        small.check()
    assert small.records() == 11
    assert server.alder("rebuild", small.name).returncode == 0
    small.write("INSERT INTO @ VALUES (2, 'b', 2)")
    query = f"SET min_lsn = '{small.pg.lsn()}'; SELECT count(*) FROM {small.name}"
    assert small.db.execute(query).fetchall() == [(2,)]
    assert small.records() == 12


VALUES = [
    ("int8", "-9223372036854775808", -(2**63)),
    ("bool", "f", False),
    ("float8", "3", 3.0),
    ("float8", "0.30000000000000004", 0.1 + 0.2),
    ("float4", "-Infinity", -math.inf),
    ("numeric(8,2)", "12.5", Decimal("12.50")),
    ("numeric(38,10)", f"{'1234567' * 4}.0123456789", Decimal(f"{'1234567' * 4}.0123456789")),
    ("numeric", "0.33333333333333333333", Decimal("0.33333333333333333333")),
    ("price", "0.1", Decimal("0.10")),
    ("text", 'a"b\\c\r\n\t,\x01é😀', 'a"b\\c\r\n\t,\x01é😀'),
    ("text", "", ""),
    ("date", "2024-02-29", date(2024, 2, 29)),
    ("date", "infinity", date.max),
    ("time", "10:11:12.5", time(10, 11, 12, 500_000)),
    ("timestamp", "2024-05-20 10:11:08.000001", datetime(2024, 5, 20, 10, 11, 8, 1)),
    ("timestamptz", "2024-05-20 10:11:08.123456+02", datetime(2024, 5, 20, 8, 11, 8, 123_456)),
    ("timestamptz", "-infinity", datetime.min),
    ("interval", "1 year 2 mons -3 days 04:00:00.5", pa.MonthDayNano([14, -3, 14400_500_000_000])),
    ("money", "-1234.5", Decimal("-1234.50")),
    ("char(5)", "ab", "ab"),
    (
        "numeric[]",
        "{0.1,NULL,12345678901234567890.5}",
        [Decimal("0.1"), None, Decimal("12345678901234567890.5")],
    ),
    ("date[]", "{2024-02-29}", [date(2024, 2, 29)]),
    ("bytea", "\\x00ff", b"\x00\xff"),
    ("bytea", "", b""),
    ("int[]", "[0:1]={1,2}", [1, 2]),
    ("text[]", '{"NULL","a,{b}","\\"",""}', ["NULL", "a,{b}", '"', ""]),
]


def test_values_are_the_same_from_a_snapshot_an_insert_and_a_partial_update(t):
    columns = ", ".join(f"c{n} {kind}" for n, (kind, _, _) in enumerate(VALUES))
    t.write(
        f"CREATE DOMAIN price AS numeric(6,2); CREATE TABLE @ (id int PRIMARY KEY, {columns}, "
        'large text, j jsonb, grid int[], old timestamptz, "a.""b%" date, late time)'
    )
    row = ", ".join(f"'{text}'" for _, text, _ in VALUES)
    row += f""", {LARGE}, '{{"a": {{"b": 5}}}}', '{{{{1,NULL}}}}', '0044-03-15 BC', '2020-01-01'"""
    t.write(f"INSERT INTO @ VALUES (1, {row}, '24:00')")
    t.follow()
    t.check("id")
    t.write(f"INSERT INTO @ VALUES (2, {row}), (3, {row}); UPDATE @ SET c1 = c1 WHERE id = 3")
    t.check("id, large, late::text")
    names = ", ".join(f"c{n}" for n in range(len(VALUES)))
    expected = [(type(value), value) for _, _, value in VALUES]
    rows = t.read(f"SELECT {names} FROM @")
    assert [[(type(value), value) for value in found] for found in rows] == [expected] * 3
    assert t.read('SELECT DISTINCT j.a.b, year(old), "a\\.""b%" FROM @') == [
        (5, -43, date(2020, 1, 1))
    ]
    assert json.loads(t.read("SELECT _doc FROM @")[0][0])["grid"] == [[1, None]]


@pytest.mark.parametrize("identity", ["DEFAULT", "FULL"])
def test_large_values_survive_updates_and_key_changes(t, server, identity):
    t.write(
        "CREATE TABLE @ (id int, part text, n int, large text, PRIMARY KEY (part, id) INCLUDE (n));"
        f"ALTER TABLE @ REPLICA IDENTITY {identity};"
        f"INSERT INTO @ SELECT g, 'it''s 5%\\', 0, g || {LARGE} FROM generate_series(1, 200) g"
    )
    t.follow()
    t.check()
    t.write("UPDATE @ SET n = 1; UPDATE @ SET id = id + 1000")
    t.check()
    with t.paused():
        t.write("UPDATE @ SET id = id + 1000 WHERE id < 1004")
        t.write("UPDATE @ SET id = 3001 WHERE id = 2001")
        t.write("UPDATE @ SET large = reverse(large) WHERE id = 2002")
        t.write("DELETE FROM @ WHERE id = 2003")
    t.check()
    assert t.records() == 810
    if identity == "DEFAULT":
        assert server.alder("verify", t.name).returncode == 0


def test_min_lsn_is_served_while_rows_with_large_values_keep_changing_their_keys(t):
    t.write(
        "CREATE TABLE @ (id int PRIMARY KEY, n int, large text, digest text);"
        f"INSERT INTO @ SELECT g, 0, g || {LARGE} FROM generate_series(1, 2) g;"
        "UPDATE @ SET digest = md5(large)"
    )
    t.follow()
    t.check()
    # The first row is always ahead of the stream, and the second takes the key that it has left.
    statements = (
        "UPDATE @ SET id = id + 1 WHERE id = (SELECT max(id) FROM @)",
        "UPDATE @ SET id = id + 1 WHERE id = (SELECT min(id) FROM @)",
        "UPDATE @ SET n = n + 1",
        "UPDATE @ SET large = reverse(large), digest = md5(reverse(large)) WHERE n % 9 = 0",
    )
    started, stop = threading.Event(), threading.Event()

    def write():
        with t.pg.connect() as writer:
            while not stop.wait(0.005):
                for statement in statements * 2:
                    writer.execute(statement.replace("@", t.name))
                started.set()

    with ThreadPoolExecutor() as threads:
        try:
            with t.paused():
                writing = threads.submit(write)
                started.wait(30)
            for _ in range(10):
                assert t.read("SELECT md5(large) = digest FROM @", timeout_s=30) == [(True,)] * 2
        finally:
            stop.set()
        writing.result()
    t.check()
    held = "SELECT 1 FROM pg_stat_activity WHERE state = 'idle in transaction'"
    eventually(lambda: not t.write(held), "the end of the snapshot")


def test_an_added_column_may_arrive_before_its_commit_is_visible(small):
    change = "SET synchronous_commit = on; ALTER TABLE @ ADD n int; UPDATE @ SET n = 5 WHERE id = 1"
    waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
    with ThreadPoolExecutor() as threads:
        commit = threads.submit(small.write, change)
        eventually(lambda: small.write(f"SELECT 1 {waiting}"), "the commit")
        small.write(f"SELECT pg_sleep(0.7); SELECT pg_cancel_backend(pid) {waiting}")
        commit.result()
    small.check()
    assert small.records() == 3


def test_a_transaction_of_many_batches_appears_at_once(small):
    small.write("INSERT INTO @ SELECT g, repeat('x', 200) FROM generate_series(3, 60000) g")
    counts = set()
    while 60_000 not in counts:
        counts.update(*small.read("SELECT count(*) FROM @", "0/1"))
    assert counts <= {2, 60_000}


def test_changes_without_events_cause_a_new_snapshot(small):
    for statement, columns in (
        ("ADD n int DEFAULT 7, ADD j jsonb DEFAULT '{\"a\": 1}'", "id, n, j->>'a'"),
        ("ADD r int DEFAULT random() * 1000", "id, r"),
        ("ALTER n TYPE int USING n * id", "id, n"),
        ("RENAME v TO w", "id, w"),
        ("DROP n, ADD n int", "id, n"),
        ("ALTER id TYPE int8 USING id + 1", "id"),
        ("DROP CONSTRAINT @_pkey, ADD PRIMARY KEY (id)", "id"),
    ):
        before = small.copy()
        small.write(f"ALTER TABLE @ {statement}")
        # The stream passes the statement's LSN before the table is checked again.
        small.write("SELECT pg_sleep(0.1)")
        small.check(columns)
        assert small.copy() > before, statement


@pytest.mark.parametrize(
    "loss",
    ["pg_drop_replication_slot(slot_name)", "pg_replication_slot_advance(slot_name, 'FF/0')"],
)
def test_lost_changes_cause_a_new_snapshot(small, loss):
    with small.paused():
        small.write("DELETE FROM @ WHERE id = 1")
        small.write(f"SELECT {loss} FROM pg_replication_slots")
    small.check()


@pytest.mark.parametrize(
    "statement",
    [
        "ALTER PUBLICATION {0} SET (publish = 'insert'); COMMIT;"
        "DELETE FROM @ WHERE id = 1; COMMIT;"
        "ALTER PUBLICATION {0} SET (publish = 'insert, update, delete, truncate')",
        "CREATE TABLE @_new (LIKE @ INCLUDING ALL); INSERT INTO @_new VALUES (5, 'e');"
        "ALTER TABLE @ RENAME TO @_old; ALTER TABLE @_new RENAME TO @",
    ],
    ids=["publication", "table"],
)
def test_a_replacement_while_paused_causes_a_new_snapshot(small, statement):
    [(slot,)] = small.write("SELECT slot_name FROM pg_replication_slots")
    with small.paused():
        small.write(statement.format(slot))
    small.check()


def test_a_failover_causes_a_new_snapshot(small, pg):
    pg.stop()
    (pg.folder / "data/standby.signal").touch()
    pg.start(promote=True)
    small.check()
    assert (small.copy(), small.records()) == (2, 4)


def test_row_policies_cannot_leave_rows_out_of_a_snapshot(t, pg):
    t.write(
        f"CREATE USER limited REPLICATION PASSWORD '{pg.password}';"
        "CREATE TABLE @ (id int PRIMARY KEY); INSERT INTO @ VALUES (1);"
        "GRANT SELECT ON @ TO limited; ALTER TABLE @ ENABLE ROW LEVEL SECURITY;"
        "CREATE PUBLICATION own FOR TABLE @"
    )
    t.follow("&publication=own", user="limited")
    try:
        assert "row-level security" in t.error()
    finally:
        t.write("DROP PUBLICATION own")


def test_the_slot_advances_while_the_table_is_idle_but_not_while_paused(small, server):
    small.write("CREATE TABLE @_other AS SELECT generate_series(1, 100) AS n")
    passed = "SELECT 1 FROM pg_replication_slots WHERE confirmed_flush_lsn >= '{}'".format
    lsn = small.pg.lsn()
    eventually(lambda: small.write(passed(lsn)), "progress")
    fresh = f"SET policy = 'STALENESS <= 1 minute'; SELECT 1 FROM {small.name}"
    eventually(lambda: small.db.execute(fresh).fetchall(), "a known lag", alder.Error)
    with small.paused():
        small.write("INSERT INTO @_other SELECT generate_series(1, 50000)")
        eventually(lambda: (small.report().backlog_bytes or 0) > 2e6, "a backlog")
        assert " MB " in server.alder("status").stdout
        assert not small.write(passed(small.pg.lsn()))
        with pytest.raises(alder.Error, match="behind postgres1"):
            small.db.execute(fresh).fetchall()
        with pytest.raises(alder.Error, match=r"did not reach the LSN .* it is paused"):
            small.read("SELECT 1 FROM @", timeout_s=2)


def test_a_source_stays_until_its_slot_is_dropped(small, pg):
    pg.stop()
    try:
        with pytest.raises(alder.Error, match=r"slot alder_\w+ can't be dropped.*--keep-slot"):
            small.db.drop_collection(small.name)
    finally:
        pg.start()
    small.write("INSERT INTO @ VALUES (3, 'c')")
    small.check()
    small.db.change_sources(small.name, remove_sources=["postgres1"])
    assert not small.write("SELECT 1 FROM pg_replication_slots")
    small.write("DELETE FROM @ WHERE id = 1")
    assert small.read("SELECT count(*) FROM @") == [(3,)]
    small.db.change_sources(small.name, add_urls=[pg.url(small.name)])
    small.check()
    small.db.change_sources(small.name, remove_sources=["postgres2"], keep_slots=True)
    [(slot,)] = small.write("SELECT slot_name FROM pg_replication_slots")
    drop = f"SELECT pg_drop_replication_slot('{slot}'); DROP PUBLICATION {slot}"
    eventually(lambda: small.write(drop), "an unused slot", psycopg.errors.ObjectInUse)


@pytest.mark.parametrize(
    ("definition", "advice"),
    [
        ("TABLE @_other (id int)", "has no table"),
        ("TABLE @ (id int)", "changes=inserts"),
        ("TABLE @ (id int PRIMARY KEY DEFERRABLE)", "not deferrable"),
        ("UNLOGGED TABLE @ (id int PRIMARY KEY)", "not an ordinary, logged table"),
        ("VIEW @ AS SELECT 1", "not an ordinary, logged table"),
    ],
)
def test_a_table_that_cannot_be_followed_is_left_alone(t, definition, advice):
    t.write(f"CREATE {definition}")
    t.follow()
    assert advice in t.error()
    assert not t.write("SELECT 1 FROM pg_publication")


def test_a_reader_uses_the_publication_of_the_owner(t, pg):
    t.write(
        f"CREATE USER reader REPLICATION PASSWORD '{pg.password}';"
        "CREATE TABLE @ (id int PRIMARY KEY); CREATE TABLE @_other (id int PRIMARY KEY);"
        "INSERT INTO @ VALUES (1); GRANT SELECT ON @ TO reader"
    )
    t.follow(user="reader")
    assert "let its owner run CREATE PUBLICATION" in t.error()
    t.db.drop_collection(t.name)
    t.write("CREATE PUBLICATION \"It's\" FOR TABLE @, @_other WITH (publish = 'insert')")
    t.follow("&publication=It's", user="reader")
    eventually(lambda: "publish all changes" in t.error(), "a refusal")
    t.write("ALTER PUBLICATION \"It's\" SET (publish = 'insert, update, delete, truncate')")
    t.check()
    t.write("INSERT INTO @ VALUES (2); INSERT INTO @_other VALUES (3); TRUNCATE @_other")
    t.check()
    t.write('DROP PUBLICATION "It\'s"')


def test_a_row_beyond_the_limit_goes_to_quarantine(small):
    small.write("INSERT INTO @ VALUES (3, repeat('x', 17000000)), (4, 'd')")
    assert small.read("SELECT id FROM @ ORDER BY id") == [(1,), (2,), (4,)]
    assert sum(one.quarantined for one in small.db.status().replicas(small.name).values()) == 1


def test_what_is_refused_at_once(t, pg, server):
    for url in (
        "postgres://app:hunter2@127.0.0.1:1/db?table=t",
        "postgres://127.0.0.1:1/db?table=t&password=hunter2",
        "postgres://app:hunter2/x@127.0.0.1:1/db?table=t",
        "postgress://app:hunter2@127.0.0.1:1/db?table=t",
    ):
        with pytest.raises(alder.ProgrammingError) as caught:
            t.db.create_collection(t.name, source_urls=[url])
        assert "hunter2" not in str(caught.value)
    assert all("hunter2" not in one.log_path.read_text() for one in server.processes.values())
    with pytest.raises(alder.ProgrammingError, match="leave out --key"):
        t.db.create_collection(t.name, key_path="id", source_urls=[pg.url("a")])
    with pytest.raises(alder.ProgrammingError, match="a collection of its own"):
        t.db.create_collection(t.name, source_urls=[pg.url("a"), pg.url("b")])
    t.db.create_collection(t.name)
    with pytest.raises(alder.ProgrammingError, match="a collection of its own"):
        t.db.change_sources(t.name, add_urls=[pg.url("a")])
    with pytest.raises(alder.ProgrammingError, match="is not an LSN"):
        t.read("SELECT 1", "12")


def is_accepted(t, statement):
    eventually(lambda: t.write(statement) == [], "the write", psycopg.Error)


@pytest.mark.parametrize("is_paused", [False, True])
def test_dropping_the_key_does_not_stop_updates(small, is_paused):
    with small.paused() if is_paused else nullcontext():
        small.write("ALTER TABLE @ DROP CONSTRAINT @_pkey")
        is_accepted(small, "UPDATE @ SET v = 'new'")
        eventually(lambda: not small.write("SELECT 1 FROM pg_replication_slots"), "no slot")
    assert "has no key" in small.error()
    small.write("ALTER TABLE @ ADD PRIMARY KEY (id)")
    small.check()


@pytest.mark.long
@pytest.mark.parametrize("kind", ["STORED", "VIRTUAL"])
def test_generated_columns_in_the_replica_identity_do_not_stop_updates(server, kind):
    with source_database("18") as pg, server.connect() as db:
        t = Pair(pg, db)
        t.write(
            f"CREATE TABLE @ (id int PRIMARY KEY, n int, g int GENERATED ALWAYS AS (n) {kind});"
            "ALTER TABLE @ REPLICA IDENTITY FULL; INSERT INTO @ VALUES (1, 1)"
        )
        t.follow()
        assert "REPLICA IDENTITY DEFAULT" in t.error()
        t.write("UPDATE @ SET n = 2; ALTER TABLE @ REPLICA IDENTITY DEFAULT")
        t.check("id, n")
        t.write("ALTER TABLE @ REPLICA IDENTITY FULL")
        is_accepted(t, "UPDATE @ SET n = 3")
        db.drop_collection(t.name)


@contextmanager
def standby_names(t, names):
    def change(value):
        t.write(f"ALTER SYSTEM SET synchronous_standby_names = '{value}'")
        t.write("SELECT pg_reload_conf()")

    change(names)
    try:
        yield
    finally:
        change("absent")


def run_connector(t, on_append, is_done):
    """Runs a connector in this process, with a log and a catalog that store nothing."""
    collection = Collection(t.name, 1)

    async def append(records, state):
        on_append(len(records or ()))
        return 0

    async def declare(table):
        return replace(collection, table=table)

    async def run():
        log = SimpleNamespace(state=b"", append=append, load=AsyncMock())
        target = Target(collection, Source("postgres1", t.pg.url(t.name)), log, declare, None, None)
        limits = ReadLimits(1 << 20, 1000, 1 << 20, 10)
        own = connector.SlotConnector({target}, "alder_own", limits, DecodeLimits())
        task = asyncio.create_task(own.run())
        try:
            await asyncio.to_thread(eventually, is_done, "the connector's work")
        finally:
            task.cancel()
            await asyncio.wait([task])
            await own.release()

    asyncio.run(run())


@pytest.mark.parametrize("names", ["*", 'FIRST 1 (absent, "Alder")'])
def test_alder_is_never_a_synchronous_standby(small, names):
    ignored = "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'async' AND flush_lsn IS NULL"
    with standby_names(small, names):
        eventually(lambda: small.write(ignored), "an asynchronous connection")
        small.write("INSERT INTO @ VALUES (3, 'c')")
        small.check()
        assert small.write(ignored)
        with small.paused():
            small.write("DELETE FROM @ WHERE id = 1")
        small.check()
        assert small.records() == 4


def test_the_slot_advances_without_confirmations(t, monkeypatch):
    monkeypatch.setattr(connector, "_ADVANCE_S", 0)
    t.write("CREATE TABLE @ (id int PRIMARY KEY); INSERT INTO @ VALUES (1)")
    counts, lsns = [], []

    def has_advanced():
        if sum(counts) and not lsns:
            t.write("INSERT INTO @ VALUES (2)")
            lsns.append(t.pg.lsn())
        query = "SELECT 1 FROM pg_replication_slots WHERE active AND confirmed_flush_lsn >= '{}'"
        return lsns and t.write(query.format(*lsns))

    with standby_names(t, "*"):
        run_connector(t, counts.append, has_advanced)
    assert sum(counts) == 2


def test_a_snapshot_gives_way_to_a_migration(t, monkeypatch):
    monkeypatch.setattr(connector, "_CHECK_S", 0.001)
    t.write("CREATE TABLE @ (id int PRIMARY KEY); INSERT INTO @ SELECT generate_series(1, 300000)")
    counts, migrations = [], []

    def on_append(count):
        if count and not migrations:
            migrations.append(threads.submit(t.write, "ALTER TABLE @ ADD n int"))
            eventually(lambda: t.write("SELECT 1 FROM pg_locks WHERE NOT granted"), "a wait")
        elif migrations and not migrations[0].done():
            counts.append(count)

    with ThreadPoolExecutor() as threads:
        run_connector(t, on_append, lambda: migrations and migrations[0].done())
    assert sum(counts) < 300_000


def test_a_slot_begins_with_the_commit_and_outlasts_a_rename(t):
    t.write("CREATE TABLE @ (id int PRIMARY KEY); INSERT INTO @ VALUES (1)")
    slots = "SELECT slot_name FROM pg_replication_slots"
    with t.db.transaction():
        t.db.execute(f"CREATE TABLE first WITH (source = '{t.pg.url(t.name, 'app')}')")
        assert not t.write(slots)
    assert t.read("SELECT id FROM first") == [(1,)]
    slot = t.write(slots)
    t.db.execute(f"ALTER TABLE first RENAME TO {t.name}")
    t.write("INSERT INTO @ VALUES (2)")
    t.check()
    assert (t.write(slots), t.copy()) == (slot, 0)
    t.db.execute("CREATE TABLE beside (n int)")
    with pytest.raises(alder.NotSupportedError, match="replication slot"), t.db.transaction():  # noqa: PT012
        t.db.execute("INSERT INTO beside VALUES (1)")
        t.db.execute(f"DROP TABLE {t.name}")
    t.db.execute("DROP TABLE beside")
    assert t.write(slots) == slot
    t.db.execute(f"CREATE OR REPLACE TABLE {t.name} AS SELECT 1 AS id")
    assert not t.write(slots)
