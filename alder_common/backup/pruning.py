"""Removes obsolete periodic checkpoints of shards, and unused chunks and segments, from a store.

Backups are removed only on request; see :mod:`alder_common.backup.expiry`. Restore points are
removed by the server that wrote them. A segment that only they need moves to ``deleted/``, so that
``segments/`` has what is in use, and the size of ``deleted/`` is what the grace period costs.
"""

import sys
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from alder.catalog.model import Collection, Snapshot
from alder.catalog.shards import ReplicaState
from alder.common_errors import corrupt, ignoring
from alder.errors import AlderError, Reason
from alder_common.backup.claims import CLAIMS, DELETIONS, VALID_S, Notice
from alder_common.backup.manifest import SHA256, chunks_of, objects_of
from alder_common.backup.objects import UNFINISHED
from alder_common.backup.pins import PINS, read_pin
from alder_common.backup.points import Point, listed_points, names_in, read_point
from alder_common.backup.shard_checkpoints import SHARDS, ShardName
from alder_common.backup.store import (
    CHUNKS,
    DELETED,
    LOG_OBJECTS,
    MANIFESTS,
    SEGMENTS,
    BackupStore,
    ids_of,
)

KEPT: Final = 2
"""Checkpoints kept per shard. The second newest is the fallback if the newest is damaged."""
DELETING_S_MAX: Final = VALID_S[DELETIONS] / 5
"""The time limit for deleting chunks in one round; the next round deletes the rest.

It is well below the lifetime of the deletion notice, so the notice can't expire meanwhile.
"""


class _Summary(NamedTuple):
    revision: int = 0
    chunks: frozenset[str] = frozenset()
    server: str = ""


class _Needed(NamedTuple):
    """The names in pins and manifests, and those in restore points."""

    in_use: set[str]
    restorable: set[str]

    def keeps(self, folder: str, name: str) -> bool:
        """True if an object stays where it is."""
        name = _hash_in(name)
        return name in self.in_use or (folder != SEGMENTS and name in self.restorable)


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
        self._pins: Mapping[str, frozenset[str]] = {}
        self._points: Mapping[Point, tuple[str, ...]] = {}

    def prune(self, snapshot: Snapshot) -> None:
        """Runs one round of pruning. Blocks, and raises AlderError and OSError."""
        collections = {one.collection_id: one for one in snapshot.collections.values()}
        for folder, stored in self._manifests().items():
            if stored and (name := ShardName.parse(folder)):
                revisions = [one.revision for one in stored.values()]
                collection = collections.get(name.collection_id)
                for one in list(stored)[: outdated(snapshot, collection, name, revisions)]:
                    # A restored copy has the collection ids of its original.
                    if collection or snapshot.identity.wrote(stored[one].server):
                        self._store.delete_manifest(one, folder)
        self._delete_unused()

    def delete_all_unused(self, tell: Callable[[str], None]) -> int:
        """Deletes all that no manifest or pin lists and no writer claims. Returns its size."""
        freed_bytes = 0
        while deleted := self._delete_unused():
            freed_bytes += sum(deleted)
            tell(f"deleted {freed_bytes / 1e6:,.1f} MB")
        return freed_bytes

    def _delete_unused(self) -> list[int]:
        """Deletes unused objects for a limited time. Returns the size of each."""
        objects, sizes, deleted = self._store.objects, self._stored(), list[int]()
        needed = self._needed()
        if not (unused := [one for one in sizes if not needed.keeps(*one)]):
            return deleted
        notice = Notice(objects, DELETIONS, (_hash_in(name) for _, name in unused))
        until_s = time.monotonic() + DELETING_S_MAX
        notice.post()
        try:
            # Claims first: a writer withdraws its claim after it has stored its manifest.
            claimed, needed = notice.contested(CLAIMS), self._needed()
            for folder, name in unused:
                if time.monotonic() > until_s or self.stopping.is_set():
                    break
                if _hash_in(name) in claimed or needed.keeps(folder, name):
                    continue
                if name in needed.restorable:
                    objects.move(f"{folder}/{name}", f"{DELETED}/{name}")
                    deleted.append(0)
                else:
                    objects.delete(f"{folder}/{name}")
                    deleted.append(sizes[folder, name])
        finally:
            notice.withdraw()
        return deleted

    def _stored(self) -> dict[tuple[str, str], int]:
        """The size of each object that a pruner may delete, by its folder and name."""
        objects, sizes = self._store.objects, dict[tuple[str, str], int]()
        for folder in (CHUNKS, SEGMENTS, DELETED, LOG_OBJECTS):
            listed = objects.listing(folder)
            sizes |= {(folder, name): one.size_bytes for name, one in listed.items()}
            for name in objects.unfinished(folder):
                if _hash_in(name) in listed:
                    objects.delete(f"{folder}/{name}")
                else:
                    sizes[folder, name] = 0
        return {one: size for one, size in sizes.items() if SHA256.fullmatch(_hash_in(one[1]))}

    def _needed(self) -> _Needed:
        folders = self._manifests().values()
        listed = {name for stored in folders for one in stored.values() for name in one.chunks}
        # Pins before points: a pin is replaced only after the point that takes over from it.
        return _Needed(listed.union(*self._pinned()), set().union(*self._restorable()))

    def _restorable(self) -> Iterable[tuple[str, ...]]:
        """The names in each restore point. A damaged point can't be restored anyway."""
        found = {}
        for one in listed_points(self._store):
            with suppress(FileNotFoundError), ignoring(Reason.CORRUPT):
                # Successive points have mostly the same names, which then share their memory.
                found[one] = (
                    self._points[one]
                    if one in self._points
                    else tuple(map(sys.intern, names_in(read_point(self._store, one))))
                )
        self._points = found
        return found.values()

    def _pinned(self) -> Iterable[frozenset[str]]:
        """The segments of each pin. Raises AlderError for a pin that can't be read."""
        found = {}
        for name in self._store.objects.listing(PINS):
            with suppress(FileNotFoundError):  # A newer pin has replaced it.
                found[name] = self._pins.get(name) or read_pin(self._store, f"{PINS}/{name}")
        self._pins = found
        return found.values()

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
        listed = *chunks_of(found.parts), *objects_of(found.parts)
        return _Summary(found.revision, frozenset(one.sha256 for one in listed), found.server)


def _hash_in(name: str) -> str:
    """The name of a chunk or segment, from that of its object or of an unfinished write of it."""
    return name.partition(".")[0] if name.endswith(UNFINISHED) else name
