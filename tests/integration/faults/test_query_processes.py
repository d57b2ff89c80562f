"""``alder serve`` with several processes acts as one server, whichever process is killed."""

import re
import subprocess
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import psutil
import pytest
from deployment import has_ended, standalone
from jvm import free_port
from prometheus_client.parser import text_string_to_metric_families
from running_queries import ENDLESS
from waiting import WAIT_S_MAX, eventually

from alder.client import Error
from alder.errors import Reason

SEALED, LIVE = 600, 50
TOTAL = [(SEALED + LIVE, sum(range(SEALED + LIVE)))]


class Server:
    def __init__(self, root):
        settings = {"seal_rows": 200, "accelerate_every_s": 0.2}
        self.root, self.metrics_port = root, free_port()
        self.deployment = standalone(root, settings, leaves=2, query_processes=2)
        self.serve = self.deployment.processes["serve"]
        self.serve.arguments += ["--metrics-port", str(self.metrics_port)]

    def samples(self):
        url = f"http://127.0.0.1:{self.metrics_port}/metrics"
        with urllib.request.urlopen(url, timeout=WAIT_S_MAX) as answer:
            families = text_string_to_metric_families(answer.read().decode())
        return [one for family in families for one in family.samples]

    def process(self, name):
        started = re.findall(rf"{name} is process (\d+)", self.serve.log_path.read_text())
        return psutil.Process(int(started[-1]))

    def connect(self, name):
        """A connection to this query process. The kernel picks one at random, so this retries."""

        def attempt():
            with ExitStack() as stack:
                connection = stack.enter_context(self.deployment.connect())
                client = connection.execute("SHOW QUERIES").fetchall()[-1][3]
                ports = [
                    one.raddr.port for one in self.process(name).net_connections() if one.raddr
                ]
                if int(client.rpartition(":")[2]) not in ports:
                    return None
                stack.pop_all()
                return connection

        return eventually(attempt, f"a connection to {name}", (Error, psutil.NoSuchProcess))

    @contextmanager
    def without(self, name):
        """Kills a process, and keeps it from restarting until the context ends."""
        supervisor, victim = psutil.Process(self.serve.process.pid), self.process(name)
        with suspended(supervisor):
            victim.kill()
            eventually(lambda: has_ended(victim), f"the end of {name}")
            yield


@contextmanager
def suspended(process):
    process.suspend()
    try:
        yield
    finally:
        process.resume()


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    made = Server(tmp_path_factory.mktemp("processes"))
    try:
        made.deployment.start()
        yield made
    finally:
        assert made.deployment.stop() == {"serve": 0}
    assert "Traceback" not in made.serve.log_path.read_text()
    assert list(made.root.glob("data/leaf-*/links/*")) == []


@pytest.fixture
def both(server):
    with server.connect("query-1") as one, server.connect("query-2") as other:
        for connection in (one, other):
            eventually(lambda c=connection: not c.status().unreachable, "all nodes", Error)
        yield one, other


def fill(connection, name):
    connection.create_collection(name, shards=2, shard_by_path="n")
    connection.append(name, [{"n": n, "text": f"t{n}"} for n in range(SEALED)])
    eventually(
        lambda: [one.segments for one in connection.status().shards(name)] == [1, 1], "sealing"
    )
    token = connection.append(name, [{"n": n} for n in range(SEALED, SEALED + LIVE)])
    assert total(connection, name, min_positions=token) == TOTAL


def total(connection, name, **options):
    return connection.execute(f"SELECT count(*), sum(n) FROM {name}", **options).fetchall()


def test_rows_that_one_connection_has_seen_are_visible_to_the_other(server, both):
    one, other = both
    one.create_collection("seen")
    for count in range(1, 4):
        with ThreadPoolExecutor(1) as threads, suspended(server.process("query-2")):
            for _ in range(2):
                token = one.append("seen", [{"n": 1, "pad": "x" * 100_000}] * 10)
                seen = total(one, "seen", min_positions=token)
            one.execute(f"CREATE OR REPLACE VIEW newest AS SELECT n * {count} AS n FROM seen")
            asked = threads.submit(total, other, "newest")
        assert (seen, asked.result()) == ([(20 * count,) * 2], [(20 * count, 20 * count**2)])


