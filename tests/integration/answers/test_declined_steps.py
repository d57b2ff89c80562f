"""A result is the same whichever leaves run the work on the shard key, and whoever reads it."""

from collections import Counter
from collections.abc import Iterator
from itertools import count

import generated_partitions
import pytest
import volume
from generated_partitions import PARTITIONS
from listening_server import listening

from alder.client import Connection
from alder.common_errors import over_memory
from leaf.query import executor, local_step

RANKS = "SELECT n, rank() OVER (PARTITION BY u ORDER BY n) AS r FROM {}"
TOP_OF_JOIN = "SELECT a.n, b.n FROM {} a JOIN b USING (u) WHERE {} ORDER BY 1 DESC, 2 LIMIT 5"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory):
    root = tmp_path_factory.mktemp("steps")
    with listening(root, auth=True, postgres=False, http=False, leaves=3) as listener:
        with listener.connect() as connection:
            for seed, name in enumerate(("a", "b")):
                options = f"shard_by = 'u', shards = 6, partitions = {PARTITIONS}"
                connection.execute(f"CREATE TABLE {name} WITH ({options})")
                documents = generated_partitions.documents(seed, "ints", 200)
                generated_partitions.append_spread(connection, name, documents)
            connection.execute("CREATE TABLE kinds AS SELECT 'buy' AS kind, 'b' AS label")
        yield listener


@pytest.fixture
def connection(server) -> Iterator[Connection]:
    with server.connect() as connected:
        connected.execute("SET join_strategy = colocated")
        yield connected


@pytest.fixture
def steps(monkeypatch) -> list[bool]:
    """For each step that a leaf was offered, whether it ran."""
    outcomes = []

    def observed(*arguments):
        result = local_step.run_local_step(*arguments)
        outcomes.append(result.stepped is not None)
        return result

    monkeypatch.setattr(executor, "run_local_step", observed)
    return outcomes


def append(connection: Connection, name: str, documents: list) -> object:
    token = connection.append(name, documents)
    connection.execute(f"SELECT count(*) FROM {name}", min_positions=token)
    return token


def check(connection: Connection, sql: str) -> list[tuple]:
    rows = connection.execute(sql).fetchall()
    expected = connection.execute(sql, plan_class="gather").fetchall()
    assert Counter(map(repr, rows)) == Counter(map(repr, expected)), sql
    return rows


def test_the_aggregator_takes_over_the_steps_that_leaves_decline(connection, steps, monkeypatch):
    run, calls = local_step._run, count()

    def run_some(*arguments):
        if next(calls) % 2:
            raise over_memory("the step needs more memory", 1)
        return run(*arguments)

    monkeypatch.setattr(local_step, "_run", run_some)
    for number in range(volume.size(15, 150)):
        check(connection, generated_partitions.statement(number, "a", "b"))
    assert {*steps} == {True, False}


@pytest.mark.quick
def test_the_aggregator_takes_over_a_join_that_exceeds_the_leaves(connection, monkeypatch):
    def refuse(*_):
        raise over_memory("the join needs more memory", 1)

    monkeypatch.setattr(executor, "joined_rows", refuse)
    sql = TOP_OF_JOIN.format("a", "true")
    assert len(check(connection, sql)) == 5
    assert "exceeded a limit" in str(connection.execute(f"EXPLAIN ANALYZE {sql}").fetchall())


@pytest.mark.quick
def test_a_step_never_sees_the_rows_that_a_view_hides(server, connection, steps):
    connection.execute(
        "CREATE VIEW shown AS SELECT u, n, if(x < 9, '1', 'hush') AS code FROM a "
        "QUALIFY x < 9 AND count(*) OVER (PARTITION BY u) > 1"
    )
    for name in ("shown", "b"):
        connection.access.grant("readers", ["query"], name)
    token = connection.access.create_token("reader", roles=["readers"]).secret
    with server.connect(token=token) as reader:
        reader.execute("SET join_strategy = colocated")
        assert check(reader, RANKS.format("shown WHERE CAST(code AS INTEGER) = 1"))
        assert steps == [True] * 3
        assert check(reader, TOP_OF_JOIN.format("shown", "CAST(code AS INTEGER) = 1"))


def test_diff_and_subscriptions_follow_whole_partitions(connection):
    connection.execute("CREATE TABLE c WITH (shard_by = 'u', shards = 6)")
    documents = generated_partitions.documents(3, "ints", 120)
    sql = f"SELECT r, count(*) FROM ({RANKS.format('c')}) GROUP BY r"
    first = append(connection, "c", documents[:60])
    before = Counter(check(connection, sql))
    with connection.subscribe(sql) as subscription:
        rows = Counter(next(subscription).added)
        second = append(connection, "c", documents[60:])
        after = Counter(check(connection, sql))
        while sum(n for _, n in rows) < len(documents):
            batch = next(subscription)
            rows = rows - Counter(batch.removed) + Counter(batch.added)
    assert rows == after
    changes = connection.execute(
        f"DIFF ({sql}) BETWEEN POSITION '{first}' AND '{second}'"
    ).fetch_arrow_table()
    changed = Counter(zip(*changes.select(["r", "count_star()"]).to_pydict().values(), strict=True))
    assert changed == (after - before) + (before - after)
