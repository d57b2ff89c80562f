"""Runs the steps on the entries of a catalog: in a file, in S3 or etcd, or in a restore point.

The steps are pure functions of an entry. A file is rewritten in one transaction. A shared catalog
is migrated when a leader loads it, and stored by that leader's first commit. Restore points and
backups never change, and are migrated whenever they are read.
"""

import logging
import shutil
from contextlib import closing
from pathlib import Path

from alder.catalog.model import RULES_NEWEST, Collection
from alder.common_errors import unavailable
from alder.v1 import catalog_pb2
from alder_common.logs.repeats import ALWAYS
from controller.changes import PutCollection
from controller.store import CATALOG_FORMAT, CatalogStore
from upgrade.steps import steps_after

logger = logging.getLogger(__name__)


def read_collection(stored: catalog_pb2.Collection) -> Collection:
    """Converts the entry of any release to today's. Raises UNSUPPORTED for a later release's."""
    steps = steps_after(stored.rules, f"the collection {stored.name}")
    if not steps:
        return Collection.from_proto(stored)
    entry = catalog_pb2.Collection()
    entry.CopyFrom(stored)
    faults = []
    for step in steps:
        faults += step.entry_faults(entry)
        step.migrate_entry(entry)
    if faults or entry != stored or any(step.changes_rows for step in steps):
        if not stored.HasField("baseline"):
            entry.baseline.rules = stored.rules
        entry.baseline.faults.extend(faults)
    entry.rules = RULES_NEWEST
    return Collection.from_proto(entry)


class _OldCatalog(CatalogStore):
    """Also opens the files of earlier formats, which lack only some of the tables."""

    def __init__(self, path: Path) -> None:
        self.migrated: list[Collection] = []
        super().__init__(path)

    def _can_open(self, version: int) -> bool:
        return 0 <= version <= CATALOG_FORMAT

    def _read_collection(self, message: catalog_pb2.Collection) -> Collection:
        collection = read_collection(message)
        if message.rules != collection.rules:
            self.migrated.append(collection)
        return collection


def upgrade_catalog(path: Path) -> None:
    """Takes a catalog file to today's format and rules, if it exists. Raises AlderError."""
    if not path.exists():
        return
    with closing(_OldCatalog(path)) as catalog:
        state = catalog.load()
        if catalog.migrated:
            # The journal may have to hold every page.
            needed_bytes = 2 * path.stat().st_size
            if shutil.disk_usage(path).free < needed_bytes:
                raise unavailable(
                    f"the upgrade of {path} needs {needed_bytes / 1e6:,.1f} MB of free disk "
                    "space; free up space, and start again"
                )
            catalog.commit(state, [*map(PutCollection, catalog.migrated)])
            count = len(catalog.migrated)
            logger.info("upgraded %d collections in %s", count, path, extra=ALWAYS)


def open_catalog(path: Path) -> CatalogStore:
    """Opens or creates a catalog file, and upgrades it first if needed. Raises AlderError."""
    upgrade_catalog(path)
    return CatalogStore(path)
