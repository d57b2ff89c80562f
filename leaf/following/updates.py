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
    """Where a replica is stored. ``files`` changes whenever its files must be linked again."""

    path: Path
    keyed: bool
    opening: int
    files: int


class Published(NamedTuple):
    """One shard in a snapshot version. Its segments stay on disk while this is referenced."""

    view: ShardView
    store: StoreFacts

    @classmethod
    def of(cls, shard: Shard) -> "Published":
        """Captures the current state of a shard."""
        facts = StoreFacts(shard.path, shard.keyed, shard.opening, shard.files_version)
        return cls(shard.view, facts)

    def same_as(self, other: "Published | None") -> bool:
        """True if ``other`` has the same view and the same files."""
        return other is not None and self.view is other.view and self.store == other.store


@dataclass(frozen=True, slots=True)
class SnapshotVersion:
    """A snapshot version: all shards that can serve queries, and the catalog's revision.

    Later snapshots have higher version numbers. Version 0 is the empty snapshot.
    """

    version: int = 0
    revision: int = 0
    shards: Mapping[ShardKey, Published] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class UpdateRequest:
    """A request for an update: the query process's version, and the shards it needs in full."""

    version: int
    lacking: frozenset[ShardKey] = frozenset()


@dataclass(frozen=True, slots=True)
class ShardUpdate:
    """The change to one shard. If ``whole`` is set, it has the shard's complete state."""

    store: StoreFacts
    change: ViewChange
    whole: bool


@dataclass(frozen=True, slots=True)
class Update:
    """The changes from snapshot version ``base`` to ``version``. None marks a removed shard."""

    base: int
    version: int
    revision: int
    shards: Mapping[ShardKey, ShardUpdate | None]


def update_for(request: UpdateRequest, sent: SnapshotVersion, newest: SnapshotVersion) -> Update:
    """Builds the update for a request; it is a full one unless the requester has ``sent``."""
    base = sent if request.version == sent.version else SnapshotVersion()
    shards: dict[ShardKey, ShardUpdate | None] = dict.fromkeys(base.shards - newest.shards.keys())
    for key, now in newest.shards.items():
        before = None if key in request.lacking else base.shards.get(key)
        if not now.same_as(before):
            view = before.view if before and before.store.opening == now.store.opening else None
            shards[key] = ShardUpdate(now.store, change_between(view, now.view), view is None)
    return Update(base.version, newest.version, newest.revision, shards)
