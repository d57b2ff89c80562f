"""Queries, parameters, cursors, settings and COPY, by psycopg, asyncpg and psql."""

import asyncio
import datetime as dt
import itertools
import shutil
import subprocess
import uuid
from contextlib import suppress
from decimal import Decimal

import asyncpg
import psycopg
import pyarrow as pa
import pytest
from listening_server import listening
from postgres_client import connected, fails_with, warnings_of
from psycopg.pq import TransactionStatus

from aggregator import service
from alder.v1 import query_pb2
from alder_server.gateways.postgres.session import execution

ROWS = 30_000
NAMES = (f"t{number}" for number in itertools.count())
STORABLE = [
    True, -(2**63), 0.1, "ä\t'\"\\N,|\n\r;", "", b"\0\xff\\", Decimal("-0.000012300"),
    dt.date(1969, 12, 31), dt.time(1, 2, 3, 400), dt.datetime(2031, 1, 2, 3, 4, 5, 60),
    [1, None, 3], ["a b", "NULL", '"\\', ""],
]  # fmt: skip
VALUES = [*STORABLE, None, float("inf"), 10**30, uuid.UUID(int=7), dt.timedelta(-3, 5, 7)]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("postgres"), http=False) as server:
        filled(server, pa.table({"n": range(ROWS), "s": list(map(text, range(ROWS)))}), "numbers")
        yield server


@pytest.fixture
def pg(server):
    with connected(server.pg_port) as connection:
        yield connection


def text(n):
    return f"{n:0100}" if n % 7 else None


def filled(server, documents=(), name=None, **definition):
    name = name or next(NAMES)
    with server.connect() as alder:
        alder.create_collection(name, **definition)
        alder.execute(f"SELECT count(*) FROM {name}", min_positions=alder.append(name, documents))
    return name


def copy_in(pg, sql, *pieces):
    with (cursor := pg.cursor()).copy(sql) as copy:
        for piece in pieces:
            copy.write(piece)
    return cursor.rowcount


def by_asyncpg(server, work):
    async def run():
        place = {"host": "127.0.0.1", "port": server.pg_port, "user": "a"}
        async with asyncpg.create_pool(**place, min_size=1) as pool, pool.acquire() as connection:
            await work(connection)

    asyncio.run(run())


@pytest.mark.parametrize("binary", [False, True])
@pytest.mark.smoke
def test_values_come_back_as_they_were_sent(pg, binary):
    places = ["%b" if binary else "%t"] * len(VALUES)
    places[len(STORABLE) - 1] += "::text[]"
    row = pg.execute(f"SELECT {', '.join(places)}", VALUES, binary=binary).fetchone()
    assert list(row) == VALUES


@pytest.mark.parametrize("binary", [False, True])
def test_types_that_postgresql_lacks(pg, binary):
    sql = """SELECT {'a': [1], 'b': NULL}, [[1], []], MAP {'k': 1}, [{'x': 1}], 5::VARIANT,
        'b'::ENUM('a', 'b'), 255::UTINYINT, 18446744073709551615::UBIGINT, [1, 2]::INT[2],
        '2020-01-01 00:00:00.000001999'::TIMESTAMP_NS, []"""
    assert pg.execute(sql, binary=binary).fetchone() == (
        {"a": [1], "b": None}, [[1], []], {"k": 1}, [{"x": 1}], 5, "b", 255, 2**64 - 1, [1, 2],
        dt.datetime(2020, 1, 1, microsecond=1), [],
    )  # fmt: skip


@pytest.mark.parametrize("binary", [False, True])
def test_a_result_of_many_batches(pg, binary):
    cursor = pg.execute("SELECT n, s FROM numbers ORDER BY n", binary=binary)
    assert cursor.fetchall() == [(n, text(n)) for n in range(ROWS)]
    assert cursor.statusmessage == f"SELECT {ROWS}"


def test_a_time_with_a_zone_is_converted_to_another_zone_and_uses_indexes(pg):
    sent = [dt.datetime.fromisoformat("2020-01-01 10:00+02:00")]
    [moved] = pg.execute("SELECT %s AT TIME ZONE 'Asia/Tokyo'", sent).fetchone()
    assert moved == dt.datetime(2020, 1, 1, 17)
    plan = pg.execute("EXPLAIN SELECT n FROM numbers WHERE _time > %s", sent).fetchall()
    assert 'for indexes: _time > "2020-01-01 08:00:00"' in str(plan)


