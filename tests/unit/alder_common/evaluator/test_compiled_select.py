"""Whatever the evaluator returns has DuckDB's rows and types. It may only decline."""

import math
import random
from collections import Counter
from datetime import date, datetime

import duckdb
import pyarrow as pa
import pytest
import volume

from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder.sql import duckdb_engine
from alder_common.evaluator.select import ROWS_MAX, CompiledSelect
from alder_common.syntax.parsing import parse_statement

SCHEMA = pa.schema(
    {
        "n": pa.int64(),
        "small": pa.int32(),
        "f": pa.float64(),
        "s": pa.string(),
        "written": pa.string(),
        "b": pa.bool_(),
        "t": pa.timestamp("us"),
        "d": pa.date32(),
        "tags": pa.list_(pa.string()),
        "items": pa.list_(pa.struct({"sku": pa.string(), "qty": pa.int64()})),
    }
)
USUAL = {
    "n": [0, 1, 2, -1, -7, 40, 1_000_003],
    "small": [0, 1, 2, -3, 9],
    "f": [0.0, 1.0, -2.5, 0.125, 1024.75],
    "s": ["", "a", "B", "a/b/c", "ab%", "a_b", "[a]*", "12", "a\nb", "a\\b", "1.5"],
    "written": ["2024-03-01T06:00:00Z", "1969-12-31 23:59:59.5", "2024-02-29", "0099-01-02"],
    "b": [True, False],
    "t": [datetime(2024, 3, 1, 6, 30), datetime(1969, 12, 31, 23, 59, 59, 5), datetime(1500, 1, 1)],
    "d": [date(2024, 3, 1), date(1969, 12, 31)],
    "tags": [[], ["a"], ["B", None, "a"], [None]],
    "items": [[], [{"sku": "a", "qty": 1}, None], [{"sku": None, "qty": -1}]],
}
AWKWARD = {
    "n": [(1 << 63) - 1, -(1 << 63), (1 << 53) + 1, 1 << 31],
    "small": [(1 << 31) - 1, -(1 << 31)],
    "f": [math.nan, math.inf, -math.inf, -0.0, 1.7e308, 5e-324, float(1 << 53)],
    "s": ["é", "ß", "İ", "\U0001f600", "\uffff", "e\u0301", "a\0b", " 1", "1_0", "١", "-0"],
    "written": [
        *("2024-03-01T24:00:00", "2023-02-29", "2024-03-01T06:00:00+02:00", "0000-01-01"),
        *("2024-03-01T23:59:60", "2024-03-01T06:00:00.1234567", "infinity", "20240301"),
    ],
    "t": [(1 << 63) - 1, datetime.max, datetime.min],
    "d": [(1 << 31) - 1, date.max],
    "tags": [["é", ""]],
}
GRAMMAR = {
    "integer": (
        ("n", "n", "small", "0", "1", "-2", "3", "2147483647", "-2147483648", "4000000000"),
        (
            *(f"({{integer}} {sign} {{integer}})" for sign in "+-*%"),
            *("(- {integer})", "abs({integer})", "length({text})", "len(tags)", "{text}::BIGINT"),
            *(f"{part}({{time}})" for part in ("year", "month", "day", "hour", "minute")),
            *("{integer}::INTEGER", "{integer}::HUGEINT", "struct_extract(items[1], 'qty')"),
        ),
    ),
    "number": (
        ("f", "f", "f", "n", "1.2", "-0.0", "0.1", "123456.789012"),
        (
            *(f"({{number}} {sign} {{number}})" for sign in "+-*/"),
            *("({integer} / {integer})", "({integer} * {number})", "abs({number})"),
            *("(- {number})", "{number}::DOUBLE", "{integer}::DOUBLE", "{text}::DOUBLE"),
        ),
    ),
    "text": (
        ("s", "s", "written", "'a'", "''", "'é'", "'it''s'"),
        (
            *("upper({text})", "lower({text})", "({text} || {text})", "{integer}::VARCHAR"),
            *("string_split({text}, '/')[{integer}]", "string_split({text}, {text})[-1]"),
            *("tags[{integer}]", "struct_extract(items[{integer}], 'sku')"),
        ),
    ),
    "time": (
        ("t", "t", "d", "TIMESTAMP '2024-03-01 06:30:00'", "DATE '2024-03-01'"),
        (
            *("TRY_CAST(written AS TIMESTAMP)", "written::DATE", "{time}::DATE"),
            *("{time}::TIMESTAMP", "date_trunc('day', {time})", "date_trunc('hour', {time})"),
        ),
    ),
    "boolean": (
        ("b", "b", "true", "false"),
        (
            *(
                f"({{{kind}}} {test.replace('#', f'{{{kind}}}')})"
                for kind in ("integer", "number", "text", "time", "boolean")
                for test in ("= #", "<> #", "< #", ">= #", "BETWEEN # AND #", "IN (#, #)")
            ),
            *("({any} IS NULL)", "({any} IS NOT NULL)", "({any} > {any})", "(NOT {boolean})"),
            *("({boolean} AND {boolean})", "({boolean} OR {boolean} OR {boolean})") * 4,
            *(f"({{text}} LIKE '{one}')" for one in ("a%", "%b%", "_", "a_b", "[a]*", "a\\%", "")),
            *("({text} NOT LIKE '%a')", "starts_with({text}, {text})"),
            *(
                "list_contains(tags, {text})",
                "list_contains(tags, 'a')",
                "({integer} NOT IN ({integer}, NULL))",
            ),
        ),
    ),
    "aggregate": (
        ("count(*)",),
        (
            *("count({any})", "count(DISTINCT {any})", "min({any})", "max({any})"),
            *("sum({integer})", "sum(f)", "avg({integer})", "avg(f)", "sum(DISTINCT {integer})"),
            *("count(*) FILTER ({boolean})", "sum({integer}) FILTER ({boolean})"),
        ),
    ),
    "window": (
        ("row_number() OVER (PARTITION BY b ORDER BY id DESC)", "count(*) OVER ()"),
        (
            "{aggregate} OVER (ORDER BY {order})",
            "{aggregate} OVER (PARTITION BY {any})",
            "{aggregate} OVER (PARTITION BY {any} ORDER BY {order}, {order})",
            "{aggregate} OVER (ORDER BY {order}, id ROWS UNBOUNDED PRECEDING)",
            "row_number() OVER (PARTITION BY {any} ORDER BY {order}, id)",
        ),
    ),
}
SCALARS = ("integer", "number", "text", "time", "boolean")
STATEMENTS = (
    *("SELECT {any} AS x FROM a ORDER BY id",) * 3,
    "SELECT id, {any} AS x, tags FROM a WHERE {boolean} ORDER BY {order}, 1 DESC LIMIT 4 OFFSET 1",
    "SELECT {aggregate} AS x, {aggregate} AS y FROM a WHERE {boolean}",
    "SELECT {any} AS k, {aggregate} AS x FROM a GROUP BY 1 HAVING count(n) < 3 ORDER BY 1",
    "SELECT b, s, sum(n) / count(*) + 1 AS x FROM a GROUP BY b, s ORDER BY {aggregate}, 1, 2",
    "SELECT DISTINCT {any} AS x, b FROM a ORDER BY 1, 2 LIMIT 3",
    "SELECT DISTINCT ON ({any}) id FROM a ORDER BY id DESC",
    "SELECT id, {window} AS x, {window} AS y FROM a ORDER BY id",
    "SELECT id FROM a WHERE {boolean} QUALIFY {window} = 1 ORDER BY id",
    "WITH c AS (SELECT id, {any} AS x FROM a ORDER BY id LIMIT 5) SELECT * FROM c ORDER BY x, id",
    *(
        "SELECT l.id, r.id AS partner, r.one, coalesce(r.k, l.k) AS k "
        "FROM (SELECT id, b, {KIND} AS k FROM a) l JOIN_KIND "
        "(SELECT id, b, 1 AS one, {KIND} AS k FROM other) r ON CONDITION ORDER BY 1, 2".replace(
            "JOIN_KIND", join
        )
        .replace("KIND", kind)
        .replace("CONDITION", condition)
        for join, kind, condition in (
            ("JOIN", "text", "r.k = l.k"),
            ("LEFT JOIN", "boolean", "l.k = r.k AND r.b = l.b"),
            ("LEFT JOIN", "integer", "l.k = r.k"),
        )
    ),
)


