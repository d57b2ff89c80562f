"""The reference DuckDB that aggregator tests compare their results with."""

from collections.abc import Iterator

import duckdb
import pytest
from aggregator_truth import over_documents


@pytest.fixture(scope="module")
def direct(tmp_path_factory: pytest.TempPathFactory) -> Iterator[duckdb.DuckDBPyConnection]:
    connection = over_documents(tmp_path_factory.mktemp("direct"))
    yield connection
    connection.close()
