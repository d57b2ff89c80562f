"""Builds the partials of accelerated views in the background, one per sealed segment.

The partials are stored on disk, so that a query of the view need not read the segments. A single
thread builds them, which leaves CPU time for queries and merges. The partials of views that are no
longer accelerated are removed.

A partial is outdated once rows of its segment are deleted or replaced. Queries correct for that, so
outdated partials are rebuilt at a limited pace, beginning with the most changed. During a bulk
load, a pass builds only one partial, so that the load keeps the cores.
"""

import asyncio
import logging
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from alder.catalog.model import Snapshot
from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from alder_common.lru import CacheUsage
from alder_common.tasks.lanes import watched
from alder_common.tasks.watchdog import WATCHDOG, Owner
from leaf.engine.duckdb_pool import Cancellation
from leaf.node.open_shards import Follower, ShardKey, Shards
from leaf.query.engine_scan import check_overflow, run_over_rows
from leaf.query.model import FragmentTools
from leaf.query.scan import ScanPart
from leaf.query.shard_filter import Filtering
from leaf.query.shard_read import ShardAtCut
from leaf.rollups.matching import RollupMatcher
from leaf.rollups.syntax import TypeResolver
from leaf.scan.row_values import ValueReader
from leaf.settings import LeafSettings
from leaf.shard.shard import Shard
from leaf.snapshot.partial_store import PartialStore
from leaf.snapshot.selection import SelectedRows

logger = logging.getLogger(__name__)
REBUILD_S_MAX: Final = 1.0
"""After this time, a pass over a shard leaves further outdated partials to the next pass."""
LOAD_PAUSE_S: Final = 3.0
"""A bulk load counts as finished after this time without a large push."""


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
            for key, shard in self.shards.all().items():
                if shard.partial_store.kept:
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
        """Removes obsolete partials, and builds missing and outdated ones up to the disk limit."""
        view, stored = shard.view, shard.partial_store
        stored.forget(lambda _, one: not _is_accelerated(one, snapshot))
        # A segment that is being uploaded gets its partials before the shard lists it.
        stored.forget_segments({*(one.number for one in view.segments), *shard.offloading.arriving})
        reader = ValueReader(self.tools.engine, view.schema.fields, shard.keyed, self._cancellation)
        newest = ShardAtCut(0, view, None, None, Filtering((), reader))
        resolver, kept = TypeResolver(self.tools.engine, self._cancellation), stored.kept
        rebuilding_s, failed = 0.0, set[bytes]()
        for name, selected, is_missing in _needed(newest, stored, list(kept)):
            if name in failed or (rebuilding_s >= REBUILD_S_MAX and not is_missing):
                continue
            begun_s, one = time.monotonic(), kept[name]
            try:
                check_overflow({0: view}, one.fragment)
                matcher = RollupMatcher(name, one.fragment, resolver, self.tools.rollups)
                rows = [ScanPart(newest, selected)]
                levels = matcher.levels(
                    run_over_rows(matcher.computing(), rows, reader, self.tools)
                )
            except AlderError as error:
                if error.reason in {Reason.CORRUPT, Reason.DEADLINE}:
                    raise
                if error.reason is Reason.SCHEMA_CHANGED:
                    logger.info("the view %s must be planned again: %s", one.view, error)
                else:
                    logger.error("partials of the view %s could not be built: %s", one.view, error)
                    failed.add(name)
                continue
            if not stored.put(name, selected, levels, self._free_bytes()):
                return
            rebuilding_s += 0 if is_missing else time.monotonic() - begun_s
            if shard.since_large_push_s < LOAD_PAUSE_S:
                return

    def _free_bytes(self) -> int:
        usage = self.usage()
        return usage.size_bytes_max - usage.size_bytes


def _needed(
    shard: ShardAtCut, stored: PartialStore, names: list[bytes]
) -> list[tuple[bytes, SelectedRows, bool]]:
    """The partials to build, each with whether it is missing, by descending rows to gain."""
    found = []
    for place in shard.places:
        segment, task = shard.view.segments[place], shard.task_at(place)
        for name in names:
            known = stored.find(name, segment)
            rows = segment.rows if known is None else sum(map(len, known.changes(task.selected)))
            if rows:
                found.append((rows, (name, task.selected, known is None)))
    return [build for _, build in sorted(found, key=lambda one: -one[0])]


def _is_accelerated(kept: leaf_pb2.KeptFragment, snapshot: Snapshot) -> bool:
    """True if a registered fragment belongs to the current version of an accelerated view.

    Also True if the catalog snapshot is older than the fragment, because that snapshot may not
    contain the view yet.
    """
    if snapshot.revision < kept.revision:
        return True
    view = snapshot.definitions.get(kept.view)
    return view is not None and view.accelerate and view.newest.number == kept.version
