"""No query, subscription or restore has a part of a commit."""

import re
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import fork_server
import pytest
from deployment import cluster, standalone
from waiting import WAIT_S_MAX, eventually

import alder
from alder_common.backup.points import listed_points
from alder_common.backup.store import BackupStore

COUNTS = "SELECT (SELECT count(*) FROM a), (SELECT count(*) FROM b)"
LEAF_SETTINGS = {"sync_interval_s": 0.1, "checkpoint_interval_s": 0.5}


@contextmanager
def running(root, kind="serve", **options):
    root.mkdir(exist_ok=True)
    if kind == "serve":
        deployment = standalone(root, LEAF_SETTINGS, **options)
    else:
        deployment = cluster(root, LEAF_SETTINGS, leaves=2, tailers=1)
    try:
        deployment.start()
        with deployment.connect() as connection:
            yield deployment, connection
    finally:
        deployment.stop()
    assert not [log.name for log in root.glob("*.log") if "Traceback" in log.read_text()]


def create(connection, log_partitions=1):
    for name in "ab":
        connection.create_collection(name, shards=2, log_partitions=log_partitions)


def commit(connection, rows=2):
    with connection.transaction():
        for name in "ab":
            connection.append(name, [{"n": n, "s": "x" * 100} for n in range(rows)])


def fetch(connection, sql=COUNTS):
    return tuple(connection.execute(sql).fetchone())


def alder_command(deployment, *arguments):
    ran = deployment.alder(*map(str, arguments))
    assert ran.returncode == 0, ran.stderr


def restore(store, root, *options, succeeds=True):
    command = [*fork_server.alder(), "backup", "restore", str(store), "--data", str(root / "data")]
    ran = subprocess.run([*command, *options], capture_output=True, text=True, timeout=WAIT_S_MAX)
    assert (ran.returncode == 0) == succeeds, ran.stderr
    return ran.stdout + ran.stderr


@pytest.mark.parametrize("kind", ["serve", "cluster"])
def test_readers_beside_commits_see_only_whole_ones(tmp_path, kind):
    rows, commits, is_done = 30_000, 8, threading.Event()

    def query(consistency):
        with deployment.connect() as own:
            own.execute(f"SET consistency = '{consistency}'")
            seen = [0]
            while not is_done.is_set():
                seen.append(equal(fetch(own)))
                for name in "ab":
                    seen += fetch(own, f"SELECT count(*) FROM {name}")
            return seen

    def equal(counts):
        assert counts[0] == counts[1]
        return counts[0]

    def subscribe():
        with deployment.connect() as own, own.subscribe(COUNTS) as batches:
            seen = [0]
            for batch in batches:
                seen += [equal(row) for row in batch.added]
                if seen[-1] == rows * commits:
                    break
            return seen

    with running(tmp_path, kind) as (deployment, connection), ThreadPoolExecutor() as pool:
        create(connection, log_partitions=3)
        readers = [pool.submit(query, "cut"), pool.submit(query, "latest")]
        readers.append(pool.submit(subscribe))
        try:
            for _ in range(commits):
                commit(connection, rows)
            assert fetch(connection) == (rows * commits,) * 2
        finally:
            is_done.set()
        for reader in readers:
            seen = reader.result(60)
            assert seen == sorted(seen)
            assert {count % rows for count in seen} == {0}


def test_queries_keep_the_old_rows_while_a_commit_is_half_indexed(tmp_path):
    with running(tmp_path, "cluster") as (deployment, connection):
        create(connection)
        commit(connection)
        assert fetch(connection) == (2, 2)
        alder_command(deployment, "source", "b", "pause")
        commit(connection)
        cursor = connection.execute(COUNTS)
        assert cursor.fetchall() == [(2, 2)]
        assert any("not indexed yet" in warning for warning in cursor.trailer.warnings)
        deployment.processes["controller"].kill()
        assert fetch(connection) == (2, 2)
        deployment.processes["controller"].start()
        eventually(lambda: not deployment.alder("source", "b", "resume").returncode, "the resume")
        eventually(lambda: fetch(connection) == (4, 4), "the whole commit")


def test_a_query_that_needs_a_paused_part_of_a_commit_fails_at_once(tmp_path):
    with running(tmp_path) as (deployment, connection):
        create(connection)
        alder_command(deployment, "source", "b", "pause")
        commit(connection)
        assert fetch(connection, "SELECT count(*) FROM a") == (2,)
        with pytest.raises(alder.OperationalError, match="b is paused"), connection.transaction():
            connection.execute(COUNTS)


def test_a_time_inside_a_commit_means_just_before_it(tmp_path):
    store = tmp_path / "store"
    with running(tmp_path / "first", storage=str(store)) as (deployment, connection):
        create(connection)
        commit(connection)
        commit(connection, 3)
        (last_us,) = fetch(connection, "SELECT max(epoch_us(_log_time)) FROM a")
        inside = (datetime(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=last_us)).isoformat()
        as_of = f"SELECT count(*) FROM a AS OF TIMESTAMP '{inside}'"
        assert fetch(connection, as_of) == (2,)
        deployment.restart("serve")
        assert eventually(lambda: fetch(connection, as_of), "the restart", alder.Error) == (2,)
    assert "whole commits" not in restore(store, tmp_path / "newest")
    assert "whole commits" in restore(store, tmp_path / "then", "--at", inside)
    with running(tmp_path / "newest", storage=str(store)) as (_, connection):
        assert (fetch(connection), fetch(connection, as_of)) == ((5, 5), (2,))
    with running(tmp_path / "then", storage=str(store)) as (_, connection):
        assert fetch(connection) == (2, 2)


