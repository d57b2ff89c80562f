"""Builds the partials of accelerated views in the background, one per sealed segment.

The partials are stored on disk, so that a query of the view need not read the segments. A single
thread builds them, which leaves CPU time for queries and merges. The partials of views that are no
longer accelerated are removed. After a query has read partials from disk, they are cached in memory
for the next query.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from alder.catalog.model import Snapshot
from alder.contract.physical_plan import FragmentMode
from alder.errors import AlderError, Reason
from alder.runtime.lanes import watched
from alder.runtime.lru import CacheUsage
from alder.runtime.watchdog import WATCHDOG, Owner
from alder.v1 import leaf_pb2
from leaf.engine.duckdb_pool import Cancellation
from leaf.node.open_shards import Follower, ShardKey, Shards
from leaf.query.engine_scan import segment_partial
from leaf.query.executor import run_fragment
from leaf.query.model import FragmentTools
from leaf.query.shard_read import horizon_of
from leaf.settings import LeafSettings
from leaf.shard.shard import Shard
from leaf.snapshot.selection import select_alive
from leaf.snapshot.view import ShardView

logger = logging.getLogger(__name__)


@dataclass(eq=False, repr=False)
class ViewPartialsBuilder:
    """Builds and removes the partials that a leaf stores for accelerated views.

    Use it from one event loop only. The callback ``suspect`` is called with the key of a shard that
    seems damaged.
    """

    shards: Shards
    follower: Follower
    tools: FragmentTools
    settings: LeafSettings
    suspect: Callable[[ShardKey], None]
    _thread: ThreadPoolExecutor = field(
        default_factory=lambda: ThreadPoolExecutor(1, "leaf-accelerate")
    )
    _cancellation: Cancellation = field(default_factory=Cancellation)
    _woken: asyncio.Event = field(default_factory=asyncio.Event)

    def wake(self) -> None:
        """Makes :meth:`run_forever` build partials at once. Called after a view was accelerated."""
        self._woken.set()

    def usage(self) -> CacheUsage:
        """The total size of the partials on disk, and the limit for that size."""
        used = sum(shard.partial_store.size_bytes for shard in list(self.shards.all().values()))
        return CacheUsage(used, self.settings.stored_partials_bytes)

    async def run_forever(self) -> None:
        """Builds missing partials at regular intervals, until cancelled."""
        while True:
            self._woken.clear()
            for key in self.shards.all():
                await self._maintain(key)
            with suppress(TimeoutError):
                async with asyncio.timeout(self.settings.accelerate_every_s):
                    await self._woken.wait()

    async def drain(self) -> None:
        """Ends the thread, after :meth:`run_forever` has been cancelled."""
        await asyncio.to_thread(self._thread.shutdown)

    async def _maintain(self, key: ShardKey) -> None:
        with self.shards.using([key]) as shards:
            for shard in shards.values():
                if not shard.partial_store.kept:
                    continue
                self._cancellation.resume()
                call = partial(self._build_missing, shard, self.follower.snapshot)
                # A view that forces restarts holds back only the builds of its own collection.
                owner = Owner(sql=f"accelerated views of collection_{key[0]}")
                try:
                    with WATCHDOG.owned_by(owner):
                        await watched(self._thread, call, self._cancellation.cancel)
                except AlderError as error:
                    logger.error("partials of shard %s could not be built: %s", key, error)
                    if error.reason is Reason.CORRUPT:
                        self.suspect(key)

    def _build_missing(self, shard: Shard, snapshot: Snapshot) -> None:
        """Removes obsolete partials, and builds missing ones up to the disk limit."""
        view, stored = shard.view, shard.partial_store
        load_into_memory(stored.take_cold(), view, shard.keyed, self.tools, self._cancellation)
        stored.forget(lambda _, one: not _is_accelerated(one, snapshot))
        stored.forget_segments(segment.number for segment in view.segments)
        at = horizon_of(view, None)
        for segment in view.segments:
            selected = select_alive(segment, at)
            for name, one in stored.kept.items():
                if stored.has(name, selected):
                    continue
                try:
                    table = segment_partial(
                        view, selected, one.fragment, shard.keyed, self.tools, self._cancellation
                    )
                except AlderError as error:
                    if error.reason is not Reason.SCHEMA_CHANGED:
                        raise
                    logger.info("the view %s must be planned again: %s", one.view, error)
                    continue
                if not stored.put(name, selected, table, self._free_bytes()):
                    return

    def _free_bytes(self) -> int:
        usage = self.usage()
        return usage.size_bytes_max - usage.size_bytes


def load_into_memory(
    cold: Iterable[leaf_pb2.KeptFragment],
    view: ShardView,
    keyed: bool,
    tools: FragmentTools,
    cancellation: Cancellation,
) -> None:
    """Loads the stored partials of the given fragments into the in-memory cache.

    It does so by running each fragment once and discarding the result.
    """
    mode = FragmentMode(point_lookup=False)
    for one in cold:
        run_fragment({0: view}, one.fragment, None, keyed, tools, cancellation, mode)


def _is_accelerated(kept: leaf_pb2.KeptFragment, snapshot: Snapshot) -> bool:
    """True if a registered fragment belongs to the current version of an accelerated view.

    Also True if the catalog snapshot is older than the fragment, because that snapshot may not
    contain the view yet.
    """
    if snapshot.revision < kept.revision:
        return True
    view = snapshot.definitions.get(kept.view)
    return view is not None and view.accelerate and view.newest.number == kept.version
