"""Builds one replica in the staging folder, from the best available source of data.

The build tries, in this order: copying the replica of another leaf, downloading the newest stored
checkpoint, and creating an empty replica that is then filled from the log. The new shard of a split
or merge has no replica to copy, so it is built from the shards that it replaces.
"""

import asyncio
import logging
import random
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Executor
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from alder_common.backup.manifest import size_bytes
from alder_common.backup.shard_checkpoints import ShardCheckpoints, ShardName
from alder_common.cluster.source_history import History
from alder_common.interfaces.tiers import MakeDocumentColumns
from leaf.engine.duckdb_pool import Cancellation
from leaf.node.copying.peers import PeerReplica, Peers
from leaf.node.copying.staging import Impossible, Staging, adopt
from leaf.node.open_shards import ShardKey, Shards
from leaf.node.threads import interruptible, uninterrupted
from leaf.node.tier.service import Tier
from leaf.node.worker_processes import WorkerProcesses
from leaf.reshard.build import build_shard
from leaf.settings import LeafSettings

logger = logging.getLogger(__name__)
TRANSFERS_MAX: Final = 3
"""How many copies a leaf fetches and checks at once. More would only slow its queries."""
SOURCES_TIMEOUT_S: Final = 0.5
"""How long to wait for the sources' oldest offsets. On timeout, a copy is scrubbed before use."""
STORED: Final = ("the newest stored checkpoint", "the stored checkpoint before the newest")


@dataclass(frozen=True, slots=True)
class BuildTools:
    """The resources that all replica builds of a leaf share."""

    node_id: str
    shards: Shards
    peers: Peers | None
    history: History
    staging: Staging
    workers: WorkerProcesses
    threads: Executor
    settings: LeafSettings
    documents: MakeDocumentColumns | None
    store: ShardCheckpoints | None
    tier: Tier | None = None
    transfers: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(TRANSFERS_MAX))


