"""The 22 TPC-H queries over four shards match DuckDB over the same Parquet files."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import duckdb
import pytest
from click.testing import CliRunner
from deployment import Deployment, standalone
from reference import same_rows
from waiting import eventually

from alder.cli.main import cli
from alder.client import Connection, Cursor
from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from bench.generators import tpch
from bench.queries.tpch import queries

SCALE = 0.01
QUERIES = queries(SCALE)

pytestmark = pytest.mark.skipif(tpch.generator() is None, reason="tpchgen-cli is not installed")


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    return tpch.write(tmp_path_factory.mktemp("tpch") / "files", SCALE)


@pytest.fixture(scope="module")
def truth(files: dict[str, Path]) -> Iterator[duckdb.DuckDBPyConnection]:
    with duckdb.connect() as connection:
        for table, file in files.items():
            columns = connection.read_parquet(str(file))
            wide = [
                f"{name}::BIGINT AS {name}" if str(kind) == "INTEGER" else name
                for name, kind in zip(columns.columns, columns.types, strict=True)
            ]
            columns.project(", ".join(wide)).create(table)
        yield connection


@contextmanager
def serving(deployment: Deployment) -> Iterator[Connection]:
    deployment.start()
    try:
        with deployment.connect() as connection:
            yield connection
    finally:
        codes = deployment.stop()
    assert set(codes.values()) == {0}


def await_tables(connection: Connection, truth: duckdb.DuckDBPyConnection) -> None:
    for table in tpch.TABLES:
        sql = f"SELECT count(*) FROM {table}"
        rows = truth.execute(sql).fetchall()
        eventually(
            lambda sql=sql, rows=rows: connection.execute(sql).fetchall() == rows, f"all of {table}"
        )


@pytest.fixture(scope="module", params=[1, 4], ids=["one-leaf", "four-leaves"])
def loaded(
    request: pytest.FixtureRequest,
    tmp_path_factory: pytest.TempPathFactory,
    files: dict[str, Path],
    truth: duckdb.DuckDBPyConnection,
) -> Iterator[Connection]:
    root = tmp_path_factory.mktemp("deployment")
    with serving(standalone(root, {"seal_rows": 5_000}, leaves=request.param)) as connection:
        for table, file in files.items():
            connection.create_collection(table, shards=4, source_urls=[f"file://{file}"])
        await_tables(connection, truth)
        yield connection


@pytest.fixture(scope="module")
def ingested(
    tmp_path_factory: pytest.TempPathFactory,
    files: dict[str, Path],
    truth: duckdb.DuckDBPyConnection,
) -> Iterator[Connection]:
    deployment = standalone(tmp_path_factory.mktemp("deployment"), {"seal_rows": 5_000})
    with serving(deployment) as connection:
        for table, file in files.items():
            command = ["ingest", table, str(file), "--create", "--server", deployment.target]
            sent = CliRunner().invoke(cli, command)
            assert sent.exit_code == 0, sent.output
        await_tables(connection, truth)
        yield connection


@pytest.mark.parametrize("query", QUERIES)
def test_a_query_equals_duckdb_through_every_plan(
    loaded: Connection, truth: duckdb.DuckDBPyConnection, query: str
) -> None:
    for plan in ("auto", "e"):
        check(loaded.execute(QUERIES[query], plan_class=plan), truth.sql(QUERIES[query]))


def test_all_queries_equal_duckdb_over_tables_that_were_ingested(
    ingested: Connection, truth: duckdb.DuckDBPyConnection
) -> None:
    for sql in QUERIES.values():
        check(ingested.execute(sql), truth.sql(sql))


def check(cursor: Cursor, expected: duckdb.DuckDBPyRelation) -> None:
    """Asserts that a result has the same column names, types and rows as DuckDB's."""
    schema = cursor.fetch_record_batch().schema
    assert schema.names == expected.columns
    types = [field.metadata[SQL_TYPE_KEY].decode() for field in schema]
    assert types == [str(kind) for kind in expected.types]
    rows, wanted = cursor.fetchall(), expected.fetchall()
    assert same_rows(rows, wanted, ordered=True), (rows[:3], wanted[:3])


@pytest.mark.parametrize("strategy", ["gather", "reduce", "broadcast", "colocated", "preaggregate"])
def test_all_queries_equal_duckdb_with_every_join_strategy(
    loaded: Connection, truth: duckdb.DuckDBPyConnection, strategy: str
) -> None:
    loaded.execute(f"SET join_strategy = {strategy}")
    for query, sql in QUERIES.items():
        expected = truth.sql(sql).fetchall()
        rows = loaded.execute(sql).fetchall()
        assert same_rows(rows, expected, ordered=True), (query, rows[:3], expected[:3])
    loaded.execute("RESET join_strategy")
