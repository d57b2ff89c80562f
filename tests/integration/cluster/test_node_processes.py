"""Leaves and aggregators with query processes."""

import re
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import psutil
import pytest
from checked_load import CheckedLoad
from deployment import cluster, has_ended
from http_client import ENDLESS
from jvm import free_port
from waiting import eventually

from alder.client import Error, connect
from alder.errors import Reason

SLOW = "SELECT count(*), sum(length(md5(repeat((n + {})::VARCHAR, 300)))) FROM busy"
LEAVES = "leaf-0", "leaf-1"


class Nodes:
    def __init__(self, root, *options):
        self.deployment = cluster(root, {"seal_rows": 1_000}, leaves=2, tailers=1)
        self.ports = {name: free_port() for name in (*LEAVES, "aggregator")}
        for name, port in self.ports.items():
            self.deployment.processes[name].arguments += [*options, "--metrics-port", str(port)]

    def process(self, node, name="query-2"):
        if name == "main":
            return psutil.Process(self.deployment.processes[node].process.pid)
        log = self.deployment.processes[node].log_path.read_text()
        started = re.findall(rf"{name} is process (\d+)", log)
        return psutil.Process(int(started[-1])) if started else None

    def connect(self, name, **options):
        """A connection to one process of the aggregator. The kernel picks one, so this retries."""

        def attempt():
            with ExitStack() as stack:
                connection = stack.enter_context(connect(self.deployment.target, **options))
                client = connection.execute("SHOW QUERIES").fetchall()[-1][3]
                peers = (one.raddr for one in self.process("aggregator", name).net_connections())
                if int(client.rpartition(":")[2]) not in [one.port for one in peers if one]:
                    return None
                stack.pop_all()
                return connection

        return eventually(attempt, f"a connection to {name}", (Error, psutil.NoSuchProcess))

    def metrics(self, node):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        return opener.open(f"http://127.0.0.1:{self.ports[node]}/metrics").read().decode()

    def stop(self):
        mains = [self.process(name, "main") for name in self.ports]
        family = [one for main in mains for one in main.children(recursive=True)]
        assert set(self.deployment.stop().values()) == {0}
        eventually(lambda: all(map(has_ended, family)), "the end of all processes")
        for process in self.deployment.processes.values():
            assert "Traceback" not in process.log_path.read_text()


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    made = Nodes(tmp_path_factory.mktemp("nodes"), "--query-processes", "1")
    try:
        made.deployment.start()
        yield made
        made.stop()
    finally:
        made.deployment.stop()


@pytest.fixture
def both(nodes):
    with nodes.connect("main") as one, nodes.connect("query-2") as other:
        yield one, other


def fill(connection, name, rows=10, **options):
    connection.create_collection(name, shards=1, **options)
    token = connection.append(name, [{"n": n} for n in range(rows)])
    connection.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()
    return next(one for one in connection.collections() if one.name == name).shards[0].leaves


def test_results_are_right_during_moves_and_kills_of_query_processes(nodes):
    load = CheckedLoad(nodes.deployment.target, policies=(None,) * 4)
    load.create(shards=2)
    with load, nodes.deployment.connect() as connection:
        load.wait_for_every_client()
        connection.cluster.wait(
            connection.cluster.submit(connection.cluster.plan_split("events", 0))
        )
        for leaf in LEAVES:
            nodes.process(leaf).kill()
            load.wait_for_every_client()
    load.check()
    assert not load.failures


def test_a_leaf_passes_fragments_on_and_they_see_the_newest_rows(nodes, both):
    (leaf,) = fill(both[0], "busy", 5_000, log_partitions=1)
    appended = []

    def query(number):
        connection = both[number % 2]
        least = 5_001 + len(appended)
        token = connection.append("busy", [{"n": 0}])
        appended.append(number)
        rows, total = connection.execute(SLOW.format(least), min_positions=token).fetchall()[0]
        assert total == 32 * rows
        assert rows >= least

    def has_helped():
        before_s = sum(nodes.process(leaf).cpu_times()[:2])
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(query, range(24)))
        return sum(nodes.process(leaf).cpu_times()[:2]) - before_s

    eventually(lambda: has_helped() > 0.1, "work in the query process", psutil.NoSuchProcess, 60)
    assert "query-2" in nodes.metrics(leaf)


