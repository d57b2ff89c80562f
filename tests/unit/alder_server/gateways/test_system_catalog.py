"""Which statements go to the system catalog, their results there, and which ones it refuses."""

import asyncio
import random
from contextlib import closing, suppress
from dataclasses import replace

import pytest
import uvloop

from alder.errors import AlderError, Reason
from alder_server.gateways.postgres.catalog import process
from alder_server.gateways.postgres.catalog.engine import Engine
from alder_server.gateways.postgres.catalog.model import Column, Relation, SessionInfo, oids_of
from alder_server.gateways.postgres.catalog.recognition import is_catalog_query
from alder_server.gateways.postgres.catalog.spelling import respelled
from alder_server.gateways.postgres.catalog.tables import DEFINITIONS, INPUTS

SESSION = SessionInfo("ann", "alder", 7, {"server_version": "15.0", "TimeZone": "UTC"})
RELATIONS = [Relation(20_000, "Events", None, [Column("n", 20)])]
ENDLESS = "SELECT sum(hash(n)) FROM generate_series(1, 1000000000000000) n"


@pytest.fixture(scope="module")
def engine():
    return Engine()


@pytest.mark.parametrize(
    ("sql", "row"),
    [
        ("SELECT USER, current_schema", {"user": "ann", "current_schema": "public"}),
        ("SELECT current_setting('timezone')", {"current_setting": "UTC"}),
        ("SELECT current_setting('threads', true) AS X", {"x": None}),
        ("SELECT pg_backend_pid() / 2", {"?column?": 3}),
        ("SELECT current_schemas(true) x", {"x": ["pg_catalog", "public"]}),
        ("SELECT attrelid::regclass x FROM pg_attribute", {"x": '"Events"'}),
        ("""SELECT 'public."Events"'::regclass::oid x""", {"x": 20_000}),
        ("SELECT 'int8[]'::regtype x, to_regtype('nope') y", {"x": "bigint[]", "y": None}),
        ("SELECT count(*) FROM pg_class WHERE relname ~ 'ven'", {"count": 1}),
        ("SELECT count(*) FROM pg_class WHERE relname !~* '^ev'", {"count": 0}),
        ("SELECT count(*) FROM pg_class WHERE relkind = ANY('{r,v}')", {"count": 1}),
        (r"SELECT nspname x FROM pg_namespace WHERE nspname LIKE 'pg\_%'", {"x": "pg_catalog"}),
        ("SELECT pg_catalog.format('%I %L %%', 'from', 'o''c') x", {"x": "\"from\" 'o''c' %"}),
    ],
)
def test_statements_mean_what_they_mean_in_postgresql(engine, sql, row):
    assert is_catalog_query(sql)
    answer = engine.run(sql, [], SESSION, RELATIONS)
    assert answer.to_pylist() == [row]
    assert engine.describe(sql) == ([], answer.schema)


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT version, user, pg_type FROM pg_logs",
        "SELECT user.name, format('{}', 1) FROM events",
        "SELECT 'pg_catalog.pg_class' -- version()",
        "SELECT current_date",
        "DROP VIEW pg_catalog.pg_class",
    ],
)
def test_other_statements_are_left_to_the_aggregator(sql):
    assert not is_catalog_query(sql)


