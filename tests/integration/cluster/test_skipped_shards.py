"""Queries that skip shards get the results of one shard, while shards move, split and merge."""

import random

import pytest
from checked_load import CheckedLoad
from replicated import replicated
from waiting import eventually

from alder.catalog.model import CollectionSettings
from alder.client import Error

UUID = "6f1c2e3a-0b4d-4c5e-8f60-718293a4b5c6"
NUMBERS = [*range(30), -7, 2**53, 2**53 + 1]
WORDS = [*(f"user-{n * 7919}" for n in range(30)), "", "é", 'a"b', "42", "042", UUID, UUID.upper()]
VALUES = {
    "numbers": NUMBERS,
    "words": [*WORDS, "2026-03-01T10:00:00Z", "2026-03-01 10:00"],
    "mixed": [*NUMBERS, *WORDS, 7.0, 7.5, "7", "7.0", " 7", "7.50", "0.7e1", 2**70, None, {"a": 7}],
    "integers": [*NUMBERS, "7", "7.00", 7.0, 7.5, "x"],
    "uuids": [UUID, UUID.upper(), UUID.replace("-", ""), f"{UUID[:-1]}0", "x"],
}
DECLARED = {"integers": "bigint", "uuids": "uuid"}
PROBES = [7, 7.0, 7.5, 42, -7, 2**53 + 1, "7", "7.0", "42", "042", "", "é", 'a"b', *WORDS[:2], UUID]
PROBES += ["2026-03-01 10:00:00", '{"a":7}']


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with replicated(tmp_path_factory.mktemp("cluster"), {}) as made:
        yield made


def literal(value):
    return "'" + value.replace("'", "''") + "'" if isinstance(value, str) else repr(value)


def conditions(rng):
    for value in PROBES:
        other = rng.choice([one for one in PROBES if type(one) is type(value)])
        yield "k = ?", [value]
        yield f"k = {literal(value)}", []
        yield f"k IN ({literal(value)}, {literal(other)})", []
        yield f"k IN (SELECT k FROM $t WHERE k = {literal(value)})", []


def outcome(connection, sql, parameters):
    try:
        cursor = connection.execute(sql, parameters)
        return cursor.fetchall(), max(len(one.shards_asked) for one in cursor.trailer.collections)
    except Error as error:
        return error.reason, 0


@pytest.mark.parametrize("kind", VALUES)
def test_a_value_finds_all_values_that_equal_it(running, kind):
    connection, rng = running.connection, random.Random(0)
    layouts = {
        f"{kind}_one": {"shards": 1},
        f"{kind}_by": {"shard_by_path": "k", "shards": 9},
        f"{kind}_pair": {"key_path": "n", "shard_by_path": "k", "shards": 9},
    }
    documents = [{"k": one, "n": n} for n, one in enumerate(VALUES[kind] * 2)]
    for name, options in layouts.items():
        connection.create_collection(name, **options)
        token = connection.append(name, documents)
        connection.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()
        if kind in DECLARED:
            connection.execute(f"ALTER TABLE {name} ALTER COLUMN k TYPE {DECLARED[kind]}")
    reference, *others = layouts
    for job in ("", "split"):
        for name in others if job else ():
            running.run(running.plan(job, name, rng))
        skipping = 0
        for condition, parameters in conditions(rng):
            sql = f"SELECT n FROM $t WHERE {condition} ORDER BY n"
            expected, _ = outcome(connection, sql.replace("$t", reference), parameters)
            for name in others:
                found, asked = outcome(connection, sql.replace("$t", name), parameters)
                assert found == expected, (name, condition, parameters)
                skipping += 0 < asked <= 2
        assert skipping >= 8


def test_results_are_exact_and_monotonic_during_jobs(running):
    load, rng = CheckedLoad(running.deployment.target), random.Random(0)
    load.create(2_000, shards=3, replicas=2, shard_by_path="g")
    with load:
        for job in ("move", "split", "move", "merge"):
            running.run(running.plan(job, load.collection, rng))
    load.check()