def test_a_commit_that_only_one_collection_has_saved_is_not_restored(tmp_path):
    store = tmp_path / "store"
    with running(tmp_path / "first", storage=str(store)) as (_, connection):
        create(connection)
        commit(connection)
        eventually(lambda: not connection.status().saved.unsaved_s, "a round of saving")
        connection.append("a", [{"n": 9}])
        second_us = datetime.now(UTC).timestamp() * 1e6
        commit(connection, 3)
        of_b = next(entry.topic_id for entry in connection.collections() if entry.name == "b")
    for point in listed_points(BackupStore(str(store))):
        if point.subject == of_b and point.saved_us > second_us:
            (store / point.key).unlink()
    assert "a is as of" in restore(store, tmp_path / "r")
    with running(tmp_path / "r", storage=str(store)) as (_, connection):
        assert fetch(connection) == (3, 2)


def test_a_restore_to_positions_refuses_to_divide_a_commit(tmp_path):
    store = tmp_path / "store"
    with running(tmp_path / "first") as (deployment, connection):
        create(connection)
        commit(connection)
        commit(connection, 3)
        alder_command(deployment, "backup", "create", store)
    for divided in ("a=log/0:2", "a=log/0:3; b=log/0:3"):
        refusal = restore(store, tmp_path / "r", "--to", divided, succeeds=False)
        [nearest] = re.findall(r"--to '([^']+)'", refusal)
        assert nearest == "a=log/0:2; b=log/0:2"
    restore(store, tmp_path / "r", "--to", nearest)
    with running(tmp_path / "r") as (_, connection):
        assert fetch(connection) == (2, 2)
        connection.append("a", [{"n": 9}])
        commit(connection, 1)
        assert fetch(connection) == (4, 3)


def test_a_restore_has_the_rows_of_a_commit_only_with_its_changes_of_the_catalog(tmp_path):
    store = tmp_path / "store"
    with running(tmp_path / "first", storage=str(store)) as (_, connection):
        create(connection)
        commit(connection)
        eventually(lambda: not connection.status().saved.unsaved_s, "a round of saving")
        before_us = datetime.now(UTC).timestamp() * 1e6
        with connection.transaction():
            connection.execute("ALTER TABLE b RENAME TO c")
            connection.append("a", [{"n": 9}])
        [(committed_at,)] = connection.execute("SELECT max(_log_time) FROM a")
        of_a = next(entry.topic_id for entry in connection.collections() if entry.name == "a")

    def restored(name, *options):
        restore(store, tmp_path / name, *options)
        with running(tmp_path / name, storage=str(store)) as (_, connection):
            names = "".join(entry.name for entry in connection.collections())
            return names, *fetch(connection, "SELECT count(*) FROM a")

    # The catalog's point is a little later than the commit.
    assert restored("at", "--at", f"{committed_at.isoformat()}Z") == ("ab", 2)
    for point in listed_points(BackupStore(str(store))):
        if point.subject == of_a and point.saved_us > before_us:
            (store / point.key).unlink()
    [first] = {
        point.server
        for point in listed_points(BackupStore(str(store)))
        if point.saved_us < before_us
    }
    assert restored("without", "--of", first) == ("ab", 2)


def test_a_restore_has_a_new_table_or_column_only_with_the_rows_of_its_commit(tmp_path):
    store = tmp_path / "store"
    with running(tmp_path / "first", storage=str(store)) as (_, connection):
        create(connection)
        commit(connection)
        eventually(lambda: not connection.status().saved.unsaved_s, "a round of saving")
        before_us = datetime.now(UTC).timestamp() * 1e6
        with connection.transaction():
            connection.execute("CREATE TABLE moved AS SELECT * FROM a")
            connection.execute("ALTER TABLE b ADD COLUMN is_moved BOOLEAN")
            connection.execute("DELETE FROM a")
        eventually(lambda: not connection.status().saved.unsaved_s, "a round of saving")
        connection.execute("CREATE TABLE unrelated AS SELECT 1 AS n")
        of_a = next(entry.topic_id for entry in connection.collections() if entry.name == "a")
    for point in listed_points(BackupStore(str(store))):
        if point.subject == of_a and point.saved_us > before_us:
            (store / point.key).unlink()
    assert "b is as of" in restore(store, tmp_path / "r")
    with running(tmp_path / "r", storage=str(store)) as (_, connection):
        assert [entry.name for entry in connection.collections()] == ["a", "b", "unrelated"]
        assert fetch(connection) == (2, 2)
        described = connection.execute("SELECT * FROM b").description
        assert [column[0] for column in described] == ["n", "s"]
