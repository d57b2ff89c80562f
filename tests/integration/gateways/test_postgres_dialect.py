"""The database `alder_pg` beside a real PostgreSQL with the same rows."""

import asyncio
import json
import random
import re
from datetime import UTC, datetime
from decimal import Decimal
from math import isclose

import asyncpg
import psycopg
import pytest
import volume
from listening_server import listening
from postgres_client import connected, real_postgres, warnings_of
from postgres_statements import TABLES, statement, tables
from psycopg.types.json import Jsonb

from aggregator.postgres.rules import RULES
from aggregator.reads import fragments
from alder.errors import AlderError
from alder_server.gateways.postgres.types import Oid

PARTS = 6


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("dialect"), http=False, leaves=2) as running:
        with running.connect() as connection:
            for name, rows in tables().items():
                connection.create_collection(name)
                token = connection.append(name, rows)
                connection.execute(f"SELECT 1 FROM {name}", min_positions=token).fetchall()
        yield running


@pytest.fixture(scope="module")
def connect_real():
    with real_postgres() as connect:
        with connect() as pg:
            for name, rows in tables().items():
                pg.execute(f"CREATE TABLE {name} ({TABLES[name]})")
                with pg.cursor().copy(f"COPY {name} FROM STDIN") as copy:
                    for row in rows if isinstance(rows, list) else rows.to_pylist():
                        copy.write_row(
                            [Jsonb(v) if isinstance(v, dict) else v for v in row.values()]
                        )
        yield connect


@pytest.fixture
def real(connect_real):
    with connect_real() as pg:
        yield pg


@pytest.fixture
def pg(server):
    with connected(server.pg_port, dbname="alder_pg") as connection:
        yield connection


def outcome(connection, sql, parameters=None):
    """The names and types of the columns, then each row as text; or else the error."""
    try:
        cursor = connection.execute(sql, parameters, prepare=False)
    except psycopg.Error as error:
        return error
    result, columns = cursor.pgresult, [(one.name, one.type_code) for one in cursor.description]
    rows = [[result.get_value(r, c) for c in range(len(columns))] for r in range(result.ntuples)]
    return [columns, *rows]


def same_value(oid, ours, theirs):
    if ours == theirs or None in (ours, theirs):
        return ours == theirs
    if oid in {Oid.NUMERIC, Oid.FLOAT8, Oid.FLOAT4}:
        # The manual promises 15 digits for each step, and some statements have several.
        return isclose(float(ours), float(theirs), rel_tol=1e-13, abs_tol=1e-13)
    return oid == Oid.JSONB and json.loads(ours) == json.loads(theirs)


def difference(ours, theirs):
    """The first difference between two outcomes; None if they agree."""
    if isinstance(ours, Exception) or isinstance(theirs, Exception):
        both = isinstance(ours, Exception) and isinstance(theirs, Exception)
        return None if both else (str(ours)[:200], str(theirs)[:100])
    if ours[0] != theirs[0] or len(ours) != len(theirs):
        return ours[0], len(ours), theirs[0], len(theirs)
    oids = [oid for _, oid in ours[0]]
    pairs = zip(ours[1:], theirs[1:], strict=True)
    return next(
        (pair for pair in pairs if not all(map(same_value, oids, *pair, strict=True))), None
    )


def without_needless_operands(sql):
    """The same statement, in which PostgreSQL too skips what is compared with an empty array."""
    sql = sql.replace("= ANY('{}')", "= ANY('{}') AND false")
    return sql.replace("<> ALL('{}')", "<> ALL('{}') OR true")


