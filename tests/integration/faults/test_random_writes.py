"""Random INSERT, UPDATE, DELETE and ERASE statements give the same rows as DuckDB's own tables.

In between, the server is killed, and shards are split, merged and rebuilt, while erasures still
run. After a rebuild, the deletions arrive before the rows of the file, or after them.
"""

import random
from concurrent.futures import ThreadPoolExecutor
from datetime import date, datetime
from decimal import Decimal

import duckdb
import pyarrow as pa
import pytest
import volume
from deployment import standalone
from pyarrow import parquet
from waiting import WAIT_S_MAX, eventually

WITHOUT_KEY = {
    "events": "partitions = 2",
    "sharded": "shard_by = 's', cluster_by = 'n', history = '1 hour'",
}
WITH_KEY = {
    "keyed": "key = 'id'",
    "versioned": "key = 'id', version = 'id'",
    "patched": "key = 'id', merge = true",
}
QUERIES = (
    "SELECT id, n, s, day::DATE, ts::TIMESTAMP, price::DECIMAL(9, 2) FROM {} ORDER BY ALL",
    "SELECT s, count(*), sum(n), max(id) FROM {} GROUP BY 1 ORDER BY 1",
    "SELECT count(*), min(id) FROM {}",
    "SELECT count(*) FROM {} WHERE s = 'a'",
    "SELECT id FROM {} ORDER BY id DESC LIMIT 3",
)


def file_rows():
    numbers = range(300)
    columns = {
        "id": numbers,
        "n": [n % 17 for n in numbers],
        "s": ["abc"[n % 3] for n in numbers],
        "day": [date(2026, 1, 1 + n % 28) for n in numbers],
        "ts": [datetime(2026, 1, 1, 1, 2, 3, n) for n in numbers],
        "price": pa.array([Decimal(n) / 4 for n in numbers], pa.decimal128(9, 2)),
    }
    return pa.table(columns)


def statement(rng, name, step):
    where = rng.choice(
        [
            f"id % 11 = {rng.randrange(11)}",
            f"s = '{rng.choice('abc')}' AND n < {rng.randrange(9)}",
            f"id = (SELECT {rng.choice(['min', 'max'])}(id) FROM {name})",
            "s IS NULL",
        ]
    )
    changes = ["n = n + 1", "s = 'a', n = id % 5", "s = NULL", "price = n / 2, day = '2027-01-01'"]
    return rng.choice(
        [
            f"INSERT INTO {name} (id, n, s) SELECT {step}000 + range, range, 'b' FROM range(40)",
            f"UPDATE {name} SET {rng.choice(changes)} WHERE {where}",
            f"UPDATE {name} AS t SET {rng.choice(changes)} WHERE t.n = {rng.randrange(9)}",
            f"DELETE FROM {name} WHERE {where}",
        ]
    )


@pytest.mark.parametrize("kinds", [WITHOUT_KEY, WITH_KEY], ids=["without-key", "with-key"])
def test_random_writes(tmp_path, request, kinds):
    rng, model = random.Random(request.config.getoption("--seed") or 1), duckdb.connect()
    parquet.write_table(file_rows(), file := tmp_path / "rows.parquet")
    server = standalone(tmp_path, {"seal_rows_min": 50, "seal_age_s": 0.2}, leaves=2)
    server.start()
    request.addfinalizer(server.stop)
    connection, steps = server.connect(), iter(range(1, 10_000))
    request.addfinalizer(connection.close)

    pool, erasing = ThreadPoolExecutor(len(kinds)), []
    request.addfinalizer(pool.shutdown)

    def ask(sql):
        return connection.execute(sql).fetchall()

    def are_equal(name):
        return all(
            ask(one.format(name)) == model.sql(one.format(name)).fetchall() for one in QUERIES
        )

    def write_some():
        for name in [*kinds] * volume.size(1, 24):
            sql = statement(rng, name, next(steps))
            [(rows, _)] = ask(sql)
            assert rows == model.execute(sql).fetchall()[0][0], sql
            assert are_equal(name), sql

    def erase_some():
        """On current rows, ERASE has the effect of DELETE."""
        for name in reversed(kinds):
            where = f"id % 13 = {rng.randrange(13)}"
            if name != "patched":
                where += f" OR (s = '{rng.choice('abc')}' AND n = {rng.randrange(17)})"
            [(rows,)] = model.execute(f"DELETE FROM {name} WHERE {where}").fetchall()
            cursor = connection.execute(f"SELECT id FROM {name} WHERE {where}")
            assert len(cursor.fetchall()) == rows
            known = len(ask("SHOW ERASURES"))
            erasing.append(pool.submit(erase, f"ERASE FROM {name} WHERE {where}"))
            eventually(
                lambda known=known: sum(bool(one[1]) for one in ask("SHOW ERASURES")) > known,
                "the job",
            )
            if name == "patched":
                erasing[-1].result()
            eventually(lambda name=name: are_equal(name), where)
            before = f"FROM {name} AS OF POSITION '{cursor.positions}' WHERE {where}"
            eventually(lambda before=before: not ask(before), before)

    def erase(sql):
        with server.connect() as own:
            own.execute(sql)

    def reshard(plan):
        assert (
            connection.cluster.wait(connection.cluster.submit(plan), WAIT_S_MAX).state.name
            == "DONE"
        )

    for name, options in kinds.items():
        model.execute(f"CREATE TABLE {name} AS FROM '{file}'").fetchall()
        source = "" if name == "patched" else f", source = 'file://{file}'"
        ask(f"CREATE COLLECTION {name} WITH (shards = 2, {options}{source})")
        if not source:
            connection.append(name, file_rows())
        eventually(lambda name=name: are_equal(name), "the first rows")
    for fault in ("kill", "split", "rebuild", "merge", "kill"):
        write_some()
        erase_some()
        if fault == "kill":
            server.restart("serve")
        for name in kinds:
            eventually(lambda name=name: are_equal(name), "the rows")
            first, second, *_ = (one.shard for one in connection.cluster.shards(name))
            if fault == "split":
                reshard(connection.cluster.plan_split(name, first))
            elif fault == "merge":
                reshard(connection.cluster.plan_merge(name, first, second))
            elif fault == "rebuild":
                assert server.alder("rebuild", name).returncode == 0
            assert are_equal(name), (fault, name)
    verifications = [*zip(kinds)]
    if "events" in kinds:
        assert {len(row[2]) for row in ask("DESCRIBE events")[:6]} == {1}
        verifications.append(("events", "--sample", "0.1"))
    eventually(lambda: {one[4] for one in ask("SHOW ERASURES")} == {"finished"}, "the receipts")
    for arguments in verifications:
        verified = server.alder("verify", *arguments)
        assert verified.returncode == 0, verified.stdout + verified.stderr
