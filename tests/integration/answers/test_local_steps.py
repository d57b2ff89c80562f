"""Work on the shard key runs on the leaves of a cluster, with the results of the class `gather`."""

import re
from collections import Counter
from collections.abc import Iterator

import generated_partitions
import numpy as np
import pyarrow as pa
import pytest
import volume
from deployment import cluster
from generated_partitions import PARTITIONS

from alder.client import Connection

TABLES = {
    "strings": ("strings", "WITH (shard_by = 'u', shards = 8)"),
    "ints": ("ints", "WITH (shard_by = 'u', shards = 8)"),
    "mixed": ("mixed", "WITH (shard_by = 'u', shards = 8)"),
    "floats": ("floats", "WITH (shard_by = 'u', shards = 8)"),
    "declared": ("declared", "(u bigint) WITH (shard_by = 'u', shards = 8)"),
    "keyed": ("ints", "WITH (key = 'n', shards = 8)"),
    "single": ("mixed", "WITH (shards = 1)"),
}
"""For each collection, the kind of its values of `u`, and how it is created."""
SESSIONS = """
WITH marked AS (
  SELECT person, ts,
    coalesce(ts - lag(ts) OVER (PARTITION BY person ORDER BY ts) > INTERVAL 30 MINUTE, true) AS new
  FROM actions
), numbered AS (
  SELECT *, count_if(new) OVER (PARTITION BY person ORDER BY ts) AS session FROM marked
), sessions AS (
  SELECT person, session, count(*) AS events, max(ts) - min(ts) AS length FROM numbered GROUP BY ALL
)
SELECT count(*), sum(events), avg(length), max(length) FROM sessions
"""
LAST_ROWS = "FROM actions QUALIFY row_number() OVER (PARTITION BY person ORDER BY ts DESC, n) = 1"
FUNNEL = "window_funnel(INTERVAL 9 DAY, ts, kind = 'view', kind = 'cart', kind = 'buy')"
LARGE = {
    "sessions": SESSIONS,
    "last rows": f"SELECT kind, count(*), sum(price) FROM (SELECT * {LAST_ROWS}) GROUP BY 1",
    "top last rows": f"SELECT * {LAST_ROWS} ORDER BY price DESC, n LIMIT 10",
    "distinct on": "SELECT count(*), sum(price) FROM "
    "(SELECT DISTINCT ON (person) * FROM actions ORDER BY person, ts DESC, n)",
    "funnel": "SELECT count_if(steps >= 1), count_if(steps >= 2), count_if(steps >= 3) "
    f"FROM (SELECT {FUNNEL} AS steps FROM actions GROUP BY person)",
    "having": "SELECT count(*) FROM (SELECT 1 FROM actions GROUP BY person HAVING sum(n) > 9e5)",
    "top of a join": "SELECT a.*, p.city FROM actions a JOIN people p USING (person) "
    "ORDER BY a.price + p.age DESC, n LIMIT 10",
}


@pytest.fixture(scope="module")
def connection(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Connection]:
    deployment = cluster(tmp_path_factory.mktemp("cluster"), {}, leaves=4, tailers=1)
    deployment.start()
    try:
        with deployment.connect() as connected:
            yield connected
    finally:
        codes = deployment.stop()
    assert set(codes.values()) == {0}


def load(connection: Connection, name: str, definition: str, rows: object) -> None:
    connection.execute(f"CREATE TABLE {name} {definition}")
    connection.execute(f"SELECT count(*) FROM {name}", min_positions=connection.append(name, rows))


@pytest.fixture(scope="module")
def small(connection: Connection) -> Connection:
    for seed, (name, (keys, definition)) in enumerate(TABLES.items()):
        options = definition.replace("WITH (", f"WITH (partitions = {PARTITIONS}, ")
        for table, rows in ((name, 300), (f"{name}2", 120)):
            connection.execute(f"CREATE TABLE {table} {options}")
            documents = generated_partitions.documents(seed + rows, keys, rows)
            generated_partitions.append_spread(connection, table, documents)
    kinds = [{"kind": kind, "label": kind[0]} for kind in generated_partitions.KINDS[1:]]
    load(connection, "kinds", "", kinds)
    return connection


def result(connection: Connection, sql: str, plan_class: str) -> tuple[object, list[str]]:
    table = connection.execute(sql, plan_class=plan_class).fetch_arrow_table()
    rows = list(map(repr, zip(*(one.to_pylist() for one in table.columns), strict=True)))
    is_ordered = "ORDER BY" in sql.rpartition(")")[2] or sql.endswith("LIMIT 6")
    return table.schema, rows if is_ordered else sorted(rows)


def report(connection: Connection, sql: str) -> str:
    return "\n".join(line for (line,) in connection.execute(f"EXPLAIN ANALYZE {sql}").fetchall())