@pytest.mark.parametrize("part", range(PARTS))
def test_generated_statements(pg, real, part, request):
    only = request.config.getoption("--statement")
    numbers = range(part, volume.size(900, 20_000), PARTS) if only is None else [only]
    wrong, refused, invalid = [], [], 0
    for number in numbers:
        zone, sql = statement(number)
        for connection in (pg, real):
            connection.execute(f"SET TIME ZONE '{zone}'")
        ours, theirs = outcome(pg, sql), outcome(real, sql)
        if isinstance(theirs, Exception) and not isinstance(ours, Exception):
            theirs = outcome(real, without_needless_operands(sql))
        invalid += isinstance(theirs, Exception)
        if found := difference(ours, theirs):
            is_refusal = isinstance(ours, Exception) and ours.sqlstate != "XX000"
            (refused if is_refusal else wrong).append(f"{number} in {zone}: {sql}\n   {found}")
    print(*(f"refused {one}" for one in refused), *(f"wrong {one}" for one in wrong), sep="\n")
    print(f"{len(numbers)} statements: {len(refused)} refused, {invalid} fail in PostgreSQL")
    assert not wrong
    assert len(refused) < 0.03 * len(numbers)
    assert invalid < 0.1 * len(numbers)


STATEMENTS = r"""
SELECT * FROM t JOIN docs USING (id) ORDER BY id
SELECT 1 / 0
SELECT f / 0 FROM t
SELECT p / 0.0 FROM t
SELECT '2.5'::int
SELECT sqrt(-1)
SELECT abs(5::int2) & 2, 2 | id::int2, id::int2 # 2, id # 1 FROM t ORDER BY t.id
SELECT 5::int2 # '3', '3' # id::int2, id::int2 # NULL, id # '1', 5::int2 & '3' FROM t ORDER BY t.id
SELECT ts + id * interval '41 months', ts + interval '900 years' FROM t ORDER BY id
SELECT date_trunc('hour', to_timestamp(1762050000 + id * 900)) FROM t ORDER BY id
SELECT date_trunc('min', to_timestamp(1761430000 + id * 900), 'Europe/Berlin') FROM t ORDER BY id
SELECT date_trunc('hour', d), date_trunc('hour', ts), count(*) FROM t GROUP BY 1, 2 ORDER BY 1, 2
SELECT 7 / 2, -7 / 2, 7 / 2.0, 1e3 / 7, 2 ^ 10, '\x41'::bytea, 1e15::float::text, 1e6::real::text
SELECT *, column1 / 2 FROM (VALUES (1, 'a'), (2.5, 'b')) v
SELECT coalesce(avg(n), sum(n)), coalesce(avg(p), 1::numeric(38, 0)) FROM t
SELECT avg(id * 300000000000000000), avg(DISTINCT id % 3) FILTER (WHERE b) FROM t
SELECT n / 100 AS n, count(*) FROM t GROUP BY n / 100 HAVING n / 100 < 3 ORDER BY count, 1
SELECT s::text, to_char(ts, 'Mon Q') FROM t GROUP BY s, to_char(ts, 'Mon Q') ORDER BY 1, 2
SELECT j ->> 'k', j -> 'm' ->> 0, count(*) FROM docs GROUP BY j ->> 'k', j -> 'm' ORDER BY 1, 2, 3
SELECT DISTINCT j -> 'o' FROM docs WHERE j -> 'o' = '{"y": "a", "x": 1}'
SELECT id, key, value FROM docs, jsonb_each(j) ORDER BY 1, 2
SELECT id, e.* FROM docs, LATERAL jsonb_each_text(j) AS e(k, v) ORDER BY 1, 2
SELECT id, e ->> 'x', e.value FROM docs, jsonb_array_elements(j -> 'l') e ORDER BY 1, 2, 3
SELECT to_jsonb(u), jsonb_agg(u) OVER () FROM (SELECT id, ts, p FROM t WHERE id = 2) u
SELECT count(*), sum(g) FROM generate_series(1, 3000000) g
SELECT g, n FROM generate_series(5, 1, -2) WITH ORDINALITY AS s(g, n)
SELECT (SELECT max(n) FROM t) / 7, (SELECT min(s) FROM t), EXISTS (SELECT 1), ARRAY(SELECT 1)
WITH RECURSIVE r(n) AS (SELECT 100 UNION ALL SELECT n / 3 FROM r WHERE n > 0) SELECT * FROM r
WITH a AS (SELECT id / 5 AS k, ts FROM t) SELECT sum(k), max(b.ts) FROM a JOIN a b USING (k)
SELECT DISTINCT ON (b) b, ts AS at FROM t ORDER BY b DESC, at DESC
SELECT b, sum(n) / 2, grouping(b) FROM t GROUP BY ROLLUP (b) ORDER BY 3, 1
SELECT extract(dow FROM d), grouping(extract(dow FROM d)) FROM t GROUP BY ROLLUP (1) ORDER BY 1, 2
SELECT extract(dow FROM d) * 2 + 0.5, count(*) FROM t GROUP BY extract(dow FROM d) ORDER BY 1
SELECT floor(extract(epoch FROM ts - interval '55 years') / 7) * 7 FROM t GROUP BY 1 ORDER BY 1
SELECT now() - current_timestamp, date_trunc('year', now()), current_date - now()::date
SELECT count(*) FROM t WHERE ts > now() - interval '100 years' AND d < current_date + 9999
SELECT id FROM t WHERE id IN (SELECT id / 2 FROM docs) AND (id, b) <> (3, true) ORDER BY 1
SELECT CASE id % 2 WHEN 0 THEN 'a' END, NULL, 'a', nullif(n, 0) / 2, NULL::int FROM t ORDER BY id
SELECT 100 / nullif(id - 1, 0), CASE WHEN id > 1 THEN 9.0 / (id - 1) END FROM t ORDER BY id
SELECT id::pg_catalog.int4 OPERATOR(pg_catalog./) 2, s COLLATE "C" FROM public.t ORDER BY t.id
SELECT sizes && '{1,2}', sizes @> ARRAY[1]::int8[], sizes || 7::int8, tags[1:2] FROM t ORDER BY id
SELECT '#>> ? -> float', 1 AS "A?", 2 AS float -- pg_catalog.f(
SELECT 0.1::float::numeric + 0.2::float::numeric = 0.3, round(2.675::float::numeric, 2)::text
""".strip().splitlines()


