"""The state of a replica that all parts of a shard share: store, manifest, and readers' view.

The order of every change is commit, manifest, view, under one lock: a reader never sees what the
store could lose alone, and a failed commit leaves everything as it was.
"""

import threading
from dataclasses import dataclass
from typing import Final

from alder.errors import AlderError, Reason
from alder.runtime.store.rocksdb import Batch, Store
from leaf.format import keyspace
from leaf.format.keyspace import Manifest
from leaf.segment.files import SegmentFiles
from leaf.snapshot.view import ShardView


@dataclass(frozen=True, slots=True)
class SyncMark:
    """What a sync has to bring to disk, and the failures before it."""

    unsynced: bool
    failures: int


class ReplicaState:
    """Manifest and view change under :attr:`lock` only; anybody may read them at any time."""

    def __init__(
        self, store: Store, segments: SegmentFiles, manifest: Manifest, view: ShardView
    ) -> None:
        self.lock: Final = threading.Lock()
        self.store: Final = store
        self.segments: Final = segments
        self.manifest = manifest
        self.view = view
        self.failing = False
        """True from a write that failed on to the next one that does not."""
        self.tombstones_replaced = 0
        """Counts redrives that replaced stored tombstones: purges that began before start anew."""
        self.damage = ""
        """What the store met when it merged its files, which nobody else may ever read."""
        self._failures = 0
        self.unsynced = False

    def commit(self, batch: Batch) -> None:
        """Writes a batch; the lock is held.

        Raises AlderError where it can't: CORRUPT where damage keeps the store from it, UNAVAILABLE.
        """
        self.unsynced = True
        try:
            self.store.write(batch)
        except Exception as error:
            raise self._failed(error) from error

    def publish(self, batch: Batch, manifest: Manifest, view: ShardView) -> None:
        """Commits a batch with the manifest in it, and installs both; the lock is held.

        Raises AlderError where the store can't write: CORRUPT for damage, else UNAVAILABLE.
        """
        batch.put(keyspace.META, keyspace.MANIFEST_KEY, keyspace.encode_manifest(manifest))
        self.commit(batch)
        self.manifest, self.view = manifest, view

    def mark(self) -> SyncMark:
        """What is to be synced, taken while the lock is held, for :meth:`flush`."""
        mark = SyncMark(self.unsynced, self._failures)
        self.unsynced = False
        return mark

    def flush(self, mark: SyncMark) -> None:
        """Brings what was committed before the mark to disk; the lock need not be held.

        Raises AlderError where the store can't write: CORRUPT for damage, else UNAVAILABLE.
        """
        if not mark.unsynced:
            return
        try:
            self.store.sync()
        except Exception as error:
            self.unsynced = True
            raise self._failed(error) from error
        # A push may have failed meanwhile.
        self.failing = self.failing and mark.failures != self._failures

    def _failed(self, error: Exception) -> AlderError:
        self.failing = True
        self._failures += 1
        if isinstance(error, AlderError) and error.reason is Reason.CORRUPT:
            self.damage = error.message
            return AlderError(
                Reason.CORRUPT,
                f"the shard can't be written, because it is damaged ({error.message}); the leaf "
                "builds it again if the log reaches back",
            )
        return AlderError(
            Reason.UNAVAILABLE,
            f"the shard can't be written ({error}); queries go on, and writing is tried again by "
            "itself; make room if the disk is full",
        )
