"""Statements that are refused, and their error messages."""

import re
from collections.abc import Iterator

import duckdb
import pytest
from aggregator_model import Cluster

from aggregator.engine.engine import EngineSettings
from aggregator.functions.allowed import CHANGING_ROWS
from aggregator.service import AggregatorSettings
from aggregator.statement.security import Catalog
from alder.errors import AlderError, Reason
from alder_common.syntax.parsing import parse_statement
from alder_common.syntax.printing import to_sql

DOCUMENTS = [{"n": n, "type": ["push", "fork"][n % 2], "actor": {"login": "a"}} for n in range(20)]

FORBIDDEN = """
select * from read_csv('/etc/passwd')
select * from read_csv_auto('/etc/passwd')
select * from read_parquet('x')
select * from read_json('x')
select * from read_text('/etc/hostname')
select * from read_blob('/etc/hostname')
select * from glob('*')
select * from parquet_metadata('x')
select * from parquet_scan('x')
select * from sniff_csv('x')
select * from query('select 1')
select * from query_table('ev')
select * from duckdb_settings()
select * from duckdb_secrets()
select * from pragma_database_size()
select * from json_execute_serialized_sql('x')
select * from repeat(1, 100)
select * from which_secret('x', 's3')
select * from seq_scan('x')
select * from arrow_scan(1, 2, 3)
select * from information_schema.tables
select * from pg_catalog.pg_class
select * from other.ev
select * from main.other.ev
select n from ev where exists (select 1 from read_text('/etc/passwd'))
with t as (select * from glob('/*')) select * from t
select (select count(*) from read_csv('x'))
select n from ev, lateral (select * from duckdb_tables()) t
select n from ev union all select 1 from read_csv('x')
select current_setting('memory_limit')
select getvariable('x')
select nextval('s')
select currval('s')
select setseed(0.1)
select pg_sleep(10)
select sleep_ms(10)
select write_log('x')
select txid_current()
select json_execute_serialized_sql('x')
select json_serialize_plan('select 1')
select json_serialize_sql('select 1')
select n from ev where n > to_aggregate_state(1, 'sum', ['BIGINT'])
select sum(n) export_state from ev
select main.lower(type) from ev
select operator("(select count(*) from duckdb_tables) + 0".+) 0
select list_transform([1], lambda x: getvariable('y')) from ev
select sum(nextval('s')) over () from ev
select n from ev order by current_setting('x')
select n from ev limit getvariable('x')
""".strip().splitlines()

NOT_SELECT = {
    "with a as (select 1) delete from ev": "DELETE",
    "merge into ev using ev b on true when matched then delete": "MERGE",
    "drop schema main": "DROP",
    "create temp table x (a int)": "CREATE",
    "create macro m() as 1": "CREATE",
    "alter table ev drop column x": "ALTER",
    "set memory_limit = '1TB'": "SET",
    "reset memory_limit": "SET",
    "pragma version": "PRAGMA",
    "load httpfs": "LOAD",
    "attach 'x.db'": "ATTACH",
    "detach memory": "DETACH",
    "copy ev to 'x.csv'": "COPY",
    "copy (select 1) to 'x.csv'": "COPY",
    "export database 'x'": "EXPORT",
    "call pragma_version()": "CALL",
    "prepare p as select 1": "PREPARE",
    "begin": "TRANSACTION",
    "vacuum": "VACUUM",
    "show all tables": "SHOW",
    "select * from (show tables)": "SHOW",
    "explain explain select 1": "EXPLAIN",
    "explain insert into ev values (1)": "INSERT",
    "explain select 1; select 2": "2 statements",
    "select 1; select 2": "2 statements",
    "select 1; drop table ev": "2 statements",
}

