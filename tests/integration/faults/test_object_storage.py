"""A server with object storage, under kills and a failing store; its backups and erasures."""

import json
import random
import shutil
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta

import fork_server
import pytest
import volume
from catalog_stores import SeaweedFS
from deployment import standalone
from forensics import SECRET, files_with
from s3_server import S3Server
from waiting import WAIT_S_MAX, eventually

import alder
from alder_common.backup.pins import listed_pins, read_pin
from alder_common.backup.pruning import Pruner
from alder_common.backup.store import BackupStore
from bench.harness.slow_proxy import Fault, SlowProxy

SETTINGS = {
    "disk_bytes": 1,
    "seal_rows": 1_000,
    "segment_rows_max": 8_000,
    "merge_factor": 3,
    "cache_bytes": 1 << 20,
    "sync_interval_s": 0.1,
    "retry_s": 0.2,
    "merge_rest_s": 0.5,
    "accelerate_every_s": 0.2,
    "checkpoint_interval_s": 0.5,
    "fetch_timeout_s": 2.0,
}
ROWS = 3_000


def document(n):
    return json.dumps({"n": n, "k": n % 7, "s": random.Random(n).randbytes(20).hex()})


@contextmanager
def serving(root, storage, leaves=1, exit_code=0, **settings):
    root.mkdir(exist_ok=True)
    deployment = standalone(root, SETTINGS | settings, leaves, storage=str(storage))
    deployment.start()
    try:
        with deployment.connect() as connection:
            yield deployment, connection
    finally:
        codes = deployment.stop()
    assert codes == {"serve": exit_code}
    # A worker process whose parent is killed while it starts prints an EOFError.
    log = (root / "serve.log").read_text()
    assert log.count("Traceback") == log.count("EOFError: Ran out of input")


def fill(connection, name="t", **options):
    connection.create_collection(name, **{"shards": 1, "log_partitions": 1, **options})
    token = connection.append(name, map(document, range(ROWS)))
    connection.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()
    eventually(lambda: stored_bytes(connection) > 15 * ROWS, "the upload")


def stored_bytes(connection):
    return sum(leaf.storage.stored_bytes for leaf in connection.status().leaves)


def has_all(connection, rows=ROWS):
    found = eventually(
        lambda: connection.execute("SELECT _doc FROM t").fetchall(), "rows", alder.Error
    )
    return sorted(found) == sorted((document(n),) for n in range(rows))


def pinned(store):
    return set().union(*(read_pin(store, pin.key) for pin in listed_pins(store)))


def expire_notices(store):
    """The notice of a pruner that was killed would hold up uploads for ten minutes."""
    for name in store.objects.listing("deletions"):
        store.objects.delete(f"deletions/{name}")


def run(*arguments):
    command = [*fork_server.alder(), *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S_MAX, check=False)


@pytest.fixture
def proxy(tmp_path, monkeypatch, catalog_stores):
    """SeaweedFS behind a proxy for the servers that start later; ``proxy.store`` bypasses it."""
    server = SeaweedFS(tmp_path / "seaweed")
    server.start()
    try:
        for name, value in server.environment.items():
            monkeypatch.setenv(name, value)
        with closing(
            SlowProxy(int(server.environment["AWS_ENDPOINT_URL"].rpartition(":")[2]), 0.005)
        ) as made:
            made.store = BackupStore("s3://alder/t")
            monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{made.port}")
            yield made
    finally:
        server.kill()