def expand(rng, text, depth):
    """Replaces each name in braces by a random expression of that kind."""
    before, *parts = text.split("{")
    for part in parts:
        kind, _, after = part.partition("}")
        before += expression(rng, kind, depth) + after
    return before


def expression(rng, kind, depth):
    if kind == "order":
        direction = rng.choice(["", " DESC", " NULLS FIRST", " DESC NULLS FIRST"])
        return expression(rng, "any", depth) + direction
    kind = rng.choice(SCALARS) if kind == "any" else kind
    leaves, branches = GRAMMAR[kind]
    if kind not in SCALARS:
        return expand(rng, rng.choice(leaves + branches), depth)
    if rng.random() < 0.02:
        return "NULL"
    if depth == 0 or rng.random() < 0.25:
        return rng.choice(leaves)
    choices = (
        "coalesce(#, #)",
        "if({boolean}, #, #)",
        "CASE WHEN {boolean} THEN # END",
        "CASE WHEN {boolean} THEN # WHEN b THEN # ELSE # END",
    )
    text = rng.choice(choices if rng.random() < 0.15 else branches)
    return expand(rng, text.replace("#", f"{{{kind}}}"), depth - 1)


def draw_table(rng):
    count, awkward_share = rng.choice([0, 1, 6, 12, 40]), rng.choice([0, 0, 0.05, 0.3])
    columns = {"id": pa.array(rng.sample(range(count), count), pa.int64())}
    for field in SCHEMA:
        usual = [*USUAL[field.name], None]
        awkward = AWKWARD.get(field.name, usual)
        values = [
            rng.choice(awkward if rng.random() < awkward_share else usual) for _ in range(count)
        ]
        columns[field.name] = pa.array(values, field.type)
    return pa.table(columns)


