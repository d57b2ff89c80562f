"""A PostgreSQL client reads its uncommitted changes, from a server's processes and from a cluster.

Statements run on ``t`` inside a transaction, and on its twin ``r`` with a commit after each.
"""

import random
from dataclasses import dataclass
from itertools import count

import psycopg
import pytest
from deployment import Deployment, cluster, standalone
from jvm import free_port
from postgres_client import connected

LEAF = {"seal_rows": 200}
KINDS = {
    "plain": "shards = 3",
    "key": "shards = 3, key = 'k'",
    "version": "shards = 3, key = 'k', version = 'v'",
    "merge": "shards = 3, key = 'k', merge = true",
    "sharded": "shards = 3, shard_by = 'g'",
}
QUERIES = [
    "SELECT * FROM {t} ORDER BY n, k",
    "SELECT count(*), sum(n), count(DISTINCT k) FROM {t}",
    "SELECT * FROM {t}_groups ORDER BY g",
    "SELECT g, count(*) AS c FROM {t} GROUP BY g ORDER BY c DESC, g LIMIT 2",
    "SELECT n FROM {t} WHERE k = 7 ORDER BY n",
    "SELECT n, round(score(), 6) FROM {t} WHERE match(s, 'red') ORDER BY n",
    "SELECT a.g, sum(b.n) FROM {t} a JOIN {t} b USING (g) WHERE a.k < 9 GROUP BY 1 ORDER BY 1",
    "SELECT sum(a.n - b.v) FROM {t} a JOIN {t} b USING (k)",
]


@dataclass
class Running:
    deployment: Deployment
    pg_port: int
    replicas: int


@pytest.fixture(scope="module", params=["standalone", "cluster"])
def running(request, tmp_path_factory):
    root, port = tmp_path_factory.mktemp("own_changes"), free_port()
    if request.param == "standalone":
        deployment = standalone(root, LEAF)
        deployment.processes["serve"].arguments += ["--pg-port", str(port)]
    else:
        deployment = cluster(root, LEAF, leaves=3, tailers=1)
        settings = root / "aggregator.toml"
        settings.write_text(f"pg_port = {port}\n{settings.read_text()}")
    try:
        deployment.start()
        yield Running(deployment, port, 1 if request.param == "standalone" else 2)
    finally:
        deployment.stop()


def results(connection: psycopg.Connection, table: str) -> list:
    return [connection.execute(sql.format(t=table)).fetchall() for sql in QUERIES]


def create_twins(connection: psycopg.Connection, name: str, options: str) -> None:
    for table in (f"t_{name}", f"r_{name}"):
        connection.execute(
            f"CREATE TABLE {table} WITH ({options}) AS SELECT range AS k, range AS n, 1 AS v, "
            "chr(97 + range::INT % 3) AS g, ['red hat', 'blue', 'dark red sky'][1 + range % 7 % 3] "
            "AS s FROM range(900)"
        )
        connection.execute(
            f"CREATE MATERIALIZED VIEW {table}_groups AS "
            f"SELECT g, count(*) AS c, sum(n) AS total FROM {table} GROUP BY g"
        )


def random_write(rng: random.Random, number: int) -> str:
    key, version, group = rng.randrange(12), rng.randrange(4), rng.choice("abcd")
    return rng.choice(
        [
            f"INSERT INTO {{t}} (k, n, v, g, s) "
            f"VALUES ({key}, {number}, {version}, '{group}', 'red')",
            f"INSERT INTO {{t}} (k, n, v, g, new_{key % 3}) VALUES ({key}, {number}, 5, 'a', 1.5)",
            f"INSERT INTO {{t}} BY NAME SELECT k + {number} AS k, n + {number} AS n, v, g, s "
            "FROM {t} WHERE k < 12",
            f"UPDATE {{t}} SET s = 'red {number}', v = v + 1 WHERE k % 12 = {key}",
            f"DELETE FROM {{t}} WHERE k % 12 = {key}",
        ]
    )


@pytest.mark.parametrize("kind", KINDS)
def test_statements_read_as_after_their_commit(running, kind):
    rng, numbers, own, twin = random.Random(kind), count(10_000, 10_000), f"t_{kind}", f"r_{kind}"
    with connected(running.pg_port) as other, connected(running.pg_port) as client:
        create_twins(other, kind, f"{KINDS[kind]}, replicas = {running.replicas}")
        committed = results(other, own)
        with client.transaction():
            for step in range(9):
                if step % 4 == 1:
                    with client.transaction(force_rollback=True):
                        client.execute(random_write(rng, next(numbers)).format(t=own))
                        client.execute(f"DELETE FROM {own} WHERE k > 5")
                        assert client.execute(f"FROM {own} WHERE k > 5").fetchall() == []
                sql = "TRUNCATE {t}" if step == 6 else random_write(rng, next(numbers))
                client.execute(sql.format(t=own))
                other.execute(sql.format(t=twin))
                assert results(client, own) == results(other, twin), sql
                assert results(other, own) == committed
        assert results(other, own) == results(other, twin)


def test_colocated_joins_and_the_newest_rows_include_the_changes(running):
    join = "SELECT count(*), sum(a.n), sum(b.n) FROM {} a JOIN {} b USING (k)"
    with connected(running.pg_port) as client:
        options = "key = 'k', shards = 3, replicas = 1"
        rows = "AS SELECT range AS k, 1 AS n FROM range(900)"
        client.execute(f"CREATE TABLE left_side WITH ({options}) {rows}")
        client.execute(
            f"CREATE TABLE right_side WITH (key = 'k', colocate_with = 'left_side') {rows}"
        )
        client.execute("SET join_strategy = 'colocated'")
        with client.transaction(force_rollback=True):
            client.execute("UPDATE right_side SET n = 2 WHERE k < 100")
            for consistency in ("latest", "cut"):
                client.execute(f"SET consistency = '{consistency}'")
                sql = join.format("left_side", "right_side")
                assert client.execute(sql).fetchall() == [(900, 900, 1_000)]
                assert "colocated" in str(client.execute(f"EXPLAIN {sql}").fetchall())
            client.execute("DELETE FROM left_side WHERE k < 50")
            sql = join.format("right_side", "left_side")
            assert client.execute(sql).fetchall() == [(850, 900, 850)]
        assert client.execute(sql).fetchall() == [(900, 900, 900)]


@pytest.mark.parametrize("running", ["cluster"], indirect=True)
def test_a_restarted_leaf_or_another_replica_gets_the_changes_again(running):
    with connected(running.pg_port) as other, connected(running.pg_port) as client:
        create_twins(other, "restart", f"{KINDS['key']}, replicas = 2")
        with client.transaction():
            for number in range(2):
                sql = f"UPDATE {{t}} SET n = n + 1000 WHERE k % 5 = {number}"
                client.execute(sql.format(t="t_restart"))
                other.execute(sql.format(t="r_restart"))
                expected = results(other, "r_restart")
                assert results(client, "t_restart") == expected
                leaf = running.deployment.processes[f"leaf-{number}"]
                leaf.kill()
                try:
                    assert results(client, "t_restart") == expected
                finally:
                    leaf.start()
                assert results(client, "t_restart") == expected
        assert results(other, "t_restart") == expected