def test_every_process_knows_an_insert_whichever_is_restarted(server, both):
    def lacks_rows(connection):
        cursor = connection.execute("FROM inserted")
        rows, warnings = cursor.fetchall(), cursor.trailer.warnings
        assert any("not indexed yet" in one for one in warnings) == (len(rows) < count)
        return len(rows) < count

    one, other = both
    one.execute("CREATE TABLE inserted (n int)")
    for count in range(1, 21):
        one.execute("INSERT INTO inserted VALUES (?)", [count])
        assert not lacks_rows(other)
    one.change_sources("inserted", paused=True)
    while not lacks_rows(other):  # The pause takes a moment to reach the tailer.
        one.execute("INSERT INTO inserted VALUES (0)")
        count += 1
    with server.without("query-1"):
        assert lacks_rows(other)
    with server.connect("query-1") as restarted:
        assert lacks_rows(restarted)
        restarted.change_sources("inserted", paused=False)
        assert not lacks_rows(restarted)


def test_queries_are_listed_and_cancelled_in_all_processes(both):
    one, other = both
    with ThreadPoolExecutor(1) as threads:
        endless = threads.submit(lambda: one.execute(ENDLESS).fetchall())
        (listed,) = eventually(other.queries, "the query of the other process")
        shown = [row[6] for row in other.execute("SHOW QUERIES").fetchall()]
        other.execute(f"CANCEL '{listed.query_id}'")
        assert shown == [ENDLESS, "SHOW QUERIES"]
        assert endless.exception().reason is Reason.CANCELLED
    with pytest.raises(Error, match="query 'none' is not running here"):
        one.cancel("none")


def test_stored_partials_serve_all_processes(both):
    one, other = both
    fill(one, "kept")
    one.execute("CREATE VIEW sums AS SELECT count(*) AS c, sum(n + 0) AS s FROM kept")
    one.execute("ALTER VIEW sums SET (accelerate = true)")

    def stored():
        caches = [cache for leaf in one.status().leaves for cache in leaf.caches]
        return all(cache.size_bytes for cache in caches if cache.name == "stored partials")

    def engines(connection):
        cursor = connection.execute("SELECT * FROM sums")
        assert cursor.fetchall() == TOTAL
        return set(cursor.trailer.collections[0].engines)

    eventually(stored, "partials on disk")
    assert engines(one) == engines(other) == {"stored"}
    report = str(other.execute("EXPLAIN ANALYZE SELECT * FROM sums").fetchall())
    assert "rollup: the view sums" in report
    assert "stored partials of" not in report, "a repeated query reads nothing from disk"


def test_metrics_count_the_work_of_all_processes(server, both):
    def counts():
        return {
            (one.name.split("_")[1], one.labels["stage"]): one.value
            for one in server.samples()
            if re.fullmatch("alder_(append|push|query)_seconds_count", one.name)
        }

    before = counts()
    fill(both[0], "counted")
    assert total(both[1], "counted") == TOTAL
    grown = {key: count - before[key] for key, count in counts().items()}
    assert grown["query", "total"] == grown["append", "total"] == 2
    assert len(grown) == 10
    assert min(grown.values()) >= 2


def test_counters_and_caches_are_summed_over_query_processes(server, both):
    def value(name):
        return sum(one.value for one in server.samples() if one.name == name)

    fill(both[0], "summed")
    before = value("alder_queries_total")
    assert [total(one, "summed") for one in both] == [TOTAL, TOTAL]
    eventually(lambda: value("alder_queries_total") >= before + 2, "both queries")
    caches = [cache for one in both for cache in one.status().leaves[0].caches]
    misses = sum(cache.misses for cache in caches if cache.name != "stored partials")
    eventually(lambda: value("alder_cache_misses_total") >= misses > 0, "the misses of both")
    named = {one.labels.get("process") for one in server.samples() if one.value}
    assert named == {None, "main", "log", "query-1", "query-2"}


