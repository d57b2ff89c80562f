"""Object storage alone brings a server back, and an operator's accidents don't empty it."""

import json
import shutil
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import UTC, datetime

import fork_server
import pytest
from catalog_stores import SeaweedFS
from deployment import cluster, standalone
from forensics import SECRET, files_with
from manual import terminal
from waiting import WAIT_S_MAX, eventually

import alder
from alder_common.backup.pins import listed_pins, read_pin
from alder_common.backup.store import BackupStore
from alder_server.saving.composing import Composer

SETTINGS = {
    "disk_bytes": 1,
    "seal_rows": 500,
    "segment_rows_max": 4_000,
    "merge_factor": 3,
    "sync_interval_s": 0.1,
    "retry_s": 0.2,
    "merge_rest_s": 0.5,
    "checkpoint_interval_s": 0.5,
}
ROWS = 2_000


def documents(begin, end):
    return [{"n": n, "s": f"{n * 2654435761 % 2**32:x}" * 4} for n in range(begin, end)]


def run(*arguments, check=True):
    command = [*fork_server.alder(), *map(str, arguments)]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S_MAX, check=False)
    assert not (check and ran.returncode), ran.stderr
    return ran.stdout + ran.stderr


@contextmanager
def serving(root, storage, **settings):
    root.mkdir(exist_ok=True)
    deployment = standalone(root, SETTINGS | settings, query_processes=0, storage=str(storage))
    try:
        deployment.start()
        with deployment.connect() as connection:
            connection.deployment = deployment
            yield connection
    finally:
        deployment.stop()
    assert "Traceback" not in (root / "serve.log").read_text()


def refusal(root, storage):
    with pytest.raises(AssertionError, match="serve ended") as raised, serving(root, storage):
        pass
    return str(raised.value).rpartition("Error: ")[2]


def rows(connection, sql):
    return eventually(lambda: [connection.execute(sql).fetchall()], sql, alder.Error)[0]


def numbers(connection, name="t"):
    return [n for n, _ in rows(connection, f"SELECT n, s FROM {name} ORDER BY n")]


def saved(connection):
    eventually(lambda: not connection.status().saved.unsaved_s, "a round of saving")


def fill(connection, name="t", end=ROWS, **options):
    """Returns once the store alone has a segment, and the whole log."""
    before = sum(leaf.storage.stored_bytes for leaf in connection.status().leaves)
    connection.create_collection(name, **{"shards": 1, "log_partitions": 1, **options})
    connection.append(name, documents(0, end))

    def has_moved():
        state = connection.status()
        on_disk = (one.end_offset - one.begin_offset for one in state.lags if one.source == "log")
        return sum(leaf.storage.stored_bytes for leaf in state.leaves) > before and not any(on_disk)

    eventually(has_moved, "the uploads")


def files(store):
    return {path: path.read_bytes() for path in store.rglob("*") if path.is_file()}


def now():
    return datetime.now(UTC).isoformat()


@pytest.fixture
def bucket(tmp_path, monkeypatch, catalog_stores):
    server = SeaweedFS(tmp_path / "seaweed")
    server.start()
    for name, value in server.environment.items():
        monkeypatch.setenv(name, value)
    yield "s3://alder/t"
    server.kill()


