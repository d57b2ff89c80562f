"""Leaves of other processes keep a plan's lookup, and its later runs send them only values."""

import random

import pytest
from replicated import replicated

SQL = "SELECT n FROM {} WHERE tenant = ? ORDER BY n DESC LIMIT ?"
TOTALS = "SELECT count(*), sum(n) FROM {} WHERE tenant = ?"


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with replicated(tmp_path_factory.mktemp("cluster"), {}) as made:
        yield made


@pytest.mark.parametrize("replicas", [1, 2])
@pytest.mark.parametrize("shard_by", ["tenant", "n"])
def test_later_runs_are_exact_while_rows_fields_and_shards_change(running, shard_by, replicas):
    connection, name, rng = running.connection, f"by_{shard_by}_{replicas}", random.Random(0)
    connection.create_collection(name, shard_by_path=shard_by, shards=3, replicas=replicas)
    rows = []

    def append(documents):
        rows.extend(documents)
        token = connection.append(name, documents)
        connection.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()

    def check():
        for tenant in [*(f"t{n}" for n in range(12)), "large", "t1", "t1", "absent"]:
            own = sorted((row["n"] for row in rows if row["tenant"] == tenant), reverse=True)
            limit = rng.randrange(1, 5)
            found = connection.execute(SQL.format(name), [tenant, limit]).fetchall()
            assert found == [(n,) for n in own[:limit]]
            totals = connection.execute(TOTALS.format(name), [tenant]).fetchall()
            assert totals == [(len(own), sum(own) if own else None)]

    append([{"tenant": f"t{n % 12}" if n < 120 else "large", "n": n} for n in range(40_000)])
    check()
    append([{"tenant": f"t{n}", "n": 50_000 + n, "new": True} for n in range(12)])
    check()
    connection.execute(f"INSERT INTO {name} (tenant, n) VALUES ('t0', 60000)")
    rows.append({"tenant": "t0", "n": 60_000})
    check()
    for job in ("move", "split"):
        running.run(running.plan(job, name, rng))
        check()
    append([{"tenant": "t1", "n": 70_000.5}])
    check()
