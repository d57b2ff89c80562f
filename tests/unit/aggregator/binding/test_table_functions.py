"""A `*` beside a collection has the columns that the engine gives a table function."""

from contextlib import closing

import duckdb
import pytest
from aggregator_model import Cluster


@pytest.fixture(scope="module")
def cluster():
    with closing(Cluster({"ev": [{"n": 1}]})) as made:
        yield made


@pytest.mark.slow
@pytest.mark.parametrize(
    "sql",
    [
        "SELECT * FROM ev JOIN range(3) b ON n = b.range",
        "SELECT * FROM ev JOIN range(3) b ON n = b",
        "SELECT range, b FROM ev, range(1) b",
        "SELECT * FROM ev, range(1)",
        "SELECT * FROM ev, (FROM generate_series(2, 2) b)",
        "SELECT * FROM ev, unnest([5]) WITH ORDINALITY b",
        "SELECT * FROM ev, unnest([5]) WITH ORDINALITY b(x)",
        "SELECT * FROM ev, unnest([5]) WITH ORDINALITY b(x, place)",
        "SELECT * FROM ev, json_each('[1]')",
        "SELECT root FROM ev, json_tree('1')",
    ],
)
def test_columns_are_those_of_the_engine(cluster, sql):
    with duckdb.connect() as engine:
        expected = engine.sql(f"WITH ev AS (SELECT 1 AS n) {sql}")
        assert cluster.ask(sql)[0].column_names == expected.columns
        assert cluster.rows(sql) == expected.fetchall()