SENTENCES = {
    "select tipe from ev": (
        Reason.UNKNOWN_COLUMN,
        "there is no column tipe in ev; did you mean type or _time?",
    ),
    "select e.actor.logni from ev e": (
        Reason.UNKNOWN_COLUMN,
        "there is no column e.actor.logni in ev; did you mean actor.login?",
    ),
    "select n from ev order by zzz": (Reason.UNKNOWN_COLUMN, "there is no column zzz in ev"),
    "select n.x from ev": (Reason.UNKNOWN_COLUMN, "there is no column n.x in ev"),
    "select n from ev, pe": (Reason.UNKNOWN_COLUMN, "n is ambiguous; write ev.n or pe.n"),
    "with t as (select 1 a) select b from t": (Reason.UNKNOWN_COLUMN, "there is no column b in t"),
    "select * exclude (zzz) from ev": (
        Reason.UNKNOWN_COLUMN,
        "there is no column zzz among those of *",
    ),
    "select n from evv": (
        Reason.UNKNOWN_COLLECTION,
        "there is no collection 'evv'; did you mean ev?",
    ),
    "select * from '/etc/passwd'": (
        Reason.UNKNOWN_COLLECTION,
        "there is no collection '/etc/passwd'",
    ),
    "selec 1": (
        Reason.SYNTAX,
        'the statement can\'t be parsed: syntax error at or near "selec" (line 1, column 1)',
    ),
    "select n\nfrom ev\nwhere ü = and": (
        Reason.SYNTAX,
        'the statement can\'t be parsed: syntax error at or near "and" (line 3, column 11)',
    ),
    "": (Reason.SYNTAX, "there is no statement; write one SELECT"),
    "select 1 \0": (Reason.SYNTAX, "the statement contains a NUL character; remove it"),
    "select n + [type] from ev": (
        Reason.WRONG_TYPE,
        "No function matches the given name and argument types '+(BIGINT, VARCHAR[])'. "
        "You might need to add explicit type casts.",
    ),
    "select actor.login from ev group by n": (
        Reason.WRONG_TYPE,
        "column actor.login must appear in the GROUP BY clause or must be part of an aggregate "
        "function.",
    ),
    "select type::int from ev": (
        Reason.WRONG_TYPE,
        "Could not convert string 'push' to INT32 when casting from source column type",
    ),
    "select n from ev where type::int = 5": (
        Reason.WRONG_TYPE,
        "Could not convert string 'push' to INT32 when casting from source column type",
    ),
    "select sum(type::int) from ev": (
        Reason.WRONG_TYPE,
        "Could not convert string 'push' to INT32 when casting from source column type",
    ),
    "select fooo(n) from ev": (
        Reason.UNSUPPORTED,
        "there is no function fooo here; check the spelling",
    ),
    "select type from ev natural join (select 1 as one)": (
        Reason.WRONG_TYPE,
        "the sides of NATURAL JOIN have no column in common; use CROSS JOIN for every pair of rows",
    ),
    "select * from ev e(a, b, c, d)": (
        Reason.WRONG_TYPE,
        "e has 3 columns, but 4 column aliases are given",
    ),
    "select e.type from ev e(a, kind)": (
        Reason.UNKNOWN_COLUMN,
        "there is no column e.type in ev",
    ),
    "select columns('z') from ev": (
        Reason.UNKNOWN_COLUMN,
        "there is no column COLUMNS('z') among those of *",
    ),
    "select columns(['n', 'zz']) from ev": (
        Reason.UNKNOWN_COLUMN,
        "there is no column zz among those of *",
    ),
    "select columns('n') + columns('type') from ev": (
        Reason.UNSUPPORTED,
        "several different COLUMNS(…) in one expression are not supported",
    ),
    "select columns(lambda c: (select count(*) from range(1000000000000)) > 0) from ev": (
        Reason.UNSUPPORTED,
        "COLUMNS(…) takes a regular expression, a list of names or a lambda that compares names",
    ),
    "select columns(list_apply(*, lambda a: list_apply(*, lambda b: a)[1])) from ev": (
        Reason.UNSUPPORTED,
        "COLUMNS(…) takes a regular expression, a list of names or a lambda that compares names",
    ),
    "select count(ev.*) from ev": (
        Reason.UNSUPPORTED,
        "* and COLUMNS(…) are not supported here; name the columns",
    ),
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    made = Cluster({"ev": DOCUMENTS, "pe": [{"n": 1}]}, shards=2)
    yield made
    made.close()


def refused(cluster: Cluster, sql: str, timeout_s: float | None = None) -> AlderError:
    with pytest.raises(AlderError) as caught:
        cluster.ask(sql, timeout_s=timeout_s)
    message = caught.value.message
    assert "\n" not in message
    assert "\x1b" not in message
    assert "__" not in message
    return caught.value


@pytest.mark.parametrize("sql", FORBIDDEN)
def test_nothing_reaches_files_settings_or_catalogs(cluster: Cluster, sql: str) -> None:
    assert refused(cluster, sql).reason is Reason.FORBIDDEN


@pytest.mark.parametrize("sql", NOT_SELECT)
def test_only_a_single_select_is_accepted(cluster: Cluster, sql: str) -> None:
    error = refused(cluster, sql)
    assert error.reason is Reason.UNSUPPORTED
    assert NOT_SELECT[sql] in error.message


@pytest.mark.parametrize("sql", SENTENCES)
def test_the_error_message_says_what_is_wrong(cluster: Cluster, sql: str) -> None:
    error = refused(cluster, sql)
    # Which of the two strings fails first depends on DuckDB's threads.
    message = error.message.replace("string 'fork'", "string 'push'")
    assert (error.reason, message) == SENTENCES[sql]


@pytest.mark.slow
@pytest.mark.parametrize(
    "sql",
    [
        "select " + "(" * 5000 + "1" + ")" * 5000,
        "select " + "- " * 3000 + "1",
        "select " + "[" * 300 + "]" * 300,
        "select " + "+".join(["n"] * 1000) + " from ev",
        "select * from " + "(select * from " * 400 + "ev" + ") x" * 400,
        "select n from ev where n in (" + ",".join(map(str, range(60_000))) + ")",
        "select '" + "x" * (1 << 20) + "'",
    ],
    ids=["parentheses", "minus", "lists", "plus", "subqueries", "in list", "text"],
)
def test_size_and_depth_are_bounded(cluster: Cluster, sql: str) -> None:
    assert refused(cluster, sql).reason is Reason.LIMIT
    assert cluster.rows("select count(*) from ev") == [(20,)]


def test_an_endless_query_stops_at_its_deadline(cluster: Cluster) -> None:
    endless = (
        "select count(*) from range(1000000000000000) a, range(1000) b where a.range % 7 = b.range"
    )
    assert refused(cluster, endless, timeout_s=0.3).reason is Reason.DEADLINE
    assert cluster.rows("select count(*) from ev") == [(20,)]


def test_memory_is_bounded() -> None:
    settings = AggregatorSettings(engine=EngineSettings(memory_bytes_max=64 << 20))
    cluster = Cluster({"ev": DOCUMENTS}, settings=settings)
    hungry = "select a.range, list(b.range) from range(3000) a, range(9000) b group by 1"
    assert refused(cluster, hungry).reason is Reason.LIMIT
    assert cluster.rows("select count(*) from ev") == [(20,)]
    cluster.close()


def test_duckdb_itself_has_external_access_disabled(cluster: Cluster) -> None:
    engine = cluster.aggregator._queries._engine
    for sql in ("select * from read_text('/etc/hostname')", "set threads = 1", "load httpfs"):
        with (
            engine.session() as session,
            pytest.raises(Exception, match=r"disabled|locked|Permission"),
        ):
            session.cursor.sql(sql).fetchall()


def test_every_function_of_the_engine_is_either_listed_or_refused_by_name() -> None:
    catalog = Catalog.of_engine()
    dangerous = {
        "getenv",
        "read_text",
        "query",
        "current_setting",
        "nextval",
        "pg_sleep",
        "json_execute_serialized_sql",
        "sleep_ms",
        "write_log",
        "setval",
        "finalize",
    }
    assert not dangerous & catalog.scalars
    assert {"lower", "count_star", "sum", "row_number", "json_extract"} <= catalog.scalars


def test_all_macros_that_change_the_number_of_rows_are_known() -> None:
    catalog = Catalog.of_engine()
    macros = "SELECT function_name, macro_definition FROM duckdb_functions()"
    with duckdb.connect() as engine:
        found = {
            name
            for name, text in engine.execute(macros).fetchall()
            if name in catalog.scalars - catalog.aggregates
            and set(re.findall(r'(\w+)"?\(', text or "")) & (catalog.aggregates | CHANGING_ROWS)
        }
    assert found == CHANGING_ROWS - {"unnest"}


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT @.@ AS @, (a).@, {@: 1}, abs(@ := 1), @.abs(), @.sum(1) OVER (), lambda @: 1",
        "SELECT @.* EXCLUDE (@), * EXCLUDE (@.@), * REPLACE (1 AS @), * RENAME (@ AS @)",
        "SELECT a COLLATE @, a::@, a::@.b, a::STRUCT(@ int), a::UNION(@ int), 1 OPERATOR(@.+) 2",
        "WITH RECURSIVE @(@) USING KEY (@) AS (SELECT 1 UNION SELECT 2) FROM @ JOIN b USING (@)",
        "FROM a PIVOT (sum(b) AS @ FOR @ IN (1 AS @) GROUP BY @) @(@), a PIVOT (sum(b) FOR c IN @)",
        "FROM a UNPIVOT (@ FOR @ IN (@ AS @)), range(1) @(@)",
    ],
)
def test_names_are_printed_in_quotes(sql: str) -> None:
    """Statements are checked as trees, but run as they are printed."""
    name = '"odd) ""name"'
    printed = to_sql(parse_statement(sql.replace("@", name)).node)
    assert name in printed
    assert "odd" not in printed.replace(name, "")
