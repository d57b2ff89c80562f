"""The state and the steps that all handlers of requests about collections share."""

import asyncio
from collections.abc import AsyncIterator, Callable, Container
from contextlib import asynccontextmanager
from typing import Final

from alder.catalog.model import (
    Collection,
    Snapshot,
)
from alder.common_errors import unavailable, unsupported
from alder.v1 import catalog_pb2
from alder_common.interfaces.log_validator import LogValidator, TopicFollower
from alder_common.interfaces.tiers import LogClient, SourceReach
from controller.catalog import Catalog, Decision
from controller.changes import CatalogState, PutIdentity
from controller.collections import (
    connectors,
    gone_files,
    requests,
)
from controller.collections.private_leases import PrivateLeases
from controller.collections.retention_clock import RetentionClock
from controller.placement.new_shards import check_open_leaf
from controller.settings import ControllerSettings

_ANSWER_MARGIN_S: Final = 0.1
_LEAF_WAIT_S: Final = 10.0
"""How long creating a collection waits for a live leaf, if the request has no deadline."""


class Handlers:
    """The base of the groups of handlers, which form one object and so share its locks."""

    def __init__(
        self,
        catalog: Catalog,
        log: LogClient,
        settings: ControllerSettings,
        monotonic_s: Callable[[], float],
    ) -> None:
        self._catalog = catalog
        self._log = log
        self._settings = settings
        self._settling = gone_files.Settling()
        self._editing = asyncio.Lock()
        self._is_commit_in_doubt = False
        """True if the stored catalog may have a rename or drop whose commit reported a failure."""
        self._private_leases = PrivateLeases(monotonic_s)
        self.retention_clock = RetentionClock(catalog, log)
        self._releasing = asyncio.Lock()
        self._reach: SourceReach | None = None
        self._guard: LogValidator | None = None

    async def change(self, decide: Decision) -> CatalogState:
        """Commits the changes that ``decide`` computes; see :meth:`Catalog.change`."""
        return await self._catalog.change(decide)

    @property
    def snapshot(self) -> Snapshot:
        """The newest snapshot."""
        return self._catalog.state.snapshot

    @asynccontextmanager
    async def without_edits(self) -> AsyncIterator[None]:
        """Keeps other changes of names, topics and definitions away during the block.

        The log's topics have the catalog's names in it. Raises AlderError if they can't get them.
        """
        async with self._editing:
            await self._finish_edits()
            yield

    @property
    def _topics(self) -> TopicFollower:
        if self._guard is None:
            raise unsupported(
                "this controller does not keep the log, so it can't change its topics"
            )
        return self._guard.topic_names

    async def _finish_edits(self) -> None:
        """Makes the log follow a change that was interrupted. The caller holds the lock."""
        if self._guard is None:
            return
        if self._topics.has_unfinished_commit:
            raise unavailable("an earlier commit has not reached the catalog yet; try again")
        await self._resolve_doubt()
        if self._topics.is_behind:
            await self._topics.follow_catalog()

    async def _resolve_doubt(self) -> None:
        if self._is_commit_in_doubt:
            # A commit loads the stored catalog if that is ahead of the one in memory.
            await self._catalog.change(lambda now: [PutIdentity(now.snapshot.identity)])
            self._is_commit_in_doubt = False

    @asynccontextmanager
    async def _released(self, collection: Collection, names: Container[str]) -> AsyncIterator[None]:
        """Drops the slots of sources that the block removes.

        The lock makes sure that one of several removals knows that it is the last user of a slot.
        """
        if not any(one.kind.is_database for one in collection.with_found(names)):
            yield
            return
        async with self._releasing:
            await connectors.release(self._reach, self.snapshot, collection, names)
            yield

    async def _redefine(self, decide: Decision) -> CatalogState:
        async def work() -> CatalogState:
            async with self.without_edits():
                return await self._catalog.change(decide)

        return await self._catalog.uninterrupted(work())

    def _collection(self, state: CatalogState, name: str) -> Collection:
        collection = state.snapshot.collections.get(name)
        if collection is None:
            raise requests.unknown_collection(name, state.snapshot.collections)
        return collection

    async def _wait_for_leaf(self, timeout_s: float | None) -> None:
        wait_s = _LEAF_WAIT_S
        if timeout_s is not None:
            wait_s = timeout_s - _ANSWER_MARGIN_S
        try:
            async with asyncio.timeout(max(wait_s, 0)):
                while not self.snapshot.live_nodes(catalog_pb2.NODE_ROLE_LEAF):
                    self._catalog.check_open()
                    await self._catalog.changed()
        except TimeoutError:
            check_open_leaf(self.snapshot)
