"""The keys and versions of every release are migrated, and all that reads them works afterwards.

`make_keys.py` has made the samples, with the data of `key_data.py`.
"""

import json
import shutil
import subprocess
import sys
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest
import volume
from deployment import cluster, standalone
from key_data import COLLECTIONS, KEYS, LARGE, documents, partition
from release_folder import unpack_keys
from waiting import WAIT_S_MAX, eventually

from alder.client import Error
from alder.states.jobs import JobState
from alder.v1.upgrade_pb2 import ReplicaBaseline
from alder_common.store.rocksdb import Store
from alder_log.storage import LogStorage
from controller.changes import PutCollection
from leaf.format import keyspace
from upgrade.catalog import open_catalog

HERE = Path(__file__).parent
RULES = {
    "a2c45ab": 0,
    "9991f0e": 1,
    "9bb6127": 2,
    "c0c4dad": 3,
    "80cfc54": 6,
    "e8fd053": 7,
    "1df43e0": 8,
}
WITH_STORE = "9bb6127-1df43e0"
"""It has rules 2, archived tombstones, and its segments and log in a store."""
KEYED = ("uuids", "padded", "objects", "versions", "patches", "changes")
EVERY_KEY = range(KEYS)


def migrate_under_kills(root, *store):
    command = [sys.executable, HERE / "killed_upgrade.py", root / "data", *store]
    kills = int(subprocess.check_output(command, timeout=WAIT_S_MAX))
    assert kills >= 2 * 3 * len(COLLECTIONS)


def trim_log(root):
    with closing(LogStorage(root / "data" / "log")) as log:
        found = log.recover()
        for topic in found.topics:
            for number, bounds in enumerate(topic.bounds):
                log.truncate(topic.spec, number, bounds.end, found.next_timestamp_us)


def change_entries(root, change):
    with closing(open_catalog(root / "data" / "catalog.sqlite")) as catalog:
        state = catalog.load()
        entries = map(change, state.snapshot.collections.values())
        catalog.commit(state, [*map(PutCollection, entries)])


def paused(entry):
    return replace(entry, sources=tuple(replace(one, paused=True) for one in entry.sources))


def rows(connection, sql, tokens=()):
    def fetch():
        return [connection.execute(sql, min_positions=tokens).fetchall()]

    return eventually(fetch, "shards that serve", Error)[0]