@dataclass(slots=True)
class Build:
    """One attempt to build a replica.

    Each ``from_`` method tries one source of data, such as a peer leaf. It returns the directory of
    the new replica, or None on failure. The directory is removed when ``stack`` is closed.

    The set ``damaged`` identifies the copies that are known to be damaged, as (source, shard)
    pairs. The attempt skips these copies, and adds any damaged copy that it finds.

    The flag ``replaces`` is set if the new replica replaces an old replica that may have served
    queries. If the old replica is intact, the field ``beyond`` contains its positions. Only a copy
    that is ahead of these positions is then used.
    """

    tools: BuildTools
    key: ShardKey
    collection: Collection
    stack: AsyncExitStack
    tell: Callable[[str], None]
    damaged: set[tuple[str, int]]
    replaces: bool = False
    beyond: PositionVector | None = None
    troubles: list[str] = field(default_factory=list)
    """Why each attempted source failed."""
    fragments: list[leaf_pb2.Fragment] = field(default_factory=list)
    """The fragments that recently ran on the source, for warming up the caches."""
    unscrubbed: bool = False
    """True if the returned directory has not been scrubbed yet."""
    _fetched_bytes: int = 0
    _remote_bytes: dict[Path, int] = field(default_factory=dict)
    """For each copy, the size of its segments in object storage."""

    async def from_peers(self, shard: int, leaves: Sequence[str]) -> Path | None:
        """Copies a shard from one of the given leaves, preferring this leaf itself."""
        for leaf in sorted(leaves, key=lambda one: (one != self.tools.node_id, random.random())):
            if path := await self._tried(leaf, shard, partial(self._fetch, leaf, shard)):
                return path
        return None

    async def from_store(self) -> Path | None:
        """Downloads the newest stored checkpoint that is not damaged."""
        if (store := self.tools.store) is not None:
            for place, source in enumerate(STORED):
                path = await self._tried(source, self.key[1], partial(self._download, store, place))
                if (source, self.key[1]) not in self.damaged:
                    return path
        return None

    async def from_log(self) -> Path | None:
        """Creates an empty replica for the tailers to fill.

        Returns None if the collection's sources no longer have all their records.
        """
        return await self._tried("the sources", self.key[1], self._begin_empty)

    async def from_parents(self) -> Path | None:
        """Builds the new shard of a split or merge. Raises Impossible or AlderError."""
        tools, child = self.tools, self.tools.shards.placement.replicas[self.key]
        parents = list(filter(child.overlaps, self.collection.shards))
        # Fetch concurrently, because the checkpoints for a merge must be at similar positions.
        fetches = (self.from_peers(one.shard, one.leaves) for one in parents)
        slots = {}
        for one, path in zip(
            parents, await asyncio.gather(*fetches, return_exceptions=True), strict=True
        ):
            if isinstance(path, BaseException):
                raise path
            if path is None:
                self.check_possible(one.shard, one.leaves)
                return None
            slots[path] = range(one.slot_begin, one.slot_end)
        target = await self.stack.enter_async_context(tools.staging.directory())
        own = range(child.slot_begin, child.slot_end)
        storage = tools.tier.store.location if tools.tier else ""
        arguments = target, self.collection, own, slots, tools.settings, tools.documents, storage
        # The new shard is built whole on the disk. It takes its share of each parent's objects.
        remote_bytes = sum(
            self._remote_bytes.get(path, 0) * min(len(own), len(whole)) // len(whole)
            for path, whole in slots.items()
        )
        self.tell(f"is being built from shard {' and '.join(str(one.shard) for one in parents)}")
        try:
            with tools.staging.room(self._fetched_bytes + remote_bytes):
                await tools.workers.run_in_background(
                    partial(build_shard, *arguments), tools.threads
                )
        except AlderError as error:
            if error.reason in (Reason.UNAVAILABLE, Reason.OVERLOADED):
                raise
            raise Impossible(error.message) from error
        await self._adopt(target, behind=False)
        return target

    def check_possible(self, shard: int, leaves: Sequence[str]) -> None:
        """Raises Impossible if the shard's replica is known to be damaged on all given leaves.

        A leaf that is merely down does not count as damaged, because it may come back.
        """
        if all((leaf, shard) in self.damaged for leaf in leaves):
            raise Impossible(
                f"no intact copy of shard {shard} is left ({'; '.join(self.troubles)}); see alder "
                "status, and try again once the shard is repaired"
            )

    async def _tried(
        self, source: str, shard: int, fill: Callable[[Path], Awaitable[None]]
    ) -> Path | None:
        if (source, shard) in self.damaged:
            self.troubles.append(f"{source}: its copy is damaged")
            return None
        try:
            async with AsyncExitStack() as stack:
                path = await stack.enter_async_context(self.tools.staging.directory())
                await fill(path)
                self.stack.push_async_exit(stack.pop_all())
        except AlderError as error:
            self.troubles.append(f"{source}: {error.message}")
            if error.reason is Reason.CORRUPT:
                self.damaged.add((source, shard))
                name = self.collection.name
                logger.error("shard %d of %s from %s is damaged: %s", shard, name, source, error)
            return None
        return path

    async def _fetch(self, leaf: str, shard: int, target: Path) -> None:
        tools, placement = self.tools, self.tools.shards.placement
        if tools.peers is None or not placement.is_live(leaf):
            raise unavailable("that leaf is not running")
        peer = PeerReplica(tools.peers, leaf, (self.key[0], shard), tools.settings.copy_timeout_s)
        report, self.fragments = await peer.report(placement.snapshot.revision)
        reported = PositionVector.from_proto(report.positions)
        self._check_further(reported)
        here = tools.shards.get(self.key)
        if self.replaces and not (here and reported.reaches(here.view.positions)):
            # Otherwise, rows that only the local replica has could be lost.
            await self._check_history(reported)
        try:
            async with tools.transfers:
                later, intact = await self._scrub_can_wait(shard), False
                if leaf == tools.node_id:
                    await self._link(peer.key, target)
                else:
                    with tools.staging.room(report.disk_bytes):
                        tell = self._progress(leaf)
                        intact = await peer.fetch(target, report.disk_bytes, tell, scrub=not later)
                scrub = not (later or intact)
                positions = await self._adopt(target, behind=self.replaces, scrub=scrub)
            if not positions.reaches(reported):
                raise unavailable("the replica on that leaf lost rows while it was being copied")
        except AlderError as error:
            if error.reason is Reason.CORRUPT:
                await peer.have_checked(self.collection, report.disk_bytes)
            raise
        self._fetched_bytes += report.disk_bytes
        self.unscrubbed = later

    async def _scrub_can_wait(self, shard: int) -> bool:
        """True if a new copy may be opened first and scrubbed (checked for damage) later.

        Two conditions must hold. Another replica of the shard is down, which makes the copy urgent.
        And the collection's sources still have all records. Queries do not need the scrub, because
        they verify what they read. The scrub only prevents a damaged copy from replacing the last
        intact replica. Even that would lose no data, as long as the shard can be rebuilt from its
        sources.
        """
        placement = self.tools.shards.placement
        if not self.replaces and shard == self.key[1] and placement.misses_a_peer(self.key):
            with suppress(AlderError, TimeoutError):
                async with asyncio.timeout(SOURCES_TIMEOUT_S):
                    return not await self.tools.history.missing(self.collection)
        return False

    async def _download(self, store: ShardCheckpoints, place: int, target: Path) -> None:
        placement = self.tools.shards.placement
        name = ShardName.of(placement.snapshot, self.collection, placement.replicas[self.key])
        stored = await store.newest(name, place)
        if stored is None:
            raise unavailable("no such checkpoint exists")
        positions = PositionVector.from_proto(stored.parts[0].positions)
        self._check_further(positions)
        await self._check_history(positions)
        async with self.tools.transfers:
            with self.tools.staging.room(size_bytes(stored.parts)):
                await store.download(name, stored, target, self._progress(STORED[place]))
            await self._adopt(target, behind=True)

    async def _link(self, key: ShardKey, target: Path) -> None:
        with self.tools.shards.using([key]) as held:
            if key not in held:
                raise unavailable(f"shard {key[1]} is not open")
            await uninterrupted(self.tools.threads, partial(held[key].checkpoint, target))

    async def _begin_empty(self, target: Path) -> None:
        await self._check_history(PositionVector())
        with self.tools.staging.room(0):
            await self._adopt(target, behind=True)

    async def _check_history(self, since: PositionVector) -> None:
        if missing := await self.tools.history.missing(self.collection, since):
            raise AlderError(Reason.OUT_OF_RANGE, missing)

    def _check_further(self, offered: PositionVector) -> None:
        beyond = self.beyond
        if beyond is not None and (beyond.reaches(offered) or not offered.reaches(beyond)):
            raise unavailable("the copy there is not ahead of the local replica")

    def _progress(self, source: str) -> Callable[[str], None]:
        return lambda progress: self.tell(f"is being copied from {source}: {progress}")

    async def _adopt(self, path: Path, *, behind: bool, scrub: bool = True) -> PositionVector:
        shards, stop = self.tools.shards, Cancellation()
        origin = shards.placement.snapshot.origins.of(self.key[0])
        # The copy may have read a source file that was discovered after this attempt began.
        collection = shards.collection(self.key) or self.collection
        arguments = path, collection, origin, shards.generation, behind, scrub, stop.check
        at, objects = await interruptible(
            self.tools.threads, partial(adopt, *arguments), stop, None
        )
        if objects:
            if self.tools.tier is None:
                raise unavailable(
                    "the copy has segments in object storage, but this leaf has no `storage`"
                )
            await self.stack.enter_async_context(self.tools.tier.adopting(self.key, objects))
            self._remote_bytes[path] = sum(one.size_bytes for one in objects)
        return at
