"""Migrates the replicas of a data directory in processes that are killed with SIGKILL.

    python tests/releases/killed_upgrade.py DATA [STORE]

The first process of a replica ends after one write, the next after two more, and so on, until one
finishes. Prints the number of kills.
"""

import itertools
import os
import signal
import sys
import traceback
from contextlib import closing
from pathlib import Path

from alder_common.store.rocksdb import Store
from leaf.remote.reading import ObjectStorage
from leaf.reshard import parent
from tailer.decode import DecodeLimits
from tailer.rows.patched_documents import merged_documents
from upgrade.catalog import open_catalog
from upgrade.replicas import upgrade_replica


def is_killed(path, collection, store, writes_max):
    if child := os.fork():
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        assert status in (0, -signal.SIGKILL), f"the upgrade of {path} has failed"
        return status != 0
    write, writes = Store.write, itertools.count(1)

    def write_or_die(*arguments, **options):
        write(*arguments, **options)
        if next(writes) == writes_max:
            os.kill(os.getpid(), signal.SIGKILL)

    Store.write, parent.CHUNK_ENTRIES_MAX = write_or_die, 16
    try:
        storage = ObjectStorage.at(store, path.parents[1], 60.0) if store else None
        upgrade_replica(path, collection, storage, merged_documents(DecodeLimits()))
    except BaseException:  # noqa: BLE001 - the parent reports it
        traceback.print_exc()
        os._exit(1)
    os._exit(0)


def main(data, store=""):
    with closing(open_catalog(Path(data, "catalog.sqlite"))) as catalog:
        collections = catalog.load().snapshot.collections.values()
    kills = 0
    for collection in collections:
        for path in Path(data).glob(f"leaf-*/{collection.collection_id}-*/[0-9]"):
            kills += next(n for n in range(100) if not is_killed(path, collection, store, n + 1))
    print(kills)


if __name__ == "__main__":
    main(*sys.argv[1:])