def test_untyped_parameters_are_coerced_by_their_context(pg):
    sql = "SELECT n FROM numbers WHERE n > %s AND s = ANY(%s) ORDER BY n LIMIT %s"
    assert pg.execute(sql, ["1", [text(1), text(2), text(3)], "1"]).fetchall() == [(2,)]
    sql = "SELECT n + %s FROM numbers WHERE n < %s ORDER BY n DESC LIMIT %s"
    assert pg.execute(sql, ["1", "10", "1"]).fetchall() == [(10,)]
    assert pg.execute("SELECT %s, '$2;'", ["{'; --"]).fetchall() == [("{'; --", "$2;")]


@pytest.mark.parametrize(
    ("sql", "state"),
    [
        ("SELEC 1", "42601"),
        ("SELECT * FROM missing", "42P01"),
        ("SELECT missing FROM numbers", "42703"),
        ("SELECT 2147483647 + 1", "22003"),
        ("SELECT 'x'::INT", "22P02"),
        ("SELECT missing(1)", "42883"),
        ("ATTACH 'other'", "0A000"),
        ("SET missing = 1", "42704"),
        ("SHOW missing", "42704"),
        ("SET consistency = 'some'", "22023"),
        ("SET ROLE other", "0A000"),
        ("FETCH 1 FROM missing", "34000"),
        ("DEALLOCATE missing", "26000"),
        ("COPY numbers TO 'file'", "0A000"),
        ("COPY numbers FROM PROGRAM 'true'", "0A000"),
        ("COPY missing FROM STDIN", "42P01"),
        pytest.param("SELECT 1" + " " * (3 << 20), "54000", id="long"),
    ],
)
def test_an_error_has_its_sqlstate_and_the_session_continues(pg, sql, state):
    with fails_with(state):
        pg.execute(sql)
    with pg.transaction():
        with fails_with(state), pg.transaction():
            pg.execute(sql)
        assert pg.execute("SELECT 1").fetchall() == [(1,)]


def test_a_warning_about_the_statement_is_a_notice(server):
    with connected(server.pg_port) as pg:
        warnings = warnings_of(pg)
        pg.execute("CREATE TABLE noticed (a int)")
        pg.execute("CREATE INDEX ON noticed (a)")
        pg.execute("DROP TABLE noticed")
        [message] = warnings
        assert "has no effect" in message


def test_a_parameter_has_the_same_type_in_every_zone(server):
    async def described():
        pg = await asyncpg.connect(host="127.0.0.1", port=server.pg_port, user="any")
        await pg.execute("SET TimeZone = 'Asia/Tokyo'")
        prepared = await pg.prepare("SELECT now() WHERE now() > $1")
        types = prepared.get_parameters()[0].name, prepared.get_attributes()[0].type.name
        await pg.close()
        return types

    assert asyncio.run(described()) == ("timestamp", "timestamptz")


def test_set_changes_the_time_zone(server):
    sql = "SELECT hour(to_timestamp(%s)), date_trunc('day', to_timestamp(0))::VARCHAR, now()"
    with connected(server.pg_port) as pg:
        assert pg.execute(sql, [0]).fetchone()[0] == 0
        pg.execute("SET TIME ZONE 'asia/tokyo'")
        assert pg.info.parameter_status("TimeZone") == "Asia/Tokyo"
        hour, day, now = pg.execute(sql, [0], prepare=True, binary=True).fetchone()
        assert (hour, day, now.tzname()) == (9, "1970-01-01 00:00:00+09", "JST")
        with fails_with("22023"):
            pg.execute("SET TimeZone = 'Mars'")
        assert pg.execute("SHOW TimeZone").fetchone() == ("Asia/Tokyo",)
        for reset in "RESET TimeZone", "SET TIME ZONE INTERVAL '+00:00' HOUR TO MINUTE":
            pg.execute("SET TimeZone = 'Asia/Tokyo'")
            pg.execute(reset)
            assert pg.info.parameter_status("TimeZone") == "UTC"