@pytest.mark.parametrize(
    ("sql", "reason"),
    [
        ("DROP TABLE pg_am", Reason.SYNTAX),
        ("SELECT 1; SELECT 2", Reason.SYNTAX),
        ("WITH x AS (INSERT INTO pg_am (oid) VALUES (1) RETURNING *) FROM x", Reason.UNSUPPORTED),
        ("SELECT * FROM input.types", Reason.UNKNOWN_COLLECTION),
        ("SELECT * FROM duckdb_views", Reason.UNKNOWN_COLLECTION),
        (
            "FROM (WITH duckdb_views AS (SELECT 1) SELECT 1), duckdb_views",
            Reason.UNKNOWN_COLLECTION,
        ),
        ("SELECT * FROM duckdb_settings()", Reason.UNSUPPORTED),
        (f"SELECT * FROM read_text('{__file__}')", Reason.UNSUPPORTED),
        ("SELECT * FROM enable_logging()", Reason.INVALID_ARGUMENT),
        ("SELECT * FROM (SHOW TABLES)", Reason.UNSUPPORTED),
        ('SELECT OPERATOR("(SELECT count(*) FROM duckdb_types) + 0".+) 0', Reason.UNSUPPORTED),
        ("SELECT system.main.sleep_ms(1)", Reason.UNSUPPORTED),
        ("SELECT 'missing'::regclass", Reason.UNKNOWN_COLLECTION),
        ("SELECT format('%s')", Reason.INVALID_ARGUMENT),
        ("SELECT $99999999", Reason.SYNTAX),
        ("SELECT repeat('x', 1000) FROM generate_series(1, 40000)", Reason.LIMIT),
    ],
)
def test_a_refused_statement_leaves_no_state_for_the_next_caller(engine, sql, reason):
    with pytest.raises(AlderError) as refusal:
        engine.run(sql, [], SESSION, RELATIONS)
    assert refusal.value.reason is reason, refusal.value
    assert engine.run("SELECT relname FROM pg_class", [], SESSION, []).num_rows == 0


def test_every_view_has_rows_and_every_other_table_none(engine):
    relations = [*RELATIONS, Relation(20_001, "v", "SELECT 1")]
    session = replace(SESSION, activity=[(7, "ann", 0, "SELECT 1")])
    for name in INPUTS:
        sql = f"SELECT * FROM {name.replace('info.', 'information_schema.')}"
        has_rows = engine.run(sql, [], session, relations).num_rows > 0
        assert has_rows == (f"VIEW {name} " in DEFINITIONS), name


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT 1 FROM pg_type WHERE typreceive = $1",
        "WITH names AS (SELECT $1::text) SELECT $1::int FROM names",
    ],
)
def test_a_parameter_gets_its_type_from_its_first_use(engine, sql):
    assert engine.describe(sql)[0] == [25]


def test_names_with_one_hash_get_two_oids():
    assert len(set(oids_of(["plumless", "buckeroo"]).values())) == 2


def test_random_text_is_inert_in_quotes_and_runs_or_is_refused_without_them(engine):
    pieces = ["pg_catalog.", "OPERATOR(~)", " COLLATE x", "'", '"', "(", ")", "--", "É", "$1", "1"]
    pieces += ["::regclass", " FROM ", "pg_class", "version()", ",", "*", "[]", "\\", " "]
    chance = random.Random(1)
    for _ in range(300):
        text = "".join(chance.choices(pieces, k=chance.randint(1, 5)))
        literal = "'" + text.replace("'", "''") + "'"
        assert respelled(f"SELECT {literal}") == f"select {literal}"
        assert not is_catalog_query(f"SELECT {literal}")
        with suppress(AlderError):
            engine.run(f"SELECT {text}", [1], SESSION, RELATIONS)


@pytest.mark.slow
def test_time_and_memory_are_limited_and_a_cancelled_result_is_discarded(monkeypatch):
    async def work():
        def run(sql):
            return engine.call("run", sql, [], SESSION, [])

        with pytest.raises(AlderError) as refusal:
            await run("SELECT length(repeat('x', 600000000))")
        assert refusal.value.reason is Reason.LIMIT
        cancelled = asyncio.create_task(run("SELECT 'first' AS x"))
        await asyncio.sleep(0)
        cancelled.cancel()
        assert (await run("SELECT 'second' AS x")).to_pylist() == [{"x": "second"}]
        monkeypatch.setattr(process, "CPU_S_MAX", 0.1)
        with pytest.raises(AlderError, match=r"more than 0\.1 s"):
            await run(ENDLESS)

    with closing(process.EngineProcess()) as engine:
        uvloop.run(work())