@pytest.mark.parametrize("zone", ["'UTC'", "'America/St_Johns'", "-3", "'+02:00'"])
def test_written_statements(pg, real, zone):
    for connection in (pg, real):
        connection.execute(f"SET TIME ZONE {zone}")
    theirs = {sql: outcome(real, sql) for sql in STATEMENTS}
    assert sum(isinstance(one, Exception) for one in theirs.values()) == 5
    found = {sql: difference(outcome(pg, sql), one) for sql, one in theirs.items()}
    assert {sql: one for sql, one in found.items() if one} == {}


@pytest.mark.parametrize(
    ("sql", "parameters"),
    [
        ("SELECT id / %s, id / %s, id / %s FROM t ORDER BY id", [2, "2", Decimal(2)]),
        ("SELECT id FROM t WHERE s LIKE %s ORDER BY id", [r"%\_%"]),
        ("SELECT id FROM t WHERE id = ANY(%s) OR tags && %s ORDER BY id", [[1, 2], ["c d"]]),
        ("SELECT id FROM t WHERE tags = %s ORDER BY id", ["{a}"]),
        ("SELECT id FROM docs WHERE j @> %s ORDER BY id", [Jsonb({"o": {"x": 1}})]),
        ("SELECT id FROM t WHERE ts > %s ORDER BY id", [datetime(2026, 3, 29, 9)]),
        ("SELECT %s, %s", [datetime(2026, 3, 29, 9), datetime(2026, 3, 29, tzinfo=UTC)]),
        ("SELECT to_char(ts, %s) FROM t ORDER BY id", ['YYYY "a0\') %Y"']),
    ],
)
def test_parameters(pg, real, sql, parameters):
    for connection in (pg, real):
        connection.execute("SET TIME ZONE 'Asia/Tokyo'")
    theirs = outcome(real, sql, parameters)
    assert len(theirs) > 1
    assert difference(outcome(pg, sql, parameters), theirs) is None


