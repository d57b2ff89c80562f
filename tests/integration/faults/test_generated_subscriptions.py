"""A subscriber's accumulated rows equal its query AS OF each position, whatever happens."""

import json
import random

import awkward
import pytest
import volume
from deployment import standalone
from documents import FIELDS, REF_FIELDS, generated, generated_refs
from generated_expressions import Fields
from generated_statements import StatementGenerator
from github_events import github_events
from reference import Reference, for_alder, samples
from replicated import LEAVES, replicated
from subscribers import Subscriber
from waiting import eventually

from alder.client import Error

LEAF = {"seal_rows": 150, "seal_age_s": 3600.0}
DOCUMENTS, REFS = generated(300) + github_events(100), generated_refs(60)
KEYS = 500
AGGREGATES = [
    *("count(*)", "count(v)", "sum(v)", "avg(v)", "sum(v::SMALLINT)", "avg(v::DECIMAL(9, 2))"),
    *("sum(v::DECIMAL(9, 2))", "sum(v) FILTER (WHERE v > 40)", "count(DISTINCT v % 7)"),
    *("sum(DISTINCT g)", "min(v)", "max(v::VARCHAR)", "sum(v / 4)", "median(v)", "bool_or(v > 45)"),
    *("count(DISTINCT tenant)", "max(tenant)", f"count(*) FILTER (tenant = '{awkward.ID}')"),
]
"""The general generator rarely makes groups that can be subtracted from and that become empty."""


@pytest.fixture(scope="module")
def generator():
    truth = Reference(DOCUMENTS, FIELDS, REFS, REF_FIELDS)
    return StatementGenerator(
        33,
        Fields({one.name: one.sql_type for one in FIELDS}, samples(truth, FIELDS)),
        Fields({one.name: one.sql_type for one in REF_FIELDS}, samples(truth, REF_FIELDS, "refs")),
    )


def aggregate(rng, name):
    keys = rng.choice(["", "g", "g % 3", "g % 2, v > 0"])
    calls = rng.sample(AGGREGATES, rng.randint(1, 3))
    sql = f"SELECT {', '.join(filter(None, [keys, *calls]))} FROM {name}"
    sql += rng.choice(["", " WHERE v > 30", " WHERE pk < 5"])
    sql += keys and rng.choice([f" GROUP BY {keys}"] * 3 + [f" GROUP BY ROLLUP ({keys})"])
    return sql + rng.choice(["", "", " HAVING count(*) > 2", " ORDER BY ALL DESC LIMIT 3"])


def document(rng, key, text):
    value = rng.choice([None, rng.randint(-50, 50)])
    own = {
        "pk": key,
        "g": rng.randrange(150),
        "v": value,
        "tenant": awkward.tenant(key, late=key >= len(DOCUMENTS)),
    }
    return json.dumps(json.loads(text) | own)


def follow(connection, generator, seed, faults, statements=14, aggregates=10):
    """Changes a collection at random under generated subscriptions, with a fault in each step."""
    rng, name, refs = random.Random(seed), f"docs{seed}", f"refs{seed}"
    connection.create_collection(name, key_path="pk" * (seed % 3 != 1), shards=2, log_partitions=2)
    connection.create_collection(refs, shards=1)
    token = connection.append(name, [document(rng, *one) for one in enumerate(DOCUMENTS)])
    token |= connection.append(refs, REFS)
    both = f"SELECT count(*) FROM {name}, {refs}"
    connection.execute(both, min_positions=token).fetchall()
    queries = [
        for_alder(generator.statement(seed * 14 + n).template, name, refs)
        for n in range(statements)
    ]
    queries += [aggregate(rng, name) for _ in range(aggregates)]
    queries.append(f"SELECT g % 5, v FROM {name} WHERE v > 0")
    subscribers = [Subscriber(connection, sql) for sql in queries]
    for fault in faults:
        some = rng.sample(DOCUMENTS, rng.choice([1, 5, 60]))
        connection.append(name, [document(rng, rng.randrange(KEYS), one) for one in some])
        fault(name)
        eventually(lambda: connection.execute(both), "all shards", Error)
        write = rng.choice([f"DELETE FROM {name}", f"UPDATE {name} SET v = g - 75", ""])
        if write and (seed % 3 != 1 or write.startswith("DELETE")):
            connection.execute(f"{write} WHERE pk % 19 = {rng.randrange(19)}")
        rng.choice(subscribers).wait_for(connection.log_end(name))
    for one in subscribers:
        one.wait_for(connection.log_end(name))
        one.close()
        one.check_each_position()
    assert sum(len(one.states) - one.snapshots for one in subscribers) > len(subscribers)
    assert subscribers[-1].snapshots == 1


def calm(_):
    pass


def test_standalone_with_kills(tmp_path, generator):
    deployment = standalone(tmp_path, LEAF)
    deployment.start()
    try:
        with deployment.connect() as connection:
            for seed in range(volume.size(2, 40)):
                faults = [*[calm] * 4, lambda _: deployment.restart("serve"), calm, calm]
                follow(connection, generator, seed, faults)
    finally:
        deployment.stop()
    assert "Traceback" not in (tmp_path / "serve.log").read_text()


def test_cluster_with_kills_and_a_split(tmp_path, generator):
    rng = random.Random(0)
    with replicated(tmp_path, LEAF) as cluster:
        restart = cluster.deployment.restart
        faults = [
            calm,
            lambda name: cluster.run(cluster.plan("split", name, rng)),
            lambda name: restart(rng.choice(sorted(cluster.placed(name)))[1]),
            lambda _: restart("aggregator"),
            lambda _: restart(rng.choice(["tailer-0", *LEAVES])),
            calm,
        ]
        for seed in range(102, 102 + volume.size(1, 10)):
            follow(
                cluster.connection, generator, seed, faults, volume.size(4, 14), volume.size(4, 10)
            )
