"""What the steps refuse, and how they report their work. No server runs."""

import logging
import shutil
import sqlite3
from contextlib import closing
from types import SimpleNamespace

import numpy as np
import pytest
from release_folder import unpack_keys

from alder.catalog.model import RULES_NEWEST
from alder.errors import AlderError, Reason
from alder.v1.upgrade_pb2 import ReplicaBaseline
from alder_common.store.rocksdb import Store
from leaf.format import keyspace
from tailer.decode import DecodeLimits
from tailer.rows.patched_documents import merged_documents
from upgrade import stored_replica, versions
from upgrade.catalog import open_catalog, read_collection, upgrade_catalog
from upgrade.replicas import upgrade_replica
from upgrade.steps import STEPS


def collections(root):
    with closing(open_catalog(root / "data" / "catalog.sqlite")) as catalog:
        return catalog.load().snapshot.collections


def upgrade(root, name):
    """Migrates shard 0 of a collection, and returns its directory."""
    (path,) = root.glob(f"data/leaf-*/*-{name}/0")
    upgrade_replica(path, collections(root)[name], None, merged_documents(DecodeLimits()))
    return path


def contents(path):
    with closing(Store(path, keyspace.FAMILIES)) as store:
        return {family: dict(store.scan(family)) for family in keyspace.FAMILIES}


def fill_disk(patch):
    patch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=10))


def test_each_version_of_the_rules_has_one_step():
    assert [step.rules for step in STEPS] == list(range(1, RULES_NEWEST + 1))


def test_the_entry_of_a_later_release_is_refused(tmp_path):
    unpack_keys("1df43e0", tmp_path)
    entry = collections(tmp_path)["uuids"].to_proto()
    entry.rules = RULES_NEWEST + 1
    with pytest.raises(AlderError, match="stored by a later version") as refusal:
        read_collection(entry)
    assert refusal.value.reason is Reason.UNSUPPORTED


def test_a_catalog_is_migrated_only_with_enough_disk_space(tmp_path, monkeypatch):
    unpack_keys("e8fd053", tmp_path)
    with monkeypatch.context() as patch:
        fill_disk(patch)
        with pytest.raises(AlderError, match="MB of free disk space"):
            upgrade_catalog(tmp_path / "data" / "catalog.sqlite")
    assert collections(tmp_path)["uuids"].baseline.rules == 7


def test_the_first_release_commits_only_until_the_upgrade(tmp_path):
    def commit_as_first_release():
        with closing(sqlite3.connect(tmp_path / "data" / "catalog.sqlite")) as catalog, catalog:
            catalog.execute("UPDATE catalog SET revision = revision + 1")

    unpack_keys("e8fd053", tmp_path)
    commit_as_first_release()
    entries = collections(tmp_path)
    with pytest.raises(sqlite3.IntegrityError, match="run that version"):
        commit_as_first_release()
    assert collections(tmp_path) == entries


def test_versions_that_become_finer_stop_the_rebuild(tmp_path):
    unpack_keys("9bb6127", tmp_path)
    for name in ("versions", "changes"):
        stored = contents(upgrade(tmp_path, name))[keyspace.META][keyspace.BASELINE_KEY]
        assert ("UPDATE" in ReplicaBaseline.FromString(stored).obstacle) == (name == "versions")


@pytest.mark.parametrize("name", ["versions", "patches", "changes"])
def test_a_replica_waits_for_disk_space_and_is_converted_once(name, tmp_path, monkeypatch):
    for root in (tmp_path / "plain", tmp_path / "full"):
        unpack_keys("a2c45ab", root)
        collections(root)
    expected = contents(upgrade(tmp_path / "plain", name))
    with monkeypatch.context() as patch:
        fill_disk(patch)
        with pytest.raises(AlderError, match="free up space, and the upgrade continues"):
            upgrade(tmp_path / "full", name)
    assert contents(upgrade(tmp_path / "full", name)) == expected
    assert contents(upgrade(tmp_path / "full", name)) == expected


def test_progress_is_logged(tmp_path, monkeypatch, caplog):
    unpack_keys("9bb6127", tmp_path)
    monkeypatch.setattr(stored_replica, "PROGRESS_INTERVAL_S", 0)
    with caplog.at_level(logging.INFO, "upgrade"):
        upgrade(tmp_path, "versions")
    assert "upgrading shard 0 of versions from rules 2" in caplog.messages
    assert any("shard 0 of versions: keys, " in message for message in caplog.messages)


def test_versions_that_were_integers_are_not_scaled():
    time_us, integer = 1_767_225_600_000_000, 1_767_225_600_000
    scaled = versions._scale(np.array([5, integer]), False, np.array([time_us, 5, 6, integer]))
    assert scaled.tolist() == [1_000 * time_us, 5, 6, integer]
