"""Runs each query in every plan class that fits it, and compares the result with DuckDB's."""

from collections.abc import Iterator

import duckdb
import pytest
from aggregator_model import Cluster
from aggregator_truth import EVENTS, PEOPLE, expected, same
from planned_statements import AGGREGATES, GATHERED, SCANS


@pytest.fixture(scope="module", params=[1, 3])
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    made = Cluster({"ev": EVENTS, "pe": PEOPLE}, shards=request.param)
    yield made
    made.close()


@pytest.mark.slow
@pytest.mark.parametrize("sql", AGGREGATES + SCANS + GATHERED)
def test_every_class_gives_what_duckdb_gives(
    cluster: Cluster, direct: duckdb.DuckDBPyConnection, sql: str
) -> None:
    names, wanted = expected(direct, sql)
    table, trailer = cluster.ask(sql)
    planned = {"a": AGGREGATES, "b": SCANS, "e": GATHERED}[trailer.plan_class]
    assert sql in planned, f"planned as {trailer.plan_class}"
    gathered, forced = cluster.ask(sql, "e")
    assert {read.read_class for read in forced.references} <= {"e"}
    for answer in (table, gathered):
        got = list(zip(*[column.to_pylist() for column in answer.columns], strict=True))
        assert same(got, wanted, "order by" in sql), (got[:5], wanted[:5])
        assert answer.column_names == names
    assert trailer.rows == len(wanted)