@pytest.mark.parametrize("dbname", ["alder", "alder_pg"])
def test_every_way_to_name_a_time_zone_takes_effect(server, monkeypatch, dbname):
    def hour(pg):
        return pg.execute("SELECT extract(hour FROM to_timestamp(0))").fetchone()[0]

    with connected(server.pg_port, dbname=dbname, options="-c TimeZone=Asia/Tokyo") as pg:
        assert hour(pg) == 9
        beside = "SELECT extract(hour FROM to_timestamp(0)), current_setting('timezone')"
        assert pg.execute(beside).fetchone() == (9, "Asia/Tokyo")
        pg.execute("SET TIME ZONE 3")
        assert hour(pg) == 3
        pg.execute("SELECT set_config('TimeZone', %s, false)", ["Asia/Dubai"])
        assert (hour(pg), pg.info.parameter_status("TimeZone")) == (4, "Asia/Dubai")
        with pg.transaction():
            pg.execute("SELECT pg_catalog.set_config('timezone', 'UTC', true)")
            assert hour(pg) == 0
        pg.execute("SELECT set_config('TimeZone', 'UTC', false) WHERE false")
        with fails_with("22023"):
            pg.execute("SELECT set_config('TimeZone', 'Mars', false)")
        assert hour(pg) == 4
    monkeypatch.setenv("PGTZ", "Europe/Berlin")
    with connected(server.pg_port, dbname=dbname) as pg:
        assert hour(pg) == 1


@pytest.mark.parametrize("zone", ["UTC", "Europe/Berlin"])
@pytest.mark.parametrize("digits", [0, 3, 6, 9])
def test_every_statement_stores_the_same_instant_at_every_precision(server, zone, digits):
    local = "12:00:00.7506" if zone == "Europe/Berlin" else "10:00:00.7506"
    texts = [f"2026-07-01 {local}", "2026-07-01T06:00:00.7506-04:00"]
    with connected(server.pg_port, dbname="alder", options=f"-c TimeZone={zone}") as pg:
        pg.execute(
            f"CREATE OR REPLACE TABLE precise (t timestamp({digits}), l timestamp({digits})[]) "
            "WITH (time = 't', time_zone = 'Asia/Tokyo')"
        )
        for text in texts:
            pg.execute(f"INSERT INTO precise VALUES ('{text}', '{{{text}}}')")
            with pg.cursor().copy("COPY precise (t, l) FROM STDIN") as copy:
                copy.write(f"{text}\t{{{text}}}\n")
        pg.execute("UPDATE precise SET t = t, l = l")
        pg.execute("INSERT INTO precise SELECT t, l FROM precise")
        pg.execute("SET TimeZone = 'UTC'")
        stored = pg.execute("SELECT t::VARCHAR, l[1]::VARCHAR, _time::VARCHAR FROM precise")
        seconds = {0: "01", 3: "00.751"}.get(digits, "00.7506")
        assert stored.fetchall() == [(f"2026-07-01 10:00:{seconds}",) * 3] * 8


@pytest.mark.parametrize("dbname", ["alder", "alder_pg"])
def test_copy_reads_times_and_checks_columns_as_insert_does(server, dbname):
    texts = ["2026-03-01 10:00", "2026-03-01", "2026-03-01T10:00:00-05:00", "2026-03-01 10:00:00Z"]
    texts += ["2026-03-29 02:30:00.5", "2026-10-25 02:30"]  # Skipped and repeated by the clocks.
    with connected(server.pg_port, dbname=dbname, options="-c TimeZone=Europe/Berlin") as pg:
        pg.execute("CREATE OR REPLACE TABLE zoned (n int NOT NULL, ts timestamptz, l timestamp[])")
        rows = [(n, text, f'{{"{text}",NULL}}') for n, text in enumerate(texts)] + [(9, None, None)]
        for row in rows:
            pg.execute("INSERT INTO zoned VALUES (%s, %s, %s)", row)
        with pg.cursor().copy("COPY zoned FROM STDIN") as copy:
            for row in rows:
                copy.write_row(row)
        with fails_with("22023"), pg.cursor().copy("COPY zoned (ts) FROM STDIN") as copy:
            copy.write_row(texts[:1])
        stored = pg.execute("SELECT n, ts, l FROM zoned ORDER BY n").fetchall()
        assert (len(stored), stored[::2]) == (2 * len(rows), stored[1::2])
        pg.execute("DROP TABLE zoned")


