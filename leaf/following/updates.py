"""The updates that the writer process sends to query processes. This module does no I/O.

A snapshot version is the state of all shards at one moment, and an update is the difference between
two versions. A query process requests the next update after it has applied the previous one. So
nothing queues up for a slow process: it gets fewer, larger updates.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from leaf.following.view_changes import ViewChange, change_between
from leaf.node.open_shards import ShardKey
from leaf.shard.shard import Shard
from leaf.snapshot.view import ShardView


class StoreFacts(NamedTuple):
    """What a query process needs to open a replica's files.

    ``files`` counts changes to the files. When it changes, the query process must link the newest
    files again. When ``purges`` changes, it must renew all its links, because old files have erased
    values. ``retired`` are the replaced segments whose files the writer process has yet to delete.
    """

    path: Path
    keyed: bool
    opening: int
    files: int
    purges: int
    retired: frozenset[int]


class Published(NamedTuple):
    """The state of one shard in a snapshot version.

    The shard's segments stay on disk as long as this object is referenced.
    """

    view: ShardView
    store: StoreFacts

    @classmethod
    def of(cls, shard: Shard) -> Published:
        """Captures the current state of a shard."""
        view = shard.view  # Read first, so that `retired` is not older.
        changes = shard.files_version, shard.purging.rounds, shard.retired
        return cls(view, StoreFacts(shard.path, shard.keyed, shard.opening, *changes))

    def same_as(self, other: Published | None) -> bool:
        """True if ``other`` has the same shard snapshot and the same files."""
        return other is not None and self.view is other.view and self.store == other.store


@dataclass(frozen=True, slots=True)
class SnapshotVersion:
    """A snapshot version: all shards that can serve queries, and the catalog's revision.

    Later snapshots have higher version numbers. Version 0 is the empty snapshot. ``unfinished``
    has the ids of the collections that a rebuild is still filling.
    """

    version: int = 0
    revision: int = 0
    shards: Mapping[ShardKey, Published] = field(default_factory=dict)
    unfinished: frozenset[int] = frozenset()


@dataclass(frozen=True, slots=True)
class UpdateRequest:
    """A query process's request for the next update.

    ``version`` is the snapshot version that the process has. The field ``lacking`` contains the
    shards that the process could not open. These shards must be sent again in full.
    """

    version: int
    lacking: frozenset[ShardKey] = frozenset()


@dataclass(frozen=True, slots=True)
class ShardUpdate:
    """The change to one shard. If the flag ``whole`` is set, it describes the complete shard."""

    store: StoreFacts
    change: ViewChange
    whole: bool


@dataclass(frozen=True, slots=True)
class Update:
    """The changes to all shards from snapshot version ``base`` to ``version``.

    In ``shards``, the value None means that the shard was removed.
    """

    base: int
    version: int
    revision: int
    shards: Mapping[ShardKey, ShardUpdate | None]
    unfinished: frozenset[int]


def update_for(request: UpdateRequest, sent: SnapshotVersion, newest: SnapshotVersion) -> Update:
    """Builds the update that brings a query process to the newest snapshot version.

    The argument ``sent`` is the version that was last sent to the process. If the process has that
    version, the update contains only the differences. Otherwise the update contains every shard in
    full.
    """
    base = sent if request.version == sent.version else SnapshotVersion()
    if base is newest and not request.lacking:
        return Update(base.version, base.version, base.revision, {}, base.unfinished)
    shards: dict[ShardKey, ShardUpdate | None] = dict.fromkeys(base.shards - newest.shards.keys())
    for key, now in newest.shards.items():
        before = None if key in request.lacking else base.shards.get(key)
        if now is not before and not now.same_as(before):
            view = before.view if before and before.store.opening == now.store.opening else None
            shards[key] = ShardUpdate(now.store, change_between(view, now.view), view is None)
    return Update(base.version, newest.version, newest.revision, shards, newest.unfinished)
