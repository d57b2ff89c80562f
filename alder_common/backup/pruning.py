"""Removes obsolete periodic checkpoints of shards, and unreferenced chunks, from a backup store.

Backups are removed only on request; see :mod:`alder_common.backup.expiry`.
"""

import threading
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from alder.catalog.model import Collection, Snapshot
from alder.catalog.shards import ReplicaState
from alder.common_errors import corrupt
from alder.errors import AlderError, Reason
from alder_common.backup.claims import CLAIMS, DELETIONS, VALID_S, Notice
from alder_common.backup.manifest import SHA256, chunks_of
from alder_common.backup.shard_checkpoints import SHARDS, ShardName
from alder_common.backup.store import CHUNKS, MANIFESTS, BackupStore, ids_of

KEPT: Final = 2
"""Checkpoints kept per shard. The second newest is the fallback if the newest is damaged."""
DELETING_S_MAX: Final = VALID_S[DELETIONS] / 5
"""The time limit for deleting chunks in one round; the next round deletes the rest.

It is well below the lifetime of the deletion notice, so the notice can't expire meanwhile.
"""


class _Summary(NamedTuple):
    revision: int = 0
    chunks: frozenset[str] = frozenset()


def outdated(
    snapshot: Snapshot, collection: Collection | None, name: ShardName, revisions: Sequence[int]
) -> int:
    """Returns how many of a shard's oldest checkpoints can be removed.

    ``revisions`` has the catalog revision of each checkpoint, oldest first.
    """
    is_ours = name.origin == snapshot.origins.of(name.collection_id)
    if not is_ours or (collection is not None and collection.restore_id != name.restore_id):
        return 0
    replicas = () if collection is None else collection.fed_replicas()
    states = {one.state for one in replicas if one.shard == name.shard}
    if ReplicaState.JOINING in states:
        return 0
    # A shard that is missing from the snapshot may just be newer than the snapshot.
    is_gone = not states and max(revisions) <= snapshot.revision
    return len(revisions) if is_gone else max(len(revisions) - KEPT, 0)


class Pruner:
    """Prunes one backup store. Several pruners and writers may use the store concurrently."""

    def __init__(self, store: BackupStore) -> None:
        self.stopping = threading.Event()
        self._store = store
        self._known: Mapping[str, Mapping[str, _Summary]] = {}
        """Manifest summaries by folder and id. Manifests never change, so each is read once."""

    def prune(self, snapshot: Snapshot) -> None:
        """Runs one round of pruning. Blocks, and raises AlderError and OSError."""
        collections = {one.collection_id: one for one in snapshot.collections.values()}
        for folder, stored in self._manifests().items():
            if stored and (name := ShardName.parse(folder)):
                revisions = [one.revision for one in stored.values()]
                count = outdated(snapshot, collections.get(name.collection_id), name, revisions)
                for one in list(stored)[:count]:
                    self._store.delete_manifest(one, folder)
        self._delete_unused()

    def delete_all_unused(self, tell: Callable[[str], None]) -> int:
        """Deletes all chunks that no manifest lists and no writer claims. Returns their size."""
        freed_bytes = 0
        while deleted := self._delete_unused():
            freed_bytes += sum(deleted)
            tell(f"deleted {freed_bytes / 1e6:,.1f} MB")
        return freed_bytes

    def _delete_unused(self) -> list[int]:
        """Deletes unused chunks for a limited time. Returns the size of each deleted chunk."""
        sizes = self._store.chunk_sizes()
        deleted: list[int] = []
        if not (unused := {*filter(SHA256.fullmatch, sizes)} - self._in_use()):
            return deleted
        notice = Notice(self._store.objects, DELETIONS, unused)
        until_s = time.monotonic() + DELETING_S_MAX
        notice.post()
        try:
            # Claims first: a writer withdraws its claim after it has stored its manifest.
            unclaimed = notice.chunks - notice.contested(CLAIMS)
            for name in unclaimed - self._in_use():
                if time.monotonic() > until_s or self.stopping.is_set():
                    break
                self._store.objects.delete(f"{CHUNKS}/{name}")
                deleted.append(sizes[name])
        finally:
            notice.withdraw()
        return deleted

    def _in_use(self) -> set[str]:
        folders = self._manifests().values()
        return {name for stored in folders for one in stored.values() for name in one.chunks}

    def _manifests(self) -> Mapping[str, Mapping[str, _Summary]]:
        names = {MANIFESTS: list(self._store.objects.listing(MANIFESTS))}
        for key in self._store.objects.listing(SHARDS):
            folder, _, name = f"{SHARDS}/{key}".rpartition("/")
            names.setdefault(folder, []).append(name)
        self._known = {
            folder: {one: found for one in ids_of(some) if (found := self._summary(folder, one))}
            for folder, some in names.items()
        }
        return self._known

    def _summary(self, folder: str, backup_id: str) -> _Summary | None:
        # A manifest that seemed damaged is read again, because an upload that finds it intact
        # relies on its chunks.
        if (known := self._known.get(folder, {}).get(backup_id)) and known.chunks:
            return known
        try:
            found = self._store.manifest(backup_id, folder)
        except FileNotFoundError:
            return None
        except AlderError as error:
            if error.reason is not Reason.CORRUPT:
                raise
            if folder != MANIFESTS:
                return _Summary()
            raise corrupt(
                f"can't prune: the manifest of backup {backup_id} is damaged, so its chunks are "
                f"unknown; replace {self._store.location}/{folder}/{backup_id}.json with an "
                "intact copy, or delete it"
            ) from error
        return _Summary(found.revision, frozenset(one.sha256 for one in chunks_of(found.parts)))