@pytest.mark.parametrize(
    ("name", "value", "state"),
    [
        ("client_encoding", "LATIN1", "0A000"),
        ("DateStyle", "German", "0A000"),
        ("standard_conforming_strings", "off", "0A000"),
        ("bytea_output", "escape", "0A000"),
        ("extra_float_digits", "-3", "0A000"),
        ("lc_time", "de_DE", "0A000"),
        ("search_path", "tenant_1", "0A000"),
        ("session_authorization", "other", "0A000"),
        ("alder.as_of", "x", "42704"),
        ("missing", "x", "42704"),
    ],
)
def test_a_setting_that_would_be_ignored_is_refused_in_every_form(server, pg, name, value, state):
    for sql in f"SET {name} = '{value}'", f"SELECT set_config('{name}', '{value}', false)":
        with fails_with(state):
            pg.execute(sql)
    with pytest.raises(psycopg.OperationalError, match=name.lower()):
        connected(server.pg_port, options=f"-c {name}={value}").close()


def test_the_length_of_a_column_is_checked_by_every_statement(pg):
    pg.execute("CREATE TABLE short (s varchar(3), l character varying(2)[])")
    pg.execute("ALTER TABLE short ADD t varchar(1)")
    pg.execute("INSERT INTO short VALUES ('é\"\"', ['ab'], NULL), ('abc', NULL, 'x')")
    for sql in (
        "INSERT INTO short (s) VALUES ('abcd')",
        "INSERT INTO short (s) SELECT 1234",
        "INSERT INTO short (l) VALUES (['a', 'abc'])",
        "UPDATE short SET t = 'xy'",
    ):
        with fails_with("22023", "its type allows"):
            pg.execute(sql)
    with fails_with("22023"), pg.cursor().copy("COPY short (s) FROM STDIN") as copy:
        copy.write_row(["abcd"])
    pg.execute("ALTER TABLE short ALTER s TYPE text; INSERT INTO short (s) VALUES ('abcd')")
    assert pg.execute("SELECT count(*) FROM short").fetchone() == (3,)


def test_other_options_that_would_be_ignored_are_refused(server):
    for more in {"options": "-e"}, {"options": "-c role=other"}, {"replication": "database"}:
        with pytest.raises(psycopg.OperationalError, match=r"Alder (does not|has no)"):
            connected(server.pg_port, **more).close()
    with connected(server.pg_port) as pg:
        pg.execute("SET intervalstyle = iso_8601; SET search_path = app, public; SELECT 1")
        for sql, state in {
            "SELECT INTERVAL 1 DAY": "0A000",
            "COPY numbers TO STDOUT (QUOTE '|')": "22023",
            "COPY numbers TO STDOUT (FORMAT binary, NULL 'x')": "22023",
            "COPY numbers TO STDOUT CSV BINARY": "42601",
            "CREATE TABLE no (a int PRIMARY KEY, b int) WITH (key = 'b')": "22023",
            "CREATE TABLE no (a timestamp(2))": "0A000",
            "SELECT '2026-01-01 10:00:00.25'::timestamp(1)": "0A000",
            "CREATE TABLE no (a int) WITH (shards = 1, shards = 2)": "22023",
        }.items():
            with fails_with(state):
                pg.execute(sql)


def test_settings_and_transactions(server):
    with connected(server.pg_port, options="-c consistency=latest") as pg:
        pg.execute(
            "SET application_name TO 'it''s'; SET transaction_isolation = 'serializable'; "
            "SET NAMES 'utf-8'"
        )
        assert pg.info.parameter_status("application_name") == "it's"
        assert pg.execute("SHOW transaction_isolation").fetchone() == ("read committed",)
        with pg.transaction(), pg.transaction():
            pg.execute("SET LOCAL plan_class = gather")
            assert pg.info.transaction_status == TransactionStatus.INTRANS
            assert "gather" in pg.execute("EXPLAIN SELECT count(*) FROM numbers").fetchone()[0]
        assert pg.execute("SHOW plan_class").fetchone() == ("auto",)
        pg.execute("SET consistency = cut; SET statement_timeout = '20ms'")
        with fails_with("57014"):
            pg.execute("SELECT sum(a.n * b.n % (c.n + 1)) FROM numbers a, numbers b, numbers c")
        pg.execute("DISCARD ALL")
        assert ("consistency", "latest", "") in pg.execute("SHOW ALL").fetchall()
        assert "numbers" in [row[0] for row in pg.execute("SHOW TABLES")]