def test_kills_and_faults_leave_no_wrong_result_no_lost_object_and_no_orphan(tmp_path, proxy):
    chance, stop, end, outcomes = random.Random(1), threading.Event(), 0, []
    faults = [*Fault, Fault.THROTTLED, Fault.TRUNCATED, *[Fault.NONE] * 60]

    def fault(method, path):
        # Other requests have longer time limits, and a listing has no checksum.
        chosen = chance.choice(faults)
        if chosen is Fault.SILENT and not (method == "GET" and "/segments/" in path):
            return Fault.THROTTLED
        return Fault.NONE if chosen is Fault.FLIPPED and "?" in path else chosen

    def ask(deployment):
        with deployment.connect() as connection:
            while not stop.wait(0.02):
                n = chance.randrange(max(1, end))
                text = json.loads(document(n))["s"]
                try:
                    cursor = connection.execute("SELECT n, s FROM t WHERE k = 3 OR s = ?", [text])
                    rows, read = (
                        cursor.fetchall(),
                        cursor.trailer.collections[0].positions["log", 0],
                    )
                except alder.Error as error:
                    outcomes.append(error.reason.name)
                else:
                    wanted = (one for one in range(read) if one % 7 == 3 or one == n)
                    assert sorted(rows) == [(one, json.loads(document(one))["s"]) for one in wanted]
                    outcomes.append("right")

    with (
        serving(tmp_path, proxy.store.location) as (deployment, connection),
        ThreadPoolExecutor(1) as threads,
    ):
        fill(connection)
        end, proxy.fault = ROWS, fault
        asking = threads.submit(ask, deployment)
        try:
            for turn in range(volume.size(4, 25)):
                asked = len(outcomes)
                eventually(
                    lambda: connection.execute("SELECT count(*) FROM t"), "the start", alder.Error
                )
                for _ in range(3):
                    connection.append("t", map(document, range(end, end := end + 1_000)))
                eventually(
                    lambda asked=asked: "right" in outcomes[asked:] or asking.done(), "a result"
                )
                # The kill comes at one of the next requests of each kind in turn.
                folder, seen = ("/segments/", "/pins/")[turn % 2], len(proxy.exchanges)
                connection.append("t", map(document, range(end, end := end + 1_000)))
                eventually(
                    lambda folder=folder, seen=seen: any(
                        one.method != "GET" and folder in one.path for one in proxy.exchanges[seen:]
                    ),
                    "a write",
                )
                deployment.processes["serve"].kill()
                expire_notices(proxy.store)
                deployment.start()
        finally:
            stop.set()
        asking.result()
        assert set(outcomes) <= {"right", "UNAVAILABLE"}
        proxy.fault = lambda *_: Fault.NONE
        eventually(lambda: has_all(connection, end), "all rows")

        def has_no_orphan():
            store, needed = proxy.store, pinned(proxy.store)
            expire_notices(store)
            sizes = store.segment_sizes()
            assert sum(sizes.get(name, 0) for name in needed)
            for key in store.objects.listing("shards"):
                folder, _, name = f"shards/{key}".rpartition("/")
                needed |= {one.sha256 for one in store.manifest(name[:-5], folder).parts[0].objects}
            is_exact = sum(sizes.get(name, 0) for name in pinned(store)) == stored_bytes(connection)
            return is_exact and sizes.keys() == needed

        eventually(has_no_orphan, "pruning", FileNotFoundError)
        assert deployment.alder("verify", "t").returncode == 0
        assert "leaf.node.repair" not in (tmp_path / "serve.log").read_text()


def test_failed_queries_do_not_keep_merged_segments_pinned(tmp_path, proxy):
    with serving(tmp_path, proxy.store.location) as (_, connection):
        fill(connection)
        read = pinned(proxy.store)
        proxy.fault = lambda _, path: Fault.THROTTLED if "/segments/" in path else Fault.NONE

        def fails():
            try:
                connection.execute("SELECT n, s FROM t WHERE k = 3 OR s = 'a'").fetchall()
            except alder.Error as error:
                return error.reason.name == "UNAVAILABLE"

        eventually(fails, "a failure")
        proxy.fault = lambda *_: Fault.NONE
        for begin in (ROWS, 2 * ROWS):
            token = connection.append("t", map(document, range(begin, begin + ROWS)))
            connection.execute("SELECT count(*) FROM t", min_positions=token).fetchall()
        eventually(lambda: not read <= pinned(proxy.store), "the release", FileNotFoundError)


