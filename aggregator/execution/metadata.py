"""Looks up collections and views. If a name is unknown, waits briefly for a newer catalog."""

from collections.abc import Sequence

from aggregator.execution.session_catalog import CATALOG_VIEW
from aggregator.gather.scatter import Scatter
from aggregator.statement import tables_read, views
from alder.catalog.model import Collection, Snapshot
from alder.errors import AlderError
from alder_common.cluster.membership import CatalogFollower
from alder_common.tasks.at_once import will_wait


class Metadata:
    """Catalog lookups for queries. Use from one event loop only."""

    def __init__(self, follower: CatalogFollower, scatter: Scatter, wait_s: float) -> None:
        """``wait_s``: how long to wait for a newer catalog if a name is unknown."""
        self._follower = follower
        self._scatter = scatter
        self._wait_s = wait_s
        self._revision = self._stamp = 0
        self._stamped: Snapshot | None = None

    @property
    def snapshot(self) -> Snapshot:
        """The newest catalog snapshot that this aggregator has."""
        return self._follower.snapshot

    def stamp(self) -> int | None:
        """A number that changes with the catalog; None if a session has changes of its own."""
        if CATALOG_VIEW.get() is not None:
            return None
        if (snapshot := self._follower.snapshot) is not self._stamped:
            self._stamped, self._stamp = snapshot, self._stamp + 1
        return self._stamp

    async def collections(self, names: Sequence[str]) -> dict[str, Collection]:
        """Maps table names from a statement to collections.

        Raises AlderError(UNKNOWN_COLLECTION).
        """
        snapshot = self._follower.snapshot
        # A table that only this session has dropped must keep its state.
        if snapshot.revision != self._revision and CATALOG_VIEW.get() is None:
            self._revision = snapshot.revision
            self._scatter.keep({one.collection_id for one in snapshot.collections.values()})
        try:
            return tables_read.collections_of(names, self._follower.snapshot.collections)
        except AlderError:
            await self.newer(self._wait_s)
            return tables_read.collections_of(names, self._follower.snapshot.collections)

    async def views(self, names: Sequence[str]) -> views.Views:
        """Finds the views among these table names, and chooses one version of each view."""
        try:
            return views.pin_views(names, self._follower.snapshot)
        except AlderError:
            await self.newer(self._wait_s)
            return views.pin_views(names, self._follower.snapshot)

    def is_live(self, leaf: str) -> bool:
        """True if the catalog lists the leaf as live."""
        node = self._follower.snapshot.nodes.get(leaf)
        return node is not None and node.live

    async def moved(self, collection: Collection, timeout_s: float) -> bool:
        """Waits up to the timeout for the collection's shard map to change.

        True if it has changed.
        """

        def differs(snapshot: Snapshot) -> bool:
            now = snapshot.collections.get(collection.name)
            before = collection.collection_id, collection.epoch, collection.shards
            return now is None or (now.collection_id, now.epoch, now.shards) != before

        return await self._follower.wait_until(differs, timeout_s)

    async def newer(self, timeout_s: float) -> None:
        """Waits up to the timeout for a newer catalog revision."""
        will_wait()
        known = self._follower.snapshot.revision
        await self._follower.wait_until(lambda snapshot: snapshot.revision > known, timeout_s)
