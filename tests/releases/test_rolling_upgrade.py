"""A cluster of an earlier release is upgraded node by node, as docs/operate/upgrade.md says."""

import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import duckdb
import pytest
from deployment import Deployment, ManagedProcess, cluster
from released_program import (
    COMMITS,
    KEYS,
    QUESTIONS,
    VERSIONS,
    document,
    program_in,
    unpack_release,
)
from waiting import eventually

from alder.client import Connection, Error, OperationalError
from alder.states.jobs import JobState

ORDER = ("leaf-0", "leaf-1", "aggregator", "tailer-0", "controller")
BATCH = 100


def ask(connection: Connection, name: str, question: str) -> int:
    """Runs a query, checks its result against the offset that it read, and returns that offset."""
    cursor = connection.execute(question.format(name))
    rows = cursor.fetchall()
    end = cursor.positions.positions[name]["log", 0]
    begin = max(0, end - KEYS) if name == "latest" else 0
    model = f"(SELECT n, n % {KEYS} AS k, 'g' || n % 3 AS g FROM range({begin}, {end}) t(n))"
    with duckdb.cursor() as reference:
        assert rows == reference.execute(question.format(model)).fetchall(), question
    return end


def append_and_ask(nodes: Deployment, batch: int) -> None:
    end = (batch + 1) * BATCH
    with nodes.connect() as connection:
        eventually(connection.collections, "the way to the controller", Error)
        for name in ("events", "latest"):
            token = connection.append(name, list(map(document, range(end - BATCH, end))))
            count = partial(connection.execute, f"SELECT count(*) FROM {name}", min_positions=token)
            eventually(count, "the rows", OperationalError)
            assert {ask(connection, name, question) for question in QUESTIONS} == {end}
        assert len(connection.execute("FROM events").fetchall()) == end
        if batch:
            assert connection.execute("SELECT count(*) FROM numbers").fetchall() == [(end,)]


@contextmanager
def asking(nodes: Deployment) -> Iterator[None]:
    """Runs queries. None may be wrong, but one may fail while a tier's only node restarts."""
    ended = threading.Event()

    def ask_on() -> None:
        with nodes.connect() as connection:
            while not ended.wait(0.2):
                with suppress(OperationalError):
                    ask(connection, "latest", QUESTIONS[1])

    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(ask_on)
        try:
            yield
        finally:
            ended.set()
        running.result()


@pytest.mark.parametrize("commit", COMMITS)
def test_nodes_of_two_versions_serve_queries_together(tmp_path: Path, commit: str) -> None:
    if not unpack_release(tmp_path / "release", commit):
        pytest.skip(f"set ALDER_TEST_REPOSITORY to a clone that has the commit {commit}")
    released = program_in(tmp_path / "release")
    nodes = cluster(tmp_path, {"seal_rows": 70}, leaves=2, tailers=1)
    for process in nodes.processes.values():
        process.program, process.fresh = released, True
    try:
        nodes.start()
        with nodes.connect() as connection:
            for name, key in (("events", ""), ("latest", "k")):
                connection.create_collection(name, key_path=key, shards=2, log_partitions=1)
            if commit == COMMITS[0]:
                with pytest.raises(Error):
                    connection.cluster.nodes()
            else:
                log = nodes.processes["controller"].log_path.read_text()
                assert f"version {VERSIONS[commit]}" in log
        append_and_ask(nodes, 0)
        with nodes.connect() as connection:
            connection.execute("CREATE VIEW numbers AS SELECT N FROM events WHERE G <> ''")
        with asking(nodes):
            for batch, name in enumerate(ORDER, 1):
                process = nodes.processes[name]
                assert process.stop() == 0
                process.program, process.fresh = ManagedProcess.program, False
                process.start()
                append_and_ask(nodes, batch)
            with nodes.connect() as connection:
                jobs = connection.cluster
                plan = eventually(lambda: jobs.plan_drain("leaf-0"), "a plan", Error)
                assert jobs.wait(jobs.submit(plan)).state is JobState.DONE
            append_and_ask(nodes, len(ORDER) + 1)
        assert not list(tmp_path.glob("leaf-0/*-*/*"))
        count = ["sql", "SELECT count(*) FROM events", "--server", nodes.target]
        assert "700" in subprocess.check_output([sys.executable, *released, *count], text=True)
        with nodes.connect() as connection:
            connection.execute("DROP VIEW numbers")
            connection.drop_collection("events")
        eventually(lambda: not list(tmp_path.glob("leaf-1/*-events")), "the deletion")
    finally:
        nodes.stop()


def test_statements_keep_writing_during_an_upgrade(tmp_path: Path) -> None:
    if not unpack_release(tmp_path / "release", "80cfc54"):
        pytest.skip("set ALDER_TEST_REPOSITORY to a clone that has the commit 80cfc54")
    nodes = cluster(tmp_path, {}, leaves=1, tailers=1)
    for process in nodes.processes.values():
        process.program, process.fresh = program_in(tmp_path / "release"), True
    try:
        nodes.start()
        with nodes.connect() as connection:
            connection.execute("CREATE TABLE t (id int PRIMARY KEY, n int, took interval)")
            connection.execute("INSERT INTO t VALUES (0, 0, INTERVAL 1 DAY)")
        warnings = []
        for number, name in enumerate(("leaf-0", "aggregator", "tailer-0", "controller"), 1):
            process = nodes.processes[name]
            assert process.stop() == 0
            process.program, process.fresh = ManagedProcess.program, False
            process.start()
            with nodes.connect() as connection:
                eventually(partial(connection.log_end, "t"), "the way to the log", Error)
                eventually(partial(connection.execute, "FROM t"), "the rows", Error)
                connection.execute(f"INSERT INTO t VALUES ({number}, 0, INTERVAL 1 DAY)")
                cursor = connection.execute("UPDATE t SET n = n + 1")
                assert cursor.fetchall()[0][0] == number + 1
                warnings.append(len(cursor.trailer.warnings))
        assert warnings == [0, 2, 1, 0]
        with nodes.connect() as connection:
            sql = "SELECT n, took = INTERVAL 1 DAY, _doc.took FROM t ORDER BY id"
            rows = connection.execute(sql).fetchall()
        assert rows == [(n, True, "1 day") for n in (4, 4, 3, 2, 1)]
    finally:
        nodes.stop()