@pytest.mark.parametrize("table", TABLES)
def test_generated_statements_have_the_results_of_gathered_rows(small: Connection, table) -> None:
    small.execute("SET join_strategy = colocated")
    count = volume.cases(240 if table in {"strings", "ints", "single"} else 80)
    first, ways = 1000 * list(TABLES).index(table), Counter()
    for number in range(first, first + count):
        small.execute(f"SET TimeZone = '{'Asia/Kolkata' if number % 4 == 0 else 'UTC'}'")
        sql = generated_partitions.statement(number, table, table + "2" * (number % 3 > 0))
        assert result(small, sql, "auto") == result(small, sql, "gather"), sql
        explained = report(small, sql)
        assert "it failed here" not in explained, sql
        ways.update(way for way in ("operator local step: ", "colocated: ") if way in explained)
    if table in {"strings", "ints", "single"}:
        assert ways["operator local step: "] > count / 5
    if table in {"strings", "ints"}:
        assert ways["colocated: "]


@pytest.mark.parametrize("table", ["strings", "ints"])
def test_the_rows_without_a_key_are_on_several_leaves(small: Connection, table: str) -> None:
    """Otherwise the generated statements could not show that these rows are brought together."""
    small.execute("SET join_strategy = colocated")
    explained = report(small, f"SELECT rank() OVER (PARTITION BY u ORDER BY n) FROM {table}")
    assert len(re.findall(r"; [1-9]\d* rows have no shard key", explained)) > 1


def test_long_intervals_do_not_overflow_on_their_way(small: Connection) -> None:
    small.execute("SET join_strategy = colocated")
    spans = "(SELECT to_hours(90000 * rank() OVER (PARTITION BY u ORDER BY n)) AS t FROM ints)"
    for sql in (
        f"SELECT avg(t)::VARCHAR, max(t)::VARCHAR FROM {spans}",
        f"SELECT t::VARCHAR FROM {spans} ORDER BY t DESC LIMIT 70",
    ):
        assert result(small, sql, "auto") == result(small, sql, "gather")
        assert "operator local step: " in report(small, sql)


def test_the_sum_behind_an_average_of_intervals_does_not_overflow(small: Connection) -> None:
    small.execute("RESET join_strategy")
    average = "epoch(avg(to_hours(2000000 + i.n * 0)))"
    for source in ("ints i", "ints i GROUP BY kind", "ints i JOIN kinds USING (kind)"):
        rows = small.execute(f"SELECT {average} FROM {source}").fetchall()
        assert set(rows) == {(2_000_000 * 3600,)}, source


def test_a_number_in_partition_by_is_not_the_shard_key(small: Connection) -> None:
    small.execute("SET join_strategy = colocated")
    sql = "SELECT max(c), count(u) FROM (SELECT u, count(*) OVER (PARTITION BY 1) AS c FROM ints)"
    assert result(small, sql, "auto") == result(small, sql, "gather")


def test_explain_shows_where_a_window_runs(small: Connection) -> None:
    small.execute("RESET join_strategy")
    sql = "SELECT max(r) FROM (SELECT rank() OVER (PARTITION BY u ORDER BY x) AS r FROM ints)"
    lines = [line for (line,) in small.execute(f"EXPLAIN {sql}").fetchall()]
    [step] = [line for line in lines if "local step, on the leaves: " in line]
    [finish] = [line for line in lines if "finish: " in line]
    assert "PARTITION BY" in step
    assert "PARTITION BY" not in finish
    assert "__" not in step + finish
    assert "local step skipped: the rows are few" in report(small, sql)


@pytest.fixture(scope="module")
def large(connection: Connection) -> Connection:
    rng, rows = np.random.default_rng(1), int(volume.size(200_000, 2_000_000))
    people = rows // 8 if rows < 1_000_000 else rows // 20
    actions = {
        "person": pa.array(rng.integers(people, size=rows), mask=np.arange(rows) % 5000 == 0),
        "n": np.arange(rows),
        "ts": pa.array(rng.integers(30 * 86_400, size=rows) * 1_000_000, pa.timestamp("us")),
        "kind": pa.array(generated_partitions.KINDS).take(rng.integers(4, size=rows)),
        "price": rng.integers(1000, size=rows),
    }
    ids = np.arange(people)
    sharded = "WITH (shard_by = 'person', shards = 4)"
    load(connection, "actions", sharded, pa.table(actions))
    cities = pa.array(ids % 97).cast(pa.string())
    load(connection, "people", sharded, pa.table({"person": ids, "age": ids % 80, "city": cities}))
    return connection


@pytest.mark.parametrize("name", LARGE)
def test_only_the_output_of_work_on_the_shard_key_is_sent(large: Connection, name: str) -> None:
    large.execute("RESET join_strategy")
    cursor = large.execute(LARGE[name])
    cursor.fetchall()
    size_bytes = sum(one.size_bytes for one in cursor.trailer.references)
    print(f"{name}: {size_bytes} bytes")
    assert size_bytes < 100_000
    assert result(large, LARGE[name], "auto") == result(large, LARGE[name], "gather")