def test_ingest_and_local_queries_go_on_while_the_store_hangs(tmp_path, proxy):
    with serving(tmp_path, proxy.store.location) as (_, connection):
        fill(connection, key_path="n")
        connection.create_collection("u", shards=1)
        eventually(lambda: pinned(proxy.store), "the pin", FileNotFoundError)
        proxy.fault = lambda *_: Fault.SILENT
        with pytest.raises(alder.OperationalError, match=r"object storage.*can't be read"):
            connection.execute("SELECT max(s) FROM t").fetchall()
        token = connection.append("t", map(document, range(ROWS - 10, 3 * ROWS)))
        recent = f"SELECT count(s) FROM t WHERE n >= {ROWS}"
        assert connection.execute(recent, min_positions=token).fetchall() == [(2 * ROWS,)]
        assert connection.execute("SELECT count(*) FROM t").fetchall() == [(3 * ROWS,)]
        eventually(lambda: "uploads of leaf-0" in str(connection.status().problems), "the report")
        proxy.fault = lambda *_: Fault.NONE
        assert has_all(connection, 3 * ROWS)
        eventually(lambda: not connection.status().problems, "the recovery")
        plan = connection.execute("EXPLAIN ANALYZE SELECT min(s) FROM t").fetchall()
        assert "object storage: " in str(plan)
        assert connection.status().leaves[0].storage.failures


@pytest.mark.quick
def test_a_tolerant_query_reports_the_shard_whose_object_is_gone(tmp_path):
    with serving(tmp_path, tmp_path / "store", leaves=2) as (_, connection):
        fill(connection, shards=2, shard_by_path="n", replicas=1)
        eventually(
            lambda: all(leaf.storage.stored_bytes for leaf in connection.status().leaves), "uploads"
        )
        store = BackupStore(str(tmp_path / "store"))
        for pin in (one for one in listed_pins(store) if one.holder.shard == 1):
            for name in read_pin(store, pin.key):
                store.objects.delete(f"segments/{name}")
        for sql in ("SELECT s FROM t", "SELECT count(DISTINCT s) FROM t", "SELECT max(s) FROM t"):
            with pytest.raises(alder.OperationalError, match="no such object"):
                connection.execute(sql).fetchall()
            cursor = connection.execute(f"SET policy = 'COVERAGE >= 0.4'; {sql}")
            assert cursor.fetchall()
            assert [one.shard for one in cursor.trailer.collections[0].shards_missing] == [1]
            connection.execute("RESET ALL")


@pytest.mark.quick
def test_erase_and_drop_reach_the_store_and_the_cache(tmp_path):
    store = BackupStore(str(tmp_path / "store"))
    # The cache gets space, although every full segment counts as finished.
    settings = {"disk_bytes": 1 << 30, "segment_rows_max": 900, "young_segments": 0}
    with serving(tmp_path, store.location, leaves=2, **settings) as (_, connection):
        connection.create_collection("t", shards=1, replicas=1)
        connection.append("t", [json.dumps({"n": -1, "s": SECRET}), *map(document, range(ROWS))])
        eventually(lambda: files_with(tmp_path / "store/segments"), "the upload")
        connection.cluster.set_replicas("t", 2)
        eventually(lambda: connection.cluster.shards("t")[0].serving == 2, "the copy")
        assert connection.execute(f"SELECT n FROM t WHERE s = '{SECRET}'").fetchall() == [(-1,)]
        assert any("/cache/" in one for one in files_with(tmp_path / "data"))
        connection.execute(f"ERASE FROM t WHERE s = '{SECRET}'", timeout_s=WAIT_S_MAX).fetchall()
        assert not files_with(tmp_path / "store") + files_with(tmp_path / "data")
        assert has_all(connection)
        connection.drop_collection("t")
        eventually(lambda: not (store.segment_sizes() or listed_pins(store)), "pruning")


def test_nothing_is_uploaded_or_counts_as_erased_while_the_directory_is_not_mounted(tmp_path):
    store, real = tmp_path / "store", tmp_path / "real"
    with serving(tmp_path, store) as (deployment, connection):
        fill(connection)
        connection.create_collection("u", shards=1)
        connection.append("u", [{"s": SECRET}])
        eventually(lambda: files_with(store / "chunks"), "the checkpoint")
        deployment.processes["serve"].pause()
        store.rename(real)
        deployment.processes["serve"].resume()
        connection.append("t", map(document, range(ROWS, 2 * ROWS)))
        connection.execute(f"ERASE FROM u WHERE s = '{SECRET}'", timeout_s=5).fetchall()
        eventually(lambda: "uploads of leaf-0" in str(connection.status().problems), "the report")
        states = "SHOW ERASURES"
        assert "running" in connection.execute(states).fetchone()
        assert not list(store.glob("segments/*"))
        shutil.rmtree(store, ignore_errors=True)
        real.rename(store)
        eventually(lambda: "finished" in connection.execute(states).fetchone(), "the erasure")
        assert not files_with(store)
        assert has_all(connection, 2 * ROWS)


