"""The state that all parts of a shard share: its store, its manifest and the readers' view.

Every change commits to the store, then updates the manifest, then the view, under one lock. So a
reader never sees a change before the store has it, and a failed commit leaves everything unchanged.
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
    """The state when a sync starts: whether any writes are unsynced, and the failure count."""

    unsynced: bool
    failures: int


class ReplicaState:
    """A replica's store, manifest and view. Writers hold :attr:`lock`; readers need no lock."""

    def __init__(
        self, store: Store, segments: SegmentFiles, manifest: Manifest, view: ShardView
    ) -> None:
        self.lock: Final = threading.Lock()
        self.store: Final = store
        self.segments: Final = segments
        self.manifest = manifest
        self.view = view
        self.failing = False
        """True after a failed write, until a write succeeds again."""
        self.tombstones_replaced = 0
        """Counts redrives that replaced stored tombstones, which invalidates running purges."""
        self.damage = ""
        """Damage that RocksDB found while compacting, in data that nothing else may ever read."""
        self._failures = 0
        self.unsynced = False

    def commit(self, batch: Batch) -> None:
        """Writes a batch. The caller holds the lock.

        Raises AlderError: CORRUPT if damage prevents the write, otherwise UNAVAILABLE.
        """
        self.unsynced = True
        try:
            self.store.write(batch)
        except Exception as error:
            raise self._failed(error) from error

    def publish(self, batch: Batch, manifest: Manifest, view: ShardView) -> None:
        """Commits a batch with the manifest, then installs the manifest and the view.

        The caller holds the lock. Raises the same errors as :meth:`commit`.
        """
        batch.put(keyspace.META, keyspace.MANIFEST_KEY, keyspace.encode_manifest(manifest))
        self.commit(batch)
        self.manifest, self.view = manifest, view

    def mark(self) -> SyncMark:
        """Captures what :meth:`flush` has to sync. The caller holds the lock."""
        mark = SyncMark(self.unsynced, self._failures)
        self.unsynced = False
        return mark

    def flush(self, mark: SyncMark) -> None:
        """Syncs everything that was committed before the mark. The lock need not be held.

        Raises the same errors as :meth:`commit`.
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
                "will rebuild it if the source still has its records",
            )
        return AlderError(
            Reason.UNAVAILABLE,
            f"the shard can't be written ({error}); queries continue and writes are retried "
            "automatically; free up space if the disk is full",
        )