@pytest.mark.parametrize("merge", [False, True])
def test_a_key_with_a_shard_key_identifies_a_document_of_a_tenant(running, merge):
    connection, name = running.connection, f"orders_{int(merge)}"
    connection.create_collection(
        name,
        key_path="id",
        shard_by_path="tenant",
        shards=2,
        settings=CollectionSettings(merge=merge),
    )
    connection.append(name, [{"id": n % 3, "tenant": f"t{n // 3}", "v": 0} for n in range(60)])
    connection.execute(f"UPDATE {name} SET v = 1 WHERE tenant = 't1'")
    connection.execute(f"DELETE FROM {name} WHERE id = 2")
    running.run(running.plan("split", name, random.Random(0)))
    connection.execute(f"INSERT INTO {name} (id, tenant, v) VALUES (0, 't1', 5), (0, 't9', 7)")
    with pytest.raises(Error, match="can't change tenant"):
        connection.execute(f"UPDATE {name} SET tenant = 'x'")
    cursor = connection.execute(f"SELECT id, v FROM {name} WHERE tenant = 't1' ORDER BY id")
    assert cursor.fetchall() == [(0, 5), (1, 1)]
    assert len(cursor.trailer.collections[0].shards_asked) == 1
    assert connection.execute(f"SELECT count(*), sum(v) FROM {name}").fetchall() == [(40, 13)]
    running.check_against_log(name)


def test_a_join_stays_on_the_leaves_through_jobs_and_rebuilds(running):
    connection, rng = running.connection, random.Random(1)
    connection.create_collection("visits", shard_by_path="who", shards=3)
    connection.create_collection("between", shards=1)
    connection.create_collection("people", key_path="name", colocate_with="visits")
    token = connection.append("people", [{"name": f"p{n}", "age": n} for n in range(50)])
    token |= connection.append("visits", [{"who": f"p{n % 60}"} for n in range(600)])
    sql = "SELECT sum(age) FROM visits JOIN people ON name = who"
    connection.execute("SET join_strategy = colocated")

    def check():
        assert connection.execute(sql, min_positions=token).fetchall() == [(12_250,)]
        assert "colocated: " in str(connection.execute(f"EXPLAIN ANALYZE {sql}").fetchall())

    try:
        for job, name in (("move", "people"), ("split", "visits"), ("merge", "people")):
            running.run(running.plan(job, name, rng))
            check()
        running.run(connection.cluster.plan_rebalance())
        assert running.deployment.alder("rebuild", "visits").returncode == 0
        check()
    finally:
        connection.execute("RESET join_strategy")


def test_a_table_stays_in_its_group_when_it_is_replaced_or_renamed(running):
    connection = running.connection
    connection.execute("CREATE TABLE big WITH (shard_by = 'k', shards = 3) AS SELECT 1 AS k")
    connection.execute("CREATE TABLE a WITH (key = 'k', colocate_with = 'big') AS SELECT 1 AS k")
    connection.execute("CREATE OR REPLACE TABLE a WITH (key = 'k', colocate_with = 'a') AS FROM a")
    connection.execute("ALTER TABLE a RENAME TO b")
    groups = [connection.describe(name).collection.group for name in ("big", "b")]
    assert groups[0] == groups[1] != 0
    assert connection.execute("SELECT count(*) FROM big JOIN b USING (k)").fetchall() == [(1,)]
    changed = connection.execute("ALTER COLLECTION b SET REPLICAS 2")
    assert changed.fetchall() == [("b", 2)]
    assert "all 2 collections of the colocation group" in str(changed.trailer.warnings)


def test_a_rebuild_warns_of_a_shard_key_that_no_document_has(running):
    running.connection.execute("CREATE TABLE typos AS SELECT 1 AS k, {'b': 2} AS a")
    for path, warns in (("K", True), ("k", False), ("a.b", False)):
        done = running.deployment.alder("rebuild", "typos", "--shard-by", path)
        assert (done.returncode, "no document has the field" in done.stderr) == (0, warns), path


def test_a_query_for_one_key_works_while_other_leaves_are_down(running):
    connection = running.connection
    connection.create_collection("users", key_path="id", shards=3)
    token = connection.append("users", [{"id": n, "name": f"u{n}"} for n in range(30)])
    sql = "SELECT name FROM users WHERE id = 7"
    cursor = connection.execute(sql, min_positions=token)
    cursor.fetchall()
    [own] = cursor.trailer.collections[0].shards_asked
    for shard, leaf in running.placed("users"):
        if shard != own:
            running.deployment.processes[leaf].kill()
    assert connection.execute(sql).fetchall() == [("u7",)]
    running.deployment.processes["aggregator"].kill()
    running.deployment.processes["aggregator"].start()
    eventually(lambda: connection.execute("SELECT 1").fetchall(), "the aggregator", Error)
    token = connection.append("users", [{"id": 7, "name": "new"}])
    assert connection.execute(sql, min_positions=token).fetchall() == [("new",)]
    with pytest.raises(Error, match="leaf-"):
        connection.execute("SELECT count(*) FROM users").fetchall()
