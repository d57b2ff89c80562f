"""Statements that DuckDB can't limit or interrupt, beside a writer and a dashboard."""

import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import psutil
import pytest
import volume
from deployment import cluster, standalone
from waiting import WAIT_S_MAX, eventually

from alder.auth.node_secret import SECRET_FILE, read_secrets
from alder.client import Error, connect
from alder.errors import Reason

CAP_BYTES = 2560 << 20
"""The test kills a process of this size, so that a broken watchdog can't exhaust the machine."""
SEEDS = 4096
HUGE_STRING = "len(replace(repeat('x', 999000 + {n}), 'x', repeat('y', 4000)))"
HUGE_AT_ONCE = "len(printf('%2000000000d', {n}))"
MANY_STRINGS = "len(reverse(repeat('x', 990000 + {n})))"
ENDLESS_CALL = (
    "list_sum(list_transform(range(16 + {n} % 2), lambda x: "
    "jaro_similarity(repeat('ab', 490000 + x), repeat('cd', 490000))))"
)
EXPRESSIONS = [
    HUGE_STRING,
    HUGE_AT_ONCE,
    MANY_STRINGS,
    ENDLESS_CALL,
    "levenshtein(repeat('ab', 400000 + {n}), repeat('ba', 400000))",
    "damerau_levenshtein(repeat('a', 200000 + {n}), repeat('b', 200000))",
    "len(regexp_replace(repeat('x', 990000 + {n}), 'x', repeat('y', 4000), 'g'))",
    "len(string_split(replace(repeat('x', 990000 + {n}), 'x', repeat('y,', 100)), ','))",
    "len(flatten(list_transform(range(90000 + {n}), lambda x: range(90000))))",
    "len(list_reduce(list_transform(range(40 + {n}), lambda x: 'ab'), lambda a, b: a || a))",
    "jaro_similarity(repeat('ab', 490000 + {n}), repeat('cd', 490000))",
    "CASE " * 30 + "{n}" + " WHEN 1 THEN 1 WHEN 2 THEN 2 END" * 30,
]
STATEMENTS = [
    ("SELECT {}", "1"),
    ("SELECT count(*) FROM seeds WHERE n < {}", "2"),
    ("SELECT max({}) FROM range(4096)", "range"),
    ("SELECT max({}) FROM seeds", "n"),
    ("SELECT n FROM seeds WHERE {} = 7", "n"),
    ("SELECT {} AS k, count(*) FROM seeds GROUP BY k", "n"),
    ("SELECT n FROM seeds ORDER BY {} LIMIT 1", "n"),
]


def over_seeds(expression):
    return f"SELECT max({expression.format(n='n')}) FROM seeds WHERE n < 8"


@contextmanager
def repeating(*steps):
    """Repeats each step on its own thread, and once more at the end. Raises their errors."""
    done = threading.Event()

    def repeat(step):
        while not done.wait(0.05):
            step()
        step()

    with ThreadPoolExecutor(len(steps)) as threads:
        running = [threads.submit(repeat, step) for step in steps]
        try:
            yield
        finally:
            done.set()
            for one in running:
                one.result()


@contextmanager
def capped(deployment):
    peak_bytes = 0

    def check():
        nonlocal peak_bytes
        for managed in deployment.processes.values():
            with suppress(psutil.NoSuchProcess):
                peak_bytes = max([peak_bytes, *(one.memory_info().rss for one in managed.family())])
        if peak_bytes > CAP_BYTES:
            kill()
        assert peak_bytes <= CAP_BYTES

    def kill():
        for managed in deployment.processes.values():
            managed.kill()

    try:
        deployment.start()
        with repeating(check):
            yield
    finally:
        kill()
        print(f"the largest process had {peak_bytes >> 20} MiB")


@contextmanager
def other_clients(target, token="", **layout):
    """Runs a writer and a dashboard, which must see no error and lose no document."""
    with connect(target, token=token) as writer, connect(target, token=token) as dashboard:
        for name in "seeds", "events":
            writer.create_collection(name, log_partitions=1, **layout)
            position = writer.append(name, [{"n": n} for n in range(SEEDS)])
            writer.execute(f"SELECT count(*) FROM {name}", min_positions=position)
        positions = []

        def write():
            positions.append(writer.append("events", [{"n": SEEDS + len(positions)}]))

        def read():
            sql = "SELECT n % 2, median(n) FROM events GROUP BY ALL"
            assert len(dashboard.execute(sql).fetchall()) == 2

        with repeating(write, read):
            yield
        sql = "SELECT count(*), count(DISTINCT n) FROM events"
        stored = writer.execute(sql, min_positions=positions[-1]).fetchall()
        assert stored == [(SEEDS + len(positions),) * 2]