def test_cursors_run_concurrently_and_end_with_their_transaction(pg):
    with pg.cursor("up") as up, pg.cursor("Down", binary=True, withhold=True) as down:
        with pg.transaction():
            up.execute("SELECT n, s FROM numbers WHERE n >= %s ORDER BY n", [1])
            down.execute("SELECT n, s FROM numbers ORDER BY n DESC")
            assert up.fetchmany(2) == [(1, text(1)), (2, text(2))]
            assert down.fetchone()[0] == ROWS - 1
            up.scroll(12_000)
            assert up.fetchone()[0] == 12_003
        with fails_with("34000"):
            up.fetchone()
        assert [n for n, _ in down.fetchall()] == list(reversed(range(ROWS - 1)))
    assert len(pg.execute("SHOW QUERIES").fetchall()) == 1


@pytest.mark.smoke
def test_asyncpg_learns_types_and_follows_new_fields(server):
    name = filled(server, [{"a": 1}])

    async def work(pg):
        statement = await pg.prepare("SELECT n, $2 + 1 FROM numbers WHERE n = ANY($1) ORDER BY n")
        assert await statement.fetch([5, 3], 1) == [(3, 2), (5, 2)]
        assert await statement.fetchrow([5], None) == (5, None)
        sent = Decimal("-10000.50"), dt.timedelta(1, 2), dt.datetime(2020, 1, 1, tzinfo=dt.UTC)
        assert (
            await pg.fetchrow("SELECT $1::numeric(9,2), $2::interval, $3::timestamptz", *sent)
            == sent
        )
        async with pg.transaction():
            cursor = pg.cursor("SELECT n, s FROM numbers ORDER BY n", prefetch=7_500)
            assert [row["n"] async for row in cursor] == list(range(ROWS))
        await pg.prepare("CREATE VIEW never AS SELECT 1")
        assert await pg.fetch("SHOW VIEWS") == []
        assert await pg.copy_records_to_table(name, records=[(2,)]) == "COPY 1"
        sql = f"SELECT * FROM {name} WHERE a > $1 ORDER BY a"
        assert await pg.fetch(sql, 1) == [(2,)]
        await pg.copy_to_table(name, source=memoryview(b"a,b\n3,x"), format="csv", header=True)
        assert await pg.fetch(sql, 1) == [(2, None), (3, "x")]

    by_asyncpg(server, work)


@pytest.mark.parametrize("options", ["", "DELIMITER '|'", "CSV HEADER", "(FORMAT binary)"])
def test_copy_reads_its_own_output(server, pg, options):
    values = [*STORABLE, {"x": [{"y": "z"}], "n": 1}, "12"]
    name = filled(server, pa.table({f"c{at}": [one, None] for at, one in enumerate(values)}))
    with pg.cursor().copy(f"COPY {name} TO STDOUT {options}") as copy:
        data = b"".join(copy)
    assert copy_in(pg, f"COPY public.{name} FROM STDIN {options}", data[:30], data[30:]) == 2
    rows = pg.execute(f"SELECT * FROM {name} ORDER BY c0").fetchall()
    assert rows == [tuple(values)] * 2 + [(None,) * len(values)] * 2