def evaluate(sql, tables, arguments=None):
    try:
        schemas = {name: table.schema for name, table in tables.items()}
        compiled = CompiledSelect(parse_statement(sql).node, schemas)
    except ValueError:
        return None
    return compiled.run([*tables.values()], arguments or {})


def assert_equals_duckdb(reference, sql, tables, result):
    for name, table in tables.items():
        reference.register(name, table)
    relation = reference.sql(sql)
    expected = relation.to_arrow_table()
    assert [one.metadata[SQL_TYPE_KEY].decode() for one in result.schema] == [
        *map(str, relation.types)
    ], sql
    assert str(result.schema.types) == str(expected.schema.types), sql
    assert result.column_names == expected.column_names, sql
    assert result.equals(expected), (sql, result.to_pydict(), expected.to_pydict())


@pytest.mark.parametrize("seed", range(2))
def test_generated_statements_equal_duckdb(seed):
    rng, evaluated = random.Random(seed), Counter()
    with duckdb_engine.connect() as reference:
        for _ in range(volume.cases(150)):
            tables = {"a": draw_table(rng), "other": draw_table(rng)}
            for template in STATEMENTS:
                sql = expand(rng, template, rng.randrange(4))
                if (result := evaluate(sql, tables)) is not None:
                    assert_equals_duckdb(reference, sql, tables, result)
                    evaluated[template] += 1
    assert evaluated.keys() == {*STATEMENTS}