def test_a_killed_query_process_loses_nothing_and_disturbs_no_other(server, both):
    one, other = both
    fill(one, "survives")
    with server.without("query-1"):
        assert total(other, "survives") == TOTAL
        token = other.append("survives", [{"n": 0}])
        more = [(TOTAL[0][0] + 1, TOTAL[0][1])]
        assert total(other, "survives", min_positions=token) == more
        assert other.queries() == []
        assert eventually(lambda: total(one, "survives"), "connecting again", Error) == more
    with server.connect("query-1") as again:
        assert total(again, "survives") == more


def test_without_the_writer_process_queries_continue_and_report_it(server, both):
    one, other = both
    fill(one, "stale")
    assert total(other, "stale") == TOTAL

    def stale_s():
        cursor = other.execute("SELECT max(text), count(*) FROM stale")
        assert cursor.fetchall() == [("t99", SEALED + LIVE)], "a column that nobody has read yet"
        return cursor.trailer.stale_s

    with suspended(server.process("applying")):
        assert eventually(stale_s, "noticing that it hangs") > 3
    eventually(lambda: not stale_s(), "hearing it again")
    with server.without("applying"):
        assert eventually(stale_s, "noticing") < stale_s()
        said = server.deployment.alder("sql", "SELECT count(*) FROM stale")
        assert str(SEALED + LIVE) in said.stdout
        assert "may be missing" in said.stderr
        token = one.append("stale", [{"n": 0}])
    eventually(lambda: total(other, "stale") != TOTAL, "the next applying process", Error)
    cursor = other.execute("SELECT count(*) FROM stale")
    assert (cursor.fetchall(), cursor.trailer.stale_s) == ([(SEALED + LIVE + 1,)], 0)
    assert total(other, "stale", min_positions=token) == [(TOTAL[0][0] + 1, TOTAL[0][1])]


def test_without_the_log_process_queries_continue_and_appends_say_why_they_fail(server, both):
    one, other = both
    fill(one, "logless")
    with server.without("log"):
        with pytest.raises(Error, match="log process") as caught:
            one.append("logless", [{"n": 0}], timeout_s=1)
        assert caught.value.reason is Reason.UNAVAILABLE
        assert total(other, "logless") == TOTAL
        assert "alder_leaf_rows" in {one.name for one in server.samples()}
    token = one.append("logless", [{"n": 0}])
    assert total(other, "logless", min_positions=token) == [(TOTAL[0][0] + 1, TOTAL[0][1])]
    assert {"alder_leaf_rows", "alder_log_records"} <= {one.name for one in server.samples()}


@pytest.mark.parametrize("taken", ["port", "directory"])
def test_a_second_server_is_refused_and_harms_nothing(server, both, taken, tmp_path):
    fill(both[0], taken)
    listen = server.deployment.target if taken == "port" else "127.0.0.1:0"
    data = tmp_path / "data" if taken == "port" else server.root / "data"
    command = [sys.executable, "-m", "alder", "serve", "--query-processes", "1"]
    command += ["--listen", listen, "--data", str(data)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S_MAX, check=False)
    assert done.returncode == 1
    assert ("the port is taken" if taken == "port" else "another process") in done.stderr
    assert list(server.root.glob("data/leaf-0/links/query-1/*"))
    assert total(both[1], taken) == TOTAL


def test_all_processes_end_with_a_killed_supervisor(server):
    server.serve.fresh = True
    server.deployment.restart("serve")
    with server.deployment.connect() as connection:
        fill(connection, "orphans")
    server.serve.fresh = False
    children = psutil.Process(server.serve.process.pid).children(recursive=True)
    server.serve.process.kill()
    eventually(lambda: all(map(has_ended, children)), "the end of all processes")
    server.deployment.restart("serve")
    with server.deployment.connect() as connection:
        assert total(connection, "orphans", min_positions=connection.log_end("orphans")) == TOTAL
