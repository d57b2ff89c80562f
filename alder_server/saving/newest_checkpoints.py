"""Finds the newest checkpoint of each shard in a store, with few requests. Calls block."""

import math
import threading
import time
from collections.abc import Iterable
from contextlib import suppress

from alder.common_errors import ignoring
from alder.errors import Reason
from alder.v1.backup_pb2 import BackupManifest
from alder_common.backup.shard_checkpoints import SHARDS
from alder_common.backup.store import BackupStore, ids_of


class NewestCheckpoints:
    """One listing serves all shards for ``listing_s``. Raises AlderError and OSError."""

    def __init__(self, store: BackupStore, listing_s: float) -> None:
        self._store, self._listing_s = store, listing_s
        self._names: dict[str, list[str]] = {}
        self._known: dict[str, BackupManifest] = {}
        self._listed_s = -math.inf
        self._lock = threading.Lock()

    def refresh(self) -> None:
        """Makes the next call list the store again."""
        self._listed_s = -math.inf

    def of(self, folders: Iterable[str]) -> dict[str, BackupManifest]:
        """The newest readable checkpoint in each folder that has one."""
        with self._lock:
            if time.monotonic() - self._listed_s > self._listing_s:
                self._list()
        return {folder: one for folder in folders if (one := self._newest(folder))}

    def exists(self, folder: str, checkpoint: BackupManifest) -> bool:
        """True if a checkpoint is still stored, and so all that it lists."""
        return self._store.objects.size(f"{folder}/{checkpoint.backup_id}.json") is not None

    def _list(self) -> None:
        names: dict[str, list[str]] = {}
        for key in self._store.objects.listing(SHARDS):
            folder, _, name = f"{SHARDS}/{key}".rpartition("/")
            names.setdefault(folder, []).append(name)
        self._names, self._listed_s = names, time.monotonic()
        for folder in self._known.keys() - names.keys():
            self._known.pop(folder)

    def _newest(self, folder: str) -> BackupManifest | None:
        known = self._known.get(folder)
        for backup_id in reversed(ids_of(self._names.get(folder, ()))):
            if known and known.backup_id == backup_id:
                return known
            with ignoring(Reason.CORRUPT), suppress(FileNotFoundError):
                known = self._known[folder] = self._store.manifest(backup_id, folder)
                return known
        return None
