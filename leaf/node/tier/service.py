"""The background work of a leaf that keeps old segments in object storage.

One loop moves segments to the store, one keeps the pins equal to what the replicas need, and one
sizes the cache, so that none waits for another. They have threads of their own, because the store
may hang. If it fails, segments stay on the disk beyond the limit, and ingest goes on.
"""

import asyncio
import logging
import math
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from alder.catalog.model import Snapshot
from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder.v1 import common_pb2, leaf_pb2
from alder_common.backup.ownership import NotOwner
from alder_common.backup.pins import Holder, delete_restored_pin, owner_of
from alder_common.backup.pruning import Pruner
from alder_common.backup.store import BackupStore
from alder_common.interfaces.health import problem_of
from alder_common.tasks.daemon_threads import DaemonThreads
from alder_common.tasks.supervisor import Supervisor
from leaf.engine.duckdb_pool import Cancellation
from leaf.format.segment_object import Layout, Location
from leaf.node.open_shards import ShardKey, Shards
from leaf.node.replica_directory import objects_in_use
from leaf.node.threads import interruptible, uninterrupted
from leaf.node.tier.checks import (
    SAMPLES,
    SameStore,
    check_sample,
    lacking,
    missing_error,
    sampled,
)
from leaf.node.tier.disk_limit import DiskLimit
from leaf.node.tier.leaf_pins import LeafPins
from leaf.node.tier.owner import LeafOwner
from leaf.node.tier.uploader import Uploader
from leaf.remote.range_cache import Counter
from leaf.remote.reading import ObjectStorage, Reading
from leaf.settings import LeafSettings
from leaf.shard.offload_choice import LocalSegment, next_offload
from leaf.shard.shard import Shard

logger = logging.getLogger(__name__)
_CLAIM_S_MAX: Final = 10.0


