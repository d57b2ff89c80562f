"""The keys and transitions of alerts, and the parsers of their statements and URLs."""

import hashlib
import random
import time
from collections import Counter
from contextlib import suppress

import httpx2
import numpy as np
import pyarrow as pa
import pytest
from aggregator_model import Cluster

from aggregator.alerts.query import define_query, rows_of
from aggregator.alerts.transitions import HASH, NO_KEYS, NO_ROWS, Rows, transition
from aggregator.alerts.webhooks import Webhooks
from aggregator.commands.alert_replay import STEPS_MAX, ReplayAlert
from aggregator.commands.alerts import CreateAlert
from aggregator.commands.registry import command_of
from aggregator.execution.model import Run
from alder.errors import AlderError
from alder.v1.query_pb2 import ExecuteRequest

EACH_ROW, REFUSED = "each row", "refused"
KEYS = {
    "SELECT count(*), g FROM t GROUP BY g": ["g"],
    "SELECT upper(g) AS u, v, now(), count(*) FROM t GROUP BY U, 2": ["u", "v"],
    "SELECT v + 1 AS w, count(*) FROM t GROUP BY v + 1": ["w"],
    "SELECT lower(g) AS g, sum(v) AS s, now() FROM t GROUP BY ALL": ["g"],
    "SELECT g, count(*) FROM t GROUP BY ROLLUP (g)": ["g"],
    "SELECT now() - max(_time) FROM t": [],
    "SELECT 'silent' FROM t HAVING count(*) = 0": [],
    "SELECT DISTINCT g FROM t": EACH_ROW,
    "FROM t WHERE v > (SELECT avg(v) FROM t) AND _time < now()": EACH_ROW,
    "SELECT g FROM t UNION SELECT 'x'": EACH_ROW,
    "SELECT count(*) FROM t GROUP BY g": REFUSED,
    "SELECT *, count(*) FROM t GROUP BY ALL": REFUSED,
    "SELECT g, now() - _time FROM t": REFUSED,
    "SELECT g, sum(v) OVER () FROM t": REFUSED,
    "SELECT g, (SELECT count(*) FROM t) FROM t": REFUSED,
    "WITH c AS (SELECT g, count(*) AS n FROM t GROUP BY g) FROM c WHERE n > 1": REFUSED,
    "FROM counts WHERE n > 1": REFUSED,
}


@pytest.fixture(scope="module")
def cluster():
    made = Cluster({"t": [{"g": "x", "v": 1}]})
    made.ask("CREATE VIEW counts AS SELECT g, count(*) AS n FROM t GROUP BY g")
    yield made
    made.close()


def run_of(sql):
    return Run("test", ExecuteRequest(), sql, time.monotonic() + 600)


@pytest.mark.parametrize("sql", KEYS)
def test_the_default_key(cluster, sql):
    work = define_query(cluster.aggregator.subscriptions.resources.queries, run_of(sql), None)
    if KEYS[sql] == REFUSED:
        with pytest.raises(AlderError, match="add KEY"):
            cluster.run(work)
    else:
        definition = cluster.run(work)
        assert (EACH_ROW if definition.each_row else definition.key) == KEYS[sql]


def test_the_stored_hash_of_a_key_does_not_change(cluster):
    queries = cluster.aggregator.subscriptions.resources.queries
    run = run_of("SELECT v::DOUBLE AS v, NULL AS n, g FROM t")
    definition = cluster.run(define_query(queries, run, None))
    rows = cluster.run(rows_of(queries, definition, cluster.run(queries.answer(run)).result))
    assert rows.keys.tolist() == [int.from_bytes(hashlib.sha256(b'67="x",76=1,').digest()[:8])]


@pytest.mark.slow
@pytest.mark.parametrize("each_row", [False, True])
def test_transitions_add_up_to_the_result(each_row):
    def rows(keys):
        keys = chance.sample(list(keys.elements()), keys.total())
        return Rows(np.array(keys, HASH), pa.array(map(str, keys), pa.string()))

    chance = random.Random(1)
    hashes = [2**64 - 1, *(chance.getrandbits(64) for _ in range(4))]
    keys, before, firing = NO_KEYS, Counter(), {}
    for _ in range(300):
        after = Counter(chance.choices(hashes, k=chance.randrange(8)))
        is_snapshot, updated = chance.random() < 0.3, Counter(set(before & after))
        batch = rows(before - after + updated), rows(after - before + updated)
        batch = (NO_ROWS, rows(after)) if is_snapshot else batch
        step = transition(keys, *batch, is_snapshot=is_snapshot, each_row=each_row)
        assert bool(step) == (before != after if each_row else set(before) != set(after))
        assert not firing.keys() & set(step.fired.ids)
        firing |= zip(step.fired.ids, step.fired.rows.texts.to_pylist(), strict=True)
        texts = [firing.pop(one) for one in step.resolved.ids]
        assert is_snapshot or texts == step.resolved.rows.texts.to_pylist()
        assert Counter(map(int, firing.values())) == (after if each_row else Counter(set(after)))
        keys, before = step.keys, after


@pytest.mark.slow
def test_damaged_statements_are_parsed_or_refused():
    create = "CREATE OR REPLACE ALERT a WEBHOOK 'u' KEY ( x , \"y\" ) AS SELECT 1 ;"
    test = "TEST ALERT OVER '2s' UNTIL '1970-01-02' EVERY '1s' KEY ( ) AS SELECT 1"
    assert command_of(create) == CreateAlert("a", True, "u", ("x", "y"), "SELECT 1")
    assert command_of(test) == ReplayAlert("", 2 * 10**6, 86_400 * 10**6, 10**6, (), "SELECT 1")
    forms = [create, test, "DROP ALERT IF EXISTS a", "SHOW ALERT HISTORY a", "TEST ALERT a"]
    chance, pieces = random.Random(2), [*" ".join(forms).split(), "'0s'", "'9999w'", "'", '"']
    for _ in range(2_000):
        words = chance.choice(forms).split()
        at = chance.randrange(2, len(words))
        words[at : at + chance.choice([0, 1, 99])] = chance.sample(pieces, chance.randrange(2))
        with suppress(AlderError):
            if isinstance(command := command_of(" ".join(words)), ReplayAlert):
                assert 0 < command.over_us <= STEPS_MAX * command.every_us
                assert bool(command.name) != bool(command.sql)


@pytest.mark.slow
def test_the_http_library_finds_the_allowed_host_in_every_accepted_url():
    chance, webhooks, accepted = random.Random(3), Webhooks("a.test, http://[::1]:81"), 0
    pieces = ["a.test", "A.TEST", "b.test", "[::1]:81", ":443", ":0", "%2f", *"//@\\#?.: \nſ"]
    for _ in range(10_000):
        rest = "".join(chance.choices(pieces, k=chance.randint(1, 5)))
        with suppress(AlderError):
            url = httpx2.URL(webhooks.checked(f"{chance.choice(['http', 'https'])}://{rest}"))
            assert (url.scheme, url.netloc) in {("https", b"a.test"), ("http", b"[::1]:81")}
            accepted += 1
    assert accepted > 100


@pytest.mark.parametrize("hosts", ["*", "*.a.test", "a.test/path", "ftp://a.test", "a.test:70000"])
def test_an_invalid_allow_list_is_refused(hosts):
    with pytest.raises(AlderError, match="webhook_hosts"):
        Webhooks(hosts)