class Server:
    def __init__(self, root, memory, query_processes=1):
        self.root = root
        self.deployment = standalone(root, {}, query_processes=query_processes)
        self.serve = self.deployment.processes["serve"]
        self.serve.arguments += ["--memory", memory, "--auth", "required"]

    @contextmanager
    def running(self, *users):
        target = self.deployment.target
        with capped(self.deployment):
            secret = read_secrets(self.root / "data" / SECRET_FILE)[0]
            with connect(target, token=secret) as node:
                token = node.access.create_token("root", ["admin"]).secret
            with connect(target, token=token) as self.admin, other_clients(target, token):
                access = self.admin.access
                access.grant("readers", ["query"])
                self.tokens = {one: access.create_token(one, ["readers"]).secret for one in users}
                yield self

    def connect(self, user):
        connection = connect(self.deployment.target, token=self.tokens[user])
        eventually(lambda: connection.execute("SHOW QUERIES"), "the server", Error)
        return connection

    def queries_of(self, user):
        rows = self.admin.execute("SHOW QUERIES").fetchall()
        return [row for row in rows if row[7] == user]


def starts(process):
    return process.log_path.read_text().count("started, version")


def test_a_statement_that_needs_too_much_memory_fails_alone(tmp_path):
    with Server(tmp_path, "512MiB").running("eve") as server, server.connect("eve") as eve:
        before = starts(server.serve)
        for expression in HUGE_AT_ONCE, HUGE_STRING:
            with pytest.raises(Error, match="more memory") as caught:
                eve.execute("SELECT " + expression.format(n=1))
            assert caught.value.reason is Reason.LIMIT
        assert starts(server.serve) == before


def test_a_statement_that_does_not_stop_ends_its_process_and_holds_its_user_back(tmp_path):
    with Server(tmp_path, "2GiB").running("eve") as server, server.connect("eve") as eve:
        before = starts(server.serve)
        with pytest.raises(Error, match="deadline"):
            eve.execute(over_seeds(ENDLESS_CALL), timeout_s=3)
        eventually(lambda: starts(server.serve) == before + 1, "the first restart")
        process = max(server.serve.family(), key=psutil.Process.create_time)
        begun_s = process.cpu_times().user
        with ThreadPoolExecutor(1) as thread:
            sql = "SELECT " + ENDLESS_CALL.format(n=1)
            running = thread.submit(eve.execute, sql, timeout_s=WAIT_S_MAX)
            [(query_id, *_)] = eventually(lambda: server.queries_of("eve"), "the query")
            eventually(lambda: process.cpu_times().user > begun_s + 1.5, "its endless call")
            eve.execute(f"CANCEL '{query_id}'")
            with pytest.raises(Error, match="still inside one function"):
                running.result()
        eventually(lambda: starts(server.serve) == before + 2, "the second restart")
        with pytest.raises(Error, match="statements of user eve are refused") as caught:
            eve.execute("SELECT count(*) FROM seeds")
        assert caught.value.reason is Reason.QUARANTINED


def test_a_statement_does_not_take_down_all_replicas(tmp_path):
    deployment = cluster(tmp_path, {}, leaves=2, tailers=1)
    leaves = [deployment.processes[name] for name in ("leaf-0", "leaf-1")]
    for leaf in leaves:
        leaf.arguments += ["--memory", "512MiB"]
    with (
        capped(deployment),
        other_clients(deployment.target, shards=2, replicas=2),
        deployment.connect() as eve,
    ):
        for expression in [HUGE_AT_ONCE, HUGE_STRING][: volume.size(1, 2)]:
            with pytest.raises(Error, match="more memory"):
                eve.execute(over_seeds(expression))
        assert list(map(starts, leaves)) == [1, 1]
        with pytest.raises(Error, match="deadline"):
            # Both leaves must be inside the call by then, also on a busy machine.
            eve.execute(over_seeds(ENDLESS_CALL), timeout_s=10)
        eventually(lambda: list(map(starts, leaves)) == [2, 2], "the restart of both leaves")


def test_generated_expensive_statements_end_and_harm_no_other_client(tmp_path):
    pairs = [(expression, shape) for expression in EXPRESSIONS for shape in STATEMENTS]
    pairs = random.Random(1).sample(pairs, volume.size(1, 50))
    # One user would soon be held back, and the remaining statements would not run.
    users = [f"user{number}" for number in range(len(pairs))]
    outcomes, latest_s = set(), 0
    with Server(tmp_path, "2GiB").running(*users) as server:
        for number, (expression, (shape, variable)) in enumerate(pairs):
            sql, user = shape.format(expression.format(n=variable)), users[number]
            timeout_s, outcome = (2, 15)[number % 2], "a result"
            with server.connect(user) as connection:
                begun_s = time.monotonic()
                try:
                    connection.execute(sql, timeout_s=timeout_s).fetchall()
                except Error as error:
                    outcome = error.reason
            eventually(lambda user=user: not server.queries_of(user), "its end on the server")
            late_s = time.monotonic() - begun_s - timeout_s
            print(f"{late_s:+.1f} s, {starts(server.serve)} starts, {outcome}: {sql}")
            outcomes.add(outcome)
            latest_s = max(latest_s, late_s)
    assert outcomes <= {"a result", Reason.LIMIT, Reason.DEADLINE}
    # Only the long form can count on a quiet machine.
    assert latest_s <= volume.size(WAIT_S_MAX, 5)