def test_queries_are_listed_and_cancelled_in_all_processes(both):
    for one, other in (both, both[::-1]):
        with ThreadPoolExecutor(1) as threads:
            endless = threads.submit(lambda one=one: one.execute(ENDLESS).fetchall())
            (listed,) = eventually(other.queries, "the query of the other process")
            other.cancel(listed.query_id)
            assert endless.exception().reason is Reason.CANCELLED


def test_a_job_drains_only_after_the_queries_of_all_processes(both):
    one, other = both
    fill(one, "moved")
    with ThreadPoolExecutor(1) as threads:
        endless = threads.submit(lambda: other.execute(ENDLESS).fetchall())
        (listed,) = eventually(one.queries, "the query of the other process")
        job = one.cluster.submit(one.cluster.plan_split("moved", 0))
        eventually(lambda: "aggregator" in str(one.cluster.job(job.job_id)), "the wait for it")
        with pytest.raises(Error):
            one.cluster.wait(job, timeout_s=2)
        one.cancel(listed.query_id)
        assert endless.exception().reason is Reason.CANCELLED
    one.cluster.wait(job)


def test_each_process_sees_the_inserts_and_views_of_the_other(both):
    fill(both[0], "inserted")
    for number in range(1, 21):
        writer, reader = both[number % 2], both[1 - number % 2]
        writer.execute(f"CREATE OR REPLACE VIEW newest AS SELECT n, {number} AS m FROM inserted")
        writer.execute("INSERT INTO inserted (n) VALUES (1)")
        seen = reader.execute("SELECT count(*), max(m) FROM newest").fetchall()
        assert seen == [(10 + number, number)]


def test_no_process_reads_older_rows_than_another_has(nodes, both):
    """One replica misses a row, which the other shows to one process before it fails."""
    one, other = both
    ahead, behind = (nodes.deployment.processes[name] for name in fill(one, "kept", replicas=2))
    tailer, sql = nodes.deployment.processes["tailer-0"], "SELECT count(*) FROM kept"
    assert behind.stop() == 0
    token = other.append("kept", [{"n": 10}])
    assert other.execute(sql, min_positions=token).fetchall() == [(11,)]
    assert tailer.stop() == ahead.stop() == 0
    behind.start()

    def is_refused():
        with pytest.raises(Error) as caught:
            one.execute(sql, timeout_s=8).fetchall()
        return "had served results up to" in str(caught.value)

    try:
        eventually(is_refused, "the refusal of the older replica", wait_s_max=60)
    finally:
        ahead.start()
        tailer.start()
    assert eventually(lambda: one.execute(sql).fetchall(), "the rows", Error) == [(11,)]


def test_a_killed_node_takes_its_processes_along_and_restarts(nodes):
    for name in ("aggregator", "leaf-0"):
        main = nodes.process(name, "main")
        family = main.children(recursive=True)
        main.kill()
        eventually(lambda family=family: all(map(has_ended, family)), "the end of its processes")
        nodes.deployment.restart(name)
    with nodes.connect("query-2") as connection:
        assert connection.execute("SELECT 1").fetchall() == [(1,)]


def test_the_quota_on_concurrent_queries_covers_all_processes(tmp_path):
    nodes, secret = Nodes(tmp_path, "--query-processes", "1"), tmp_path / "secret"
    secret.write_text("s" * 40)
    secret.chmod(0o600)
    for process in nodes.deployment.processes.values():
        process.arguments += ["--auth", "required", "--secret-file", str(secret)]
    try:
        nodes.deployment.start()
        with connect(nodes.deployment.target, token=secret.read_text()) as admin:
            fill(admin, "guarded")
            admin.access.grant("few", ["query"])
            admin.access.set_quotas("few", concurrent_queries=1)
            token = admin.access.create_token("ana", ["few"]).secret
        with (
            nodes.connect("main", token=token) as one,
            nodes.connect("query-2", token=token) as other,
            ThreadPoolExecutor(1) as threads,
        ):
            endless = threads.submit(lambda: one.execute(ENDLESS).fetchall())
            (listed,) = eventually(other.queries, "the query of the other process")
            with pytest.raises(Error, match="concurrent_queries"):
                other.execute("SELECT n FROM guarded", timeout_s=0.3).fetchall()
            other.cancel(listed.query_id)
            assert endless.exception().reason is Reason.CANCELLED
            assert len(other.execute("SELECT n FROM guarded").fetchall()) == 10
        with pytest.raises(Error) as caught, connect(nodes.deployment.target) as anonymous:
            anonymous.execute("SELECT 1")
        assert caught.value.reason is Reason.UNAUTHENTICATED
    finally:
        nodes.deployment.stop()
