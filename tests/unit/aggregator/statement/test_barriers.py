"""The SQL of a barrier keeps DuckDB from evaluating a reader's conditions on hidden rows."""

import duckdb
import pytest

from aggregator.statement.barriers import Barrier
from alder_common.syntax.parsing import parse_statement
from alder_common.syntax.printing import to_sql


def test_duckdb_moves_no_condition_into_a_barrier():
    view = parse_statement(
        "SELECT code FROM people EXCEPT SELECT code FROM people WHERE team > 0"
    ).node
    with duckdb.connect() as engine:
        engine.execute("CREATE TABLE people AS FROM (VALUES ('7', 0), ('hush', 1)) v(code, team)")

        def read(query):
            return engine.execute(f"FROM ({to_sql(query)}) WHERE code::INT > 0").fetchall()

        with pytest.raises(duckdb.ConversionException, match="hush"):
            read(view)
        assert read(Barrier(view)) == [("7",)]
