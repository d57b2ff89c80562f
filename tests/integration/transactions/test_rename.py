"""A rename copies no rows, and restarts, backups and restores keep each table with its name."""

import json
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime

import fork_server
import pytest
from deployment import cluster, standalone
from waiting import WAIT_S_MAX, eventually

import alder

STORED = {"seal_rows": 50, "sync_interval_s": 0.1, "checkpoint_interval_s": 0.3, "disk_bytes": 1}


@contextmanager
def running(deployment):
    with deployment.running() as connection:
        yield connection
    for process in deployment.processes.values():
        assert "Traceback" not in process.log_path.read_text()


def server_in(root, settings=None, **options):
    root.mkdir(exist_ok=True)
    return standalone(root, settings or {}, query_processes=0, **options)


def command(*arguments):
    line = [*fork_server.alder(), *map(str, arguments)]
    ran = subprocess.run(line, capture_output=True, text=True, timeout=WAIT_S_MAX, check=False)
    assert not ran.returncode, ran.stderr
    return ran.stdout


def append(connection, name, numbers):
    connection.append(name, [{"n": n} for n in numbers])


def numbers_of(connection, name):
    sql = f"SELECT n FROM {name} ORDER BY n"
    (rows,) = eventually(lambda: [connection.execute(sql).fetchall()], sql, alder.Error)
    return [n for (n,) in rows]


def tables_of(connection):
    return {entry.name: numbers_of(connection, entry.name) for entry in connection.collections()}


def swap(connection, first, second):
    with connection.transaction():
        for old, new in ((first, "spare"), (second, first), ("spare", second)):
            connection.execute(f"ALTER TABLE {old} RENAME TO {new}")


@pytest.mark.parametrize("kind", ["serve", "cluster"])
def test_a_collection_keeps_its_id_sources_and_history(tmp_path, kind):
    (files := tmp_path / "files").mkdir()
    (files / "1.jsonl").write_text('{"n": 100}\n')
    quick = {"discovery_interval_s": 0.1, "discovery_settle_s": 0.02}
    if kind == "serve":
        deployment = standalone(tmp_path, {}, 2, quick)
    else:
        deployment = cluster(tmp_path, {}, 2, 1, tailer_settings=quick)
    with running(deployment) as connection:
        options = {"key_path": "n", "shards": 2, "replicas": 2}
        old = connection.create_collection("a", source_urls=[f"file://{files}/*.jsonl"], **options)
        append(connection, "a", range(5))
        eventually(lambda: 100 in numbers_of(connection, "a"), "the first file")
        connection.execute("ERASE FROM a WHERE n = 0", timeout_s=WAIT_S_MAX)
        before = datetime.now(UTC).isoformat()
        connection.execute("DELETE FROM a WHERE n = 1")
        folders = set(tmp_path.glob(f"**/{old.directory_name}/*"))

        connection.execute("ALTER TABLE a RENAME TO b")
        assert [(entry.name, entry.collection_id) for entry in connection.collections()] == [
            ("b", old.collection_id)
        ]
        assert len(folders) == 4
        assert set(tmp_path.glob(f"**/{old.collection_id}-?/*")) == folders
        assert numbers_of(connection, f"b AS OF TIMESTAMP '{before}'") == [1, 2, 3, 4, 100]
        append(connection, "b", [5])
        (files / "2.jsonl").write_text('{"n": 101}\n')
        connection.create_collection("a")
        append(connection, "a", [-1])
        expected = {"a": [-1], "b": [2, 3, 4, 5, 100, 101]}
        eventually(lambda: tables_of(connection) == expected, "the second file")

        for name in deployment.processes:
            deployment.restart(name)
        eventually(lambda: tables_of(connection) == expected, "the restart", alder.Error)
        for arguments in (("verify", "b"), ("rebuild", "b"), ("verify", "b")):
            ran = deployment.alder(*arguments)
            assert not ran.returncode, ran.stdout + ran.stderr
        assert tables_of(connection) == expected


def test_a_renamed_collection_goes_on_following_its_file(tmp_path):
    def write(number):
        with (tmp_path / "app.log").open("a") as file:
            file.write(f'{{"n": {number}}}\n')

    deployment = server_in(tmp_path / "server")
    with running(deployment) as connection:
        write(0)
        connection.create_collection("a", source_urls=[f"file://{tmp_path}/*.log?follow=true"])
        eventually(lambda: numbers_of(connection, "a") == [0], "the first line")
        connection.execute("CREATE TABLE b (n int)")
        swap(connection, "a", "b")
        write(1)
        eventually(lambda: tables_of(connection) == {"a": [], "b": [0, 1]}, "the second line")
        deployment.restart("serve")
        write(2)
        eventually(lambda: tables_of(connection) == {"a": [], "b": [0, 1, 2]}, "the third line")


