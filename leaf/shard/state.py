"""The shared state of a shard's components: the store, the manifest and the current snapshot.

A change is first committed to the store. Then the manifest is updated. Finally, the snapshot for
readers (the view) is replaced. All three steps run under one lock. So a reader never sees a change
before it is committed, and a failed commit leaves everything unchanged.
"""

import threading
from dataclasses import dataclass, replace
from typing import Final

from alder.common_errors import corrupt, unavailable
from alder.errors import AlderError, Reason
from alder_common.store.resting import RestingStore
from alder_common.store.rocksdb import Batch
from leaf.format import keyspace
from leaf.format.keyspace import Manifest
from leaf.rows.tombstones import Archive
from leaf.segment.files import SegmentFiles
from leaf.snapshot.located_tombstones import locate_tombstones
from leaf.snapshot.view import ShardView


@dataclass(frozen=True, slots=True)
class SyncMark:
    """The state of a replica at the start of a sync.

    ``unsynced`` is True if any writes need syncing. ``failures`` counts the failed writes so far,
    so that the sync can detect a write that fails while it runs.
    """

    unsynced: bool
    failures: int


class ReplicaState:
    """A replica's store, manifest and current snapshot (view).

    Writers hold :attr:`lock`; readers need no lock.
    """

    def __init__(
        self, store: RestingStore, segments: SegmentFiles, manifest: Manifest, view: ShardView
    ) -> None:
        self.lock: Final = threading.Lock()
        self.store: Final = store
        self.segments: Final = segments
        self.manifest = manifest
        self.view = view
        self.failing = False
        """True after a failed write, until a write succeeds again."""
        self.tombstones_replaced = 0
        """Counts the redrives and erasures that replaced tombstones, for a running purge."""
        self.damage = ""
        """The damage that made a write fail. RocksDB may find it in data that no query reads."""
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
        """Commits a batch with a new manifest, then makes that manifest and ``view`` current.

        The caller holds the lock. Raises the same errors as :meth:`commit`.
        """
        if view.tombstones.archive is not self.view.tombstones.archive:
            manifest = self._put_archive(batch, manifest, view.tombstones.archive)
        batch.put(keyspace.META, keyspace.MANIFEST_KEY, keyspace.encode_manifest(manifest))
        self.commit(batch)
        self.segments.retire(self.manifest.numbers - manifest.numbers)
        self.manifest, self.view = manifest, locate_tombstones(view)

    def _put_archive(self, batch: Batch, manifest: Manifest, archive: Archive) -> Manifest:
        """Writes the bitmaps that have changed, and returns the manifest with the new runs."""
        for segment, rows in archive.changes_from(self.view.tombstones.archive).items():
            if rows is None:
                batch.delete(keyspace.META, keyspace.dead_key(segment))
            else:
                batch.put(keyspace.META, keyspace.dead_key(segment), keyspace.encode_dead(rows))
        runs = tuple(run.number for run in archive.runs)
        return replace(
            manifest,
            segment_next=max([manifest.segment_next, *(number + 1 for number in runs)]),
            runs=runs,
            dead_rows=sum(map(len, archive.dead.values())),
        )

    def mark(self) -> SyncMark:
        """Begins a sync, and returns the argument for :meth:`flush`. The caller holds the lock."""
        mark = SyncMark(self.unsynced, self._failures)
        self.unsynced = False
        return mark

    def flush(self, mark: SyncMark) -> None:
        """Syncs to disk all writes that were committed before the matching :meth:`mark` call.

        The lock need not be held. Raises the same errors as :meth:`commit`.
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
            return corrupt(
                f"the shard can't be written, because it is damaged ({error.message}); the leaf "
                "will rebuild it if the source still has its records"
            )
        return unavailable(
            f"the shard can't be written ({error}); queries continue and writes are retried "
            "automatically; free up space if the disk is full"
        )
