"""Alerts under random writes, kills, changes of leader, splits, and a receiver that often fails.

After each round, what has fired and not resolved must equal a model in DuckDB. Each notification
must also lead to the result at its position, and all attempts to send it must be equal.
"""

import random
import secrets
from collections import Counter
from datetime import UTC, datetime, timedelta
from threading import Event

import duckdb
import pytest
import volume
from catalog_stores import Etcd
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from elections import leader_among, shared_cluster
from jvm import free_port
from listening_server import listening
from waiting import WAIT_S_MAX, eventually
from webhook_receiver import receiving

from alder.client import Error
from alder.states.jobs import JobState

ALERTS = {
    "counts": ("SELECT g, count(*) AS n FROM t GROUP BY g HAVING count(*) % 3 > 0", ["g"]),
    "floats": ("SELECT g, avg(v * 0.1e0) AS mean FROM t GROUP BY g HAVING avg(v) > 4", ["g"]),
    "copies": ("SELECT g, v FROM t WHERE v > 5", ["g", "v"]),
    "total": ("SELECT count(*) AS n FROM t HAVING sum(v) % 2 = 0", []),
    "joined": ("SELECT a.id FROM t a JOIN t b ON a.v = b.id WHERE b.v > 4", ["id"]),
    "clocked": ("SELECT id FROM t WHERE v < 3 AND now() > DATE '2020-01-01' + v::INT", ["id"]),
}
"""Each query with its key, which its first columns are."""
AGGREGATORS = "aggregator", "aggregator-1"
FAULTS = "aggregators", "suspension", "leader", "leaf", "tailer", "split"


@pytest.fixture
def scenario(tmp_path, kafka, catalog_stores, request):
    seed = request.config.getoption("--seed") or secrets.randbits(30)
    print(f"--seed {seed}")
    etcd = Etcd(tmp_path / "etcd", [free_port()])
    names = "controller-0", "controller-1", "leaf", "tailer", *AGGREGATORS
    addresses = {name: f"127.0.0.1:{free_port()}" for name in names}
    log = f"kafka://{kafka.bootstrap}/{secrets.token_hex(4)}"
    cluster = shared_cluster(tmp_path, addresses, f"{etcd.url}/alerts", log)
    with receiving() as hooks:
        for name in AGGREGATORS:
            with (tmp_path / f"{name}.toml").open("a") as file:
                file.write(f'settings.webhook_hosts = "{hooks.url}"\n')
        try:
            etcd.start()
            cluster.start()
            with cluster.connect() as db:
                yield Scenario(cluster, addresses, db, hooks, random.Random(seed))
        finally:
            for process in cluster.processes.values():
                process.kill()
            etcd.kill()


class Scenario:
    def __init__(self, cluster, addresses, db, hooks, chance):
        self.processes, self.addresses = cluster.processes, addresses
        self.db, self.hooks, self.chance = db, hooks, chance
        self.model = duckdb.connect()
        self.model.execute("CREATE TABLE t (id BIGINT PRIMARY KEY, g BIGINT, v BIGINT)")
        db.create_collection("t", key_path="id", shards=2)
        self.upsert(range(12))
        self.is_open, self.is_holding = Event(), Event()
        self.is_open.set()
        self.failures = random.Random(chance.random())
        hooks.respond = self.respond
        self.inboxes = [hooks.create(db, name, f"AS {sql}") for name, (sql, _) in ALERTS.items()]

    def respond(self):
        if not self.is_open.is_set():
            self.is_holding.set()
            self.is_open.wait(WAIT_S_MAX)
        return 500 if self.failures.random() < 0.1 else 200

    def ask(self, sql):
        """All statements can be repeated without changing their effect."""
        return eventually(lambda: [self.db.execute(sql).fetchall()], sql, Error)[0]

    def upsert(self, ids):
        below = self.chance.randrange
        values = ", ".join(str((one, below(5), below(10))) for one in ids)
        self.model.execute(f"INSERT OR REPLACE INTO t VALUES {values}")
        self.ask(f"INSERT INTO t (id, g, v) VALUES {values}")

    def write(self):
        below = self.chance.randrange
        update = f"UPDATE t SET v = {below(10)} WHERE g = {below(5)}"
        for sql in self.chance.sample([update, f"DELETE FROM t WHERE v = {below(10)}"], below(3)):
            self.model.execute(sql)
            self.ask(sql)
        self.upsert(self.chance.sample(range(30), 3))

    def inject(self, fault):
        """The fault comes while a notification has arrived, but is not acknowledged."""
        self.is_holding.clear()
        self.is_open.clear()
        eventually(lambda: self.write() or self.is_holding.is_set(), "a notification")
        if fault == "split":
            cluster, shard = self.db.cluster, self.db.collections()[0].shards[0].shard
            job = eventually(lambda: cluster.submit(cluster.plan_split("t", shard)), fault, Error)
            self.is_open.set()
            self.write()
            assert cluster.wait(job).state is JobState.DONE
        elif fault == "suspension":
            # It wakes up with an old state of the alerts that the other one has taken over.
            self.processes[AGGREGATORS[1]].pause()
            self.is_open.set()
            self.write()
            self.settle()
            self.processes[AGGREGATORS[1]].resume()
        else:
            leader = eventually(lambda: leader_among(self.addresses), "a leader")
            names = {"aggregators": AGGREGATORS, "leader": [leader]}.get(fault, [fault])
            for name in names:
                self.processes[name].kill()
            self.is_open.set()
            eventually(lambda: leader_among(self.addresses), "a leader")
            for name in names:
                self.processes[name].start()

    def settle(self):
        def differing():
            for inbox in self.inboxes:
                sql, key = ALERTS[inbox.name]
                expected = keys_of(self.model.execute(sql).fetchall(), key)
                if [Counter(), *states_of(inbox)][-1] != expected:
                    yield inbox.name

        eventually(lambda: not any(differing()), "the delivery of all transitions")