@pytest.mark.parametrize("kind", ["serve", "cluster"])
def test_appends_and_queries_go_on_during_swaps(tmp_path, kind):
    deployment = standalone(tmp_path, {}) if kind == "serve" else cluster(tmp_path, {}, 1, 1)
    stop = threading.Event()

    def write():
        with deployment.connect() as own:
            count = 0
            while not stop.is_set():
                append(own, "a", [count])
                count += 1
            return count

    def read():
        with deployment.connect() as own:
            markers = set()
            while not stop.is_set():
                markers.update(own.execute("SELECT min(n) FROM a").fetchall())
            return markers

    with running(deployment) as connection, ThreadPoolExecutor(2) as threads:
        for name, marker in (("a", -1), ("b", -2)):
            connection.execute(f"CREATE TABLE {name} AS SELECT {marker} AS n")
        writer, reader = threads.submit(write), threads.submit(read)
        try:
            for _ in range(40):
                swap(connection, "a", "b")
        finally:
            stop.set()
        assert reader.result() <= {(-1,), (-2,)}
        expected = list(range(-2, writer.result()))
        eventually(
            lambda: sorted(numbers_of(connection, "a") + numbers_of(connection, "b")) == expected,
            "each acknowledged append, once",
        )


def test_backups_from_before_and_after_a_swap(tmp_path):
    store, deployment = tmp_path / "store", server_in(tmp_path / "first")

    def back_up():
        made = command("backup", "create", store, "--server", deployment.target, "--format", "json")
        return str(json.loads(made)["id"])

    with running(deployment) as connection, deployment.connect() as other:
        for name, numbers in (("a", range(6)), ("b", [100])):
            connection.create_collection(name, log_partitions=1, shards=1)
            append(connection, name, numbers)
        assert tables_of(connection) == {"a": list(range(6)), "b": [100]}
        before = back_up()
        swap(connection, "a", "b")
        append(connection, "a", [101, 102])
        with other.transaction():
            other.execute("CREATE TEMPORARY TABLE scratch AS SELECT 1 AS n")
            other.execute("CREATE TABLE uncommitted AS SELECT 2 AS n")
            assert tables_of(connection) == {"a": [100, 101, 102], "b": list(range(6))}
            after = back_up()
            for listing in (("status",), ("shards",), ("collection", "list")):
                shown = deployment.alder(*listing, "--format", "json")
                assert (shown.returncode, "#private" in shown.stdout) == (0, False)
    cuts = "--to", "a=log/0:2; b=log/0:3"
    for name, options, expected in (
        ("before", ("--id", before), {"a": list(range(6)), "b": [100]}),
        ("after", ("--id", after), {"a": [100, 101, 102], "b": list(range(6))}),
        ("cut", ("--id", after, *cuts), {"a": [100, 101], "b": [0, 1, 2]}),
    ):
        command("backup", "restore", store, "--data", tmp_path / name / "data", *options)
        with running(server_in(tmp_path / name)) as connection:
            assert tables_of(connection) == expected
            assert not list(tmp_path.glob(f"{name}/**/*-scratch"))


def test_restore_points_from_before_and_after_renames(tmp_path):
    store = str(tmp_path / "store")

    def saved_time(connection):
        """A time at which the store has everything, with the present names."""
        append(connection, "clock", [0])
        eventually(lambda: not connection.status().saved.unsaved_s, "a round of saving")
        return datetime.now(UTC).isoformat()

    states, deployment = {}, server_in(tmp_path / "first", STORED, storage=store)
    with running(deployment) as connection:
        connection.create_collection("clock", key_path="n")
        connection.execute("CREATE TABLE a AS SELECT range AS n FROM range(200)")
        connection.execute("CREATE TABLE b AS SELECT -1 AS n")
        eventually(lambda: connection.status().leaves[0].storage.stored_bytes, "an upload")
        with deployment.connect() as other, other.transaction():
            other.execute("CREATE TABLE late AS SELECT 1 AS n")
            states[saved_time(connection)] = {"a": list(range(200)), "b": [-1]}
        saved_time(connection)  # So that only the names differ in the next point of the catalog.
        swap(connection, "a", "b")
        append(connection, "b", [200])
        states[saved_time(connection)] = {"a": [-1], "b": list(range(201)), "late": [1]}
        connection.execute("CREATE OR REPLACE TABLE a AS SELECT -2 AS n")
        connection.execute("ALTER TABLE b RENAME TO c")
    states[""] = {"a": [-2], "c": list(range(201)), "late": [1]}
    for number, (at, expected) in enumerate(reversed(states.items())):
        root = tmp_path / str(number)
        options = ("--at", at) if at else ()
        command("backup", "restore", store, "--data", root / "data", *options)
        with running(server_in(root, STORED, storage=store)) as connection:
            assert tables_of(connection) == {**expected, "clock": [0]}