def test_an_erasure_removes_a_pin_of_the_log_whose_deletion_had_no_effect(tmp_path):
    store = tmp_path / "store"
    with serving(tmp_path, store) as (_, connection):
        connection.create_collection("u", shards=1)
        connection.append("u", [{"s": SECRET}])
        (name,) = eventually(lambda: files_with(store / "log"), "the upload")

        def copy_pin():
            return [
                shutil.copy(pin, pin.with_name("0" * 16))
                for pin in store.glob("pins/**/" + "?" * 16)
                if pin.is_file() and name.encode() in pin.read_bytes()
            ]

        eventually(copy_pin, "the pin", OSError)
        connection.execute(f"ERASE FROM u WHERE s = '{SECRET}'", timeout_s=WAIT_S_MAX).fetchall()
        assert not files_with(store)


def test_retention_deletes_objects(tmp_path):
    store = BackupStore(str(tmp_path / "store"))
    with serving(tmp_path, store.location) as (_, connection):
        kept = alder.CollectionSettings(retain_us=60_000_000)
        connection.create_collection("t", shards=1, time_path="at", settings=kept)
        at = (datetime.now(UTC) - timedelta(seconds=50)).isoformat()
        connection.append("t", [{"n": n, "at": at} for n in range(ROWS)])
        old = eventually(store.segment_sizes, "the upload").keys()

        def are_gone():
            connection.append("t", [document(0)])
            return not old & store.segment_sizes().keys()

        eventually(are_gone, "expiry")


@pytest.mark.parametrize("backups", ["store", "elsewhere"])
def test_a_backup_has_the_objects_and_a_restored_server_has_its_own_pins(tmp_path, backups):
    store, copy = tmp_path / "store", tmp_path / "copy"
    with serving(tmp_path / "original", store) as (deployment, connection):
        fill(connection)
        assert deployment.alder("backup", "create", str(tmp_path / backups)).returncode == 0
        restore = "backup", "restore", tmp_path / backups, "--id", "1", "--data", copy / "data"
        if backups == "elsewhere":
            assert "add --storage" in run(*restore).stderr
            restore = *restore, "--storage", (store := tmp_path / "new")
        assert run(*restore).returncode == 0
        shutil.rmtree(tmp_path / backups / "manifests")
        with serving(copy, store) as (_, restored):
            eventually(lambda: not list(store.glob("pins/restored/*")), "the pins of the copy")
            assert has_all(restored)
            if backups == "store":
                eventually(lambda: restored.status().leaves[0].storage.other_pins, "the listing")
            restored.drop_collection("t")
            left = int(backups == "store")
            eventually(lambda: len(listed_pins(BackupStore(str(store)))) == left, "the drop")
            Pruner(BackupStore(str(store))).delete_all_unused(print)
        assert has_all(connection)


@pytest.mark.long
def test_s3proxy_serves_as_object_storage(tmp_path, monkeypatch):
    server = S3Server(tmp_path / "s3")
    server.bucket("alder")
    server.start()
    try:
        for name, value in server.environment.items():
            monkeypatch.setenv(name, value)
        with serving(tmp_path, "s3://alder/t") as (_, connection):
            fill(connection)
            assert has_all(connection)
            connection.drop_collection("t")
            eventually(lambda: not BackupStore("s3://alder/t").segment_sizes(), "pruning")
    finally:
        server.kill()


def test_a_hanging_store_does_not_hold_up_a_stop_but_makes_it_fail(tmp_path, proxy):
    with serving(tmp_path, proxy.store.location, exit_code=1, fetch_timeout_s=10 * WAIT_S_MAX) as (
        _,
        connection,
    ):
        fill(connection)
        eventually(lambda: not connection.status().saved.unsaved_s, "a round of saving")
        hanging = []
        proxy.fault = lambda *request: hanging.append(request) or Fault.SILENT
        connection.append("t", map(document, range(ROWS, 2 * ROWS)))
        eventually(lambda: len(hanging) > 2, "hanging requests")
    error = (tmp_path / "serve.log").read_text().splitlines()[-1]
    assert f"lacks {ROWS:,} records of t" in error
    assert "is slow to respond" in error