def keys_of(rows, key):
    return Counter(row[: len(key)] for row in rows)


def states_of(inbox):
    """The keys that are firing after each notification."""
    firing = {}
    for sequence, one in enumerate(inbox.notifications(), 1):
        assert (one["sequence"], one["error"]) == (sequence, None)
        for entry in one["fired"]:
            assert entry["id"] not in firing
            firing[entry["id"]] = tuple(entry["row"][name] for name in ALERTS[inbox.name][1])
        for entry in one["resolved"]:
            del firing[entry["id"]]
        assert one["firing"] == len(firing)
        yield Counter(firing.values())


def test_every_transition_is_delivered_and_a_repeat_has_the_same_id(scenario):
    faults = list(FAULTS * volume.size(1, 6))
    scenario.chance.shuffle(faults)
    for fault in faults:
        scenario.inject(fault)
        for _ in range(volume.size(1, 3)):
            scenario.settle()
            scenario.write()
    scenario.settle()
    repeats = 0
    for inbox in scenario.inboxes:
        sql, key = ALERTS[inbox.name]
        for one, firing in zip(inbox.notifications(), states_of(inbox), strict=False):
            assert firing == keys_of(scenario.ask(f"{sql} AS OF POSITION '{one['position']}'"), key)
            attempts = [other for other in inbox.attempts() if other["sequence"] == one["sequence"]]
            assert attempts == [one] * len(attempts)
            repeats += len(attempts) - 1
    print(f"{len(scenario.hooks.requests)} requests, of which {repeats} were repeats")
    assert repeats


def test_a_topic_is_read_and_replayed_at_earlier_times(tmp_path, kafka):
    topic, begin = kafka.new_topic(partitions=2), datetime.now(UTC).replace(microsecond=0)
    times = [begin - timedelta(minutes=minutes) for minutes in (50, 40, 20, 30, 10)]
    producer = Producer({"bootstrap.servers": kafka.bootstrap})
    for n, (at, partition) in enumerate(zip(times, (0, 1, 0, 0, 1), strict=True)):
        stamp = int(at.timestamp() * 1_000)
        producer.produce(topic, b'{"n": %d}' % n, partition=partition, timestamp=stamp)
    producer.flush()
    with listening(tmp_path) as server, server.connect() as db:
        db.create_collection("t", source_urls=[kafka.url(topic)])
        eventually(lambda: len(db.execute("FROM t").fetchall()) == 5, "the records", Error)

        def numbers(at):
            return [n for (n,) in db.execute(f"SELECT n FROM t ORDER BY n AS OF TIMESTAMP '{at}'")]

        assert numbers("2001-01-01") == []
        assert numbers(times[1] - timedelta(microseconds=1)) == [0]
        assert numbers(times[1]) == numbers(times[3]) == [0, 1]  # 3 follows a later record.
        assert numbers(times[2]) == [0, 1, 2, 3]
        assert numbers(begin) == [0, 1, 2, 3, 4]
        replay = f"TEST ALERT UNTIL '{begin}' EVERY '5 minutes' AS SELECT n FROM t WHERE n = 2"
        [(at, change, *_)] = db.execute(replay).fetchall()
        assert (at.replace(tzinfo=UTC), change) == (times[2], "fired")
        admin = AdminClient({"bootstrap.servers": kafka.bootstrap})
        for removal in admin.delete_records([TopicPartition(topic, 0, 2)]).values():
            removal.result()
        with pytest.raises(Error, match="offsets at that time are unknown"):
            numbers(times[0])
        assert numbers(begin) == [0, 1, 2, 3, 4]
