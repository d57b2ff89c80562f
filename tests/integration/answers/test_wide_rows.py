"""A few rows fit into a small memory limit, however many columns they have."""

import pytest
import volume
from listening_server import listening

from aggregator.engine.engine import EngineSettings
from aggregator.service import AggregatorSettings
from alder.client import Error
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

MEMORY_BYTES = 64 << 20
ROWS = 3


def values(row, columns):
    return (row, *(f"v{row}_{column}" for column in range(columns)))


def load(connection, name, columns, shards, rows=ROWS):
    names = ["id", *(f"c{column}" for column in range(columns))]
    connection.execute(f"CREATE TABLE {name} (id bigint) WITH (shards = {shards})")
    documents = [dict(zip(names, values(row, columns), strict=True)) for row in range(rows)]
    connection.execute(
        f"SELECT count(*) FROM {name}", min_positions=connection.append(name, documents)
    )


@pytest.fixture(scope="module")
def connection(tmp_path_factory):
    settings = StandaloneSettings(
        leaf=LeafSettings(query_memory_bytes=MEMORY_BYTES),
        aggregator=AggregatorSettings(engine=EngineSettings(memory_bytes_max=MEMORY_BYTES)),
    )
    root = tmp_path_factory.mktemp("wide")
    with (
        listening(root, postgres=False, http=False, leaves=2, settings=settings) as server,
        server.connect() as connection,
    ):
        yield connection


@pytest.mark.parametrize(
    ("columns", "shards"), [(300, 1), (300, 2), (volume.size(1_200, 3_900), 2)]
)
def test_few_wide_rows(connection, columns, shards):
    name = f"wide_{columns}_{shards}"
    load(connection, name, columns, shards)
    rows = [values(row, columns) for row in range(ROWS)]
    expected = {
        "SELECT * FROM {} ORDER BY id LIMIT 1": rows[:1],
        "SELECT * FROM {} ORDER BY upper(c1) DESC LIMIT 1 OFFSET 1": rows[1:2],
        "SELECT * FROM {} ORDER BY id": rows,
        "SELECT * FROM {} WHERE c1 LIKE '%2_1' OR id < 0": rows[2:],
        "SELECT DISTINCT * FROM {} ORDER BY id LIMIT 2": rows[:2],
        "SELECT id, lower(COLUMNS('^c')) FROM {} ORDER BY id LIMIT 1": rows[:1],
        "SELECT * FROM {} QUALIFY row_number() OVER (ORDER BY id) = 1": rows[:1],
        "SELECT a.* FROM {0} a JOIN {0} b ON a.id = b.id + 2": rows[2:],
    }
    for sql, wanted in expected.items():
        assert connection.execute(sql.format(name)).fetchall() == wanted, sql


def test_many_expressions_over_narrow_rows(connection):
    load(connection, "narrow", 1, 2)
    items = ", ".join(f"'v' || id || '_{column}'" for column in range(300))
    rows = connection.execute(f"SELECT id, {items} FROM narrow ORDER BY id + 1 LIMIT 1").fetchall()
    assert rows == [values(0, 300)]


def test_the_top_rows_of_more_wide_rows(connection):
    load(connection, "longer", 300, 2, rows=1_000)
    rows = connection.execute("SELECT * FROM longer ORDER BY -id LIMIT 1").fetchall()
    assert rows == [values(999, 300)]


def test_a_wide_query_that_does_need_more_memory_is_refused(connection):
    load(connection, "hungry", 300, 1)
    large = "SELECT len(list(range)) FROM range(100000000)"
    with pytest.raises(Error, match="needs more memory"):
        connection.execute(f"SELECT *, ({large}) FROM hungry").fetchall()