@pytest.mark.parametrize("kind", ["serve", "cluster"])
def test_all_disks_are_lost_during_ingest(tmp_path, bucket, kind):
    (root := tmp_path / "disks").mkdir()
    (file := tmp_path / "file.jsonl").write_text('{"n": 1, "s": "a"}\n')
    if kind == "serve":
        deployment, data = standalone(root, SETTINGS, 2, storage=bucket), root / "data"
    else:
        deployment, data = cluster(root, SETTINGS, 2, 1, storage=bucket), root / "controller"
    end, stop = ROWS, threading.Event()

    def ingest(connection):
        nonlocal end
        with suppress(alder.Error):
            while not stop.wait(0.02):
                connection.append("t", documents(end, end + 20), timeout_s=5)
                end += 20

    try:
        deployment.start()
        with deployment.connect() as connection, ThreadPoolExecutor(1) as threads:
            fill(connection, shards=2, key_path="n", log_partitions=2)
            connection.create_collection("f", source_urls=[f"file://{file}"])
            connection.execute("CREATE VIEW even AS SELECT n FROM t WHERE n % 2 = 0")
            assert deployment.alder("token", "create", "ann").returncode == 0
            threads.submit(ingest, connection)
            eventually(lambda: end > ROWS + 1_000, "more rows")
            acknowledged = end

            def is_saved():
                state = connection.status()
                ends = sum(one.end_offset for one in state.lags if one.collection == "t")
                return ends - state.saved.unsaved_records >= acknowledged + 200

            eventually(is_saved, "a round of saving")
            for process in deployment.processes.values():
                process.kill()
            stop.set()
        for path in filter(lambda one: one.is_dir(), root.iterdir()):
            shutil.rmtree(path)
        only = ("--only", "log", "--only", "catalog") * (kind == "cluster")
        assert "the log goes up to" in run("backup", "restore", bucket, "--data", data, *only)
        deployment.start()
        with deployment.connect() as connection:
            assert rows(connection, "SELECT count(*) FROM t")[0][0] >= acknowledged
            eventually(
                lambda: all(one.storage.stored_bytes for one in connection.status().leaves), "it"
            )
            assert numbers(connection)[:acknowledged] == list(range(acknowledged))
            assert rows(connection, f"SELECT count(*) FROM even WHERE n < {ROWS}") == [(ROWS // 2,)]
            assert "ann" in deployment.alder("user", "list").stdout
            assert numbers(connection, "f") == [1]
            transformation = "SELECT (_doc->'n')::INT AS n, 2 * (_doc->'n')::INT AS s FROM _input"
            rebuilt = deployment.alder("rebuild", "t", "--transform", transformation)
            assert rebuilt.returncode == 0, rebuilt.stderr
            assert rows(connection, f"SELECT sum(s) FROM t WHERE n < {acknowledged}") == [
                (acknowledged * (acknowledged - 1),)
            ]
            assert deployment.alder("verify", "t").returncode == 0
            receipt = connection.execute("ERASE FROM t WHERE n = 1", timeout_s=WAIT_S_MAX)
            assert "earlier versions" not in str(receipt.fetchall())
    finally:
        stop.set()
        deployment.stop()


def test_the_page_can_be_followed(tmp_path):
    with terminal(tmp_path) as shell:
        *_, counted, listed = shell.follow("docs/operate/backup.md", "Restore from object storage")
        assert counted.stdout == "clicks\n3\n"
        assert len(listed.stdout.splitlines()) == 3
        assert "losing the disk would cost" in shell.run("alder status").stdout


def test_a_restore_needs_no_segment_and_no_object_of_the_log(tmp_path):
    store = tmp_path / "store"
    with serving(tmp_path / "a", store) as connection:
        fill(connection)
        eventually(lambda: '"objects"' in "".join(map(str, files(store / "shards").values())), "it")
    for path in (*store.glob("segments/*"), *store.glob("log/*")):
        path.write_bytes(bytes(path.stat().st_size))
    run("backup", "restore", store, "--data", tmp_path / "b/data")
    with serving(tmp_path / "b", store) as connection:
        assert rows(connection, "SELECT count(*) FROM t") == [(ROWS,)]


def test_a_drop_from_quarantine_does_not_wait_for_the_next_checkpoint(tmp_path):
    store = tmp_path / "store"
    with serving(tmp_path / "a", store, checkpoint_interval_s=3_600) as connection:
        connection.create_collection("t", shards=1, log_partitions=1)
        token = connection.append("t", ['{"n": 0}', "{", "["])
        connection.execute("SELECT count(*) FROM t", min_positions=token).fetchall()
        first, second = (one.position for one in connection.quarantine("t"))
        before = eventually(lambda: {*store.glob("shards/*/*.json")}, "the first checkpoint")
        assert list(connection.drop_quarantined("t", [first])) == [first]
        eventually(lambda: {*store.glob("shards/*/*.json")} - before, "another one")
    run("backup", "restore", store, "--data", tmp_path / "b/data")
    with serving(tmp_path / "b", store) as connection:
        assert rows(connection, "SELECT count(*) FROM t") == [(1,)]
        assert [one.position for one in connection.quarantine("t")] == [second]


def test_mistakes_are_undone_by_a_restore_to_an_earlier_time(tmp_path):
    store = tmp_path / "store"
    with serving(tmp_path / "a", store) as connection:
        fill(connection)
        connection.append("t", documents(ROWS, ROWS + 5))
        before_delete = now()
        connection.execute("DELETE FROM t WHERE n < 100")
        for n in range(ROWS + 5, ROWS + 9):  # The points around that time are thinned out.
            connection.append("t", documents(n, n + 1))
            saved(connection)
        connection.append("t", documents(ROWS + 9, ROWS + 10))
        connection.execute("DROP TABLE t")
        eventually(lambda: not list(store.glob("segments/*")), "the pruning")
        assert list(store.glob("deleted/*"))
        (listed,) = json.loads(run("storage", "list", store, "--format", "json"))
        before_drop = listed["dropped"][0]["at"]
        for name, at, wanted in (
            ("b", before_delete, range(ROWS + 5)),
            ("c", before_drop, range(100, ROWS + 10)),
        ):
            run("backup", "restore", store, "--at", at, "--data", tmp_path / name / "data")
            with serving(tmp_path / name, store) as restored:
                assert numbers(restored) == list(wanted)
                restored.append("t", documents(10**6, 10**6 + 1))
                saved(restored)
                assert restored.deployment.alder("verify", "t").returncode == 0
        assert "only since" in run(
            "backup", "restore", store, "--at", "2020-01-01", "--data", tmp_path / "d", check=False
        )


def test_the_time_of_a_drop_is_not_that_of_the_last_append(tmp_path):
    store = tmp_path / "store"
    with serving(tmp_path / "a", store) as connection:
        connection.execute("CREATE TABLE idle (n INT, s TEXT)")
        connection.append("idle", documents(0, 5))
        saved(connection)
        fill(connection)
        connection.execute("CREATE TABLE copied (n INT, s TEXT)")
        connection.execute("INSERT INTO copied SELECT n, s FROM idle")
        connection.execute("DROP TABLE idle")
        receipt = connection.execute("ERASE FROM copied WHERE n = 1", timeout_s=WAIT_S_MAX)
        assert "the idle dropped at" in str(receipt.fetchall())
        connection.execute("DROP TABLE copied")
    (listed,) = json.loads(run("storage", "list", store, "--format", "json"))
    times = {one["collection"]: one["at"] for one in listed["dropped"]}
    assert times.keys() == {"idle", "copied"}
    run("backup", "restore", store, "--at", times["idle"], "--data", tmp_path / "b/data")
    with serving(tmp_path / "b", store) as connection:
        assert numbers(connection, "idle") == list(range(5))
        assert numbers(connection) == list(range(ROWS))
    assert "--of" in run("backup", "restore", store, "--data", tmp_path / "c", check=False)


def test_the_status_and_a_restore_tell_what_depends_on_files(tmp_path):
    store = tmp_path / "store"
    (folder := tmp_path / "files").mkdir()
    (folder / "a.jsonl").write_text('{"n": 1, "s": "a"}\n')
    with serving(tmp_path / "a", store, checkpoint_interval_s=3_600) as connection:
        connection.create_collection("t", shards=1, source_urls=[f"file://{folder}/*.jsonl"])
        eventually(lambda: list(store.glob("shards/**/*.json")), "a checkpoint")
        eventually(lambda: connection.status().saved.cost == "nothing", "a point")
        before = now()
        (folder / "b.jsonl").write_text('{"n": 2, "s": "b"}\n' * 3)
        eventually(lambda: connection.status().saved.source_records == 3, "the second file")
        assert "3 records, unless their files" in connection.status().saved.cost
    told = run("backup", "restore", store, "--at", before, "--data", tmp_path / "b")
    assert "t will read its files" in told
    with serving(tmp_path / "c", "") as other:
        assert "another server" in other.deployment.alder("backup", "create", str(store)).stderr


def test_nothing_stays_after_the_grace_period(tmp_path):
    store = tmp_path / "store"
    with serving(tmp_path, store) as connection:
        connection.deployment.stop()
        with (tmp_path / "serve.toml").open("a") as config:
            config.write("[controller]\ndeletion_grace_s = 0.0\n")
        connection.deployment.start()
        eventually(connection.status, "the start", alder.Error)
        fill(connection)
        assert connection.deployment.alder("log", "trim", "t", "--checkpointed").returncode == 0
        first = {*store.glob("log/*")}

        def is_trimmed():
            connection.append("t", documents(0, 1))
            return not first & {*store.glob("log/*")}

        eventually(is_trimmed, "the trimming")
        connection.execute("DROP TABLE t")
        eventually(
            lambda: (
                {path.parts[len(store.parts)] for path in files(store)}
                == {"STORAGE", "servers", "points"}
            ),
            "the pruning",
            FileNotFoundError,
        )
        eventually(lambda: len(files(store / "points")) == 1, "the expiry", FileNotFoundError)


def test_only_the_newest_copy_of_a_directory_starts(tmp_path):
    store, original = tmp_path / "store", tmp_path / "original"
    with serving(original, store) as connection:
        fill(connection)
        connection.access.create_token("ana", ["admin"])
    shutil.copytree(original, old := tmp_path / "old")
    before = files(store)
    assert "is a copy of" in refusal(old, store)
    assert f"start it with `--storage {store}`" in refusal(original, "")
    assert "is not a complete copy" in refusal(original, tmp_path / "another")
    assert "is not its directory" in refusal(tmp_path / "new", store)
    assert files(store) == before
    with serving(original, store) as connection:
        connection.append("t", documents(ROWS, 2 * ROWS))
    before = files(store)
    assert "is behind its store" in refusal(old, store)
    for part, why in (("leaf-0", "leaf-0 is behind its store"), ("log", "which has newer records")):
        (original / "data" / part).rename(tmp_path / "aside")
        shutil.copytree(old / "data" / part, original / "data" / part)
        assert why in refusal(original, store)
        shutil.rmtree(original / "data" / part)
        (tmp_path / "aside").rename(original / "data" / part)
    assert before.keys() - files(store).keys() <= {*(p for p in before if "pins" in p.parts)}

    assert "alder backup promote" in run("storage", "fork", store, "--data", old / "data")
    with serving(old, store) as forked, serving(original, store) as connection:
        assert numbers(forked) == list(range(ROWS))
        forked.execute("DROP TABLE t")
        eventually(
            lambda: len({one.holder for one in listed_pins(BackupStore(str(store)))}) == 1, "it"
        )
        assert numbers(connection) == list(range(2 * ROWS))
        assert connection.deployment.alder("verify", "t").returncode == 0


def test_a_copy_whose_objects_were_erased_is_not_forked(tmp_path):
    store, original, old = tmp_path / "store", tmp_path / "original", tmp_path / "old"
    with serving(original, store) as connection:
        fill(connection)
    shutil.copytree(original, old)
    with serving(original, store) as connection:
        connection.execute("ERASE FROM t WHERE n = 7")
    in_store, in_copy = files(store), files(old)
    said = run("storage", "fork", store, "--data", old / "data", check=False)
    assert "so it was not forked" in said
    assert "alder backup restore" in said
    assert files(store) == in_store
    assert all(
        path.read_bytes() == in_copy[path] for path in old.glob("data/[Sc]*") if path in in_copy
    )


@pytest.mark.parametrize("store_returns", [True, False])
def test_a_stop_saves_everything_or_says_what_is_missing(tmp_path, store_returns):
    store, away = tmp_path / "store", tmp_path / "away"
    deployment = standalone(tmp_path, {}, query_processes=1, storage=str(store))
    server, config = deployment.processes["serve"], tmp_path / "serve.toml"
    # After a failure, the next regular round is then seconds away.
    config.write_text(config.read_text().replace("trim_interval_s = 0.2", "trim_interval_s = 2"))
    (source := tmp_path / "files").mkdir()
    (source / "first.jsonl").write_text('{"n": 1}\n')
    try:
        deployment.start()
        with deployment.connect() as connection:
            connection.create_collection("t", log_partitions=1)
            connection.create_collection("f", source_urls=[f"file://{source}/*.jsonl"])
            eventually(lambda: any(store.glob("shards/*/*.json")), "the first checkpoint")
            saved(connection)
            store.rename(away)
            store.touch()
            connection.append("t", documents(0, 1_000))
            (source / "second.jsonl").write_text('{"n": 2}\n')
            eventually(lambda: rows(connection, "SELECT sum(n) FROM f") == [(3,)], "the file")
            eventually(lambda: "is not saved" in server.log_path.read_text(), "a failed round")
        if store_returns:
            store.unlink()
            away.rename(store)
    finally:
        code = server.stop()
    if store_returns:
        assert code == 0
        said = json.loads(run("backup", "restore", store, "--data", away, "--format", "json"))
        assert said["positions"]["t"] == {"log/0": 1_000}
        parts = Composer(BackupStore(str(store))).compose(None, "").manifest.parts
        assert [len(one.positions.positions) for one in parts if one.topic == "f"] == [2]
    else:
        assert code == 1
        error = server.log_path.read_text().splitlines()[-1]
        assert "lacks 1,000 records of t" in error
        assert "may lack rows of the shards f/0" in error


def test_a_running_server_stops_when_a_clone_has_taken_the_store(tmp_path):
    store, original = tmp_path / "store", tmp_path / "original"
    with serving(original, store) as connection:
        fill(connection)
        process = connection.deployment.processes["serve"]
        process.pause()
        shutil.copytree(original, tmp_path / "clone")
        note = json.loads((path := tmp_path / "clone/data/STORE").read_text())
        path.write_text(json.dumps(note | {"directory": str(path.parent)}))  # Another machine
        (path := tmp_path / "clone/data/leaf-0/STORE").write_text(
            json.dumps(json.loads(path.read_text()) | {"directory": str(path.parent)})
        )
        for lock in store.rglob("*.lock"):  # The paused process may hold it.
            lock.unlink()
        with serving(tmp_path / "clone", store) as clone:
            process.resume()
            ended = eventually(
                lambda: [
                    one
                    for one in (process, clone.deployment.processes["serve"])
                    if one.process.poll()
                ],
                "the end of one copy",
            )
            assert "is behind its store" in ended[0].log_path.read_text()


def test_the_catalog_alone_does_not_start(tmp_path):
    store = tmp_path / "store"
    with serving(tmp_path / "a", store) as connection:
        fill(connection)
    run("backup", "restore", store, "--data", tmp_path / "b/data", "--only", "catalog")
    assert "which has newer records" in refusal(tmp_path / "b", store)


def test_an_erasure_reaches_the_log_the_grace_period_and_names_the_original(tmp_path):
    store = tmp_path / "store"
    with serving(tmp_path / "a", store) as connection:
        fill(connection, "other")
        connection.create_collection("t", shards=1, log_partitions=1)
        connection.append("t", [{"n": -1, "s": SECRET}, *documents(0, ROWS)])
        (segment,) = eventually(lambda: files_with(store / "segments"), "the upload")
        eventually(lambda: files_with(store / "points", segment), "a point with the segment")
        before, name = now(), connection.status().saved.server
        connection.execute("DROP TABLE other")
        assert connection.deployment.alder("rebuild", "t", "--index", "s=ngram").returncode == 0
        eventually(lambda: files_with(store / "deleted"), "the old segment")
        assert files_with(store / "log")
        run("backup", "restore", store, "--data", tmp_path / "b/data")
        erase = f"ERASE FROM t WHERE s = '{SECRET}'"
        assert "what the server" in str(connection.execute(erase, timeout_s=WAIT_S_MAX).fetchall())
        assert "running" in run("storage", "forget", store, name, "--yes", check=False)
        (other,) = connection.status().saved.other_servers
        run("storage", "forget", store, other, "--yes")
        assert not files_with(store) + files_with(tmp_path / "a/data")
    assert "was forgotten" in refusal(tmp_path / "b", store)
    assert "only server" in run("storage", "forget", store, name, "--yes", check=False)
    told = run("backup", "restore", store, "--at", before, "--data", tmp_path / "c/data")
    assert "t is from a later time" in told
    with serving(tmp_path / "c", store) as connection:
        assert numbers(connection) == numbers(connection, "other") == list(range(ROWS))
        assert connection.deployment.alder("verify", "t").returncode == 0


def test_time_travel_and_a_new_retention_read_the_log_in_the_store(tmp_path):
    with serving(tmp_path, tmp_path / "store") as connection:
        fill(connection, key_path="n")
        moment = datetime.now(UTC).replace(tzinfo=None).isoformat()
        connection.append("t", [{"n": n, "s": "new"} for n in range(10)])
        eventually(lambda: connection.status().lags[0].begin_offset == ROWS + 10, "the upload")
        earlier = f"SELECT count(*) FROM t AS OF TIMESTAMP '{moment}' WHERE s <> 'new'"
        assert connection.execute(earlier).fetchall() == [(ROWS,)]
        assert connection.deployment.alder("rebuild", "t", "--retain", "365 days").returncode == 0
        assert numbers(connection) == list(range(ROWS))
        # The retention has added a clock record.
        end = connection.append("t", documents(0, 1)).positions["t"]["log", 0]
        eventually(lambda: connection.status().lags[0].begin_offset >= end, "the upload")


def test_a_backup_elsewhere_has_the_log_from_the_store(tmp_path):
    with serving(tmp_path / "a", tmp_path / "store", disk_bytes=1 << 30) as connection:
        connection.create_collection("t", shards=1, log_partitions=1)
        connection.append("t", documents(0, 100))
        eventually(lambda: connection.status().lags[0].begin_offset == 100, "the upload")
        assert connection.deployment.alder("backup", "create", str(tmp_path / "b")).returncode == 0
    shutil.rmtree(tmp_path / "store")
    run("backup", "restore", tmp_path / "b", "--data", tmp_path / "c/data", "--to", "log/0:60")
    with serving(tmp_path / "c", "") as connection:
        assert numbers(connection) == list(range(60))
        assert connection.deployment.alder("verify", "t").returncode == 0


def test_lost_objects_can_be_given_up(tmp_path):
    store, backups = BackupStore(str(tmp_path / "store")), str(tmp_path / "backups")
    with serving(tmp_path, store.location, merge_factor=0) as connection:
        fill(connection, key_path="n")
        fill(connection, "u")
        command = connection.deployment.alder
        assert "has all objects" in command("storage", "give-up", "t").stdout
        pin = min(listed_pins(store))
        store.objects.delete(f"segments/{min(read_pin(store, pin.key))}")
        assert "give-up" in command("backup", "create", backups).stderr
        assert "goes on without" in command("storage", "give-up", "t", "--yes").stdout
        left = numbers(connection)
        assert len(left) < ROWS
        cursor = connection.execute("SELECT count(*) FROM t")
        assert cursor.fetchall() == [(len(left),)]
        assert "rows of t are missing" in str(cursor.trailer.warnings)
        token = connection.append("t", documents(0, ROWS // 2))
        counted = connection.execute("SELECT count(*), count(s) FROM t", min_positions=token)
        assert counted.fetchall() == [(len({*left, *range(ROWS // 2)}),) * 2]
        assert command("backup", "create", backups).returncode == 0
        assert command("rebuild", "t").returncode == 0
        assert numbers(connection) == list(range(ROWS))
        (cursor := connection.execute("SELECT count(*) FROM t")).fetchall()
        assert not cursor.trailer.warnings

        saved(connection)
        shutil.rmtree(tmp_path / "store/log")
        shutil.rmtree(backups)
        assert "give-up" in command("backup", "create", backups).stderr
        for name in ("t", "u"):
            assert command("storage", "give-up", name, "--yes").returncode == 0
        assert f"0 to {ROWS - 1}" in command("log", "status", "u").stdout
        assert command("backup", "create", backups).returncode == 0
        assert numbers(connection, "u") == list(range(ROWS))
