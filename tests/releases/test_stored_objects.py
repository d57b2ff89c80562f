"""Segments of every earlier release move to object storage, and stored objects open completely.

To create the sample for a new format of anything in the store, name it in SAVED and run:

    PYTHONPATH=tests/models:tests/integration/support:deploy/dev \\
        python tests/releases/test_stored_objects.py
"""

import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

import pytest
import volume
from release_folder import (
    ANSWERS,
    CONFIG,
    DATA,
    FOLDERS,
    answers,
    check_indexes,
    read_answers,
    serving,
    unpack,
)
from waiting import eventually

from alder.cli.commands.rebuild import building
from alder.client import Error
from alder_common.backup.pins import listed_pins, read_pin
from alder_common.backup.store import BackupStore
from alder_server.restoring import Request, restore

SAMPLE = FOLDERS / "backup2-object1-pin1"
ORIGINAL = FOLDERS / "catalog5-connector2-frame8-leaf6-log3-meta1-shared4-state1-tail3"
"""The samples have the data of this folder, with all segments in object storage."""
SAVED = FOLDERS / "archive1-backup3-object1-pin1-point1"
LEGACY = sorted(
    one.parent for one in FOLDERS.glob(f"*/{ANSWERS}") if "frame8" not in one.parent.name
)
"""The folders whose segments have no directory, which they get when they move."""


def with_storage(folder, root):
    settings = (folder / CONFIG).read_text().replace("[leaf]\n", "[leaf]\ndisk_bytes = 1\n")
    (root / CONFIG).write_text(f'storage = "{root}/store"\n{settings}')
    return root / CONFIG


def checkpointed(store):
    found = set()
    for key in store.objects.listing("shards"):
        folder, _, name = f"shards/{key}".removesuffix(".json").rpartition("/")
        found |= {one.sha256 for one in store.manifest(name, folder).parts[0].objects}
    return found


def await_moved(connection, store):
    def have_moved():
        pinned = sum(len(read_pin(store, pin.key)) for pin in listed_pins(store))
        leaves = connection.status().leaves
        segments = sum(shard.segments for leaf in leaves for shard in leaf.shards)
        return pinned == segments and all(one.storage.stored_bytes for one in leaves)

    eventually(have_moved, "the uploads", FileNotFoundError)


@pytest.mark.parametrize(
    "folder", LEGACY[:: volume.size(len(LEGACY), 3)], ids=lambda folder: folder.name
)
def test_stored_segments_move_to_object_storage(folder, tmp_path):
    unpack(folder, tmp_path)
    recorded = read_answers(folder)
    with serving(tmp_path, with_storage(folder, tmp_path)) as connection:
        await_moved(connection, BackupStore(str(tmp_path / "store")))
        assert answers(connection, recorded["before"]) == recorded["before"]
        check_indexes(connection)
        assert not [one for one in connection.status().problems if one.collection == "storage"]


def test_stored_objects_pins_and_manifests_open_completely(tmp_path):
    unpack(SAMPLE, tmp_path)
    store, recorded = BackupStore(str(tmp_path / "store")), read_answers(ORIGINAL)
    pinned = set().union(*(read_pin(store, pin.key) for pin in listed_pins(store)))
    assert set() < checkpointed(store) <= store.segment_sizes().keys() >= pinned
    with serving(tmp_path, with_storage(ORIGINAL, tmp_path)) as connection:
        assert answers(connection, recorded["before"]) == recorded["before"]
        check_indexes(connection)


def test_a_new_directory_does_not_take_over_the_store_of_an_earlier_release(tmp_path):
    unpack(SAMPLE, tmp_path)
    (tmp_path / "data").rename(tmp_path / "original")
    config, recorded = with_storage(ORIGINAL, tmp_path), read_answers(ORIGINAL)
    with pytest.raises(AssertionError, match=r"server of release 0\.3"), serving(tmp_path, config):
        pass
    shutil.rmtree(tmp_path / "data")
    (tmp_path / "original").rename(tmp_path / "data")
    with serving(tmp_path, config) as connection:
        assert answers(connection, recorded["before"]) == recorded["before"]


@pytest.mark.parametrize("is_backup", [False, True])
def test_a_store_alone_restores_its_server(tmp_path, is_backup):
    unpack(SAVED, tmp_path)
    store, recorded = BackupStore(str(tmp_path / "store")), read_answers(ORIGINAL)
    request = Request(store.ids()[-1] if is_backup else None, storage=store.url)
    assert bool(restore(store, tmp_path / "data", request, len).original) != is_backup
    with serving(tmp_path, with_storage(ORIGINAL, tmp_path)) as connection:
        found = eventually(lambda: answers(connection, recorded["before"]), "the start", Error)
        assert found == recorded["before"]
        list(building(connection, "items", None))  # It reads the log from the store.
        assert answers(connection, recorded["before"]) == recorded["before"]


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        unpack(ORIGINAL, root := Path(scratch))
        for is_again in (False, True):  # A leaf stores its checkpoints when it starts.
            with serving(root, with_storage(ORIGINAL, root)) as made:
                await_moved(made, objects := BackupStore(f"{root}/store"))
                if is_again:
                    eventually(lambda: checkpointed(objects), "a checkpoint", FileNotFoundError)
                    eventually(lambda: made.status().saved.cost == "nothing", "the points")
                    backup = (
                        "backup",
                        "create",
                        objects.location,
                        "--server",
                        made._open_channel().address,
                    )
                    subprocess.run([sys.executable, "-m", "alder", *backup], check=True)
        SAVED.mkdir()
        with tarfile.open(SAVED / DATA, "w:xz") as archive:
            archive.add(root / "store", "store")