@pytest.mark.parametrize(
    ("expression", "value"),
    [
        ("x + 1", (1 << 63) - 1),
        ("x / 0", 1),
        ("x * 1.5::DOUBLE", (1 << 53) + 1),
        ("x * 2", 1.7e308),
        ("x > 0", math.nan),
        ("upper(x)", "ß"),
        ("x::TIMESTAMP", "2024-03-01T06:00:00+02:00"),
        ("TRY_CAST(x AS DATE)", "2023-02-29"),
        ("x || x", "a" * 600),
        ("lower(x)::JSON", "no document"),
        ("x::TIMESTAMPTZ", "2024-03-01"),
        ("random() + x", 1),
        ("ARRAY[]", 1),
        ("x[:]", "a"),
    ],
)
def test_doubtful_values_are_left_to_duckdb(expression, value):
    assert evaluate(f"SELECT {expression} AS y FROM a", {"a": pa.table({"x": [value]})}) is None


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT x FROM a GROUP BY y",
        "SELECT x FROM a WHERE sum(x) > 0",
        "SELECT sum(sum(x)) AS z FROM a",
        "SELECT x FROM a QUALIFY x > 0",
        "SELECT x FROM a ORDER BY 2",
        "SELECT x FROM a LIMIT -1",
        "SELECT x FROM a l JOIN a r ON l.x = r.x",
        "SELECT row_number() AS z FROM a",
        "SELECT s::JSON AS z FROM (SELECT s FROM a)",
    ],
)
def test_invalid_statements_are_left_to_duckdb(sql):
    table = pa.table({"x": [1], "y": [2], "s": ["no document"]})
    assert evaluate(sql, {"a": table}) is None
    with duckdb_engine.connect() as reference, pytest.raises(duckdb.Error):
        reference.register("a", table).execute(sql).fetchall()


def test_an_alias_that_hides_a_column_is_left_to_duckdb():
    table = pa.table({"x": [1, 2]})
    assert evaluate("SELECT -x AS x FROM a ORDER BY x", {"a": table}) is None
    assert evaluate("SELECT -x AS x FROM a ORDER BY a.x", {"a": table})["x"].to_pylist() == [-1, -2]


def test_work_and_memory_are_bounded():
    numbers = pa.table({"x": range(ROWS_MAX), "k": [0] * ROWS_MAX})
    assert len(evaluate("SELECT x + 1 AS y FROM a", {"a": numbers[:500]})) == 500
    assert len(evaluate("SELECT k, sum(x) AS y FROM a GROUP BY 1", {"a": numbers})) == 1
    assert evaluate("SELECT x FROM a", {"a": pa.concat_tables([numbers] * 2)}) is None
    assert evaluate(f"SELECT x{' + 1' * 50} AS y FROM a", {"a": numbers[:500]}) is None
    join = "SELECT r.x FROM a JOIN r ON a.k = r.k"
    assert evaluate(join, {"a": numbers, "r": numbers}) is None
    assert len(evaluate(join, {"a": numbers[:100], "r": pa.table({"x": ["a"], "k": [0]})})) == 100
    long = pa.table({"x": ["a" * 50_000], "k": [0]})
    assert evaluate(join, {"a": numbers[:100], "r": long}) is None


def test_parameters_have_the_types_of_their_casts():
    sql = "SELECT $a::VARCHAR AS a, $b::BIGINT + x AS b, $c::TIMESTAMP AS c FROM t LIMIT $b::BIGINT"
    arguments = {"a": "7", "b": "1", "c": "2024-03-01 06:00:00"}
    result = evaluate(sql, {"t": pa.table({"x": [1, 2]})}, arguments)
    assert result.to_pylist() == [{"a": "7", "b": 2, "c": datetime(2024, 3, 1, 6)}]
    assert evaluate(sql, {"t": pa.table({"x": [1, 2]})}, {"a": "7"}) is None
