"""Decides whether a leaf may write to its store (:mod:`alder_common.backup.ownership`)."""

import math
import time
from pathlib import Path
from typing import Final

from alder.catalog.model import Snapshot
from alder.common_errors import unavailable
from alder_common.backup.ownership import Note, Ownership, read_record, servers_in
from alder_common.backup.pins import OWNERS
from alder_common.backup.store import BackupStore

ADVANCE_S: Final = 30.0


def has_used_storage(directory: Path) -> bool:
    """True if a store may have rows of this leaf. Release 0.3 has only noted its pins."""
    return bool(Note.read(directory).url) or any((directory / OWNERS).glob("*"))


class LeafOwner:
    """A leaf may write if its own directory and that of its controller are the newest copies."""

    def __init__(self, store: BackupStore, leaf: str, directory: Path, interval_s: float) -> None:
        advice = (
            f"delete {directory}; the leaf then copies its replicas from other leaves or from "
            "the newest checkpoints"
        )
        self._store, self._ownership = store, Ownership(store, directory, leaf, advice)
        self._directory, self._interval_s = directory, min(interval_s, ADVANCE_S)
        self._advanced = "", -math.inf
        """For which server, and when."""

    def check(self, snapshot: Snapshot) -> None:
        """Blocks. Raises NotOwner, AlderError(UNAVAILABLE) to wait, and the errors of the store."""
        store, name = self._store, snapshot.identity.name
        if not snapshot.identity.has_storage:
            # In release 0.3, only leaves had the setting.
            if others := servers_in(store):
                raise unavailable(
                    f"{store.url} belongs to the server {min(others)}; give the controller the "
                    "same `storage`, and see its log"
                )
            if not Note.read(self._directory).url:
                Note(store.url).write(self._directory)
            return
        record = read_record(store, name)
        if record is None or record.is_forgotten or record.origin != snapshot.origins.newest:
            raise unavailable(
                f"the controller has not claimed {store.url}; check that it is mounted, and that "
                "the controller reaches the same `storage`"
            )
        if self._advanced[0] != name or time.monotonic() - self._advanced[1] >= self._interval_s:
            self._ownership.advance(name)
            self._advanced = name, time.monotonic()
