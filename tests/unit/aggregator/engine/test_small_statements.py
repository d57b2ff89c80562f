"""The last step over few rows gives DuckDB's result without DuckDB, or declines."""

import asyncio

import pyarrow as pa
import pytest
from asked_shard import calls_of

from aggregator.engine import small_statements
from aggregator.engine.small_statements import Evaluator, SmallStatement
from alder.sql import duckdb_engine

ROWS = "(VALUES ('a', 5, 0.5), ('a', 7, NULL), (NULL, NULL, 0.25), ('é', -9, 4.0)) AS t(k, n, f)"


def run(evaluator, sql, table, arguments=()):
    return asyncio.run(evaluator.run(SmallStatement(sql, {"input": table}, arguments)))


def merge(call, signature, keys, where="true"):
    """The results of the evaluator and of DuckDB over the partials of two leaves."""
    name = "count_star" if call == "count(*)" else call.partition("(")[0]
    state = f"to_aggregate_state(state, '{name}', [{signature}])"
    sql = f"SELECT finalize(combine_aggr({state})) AS total FROM input WHERE {where} {keys}"
    with duckdb_engine.connect() as reference:
        leaf = f"SELECT k, {call} EXPORT_STATE AS state FROM {ROWS} GROUP BY 1"
        partials = pa.concat_tables([reference.sql(leaf).to_arrow_table()] * 2)
        expected = reference.register("input", partials).sql(sql).to_arrow_table()
    return run(Evaluator(), sql, partials), expected


@pytest.mark.parametrize("where", ["true", "false"])
@pytest.mark.parametrize("keys", ["", "GROUP BY k ORDER BY k"])
@pytest.mark.parametrize(
    ("call", "signature"),
    [
        ("count(*)", ""),
        ("count(n)", "'INTEGER'"),
        ("sum(n)", "'INTEGER'"),
        ("sum(n * 1000000000000)", "'BIGINT'"),
        ("sum(f::DOUBLE)", "'DOUBLE'"),
    ],
)
def test_partial_counts_and_sums_are_merged(call, signature, keys, where):
    result, expected = merge(call, signature, keys, where)
    assert result.equals(expected)


@pytest.mark.parametrize(
    ("call", "signature"),
    [
        ("sum(9223372036854775807)", "'BIGINT'"),
        ("sum('nan'::DOUBLE)", "'DOUBLE'"),
        ("sum(n::DECIMAL(18, 0))", "'DECIMAL(18,0)'"),
        ("avg(n)", "'INTEGER'"),
    ],
)
def test_other_partials_are_left_to_duckdb(call, signature):
    assert merge(call, signature, "")[0] is None


def test_a_statement_is_compiled_once_for_all_values_and_again_for_other_types(monkeypatch):
    evaluator, compiled = Evaluator(), calls_of(monkeypatch, small_statements, "_compile")
    sql = "SELECT x + $v0::BIGINT AS y, $v1::VARCHAR AS z FROM input"
    for number, text in [(1, "it's"), (-2, ""), (3, "' AS VARCHAR)\n")]:
        quoted = text.replace("'", "''")
        arguments = [("v0", f"CAST({number} AS BIGINT)"), ("v1", f"CAST('{quoted}' AS VARCHAR)")]
        result = run(evaluator, sql, pa.table({"x": [10]}), arguments)
        assert result.to_pylist() == [{"y": 10 + number, "z": text}]
    assert len(compiled) == 1
    assert run(evaluator, sql, pa.table({"x": [0.5]}), arguments)["y"].to_pylist() == [3.5]
    assert len(compiled) == 2
