"""A backup and a leaf's checkpoint may store the same chunk while the store is pruned."""

import hashlib

from alder_common.backup import objects
from alder_common.backup.pruning import Pruner
from alder_common.backup.store import CHUNKS, BackupStore


def test_a_write_survives_the_removal_of_its_unfinished_file(tmp_path, monkeypatch):
    store, sync = BackupStore(str(tmp_path)), objects.sync
    key = f"{CHUNKS}/{hashlib.sha256(b'rows').hexdigest()}"
    store.objects.put(key, b"rows")

    def prune_once(path):
        monkeypatch.setattr(objects, "sync", sync)
        Pruner(store).delete_all_unused(print)
        assert not path.exists()

    monkeypatch.setattr(objects, "sync", prune_once)
    store.objects.put(key, b"rows")
    assert store.objects.get(key) == b"rows"