def test_a_driver_that_describes_first_and_reads_binary_values(server, real):
    sql = "SELECT ts, j -> 'n', id / $2 FROM t JOIN docs USING (id) WHERE ts > $1 ORDER BY id"

    async def rows(**login):
        connection = await asyncpg.connect(host="127.0.0.1", **login)
        try:
            return await connection.fetch(sql, datetime(2026, 1, 1, tzinfo=UTC), 2)
        finally:
            await connection.close()

    login = {"user": real.info.user, "password": real.info.password}
    theirs = asyncio.run(rows(port=real.info.port, database="real", **login))
    assert asyncio.run(rows(port=server.pg_port, database="alder_pg", **login)) == theirs != []


@pytest.fixture
def own(server):
    with connected(server.pg_port, dbname="alder") as connection:
        yield connection


def test_other_databases_keep_their_results_and_get_one_notice(own, pg):
    sql = r"SELECT 7 / 2, 'a_b' LIKE 'a\_b', 1.23456::numeric"
    notices, none = warnings_of(own), warnings_of(pg)
    own.execute("SELECT '7 / 2', 7 // 2, 7 / 2.0, 1::numeric(3) ORDER BY 1 DESC NULLS LAST")
    assert notices == []
    for _ in range(2):
        assert own.execute(sql).fetchall() == [(3.5, False, Decimal("1.235"))]
        assert pg.execute(sql).fetchall() == [(3, True, Decimal("1.23456"))]
    assert (["alder_pg" in one for one in notices], none) == ([True], [])


@pytest.mark.parametrize(
    "expression",
    [
        "to_char(to_timestamp('2026-01-02 03', 'YYYY-MM-DD HH24'), 'DD Mon HH24')",
        "to_date('2026-01-02', 'YYYY-MM-DD')",
        "j #>> '{o,y}', j #> '{l,0}', '[1]'::jsonb, j @> '{\"n\": 2}', j @> '{}'::jsonb",
        "date_bin('1 hour', ts::timestamp, '2000-01-01'), make_interval(days => 2)",
        "width_bucket(f, 0, 10, 5), btrim(s), substring(s FROM 'a(.)'), pg_catalog.lower(s)",
        "json_agg(n) OVER (ORDER BY id), json_build_object('a', n)",
        "s = ANY('{ab,axb}'), tags && '{a}', '{1,2}'::int[]",
    ],
)
def test_what_duckdb_lacks_works_in_both_dialects(own, pg, real, expression):
    sql = f"SELECT {expression} FROM t JOIN docs USING (id) ORDER BY id"
    assert own.execute(sql).fetchall() == pg.execute(sql).fetchall() == real.execute(sql).fetchall()


def test_a_view_keeps_its_dialect_for_every_reader(own, pg):
    select = "SELECT id / 2 AS half, ts::text AS shown, ts FROM t WHERE id = 3"
    own.execute(f"CREATE VIEW of_alder AS {select}")
    pg.execute(f"CREATE VIEW of_postgres AS {select}")
    for reader in (own, pg):
        [ts] = reader.execute("SELECT ts FROM t WHERE id = 3").fetchone()
        text = f"{ts:%F %T.%f}".rstrip("0")
        assert reader.execute("SELECT * FROM of_alder").fetchall() == [(1.5, text, ts)]
        assert reader.execute("SELECT * FROM of_postgres").fetchall() == [(1, f"{text}+00", ts)]
    [position] = re.findall(r"log/0:\d+(?:, log/\d+:\d+)*", plan(own, "SELECT id FROM t"))[:1]
    diff = f"DIFF (SELECT half FROM of_postgres) BETWEEN POSITION 'log/0:0' AND '{position}'"
    assert own.execute(diff).fetchone()[0] == 1


def plan(connection, sql):
    return "\n".join(line for (line,) in connection.execute(f"EXPLAIN ANALYZE {sql}"))