class Tier:
    """Runs on the event loop. ``changed`` and ``suspect`` are as for :class:`Maintenance`."""

    def __init__(
        self,
        shards: Shards,
        storage: ObjectStorage,
        location: str,
        directory: Path,
        settings: LeafSettings,
        changed: Callable[[], None],
        suspect: Callable[[ShardKey], None],
        fail: Callable[[Exception], None],
    ) -> None:
        self.store: Final = BackupStore(location, 1, settings.fetch_timeout_s)
        self._shards, self._storage, self._settings = shards, storage, settings
        self._directory, self._changed, self._suspect = directory, changed, suspect
        self._pins = LeafPins(self.store, shards.node_id, directory)
        self._uploader = Uploader(self.store, self._pins, storage.cache, settings.fetch_timeout_s)
        self._same_store, self._fail = SameStore(self.store), fail
        interval_s = settings.checkpoint_interval_s
        self._owner = LeafOwner(self.store, shards.node_id, directory, interval_s)
        self._pruner = Pruner(self.store)
        self._threads = DaemonThreads(4, "leaf-storage")
        self._disk = DiskLimit(directory, storage.cache, settings)
        self._purged: dict[ShardKey, int] = {}
        self._failures: dict[str, tuple[AlderError, float]] = {}
        """The last failure of each kind of work, and when to try again."""
        self._released_s = self._checked_s = -math.inf
        self._placed: object = None
        """The leaf's replicas, and those that it has yet to delete, at the last release."""
        self._cached: set[str] | None = None
        """The objects that the cache may have ranges of."""

    async def claim(self, snapshot: Snapshot) -> None:
        """Raises NotOwner if the store says at once that this directory must not use it."""
        try:
            async with asyncio.timeout(_CLAIM_S_MAX):
                await self._run(partial(self._owner.check, snapshot))
        except NotOwner:
            raise
        except (AlderError, TimeoutError) as error:
            logger.debug("the store is claimed later: %s", error)

    async def start(self, loops: Supervisor) -> None:
        """Starts the background work, after the shards have been opened."""
        await self._run(self._storage.cache.reset)
        await self._try("the cache", self._tend_cache)
        loops.supervise("segment uploads", self._offload_forever)
        loops.supervise("disk cache", self._tend_forever)
        loops.supervise("pins", self._pin_forever)

    def close(self) -> None:
        """Ends the threads, after the loops have ended and the shards have been closed."""
        self._storage.close()
        self._pruner.stopping.set()
        self._threads.shutdown()

    async def _offload_forever(self) -> None:
        while True:
            if not await self._try("uploads", self._offload_next):
                await self._shards.pause(self._settings.sync_interval_s)

    async def _tend_forever(self) -> None:
        while True:
            await self._try("the cache", self._tend_cache)
            await self._shards.pause(self._settings.sync_interval_s)

    async def _pin_forever(self) -> None:
        while True:
            await self._try("lost objects", self._drop_given_up)
            await self._try("pins", self._tend_pins)
            is_failing = "objects" in self._failures or self._storage.cache[Counter.SUSPECT_NAME]
            if is_failing or time.monotonic() - self._checked_s >= self._check_every_s:
                await self._try("objects", self._check_objects)
            await self._shards.pause(self._settings.sync_interval_s)

    @asynccontextmanager
    async def adopting(self, key: ShardKey, objects: Sequence[Location]) -> AsyncIterator[None]:
        """Pins the objects of a copy for the replica that is built from it. Raises UNAVAILABLE."""
        holder, names = self._holder(key), [one.name for one in objects]
        await self.check_store()
        with self._pins.holding(holder, names):
            await self._run(partial(self._pins.add, holder, self._revision, names))
            if absent := await self._run(partial(lacking, self.store, objects)):
                raise unavailable(
                    f"{self.store.location} lacks {len(absent)} of the copy's segments; all leaves "
                    "must have the same `storage`"
                )
            yield

    async def check_store(self) -> None:
        """Raises AlderError unless the store has the leaf's objects, and the leaf may write."""
        snapshot = self._shards.placement.snapshot
        identity = snapshot.identity
        try:
            await self._run(partial(self._owner.check, snapshot))
        except NotOwner as error:
            self._fail(error)
            raise
        self._pins.copy_name = identity.name if identity.is_restored else ""
        await self._run(partial(self._same_store.check, self._objects(), identity.has_storage))

    async def lost_objects(self, key: ShardKey) -> dict[str, int]:
        """The rows in each of a replica's objects that the store lacks. Raises UNAVAILABLE."""
        await self._run(partial(self._owner.check, self._shards.placement.snapshot))
        segments = shard.view.segments if (shard := self._shards.get(key)) else ()
        rows = {one.blocks.location: one.rows for one in segments if one.blocks.location}
        absent = await self._run(partial(lacking, self.store, rows))
        return {one.name: count for one, count in rows.items() if one.name in absent}

    def _objects(self) -> set[str]:
        return set().union(*(one.objects() for one in self._shards.all().values()))

    def purged_until(self, key: ShardKey) -> int:
        """The offset after the last erasure record whose data no pin or cached range keeps."""
        return self._purged.get(key, 0)

    def copies_of(self, collection_id: int) -> list[str]:
        """Where the store may keep rows of a collection, beyond the reach of this server."""
        url = self.store.url
        found = [f"earlier versions of the objects in {url}"] * self.store.objects.keeps_versions
        return found + [f"what {url}/{one} keeps" for one in self._other_pins(collection_id)]

    def _other_pins(self, collection_id: int) -> list[str]:
        """The folders with pins of a collection, or of any, that are not of its replicas."""
        snapshot = self._shards.placement.snapshot
        placed = {
            owner_of(snapshot, one): {
                (replica.shard, replica.leaf) for replica in one.fed_replicas()
            }
            for one in snapshot.collections.values()
            if collection_id in (0, one.collection_id)
        }
        return sorted(self._pins.others_than(placed))

    def problems(self) -> list[common_pb2.Problem]:
        """The current failures."""
        leaf = self._shards.node_id
        return [
            problem_of("storage", f"{what} of {leaf}", error)
            for what, (error, _) in self._failures.items()
        ]

    def describe(self) -> leaf_pb2.StorageDescription:
        """The sizes and the statistics of all processes."""
        cache, shards = self._storage.cache, self._shards.all().values()
        return leaf_pb2.StorageDescription(
            url=self.store.url,
            stored_bytes=sum(one.view.segments.remote_bytes for one in shards),
            disk_bytes=self._disk.used_bytes + cache[Counter.SIZE_BYTES],
            disk_bytes_max=self._disk.limit_bytes,
            requests=cache[Counter.REQUESTS],
            fetched_bytes=cache[Counter.FETCHED_BYTES],
            failures=cache[Counter.FAILURES],
            hits=cache[Counter.HITS],
            misses=cache[Counter.MISSES],
            other_pins=self._other_pins(0),
        )

    async def _try[T](self, what: str, work: Callable[[], Awaitable[T]]) -> T | None:
        if what in self._failures and time.monotonic() < self._failures[what][1]:
            return None
        try:
            result = await work()
        except AlderError as error:
            if what not in self._failures:
                logger.warning("object storage, %s: %s", what, error.message)
            # A new error, because the traceback would keep segments, and so their files.
            failure = AlderError(error.reason, error.message)
            self._failures[what] = failure, time.monotonic() + self._settings.retry_s
            return None
        self._failures.pop(what, None)
        return result

    async def _run[T](self, call: Callable[[], T], uses_shard: bool = False) -> T:
        with self._disk_errors():
            if uses_shard:
                return await uninterrupted(self._threads, call)
            return await asyncio.get_running_loop().run_in_executor(self._threads, call)

    @contextmanager
    def _disk_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise unavailable(
                f"{error.filename or self.store.location} can't be used ({error.strerror}); check "
                "`storage` in the leaf's settings, and the free space of its disk"
            ) from error

    async def _offload_next(self) -> bool:
        shards = {
            key: one for key, one in self._shards.all().items() if self._may_offload(key, one)
        }
        chosen = await self._run(partial(self._choose, shards))
        key = next((one for one in shards if chosen and one == chosen.shard), None)
        if chosen is None or key is None:
            return False
        await self.check_store()
        with self._shards.using([key]) as held:
            if held.get(key) is not shards[key] or key not in self._shards.owned():
                return False
            shard, stop = shards[key], Cancellation()

            def check() -> None:
                if self._shards.get(key) is not shard or not self._may_offload(key, shard):
                    stop.cancel()
                stop.check()

            upload = partial(
                self._uploader.offload,
                shard,
                chosen.entry,
                self._holder(key),
                self._revision,
                check,
            )
            try:
                with self._disk_errors():
                    return await interruptible(self._threads, upload, stop, None)
            except AlderError as error:
                if error.reason is Reason.CORRUPT:
                    self._suspect(key)
                if error.reason is not Reason.DEADLINE:
                    raise
                return False
            finally:
                self._changed()

    def _may_offload(self, key: ShardKey, shard: Shard) -> bool:
        """An upload during an erasure would only spread the erased rows."""
        return key in self._shards.owned() and not (
            shard.failing or shard.view.erasures.needs_purge
        )

    def _choose(self, shards: dict[ShardKey, Shard]) -> LocalSegment | None:
        if not self._disk.limit_bytes:
            return None
        segments = [
            one for key, shard in shards.items() for one in shard.offloading.candidates(key)
        ]
        disk = self._disk
        return next_offload(segments, disk.other_bytes, disk.limit_bytes, self._settings)

    async def _tend_cache(self) -> None:
        await self._run(partial(self._disk.measure, list(self._shards.all().values())))

    async def _drop_given_up(self) -> None:
        for key, collection in list(self._shards.owned().items()):
            with self._shards.using([key] if collection.lost_objects else []) as held:
                for shard in held.values():
                    places = (one.blocks.location for one in shard.view.segments)
                    if any(one and one.name in collection.lost_objects for one in places):
                        drop = partial(shard.compaction.drop_lost, collection.lost_objects)
                        await self._run(drop, uses_shard=True)
                        self._changed()

    async def _tend_pins(self) -> None:
        # An empty replica may be on the wrong disk, and the right one may come back.
        shards = {
            key: one for key, one in self._shards.all().items() if one.objects() or not one.missing
        }
        purged = {key: one.view.erasures.purged_until for key, one in shards.items()}
        is_erased = any(until > self._purged.get(key, 0) for key, until in purged.items())
        is_settled = not self._uploader.has_abandoned
        for key, shard in shards.items():
            is_settled &= await self._tend_pin(key, shard)
        is_erased &= is_settled
        # The files of a replica are deleted before the revision that drops it counts as applied.
        is_applied = self._shards.revision == self._revision
        placed = is_applied, {*self._shards.owned()}, self._shards.undeleted()
        is_due = time.monotonic() - self._released_s >= self._settings.checkpoint_interval_s
        if is_erased or is_due or placed != self._placed:
            await self.check_store()
            snapshot = self._shards.placement.snapshot
            await self._run(partial(self._pins.release, snapshot, self._has_files))
            self._released_s, self._placed = time.monotonic(), placed
        await self._sweep_cache(is_erased)
        if is_erased:
            await self._run(partial(self._pruner.delete_all_unused, logger.debug))
            await self.check_store()
        if is_settled:
            self._purged = purged

    async def _tend_pin(self, key: ShardKey, shard: Shard) -> bool:
        """Makes a replica's pin list what it needs. Returns False if that has to be repeated."""
        with self._shards.using([key], activates=False) as held:
            if held.get(key) is not shard or key not in self._shards.owned():
                return False
            holder, revision = self._holder(key), self._revision
            if self._pins.is_current(holder, shard.objects()):
                return True
            added = self._pins.added[holder]
            # Readers take over a segment before the shard lets go of it, so they are asked last.
            names = frozenset(self._pins.held(holder) | shard.objects())
            names |= await self._run(partial(objects_in_use, shard.path))
            if self._pins.is_current(holder, names):
                return True
            # A crash must not bring back a segment that has no pin.
            await self._run(shard.store.sync, uses_shard=True)
        await self.check_store()
        if not await self._run(partial(self._pins.replace, holder, revision, names, added)):
            return False
        await self._run(partial(delete_restored_pin, self.store, shard.path))
        return True

    async def _sweep_cache(self, is_forced: bool) -> None:
        """Removes the cached ranges of segments that are gone."""
        names = self._pins.held() | self._objects()
        if is_forced or self._cached is None or not self._cached <= names:
            self._storage.background = Reading(None)
            await self._run(partial(self._storage.cache.keep_only, names))
        self._cached = names

    async def _check_objects(self) -> None:
        objects, layouts = set[Location](), list[tuple[Layout, int | None]]()
        cache = self._storage.cache
        noted, suspects = cache[Counter.SUSPECT_NAME], cache.suspect_among(self._objects())
        keys = [key for key, one in self._shards.all().items() if one.view.segments.remote_bytes]
        for number, key in enumerate(random.sample(keys, len(keys))):
            with self._shards.using([key]) as held:
                for shard in held.values():
                    objects.update(filter(None, (s.blocks.location for s in shard.view.segments)))
                    count = SAMPLES // len(keys) + (number < SAMPLES % len(keys))
                    sample = partial(sampled, shard.view.segments, count, suspects)
                    layouts += await self._run(sample, uses_shard=True)
                    del sample
        absent = await self._run(partial(lacking, self.store, objects))
        if absent:
            raise missing_error(self.store, absent, len(objects))
        for layout, offset in sorted(layouts, key=lambda one: one[1] is None):
            await self._run(partial(check_sample, self._storage.requests, layout, offset))
        if cache[Counter.SUSPECT_NAME] == noted:
            cache.count(Counter.SUSPECT_NAME, -noted)
        self._checked_s = time.monotonic()

    @property
    def _check_every_s(self) -> float:
        return self._settings.scrub_every_s / 24 or math.inf

    @property
    def _revision(self) -> int:
        return self._shards.placement.snapshot.revision

    def _holder(self, key: ShardKey) -> Holder:
        placement = self._shards.placement
        if key not in placement.fed:
            raise unavailable(f"shard {key[1]} is no longer on this leaf")
        return Holder(
            owner_of(placement.snapshot, placement.fed[key]), key[1], self._shards.node_id
        )

    def _has_files(self, holder: Holder) -> bool:
        """Also true for a replica that was renamed to free its name."""
        folders = self._directory.glob(f"{holder.owner.collection_id}-*/{holder.shard}*")
        return any(one.name.partition(".")[0] == str(holder.shard) for one in folders)
