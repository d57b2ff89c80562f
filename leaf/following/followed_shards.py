"""The shards of a query process: read-only copies of the shards in the writer process.

Updates from the writer process keep the copies current. An update is ignored if it is late or a
duplicate, or if the previous update is missing. Each request for an update includes the current
snapshot version of this process. The writer process then continues from that version, or sends
everything again.
"""

import logging
from collections.abc import Iterable, Mapping
from contextlib import nullcontext
from dataclasses import dataclass, replace
from itertools import repeat

from alder.errors import AlderError
from alder_common.store.links import StoreFiles
from leaf.following.linked_segments import LinkedSegments, ShardLinks
from leaf.following.updates import ShardUpdate, StoreFacts, Update
from leaf.following.view_changes import changed
from leaf.node.open_shards import ShardKey
from leaf.snapshot.partial_store import PartialStore
from leaf.snapshot.view import ShardView

logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class FollowedShard:
    """A query process's copy of one shard. Implements :class:`leaf.node.served.ServedShard`."""

    view: ShardView
    partial_store: PartialStore | None
    store: StoreFacts
    links: ShardLinks
    missing: str = ""
    is_stuck: bool = False

    @property
    def opening(self) -> int:
        """An id that changes each time the writer process opens the replica."""
        return self.store.opening


class FollowedShards:
    """The shards of a query process. Implements :class:`leaf.node.served.ServedShards`.

    One thread applies updates; any thread may read.
    """

    def __init__(self, segments: LinkedSegments) -> None:
        self.version = 0
        self.revision = 0
        self.lacking: frozenset[ShardKey] = frozenset()
        """Shards of this version whose files could not be opened."""
        self._unfinished: frozenset[int] = frozenset()
        self._segments = segments
        self._shards: Mapping[ShardKey, FollowedShard] = {}

    def take(self, update: Update) -> None:
        """Applies an update, unless it is outdated or is based on another snapshot version.

        The call blocks on the disk if :meth:`opens_files` is true for the update.
        """
        if update.base not in (0, self.version) or update.version < self.version:
            return
        shards = dict(self._shards) if update.base else {}
        lacking = set(self.lacking - update.shards.keys()) if update.base else set()
        for key, one in update.shards.items():
            before = shards.pop(key, None)
            if one is not None:
                after = self._followed(key, None if one.whole else before, one)
                if after is None:
                    lacking.add(key)
                else:
                    shards[key] = after
        self._shards, self.lacking = shards, frozenset(lacking)
        self._unfinished = update.unfinished
        self.revision, self.version = update.revision, update.version

    def opens_files(self, update: Update) -> bool:
        """True if applying the update may access the disk."""
        return any(
            one is None or _relinks(self.get(key), one) for key, one in update.shards.items()
        )

    def get(self, key: ShardKey) -> FollowedShard | None:
        """The shard, or None if this process does not have it."""
        return self._shards.get(key)

    def can_serve(self, collection_id: int, numbers: Iterable[int]) -> bool:
        """True if queries may read this process's copies of the given shards.

        The catalog arrives separately. If updates stall, it may report a rebuild as finished while
        the copies here still lack most rows.
        """
        keys = zip(repeat(collection_id), numbers)
        return collection_id not in self._unfinished and all(map(self._shards.__contains__, keys))

    def all(self) -> Mapping[ShardKey, FollowedShard]:
        """Every shard that this process has."""
        return self._shards

    def of_collection(self, collection_id: int) -> list[int]:
        """The numbers of the shards of a collection, ascending."""
        return sorted(shard for owner, shard in self._shards if owner == collection_id)

    def using(self, keys: list[ShardKey]) -> nullcontext[dict[ShardKey, FollowedShard]]:
        """Provides the requested shards, omitting any shard that this process does not have.

        No locking is needed: a shard's files stay open as long as the shard is referenced.
        """
        shards = self._shards
        return nullcontext({key: shards[key] for key in keys if key in shards})

    def refusal(self, keys: Iterable[ShardKey]) -> None:
        """Always None: only the writer process knows why a shard is unavailable."""

    def _followed(
        self, key: ShardKey, before: FollowedShard | None, update: ShardUpdate
    ) -> FollowedShard | None:
        if before is None and not update.whole:
            return None
        try:
            return self._changed(before, update)
        except (AlderError, OSError) as error:
            if key not in self.lacking:
                # Log the error as text: a log handler that keeps the exception would keep the hard
                # links alive through its stack frames.
                path, why = update.store.path, str(error)
                logger.warning("can't open %s here, so the writer process serves it: %s", path, why)
            return None

    def _changed(self, before: FollowedShard | None, update: ShardUpdate) -> FollowedShard:
        change, facts = update.change, update.store
        if before is not None and not _relinks(before, update):
            return replace(before, view=changed(before.view, change, {}))
        view = None if before is None else before.view
        links = ShardLinks(StoreFiles(facts.path)) if before is None else before.links
        renews_all = before is not None and before.store.purges != facts.purges
        links, added = self._segments.update(links, facts, *change.stored_changes(view), renews_all)
        partials = None if links.newest is None else PartialStore(links.newest, facts.keyed)
        return FollowedShard(changed(view, change, added), partials, facts, links)


def _relinks(before: FollowedShard | None, update: ShardUpdate) -> bool:
    is_changed = update.change.segments is not None or update.change.runs is not None
    return before is None or before.store != update.store or is_changed