@pytest.mark.parametrize("zone", ["UTC", "Europe/Berlin"])
@pytest.mark.parametrize(
    ("condition", "term"),
    [
        ("n = 10 / 2", "n ="),
        ("n = '5'::bigint", "n ="),
        ("s = 'ab'::text", "s ="),
        ("s = ANY('{a,b}')", "s in"),
        ("n = ANY('{1,2}'::bigint[])", "n in"),
        (r"s LIKE 'a\_%'", "s prefix"),
        (r"s ILIKE '%a\_b%'", "s contains"),
        ("'a' = ANY(tags)", "tags has"),
        ("tags @> ARRAY['a']", "tags has"),
        ("tags && '{a,b}'", "tags has any"),
        ("ts >= to_timestamp('2026-01-01 00', 'YYYY-MM-DD HH24')", "ts >="),
        ("ts > now() - interval '1 day'", "ts >"),
        ("ts < date_trunc('day', now())", "ts <"),
        ("ts BETWEEN '2026-01-01' AND '2026-02-01 00:00+01'", "ts <="),
        ("d >= to_date('2026-01-01', 'YYYY-MM-DD') - 7", "d >="),
        ("j ->> 'k' = 'ab'", "j.k ="),
        ("j #>> '{o,y}' = 'a'", "j.o.y ="),
        ("(j ->> 'n')::bigint > 2", "j.n >"),
        ("(j ->> 'n')::int > 2", "j.n >"),
        ('j @> \'{"o": {"y": "a"}}\'', "j.o.y ="),
    ],
)
def test_conditions_keep_their_indexes(pg, monkeypatch, zone, condition, term):
    terms = []

    def fragment(*arguments, real=fragments.build_fragment):
        made = real(*arguments)
        terms.extend(f"{one.path} {one.operator}" for one in made.terms)
        return made

    monkeypatch.setattr(fragments, "build_fragment", fragment)
    pg.execute(f"SET TIME ZONE '{zone}'")
    pg.execute(f"SELECT id FROM {'docs' if 'j.' in term else 't'} WHERE {condition}")
    assert term in terms


@pytest.mark.parametrize("function", ["pg_sleep(1)", "getvariable('a')", "pg_catalog.stats(1)"])
def test_refused_functions_stay_refused(server, function):
    with server.connect() as connection, pytest.raises(AlderError, match="not allowed"):
        connection.execute(f"POSTGRES SELECT to_char({function}, '9')").fetchall()


def test_mutated_statements_fail_cleanly(pg):
    """Operands of any type and number reach the rules."""
    rng = random.Random(1)
    operands = [
        "n",
        "f",
        "s",
        "ts",
        "j",
        "j.m",
        "tags",
        "NULL",
        "''",
        "'{a'",
        "-1",
        "1.5",
        "ARRAY[]",
    ]
    failures = {}
    for name in sorted(RULES) * volume.size(2, 12):
        arguments = ", ".join(rng.choices(operands, k=rng.choice([0, 1, 1, 2, 2, 2, 3, 4])))
        found = outcome(pg, sql := f'SELECT "{name}"({arguments}) FROM t JOIN docs USING (id)')
        if isinstance(found, Exception) and found.sqlstate == "XX000":
            failures[sql] = str(found)
    assert failures == {}


def test_csv_quotes_may_begin_anywhere(server, pg, real):
    with server.connect() as connection:
        connection.create_collection("quoted")
    real.execute("CREATE TEMP TABLE quoted (a text, b text)")
    for connection in (pg, real):
        with connection.cursor().copy("COPY quoted (a, b) FROM STDIN CSV") as copy:
            copy.write('a, "x,y"\nb,"x" "y""z"\nc,x""y\nd,""\ne,\nf,x"\n"y\n')
    sql = "SELECT a, b FROM quoted ORDER BY a"
    assert pg.execute(sql).fetchall() == real.execute(sql).fetchall()