@pytest.mark.smoke
def test_psql_copies_both_ways(server, pg, tmp_path):
    if shutil.which("psql") is None:
        pytest.skip("PSQL TESTS SKIPPED: there is no psql. Install postgresql-client.")
    name = filled(server)
    lines = 'id,zip,price,ok,note\n1,01234,1.5,t,"a,""b""\nc"\n2,12345,,f,""\n'
    (tmp_path / "in.csv").write_text(lines)
    script = f"""\\copy {name} from in.csv csv header
        \\copy (select * from {name} order by id) to out.csv with (format csv, header)
        copy {name} (_doc) from stdin;\n{{"id": 3}}\n\\.
        select sum(id) from {name};"""
    command = ["psql", "-XAt", "-h", "127.0.0.1", "-p", str(server.pg_port)]
    done = subprocess.run(command, input=script, cwd=tmp_path, capture_output=True, text=True)
    assert (done.stdout, done.stderr) == ("COPY 2\nCOPY 2\nCOPY 1\n6\n", "")
    assert (tmp_path / "out.csv").read_text() == lines
    row = pg.execute(f"SELECT * FROM {name} WHERE id = 2").fetchone()
    assert row == (2, "12345", None, False, "")


def test_a_failed_copy_stores_nothing(server, pg, monkeypatch):
    name = filled(server, [{"a": 0}])
    with fails_with("22P02", "row 2, column 'a'"):
        copy_in(pg, f"COPY {name} FROM STDIN", "1\nx\n")
    with fails_with("22P04"):
        copy_in(pg, f"COPY {name} FROM STDIN", "1\n2\t3\n")
    with fails_with("22P04"):
        copy_in(pg, f"COPY {name} FROM STDIN CSV", '1\n"2\n')
    with suppress(KeyError), pg.cursor().copy(f"COPY {name} FROM STDIN") as copy:
        copy.write("1\n")
        raise KeyError
    monkeypatch.setattr(execution, "COPY_BLOCK_BYTES", 1)
    with fails_with("22P02", "row 3"):
        copy_in(pg, f"COPY {name} FROM STDIN", "5\n6.5\n7", "x\n", "8\n")
    assert pg.execute(f"SELECT a FROM {name} ORDER BY a").fetchall() == [(0,)]


def test_rollback_brings_a_dropped_view_back(pg):
    pg.execute("CREATE VIEW brief AS SELECT 1 AS n")
    with pg.transaction(force_rollback=True):
        assert pg.execute("/* try */ drop VIEW brief").fetchall() == [("brief",)]
    assert pg.execute("FROM brief").fetchall() == [(1,)]
    pg.execute("DROP VIEW brief")


def test_a_session_reads_its_own_writes_in_their_order(server, pg):
    name = filled(server)
    copy_in(pg, f"COPY {name} (n) FROM STDIN", "".join(f"{n}\n" for n in range(ROWS)))
    assert pg.execute(f"SELECT count(*) FROM {name} WHERE n = _offset").fetchone() == (ROWS,)


def test_a_result_with_missing_shards_comes_with_a_warning(server, pg, monkeypatch):
    def trailer(*arguments, whole=service._trailer):
        made = whole(*arguments)
        made.collections[0].coverage = 0.5
        made.collections[0].shards_missing.add(shard=3)
        return made

    monkeypatch.setattr(service, "_trailer", trailer)
    said = warnings_of(pg)
    pg.execute("SELECT count(*) FROM numbers")
    assert said == ["the result covers 50% of numbers; missing shards: 3"]


def test_own_writes_to_a_recreated_collection_are_not_waited_for(server, pg):
    name = filled(server)
    copy_in(pg, f"COPY {name} (n) FROM STDIN", "1\n2\n")
    with server.connect() as alder:
        alder.drop_collection(name)
    filled(server, name=name)
    assert pg.execute(f"SELECT count(*) FROM {name}").fetchone() == (0,)


@pytest.mark.parametrize(
    ("value", "kind", "sent"),
    [("101", "BIT", "101"), ("01:00:00+02", "TIMETZ", dt.time(23))],
)
def test_a_type_that_arrow_lacks_is_converted(pg, value, kind, sent):
    assert pg.execute(f"SELECT '{value}'::{kind}").fetchall() == [(sent,)]
    assert pg.execute(f"SELECT '{value}'::{kind}::VARCHAR").fetchall() == [(value,)]


def test_a_truncated_result_is_an_error(pg, monkeypatch):
    execute = service.Aggregator.execute

    async def without_trailer(*arguments):
        async for response in execute(*arguments):
            yield query_pb2.ExecuteResponse(arrow=response.arrow)

    monkeypatch.setattr(service.Aggregator, "execute", without_trailer)
    with fails_with("XX000", "before it was complete"):
        pg.execute("SELECT 1")