def check_rounds(connection, last):
    """Checks all keyed collections, after the rounds up to ``last`` (1 to 3)."""
    for name in ("uuids", "padded", "objects"):
        found = rows(connection, f"SELECT n, round FROM {name} ORDER BY n")
        assert found == [(n, last) for n in EVERY_KEY], name
    for n in (0, 41, 119):
        assert rows(connection, f"SELECT round FROM padded WHERE id = '{n:06}'") == [(last,)]
    sql = "SELECT count(*) FROM tenants WHERE tenant = '007'"
    assert rows(connection, sql) == [(KEYS // 12 * (last + 1),)]
    # Round 2 is late, so it neither replaces a row nor brings a deleted one back.
    newest = 3 if last == 3 else 1
    found = rows(connection, "SELECT n, round FROM versions ORDER BY n")
    assert found == [(n, newest) for n in EVERY_KEY if newest == 3 or n % 3]
    found = rows(connection, "SELECT n, round, only0, only1 FROM patches ORDER BY n")
    assert found == [(n, newest, n, n) for n in EVERY_KEY]
    found = rows(connection, "SELECT n, round, text FROM changes ORDER BY n")
    assert found == [(n, last, LARGE) for n in EVERY_KEY]


def append_round(connection, number):
    for name in COLLECTIONS:
        token = connection.append(name, documents(name, number), partition(name, number))
        rows(connection, f"SELECT count(*) FROM {name}", [token])
    check_rounds(connection, number)


def split(connection, names=KEYED):
    for name in names:
        job = connection.cluster.submit(connection.cluster.plan_split(name, 0))
        assert connection.cluster.wait(job).state is JobState.DONE


def verify(deployment, names, verdict):
    for name in names:
        report = json.loads(deployment.alder("verify", name, "--format", "json").stdout)
        assert report["verdict"] == verdict, report


def faulty(connection):
    """The collections whose faults are known, and are not recovered yet."""
    return {
        one.name: one.baseline
        for one in connection.collections()
        if one.baseline and one.baseline.faults
    }


def expected_faults(rules):
    conditions = {
        "objects": rules < 1,
        "changes": rules < 3,
        "times": rules < 8,
    }
    return {name for name, is_faulty in conditions.items() if is_faulty}


def await_rebuilds(connection, rules):
    def are_rebuilt():
        return all(
            not connection.describe(name).collection.baseline for name in expected_faults(rules)
        )

    eventually(are_rebuilt, "the rebuilds")


def await_reports(connection, rules):
    def are_reported():
        found = faulty(connection)
        return found.keys() == expected_faults(rules) and all(
            one.unrecoverable for one in found.values()
        )

    eventually(are_reported, "the reports of faults")
    warnings = "\n".join(map(str, connection.status().warnings))
    assert all(fault in warnings for one in faulty(connection).values() for fault in one.faults)


@pytest.mark.parametrize("sample", RULES)
def test_a_release_is_migrated_and_its_faults_are_recovered(sample, tmp_path):
    unpack_keys(sample, tmp_path)
    migrate_under_kills(tmp_path)
    deployment = standalone(tmp_path, {}, leaves=2)
    with deployment.running() as connection:
        check_rounds(connection, 1)
        append_round(connection, 2)
        await_rebuilds(connection, RULES[sample])
        if RULES[sample] < 6:  # The documents with NaN are still in quarantine.
            assert rows(connection, "SELECT count(*) FROM floats") == [(3 * KEYS - 2,)]
            deployment.alder("quarantine", "floats", "redrive")
        assert rows(connection, "SELECT count(*) FROM floats") == [(3 * KEYS,)]
        assert rows(
            connection, "SELECT count(*) FROM times WHERE hour(_time) = 10 AND second(_time) = 12"
        ) == [(3 * KEYS,)]
        kept = {one.name for one in connection.collections() if one.baseline}
        assert kept == COLLECTIONS.keys() - expected_faults(RULES[sample])
        split(connection, KEYED[:: volume.size(3, 1)])
        verify(deployment, KEYED[:: volume.size(3, 1)], "equal")
    shutil.rmtree(tmp_path / "data" / "leaf-1")
    with deployment.running() as connection:
        append_round(connection, 3)


@pytest.mark.parametrize("sample", ["a2c45ab", "e8fd053"])
def test_a_release_with_a_trimmed_log_is_migrated_and_moves_to_a_store(sample, tmp_path):
    unpack_keys(sample, tmp_path)
    trim_log(tmp_path)
    migrate_under_kills(tmp_path)
    deployment = standalone(tmp_path, {}, leaves=2, storage=str(tmp_path / "store"))
    with deployment.running() as connection:
        await_reports(connection, RULES[sample])
        append_round(connection, 2)
        split(connection)
        verify(deployment, ["objects", "versions", "patches", "times"], "not proven")
    shutil.rmtree(tmp_path / "data" / "leaf-1")
    with deployment.running() as connection:
        append_round(connection, 3)


def test_no_rebuild_undoes_a_deletion_or_takes_rows_away(tmp_path):
    # It ends after the event times, and before the times at which they were appended.
    retain_us = (datetime.now(UTC) - datetime(2026, 2, 1, tzinfo=UTC)).days * 86_400_000_000

    def with_risks(entry):
        settings = replace(entry.settings, retain_us=retain_us * (entry.name == "times"))
        return replace(entry, settings=settings, has_deletions=entry.name == "objects")

    unpack_keys("a2c45ab", tmp_path)
    change_entries(tmp_path, with_risks)
    limits = {"decode.document_size_bytes_max": 80}  # Only the change events are larger.
    with standalone(tmp_path, {}, 2, limits).running() as connection:
        await_reports(connection, 0)
        reasons = {name: one.unrecoverable for name, one in faulty(connection).items()}
        assert "deleted or erased" in reasons["objects"]
        assert "retention" in reasons["times"]
        assert "quarantine" in reasons["changes"]
        assert {one.name for one in connection.collections()} == COLLECTIONS.keys()
        assert rows(connection, "SELECT count(*) FROM times") == [(2 * KEYS,)]
        check_rounds(connection, 1)


@pytest.mark.smoke
def test_old_checkpoints_and_objects_are_migrated_when_a_lost_leaf_needs_them(tmp_path):
    unpack_keys(WITH_STORE, tmp_path)
    shutil.rmtree(tmp_path / "data" / "leaf-1")
    change_entries(tmp_path, paused)  # Otherwise the log would refill the leaf sooner.
    deployment = standalone(tmp_path, {}, leaves=2, storage=str(tmp_path / "store"))
    with deployment.running() as connection:
        log, shards = tmp_path / "serve.log", 3 * len(COLLECTIONS)
        eventually(lambda: log.read_text().count("from rules 2") == shards, "the checkpoints")
        for name in COLLECTIONS:
            connection.change_sources(name, paused=False)
        check_rounds(connection, 1)
        append_round(connection, 2)
        split(connection, ["versions"])
        append_round(connection, 3)
        verify(deployment, ["versions"], "equal")
        await_rebuilds(connection, 2)


def test_archived_tombstones_are_migrated_under_kills(tmp_path):
    unpack_keys(WITH_STORE, tmp_path)
    migrate_under_kills(tmp_path, tmp_path / "store")
    deployment = standalone(tmp_path, {}, leaves=2, storage=str(tmp_path / "store"))
    with deployment.running() as connection:
        append_round(connection, 2)
        verify(deployment, ["versions", "patches"], "equal")


@pytest.mark.parametrize("sample", ["a2c45ab", "e8fd053"])
def test_a_cluster_with_a_trimmed_log_is_migrated(sample, tmp_path):
    unpack_keys(sample, tmp_path)
    trim_log(tmp_path)
    for leaf in ("leaf-0", "leaf-1"):
        (tmp_path / "data" / leaf).rename(tmp_path / leaf)
    (tmp_path / "data").rename(tmp_path / "controller")
    deployment = cluster(tmp_path, {}, leaves=2, tailers=1)
    with deployment.running() as connection:
        await_reports(connection, RULES[sample])
        append_round(connection, 2)
        split(connection, ["objects", "versions"])
        for name in COLLECTIONS:
            connection.cluster.set_replicas(name, 2)
        await_two_replicas(connection, COLLECTIONS)
        deployment.processes["leaf-1"].kill()
        shutil.rmtree(tmp_path / "leaf-1")
        deployment.processes["leaf-1"].start()
        eventually(lambda: not connection.status().problems, "the copies")
        deployment.processes["leaf-0"].kill()
        append_round(connection, 3)
        deployment.processes["leaf-0"].start()
        verify(deployment, ["uuids"], "not proven")


def await_two_replicas(connection, names):
    def have_two():
        found = [connection.describe(name).collection for name in names]
        are_placed = all(len(shard.leaves) == 2 for one in found for shard in one.shards)
        return are_placed and not any(one.in_transit for one in found)

    eventually(have_two, "two replicas of each shard", Error)


def test_a_replica_that_was_upgraded_at_other_positions_is_replaced(tmp_path):
    unpack_keys("e8fd053", tmp_path)
    deployment = standalone(tmp_path, {}, leaves=2)
    with deployment.running() as connection:
        connection.cluster.set_replicas("uuids", 2)
        await_two_replicas(connection, ["uuids"])
        epoch = connection.describe("uuids").collection.epoch
    (path,) = tmp_path.glob("data/leaf-1/*-uuids/0")

    def baseline(store):
        return ReplicaBaseline.FromString(store.get(keyspace.META, keyspace.BASELINE_KEY))

    with closing(Store(path, keyspace.FAMILIES)) as store:
        original, earlier, batch = baseline(store), baseline(store), store.batch()
        earlier.positions.positions[0].next_offset -= 1
        batch.put(keyspace.META, keyspace.BASELINE_KEY, earlier.SerializeToString())
        store.write(batch)
    with deployment.running() as connection:
        eventually(lambda: connection.describe("uuids").collection.epoch > epoch, "a drop", Error)
        await_two_replicas(connection, ["uuids"])
        check_rounds(connection, 1)
    with closing(Store(path, keyspace.FAMILIES)) as store:
        assert baseline(store) == original
