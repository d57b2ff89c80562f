"""Opens the shards that the catalog places on this leaf, and closes all other shards.

A replica is deleted when the catalog drops it. Replicas that the catalog never placed here are
kept, but not used. A replica that is newly placed here (a joining replica) is opened once it is
built.

Code that uses a shard holds it through :meth:`Shards.using`, and a shard is closed only when
nothing holds it. A damaged shard is wiped and then refilled by the tailers, if its sources still
have all their records. Otherwise the shard stays closed, and queries on it fail.
:mod:`leaf.shard.completeness` detects a shard whose directory was wiped or restored from an old
copy outside of Alder.

Everything here runs on the event loop; stores are opened and closed on worker threads.
"""

import asyncio
import logging
import math
import time
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Executor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import Final, Protocol

from alder.catalog.model import Collection, Snapshot
from alder.common_errors import corrupt
from alder.errors import AlderError, Reason
from alder.states.health import State
from alder_common.cluster.source_history import History, WholeHistory
from alder_common.interfaces.tiers import MakeDocumentColumns
from alder_common.lru import CacheUsage
from alder_common.store.failures import store_failure
from leaf.node.placement import Placement
from leaf.node.placement import ShardKey as ShardKey
from leaf.node.replica_directory import beyond_repair
from leaf.node.replica_stores import Migrate, ReplicaStores
from leaf.remote.reading import ObjectStorage
from leaf.settings import LeafSettings
from leaf.shard.shard import Shard

logger = logging.getLogger(__name__)
ACTIVE_S: Final = 15.0
"""How long after its last use a shard counts as active."""
IDLE_SHARDS_PER_ROUND: Final = 16
"""How many idle shards a background loop visits per interval, on average."""
_OpenFunction = Callable[[Path, Collection, int], Shard]
"""Opens a shard. The integer is the newest leaf generation in which it may have served queries."""


class Follower(Protocol):
    """Provides the current catalog snapshot and signals changes to it."""

    @property
    def snapshot(self) -> Snapshot:
        """The newest catalog snapshot that this process has."""
        ...

    @property
    def is_cut_off(self) -> bool:
        """True while the controller can't be reached."""
        ...

    async def changed(self) -> None:
        """Waits for the next catalog snapshot."""
        ...


@dataclass(slots=True)
class _OpenShard:
    key: ShardKey
    shard: Shard
    users: int = 0
    unused: asyncio.Event = field(default_factory=asyncio.Event)


class Shards:
    """The open shards of a node."""

    def __init__(
        self,
        node_id: str,
        directory: Path,
        settings: LeafSettings,
        executor: Executor,
        history: History | None = None,
        documents: MakeDocumentColumns | None = None,
        storage: ObjectStorage | None = None,
        migrate: Migrate | None = None,
    ) -> None:
        self.node_id = node_id
        self._stores = ReplicaStores(directory, settings, documents, storage, migrate)
        self._executor = executor
        self._open_stores_max = settings.open_stores
        self._history = history or WholeHistory()
        self.placement = Placement()
        self.revision = 0
        """The last catalog revision that was applied completely."""
        self._open: dict[ShardKey, _OpenShard] = {}
        self._refusals: dict[ShardKey, AlderError] = {}
        self._unbuilt: set[ShardKey] = set()
        self._drops: dict[ShardKey, asyncio.Task[None]] = {}
        self._deleted: set[ShardKey] = set()
        self._leaving: set[Path] = set()
        """The replicas of dropped collections that are still in use."""
        self._changing = asyncio.Lock()
        self._served_in: dict[ShardKey, int] = {}
        """The newest generation in which each shard may have served; new shards are absent."""
        self._used_s: OrderedDict[ShardKey, float] = OrderedDict()
        """When each active shard was last used, oldest first."""
        self._in_use: Counter[ShardKey] = Counter()
        self._last_opening = 0
        self._openings: dict[int, int] = {}
        """For each collection, the number of the last opening of one of its shards."""

    @property
    def generation(self) -> int:
        """The leaf's generation, a number that grows with each start of the leaf.

        It is 0 until the first catalog snapshot is applied.
        """
        return self._stores.generation

    def cache_usage(self) -> CacheUsage:
        """Usage of the cache of decoded pages, which all shards share."""
        return self._stores.cache.usage()

    def get(self, key: ShardKey) -> Shard | None:
        """The shard, if it is open."""
        found = self._open.get(key)
        return None if found is None else found.shard

    def of_collection(self, collection_id: int) -> list[int]:
        """The ascending numbers of a collection's shards that are open and serving."""
        serving = self.placement.serving.get(collection_id, ())
        return [number for number in serving if (collection_id, number) in self._open]

    def all(self) -> dict[ShardKey, Shard]:
        """Every open shard."""
        return {key: entry.shard for key, entry in self._open.items()}

    def active_keys(self, since_s: float = -math.inf) -> list[ShardKey]:
        """The shards that were recently used, opened, closed or placed, or are still in use.

        Frequent checks visit only these, so that idle shards cost nothing. Uses before the
        monotonic time ``since_s`` don't count.
        """
        used_s, oldest_s = self._used_s, time.monotonic() - ACTIVE_S
        while used_s and next(iter(used_s.values())) < oldest_s:
            used_s.popitem(last=False)
        recent = takewhile(lambda key: used_s[key] >= since_s, reversed(used_s))
        return list({*recent, *self._in_use})

    def active(self) -> dict[ShardKey, Shard]:
        """The open shards among :meth:`active_keys`."""
        return {key: self._open[key].shard for key in self.active_keys() if key in self._open}

    async def pause(self, interval_s: float) -> None:
        """The pause of a loop that visits all shards. It is longer if there are many, all idle."""
        for _ in range(1 + len(self._open) // IDLE_SHARDS_PER_ROUND):
            await asyncio.sleep(interval_s)
            if self.active_keys():
                return

    def note_use(self, key: ShardKey) -> None:
        """Makes a shard active. Call it for any change that is made outside of :meth:`using`."""
        self._used_s[key] = time.monotonic()
        self._used_s.move_to_end(key)

    def opened_after(self, opening: int) -> tuple[int, list[int]]:
        """The number of the last opening of a shard, and the collections of those after a number.

        The numbers also grow from one start of the leaf to the next.
        """
        later = self._openings.items() if opening != self._last_opening else ()
        return self._last_opening, [owner for owner, number in later if number > opening]

    @contextmanager
    def using(
        self, keys: list[ShardKey], activates: bool = True
    ) -> Iterator[dict[ShardKey, Shard]]:
        """Yields the requested shards, and keeps them open during the ``with`` block.

        Shards that are not open are omitted. Reports on all shards pass ``activates=False``.
        """
        held = {key: self._open[key] for key in keys if key in self._open}
        for entry in held.values():
            entry.users += 1
            if activates:
                self._in_use[entry.key] += 1
        try:
            yield {key: entry.shard for key, entry in held.items()}
        finally:
            for entry in held.values():
                entry.users -= 1
                if activates:
                    self.note_use(entry.key)
                    self._in_use[entry.key] -= 1
                    if not self._in_use[entry.key]:
                        del self._in_use[entry.key]
                if not entry.users:
                    entry.unused.set()

    def collection(self, key: ShardKey) -> Collection | None:
        """The collection of a shard; None if the catalog does not place it here."""
        return self.placement.fed.get(key)

    def owned(self) -> Mapping[ShardKey, Collection]:
        """The shards that the catalog places here, open or not."""
        return self.placement.fed

    def is_unbuilt(self, key: ShardKey) -> bool:
        """True for a replica that the catalog has newly placed here and that is not built yet."""
        return key in self._unbuilt

    def unused(self) -> list[Path]:
        """The directories of the replicas that are kept on disk, but not used."""
        return sorted(self._stores.kept)

    def undeleted(self) -> set[ShardKey]:
        """The dropped replicas that may still have files on disk."""
        return self.placement.dropped.keys() - self._deleted

    def refusal(self, keys: Iterable[ShardKey]) -> AlderError | None:
        """If one of the given shards failed to open, returns its error; otherwise None."""
        found = next((self._refusals[key] for key in keys if key in self._refusals), None)
        # Clear the traceback, or an error that is raised many times would accumulate all their
        # frames.
        return None if found is None else found.with_traceback(None)

    async def follow(self, snapshot: Snapshot) -> None:
        """Opens and removes shards to match a catalog snapshot.

        A shard that can't be opened is skipped and logged; :meth:`open_missing` retries it.
        """
        if not snapshot.revision:
            return
        async with self._changing:
            stores, earlier = self._stores, self.placement
            now = self.placement = Placement.of(snapshot, self.node_id)
            for key in earlier.replicas.keys() | now.replicas.keys():
                if earlier.replicas.get(key) != now.replicas.get(key):
                    self.note_use(key)
            owners = {key[0] for key in now.replicas}
            self._openings = {one: at for one, at in self._openings.items() if one in owners}
            stores.origins = snapshot.origins
            # Scanning all shard directories is slow, and most catalog changes drop no shard.
            look = not earlier.fed or bool(stores.kept or earlier.replicas - now.replicas.keys())
            if not self.generation:
                node = snapshot.nodes.get(self.node_id)
                last = 0 if node is None else node.generation
                stores.generation = last + 1
                self._served_in = dict.fromkeys(now.fed, last)
            self._deleted &= now.dropped.keys()
            self._unbuilt = set(filter(now.joins, self._unbuilt))
            self._drop_undeleted()
            for key in list(self._open):
                is_foreign = stores.origins.contradict(earlier.snapshot.origins, key[0])
                if key in now.fed and not is_foreign:
                    continue
                self._served_in.pop(key, None)
                entry, look = self._open.pop(key), True
                if entry.users and snapshot.collection_of_id(key[0]) is None:
                    self._leaving.add(entry.shard.path)
                    self._drops[key] = asyncio.create_task(self._leave(entry))
                else:
                    await self._close(entry)
            if look:
                await self._remove_unplaced()
            await self._add_missing()
            await self._change_settings(earlier)
            self.revision = snapshot.revision

    async def open_missing(self) -> None:
        """Tries again to open this leaf's unopened shards, and to delete its dropped replicas."""
        async with self._changing:
            self._drop_undeleted()
            await self._add_missing()

    async def reopen(self, key: ShardKey) -> None:
        """Closes a shard once it is unused, and opens it again."""
        async with self._changing:
            if entry := self._open.pop(key, None):
                await self._close(entry)
                self._stores.reached[entry.shard.path] = entry.shard.view.positions
                await self._add(key, self._stores.open)

    async def rebuild(self, key: ShardKey) -> None:
        """Wipes a shard once it is unused. It serves again when the tailers have refilled it."""
        async with self._changing:
            if entry := self._open.pop(key, None):
                await self._close(entry)
                await self._add(key, self._stores.empty)

    async def install(self, key: ShardKey, copy: Path) -> None:
        """Installs a directory as the replica of a shard, replacing any existing one."""
        async with self._changing:
            if entry := self._open.pop(key, None):
                why = f"shard {key[1]} is being replaced by a copy; try again"
                self._refusals[key] = AlderError(Reason.UNAVAILABLE, why, state=State.REFILLING)
                await self._close(entry)
            owed = None if entry is None else entry.shard.completeness.owed
            await self._add(key, partial(self._stores.install, copy, owed))
            if key in self._open:
                self._unbuilt.discard(key)

    async def close(self) -> None:
        """Closes every shard once it is unused."""
        async with self._changing:
            self.placement = Placement()
            rests = len(self._open) > self._open_stores_max
            for key in list(self._open):
                await self._close(self._open.pop(key), rests)
        await asyncio.gather(*self._drops.values())

    async def _change_settings(self, earlier: Placement) -> None:
        for key, entry in list(self._open.items()):
            collection = self.placement.fed[key]
            is_changed = collection is not earlier.fed.get(key)
            if is_changed and entry.shard.needs_settings(collection.settings):
                self.note_use(key)
                with suppress(AlderError):  # The maintenance loop reopens a shard that fails.
                    await self._on_thread(partial(entry.shard.change_settings, collection.settings))

    async def _add_missing(self) -> None:
        fed = self.placement.fed
        self._refusals = {key: why for key, why in self._refusals.items() if key in fed}
        for key, collection in fed.items():
            if key in self._open or key in self._unbuilt or key in self._drops:
                continue
            if not self.placement.joins(key) or await self._find_built(key, collection):
                await self._add(key, self._stores.open)

    async def _find_built(self, key: ShardKey, collection: Collection) -> bool:
        """True if the directory of a newly placed (joining) replica exists on disk.

        If the directory does not exist, the replica is marked as not built. If the disk can't be
        read, the error is saved as the reason why the replica is not open.
        """
        path = self._stores.path(collection, key[1])
        try:
            if await self._on_thread(partial(self._stores.is_built, path)):
                return True
            self._refusals.pop(key, None)
            self._unbuilt.add(key)
        except OSError as error:
            self._refusals[key] = store_failure(path, "opened", error)
        return False

    async def _add(self, key: ShardKey, open_function: _OpenFunction) -> None:
        collection = self.collection(key)
        if collection is None:
            return
        path = self._stores.path(collection, key[1])
        last = self._served_in.get(key, 0)
        try:
            try:
                shard = await self._on_thread(partial(open_function, path, collection, last))
            except AlderError as error:
                if error.reason is not Reason.CORRUPT:
                    raise
                await self._check_history(path, collection, error)
                shard = await self._on_thread(partial(self._stores.empty, path, collection, last))
        except (AlderError, OSError) as error:
            if key not in self._refusals:
                logger.error("shard %d of %s can't be opened: %s", key[1], collection.name, error)
            self._refusals[key] = (
                error if isinstance(error, AlderError) else store_failure(path, "opened", error)
            )
            return
        self._refusals.pop(key, None)
        self._served_in[key] = self.generation
        self._open[key] = _OpenShard(key, shard)
        self.note_use(key)
        self._last_opening = max(self._last_opening, self.generation << 32) + 1
        self._openings[key[0]] = self._last_opening

    async def _check_history(self, path: Path, collection: Collection, error: AlderError) -> None:
        try:
            missing = await self._history.missing(collection)
        except AlderError as why:
            raise AlderError(
                why.reason,
                f"{path} is damaged; a rebuild must wait for its sources to respond: {why.message}",
                state=State.DAMAGED,
            ) from error
        if missing:
            raise corrupt(
                f"a shard of {collection.name} is damaged ({error.message}), and can't be built "
                f"again, {beyond_repair(path, self.node_id, missing)}"
            ) from error
        logger.error("the replica %s is built again from the log: %s", path, error)

    def _drop_undeleted(self) -> None:
        for key in self.undeleted() - self._drops.keys():
            drop = self._drop(key, self.placement.dropped[key], self._open.pop(key, None))
            self._drops[key] = asyncio.create_task(drop, name=f"leaf-drop-{key}")

    async def _drop(self, key: ShardKey, collection: Collection, entry: _OpenShard | None) -> None:
        """Closes and deletes a dropped replica.

        This runs in its own task, so that other catalog changes need not wait for the requests that
        still use the replica.
        """
        path = self._stores.path(collection, key[1])
        try:
            if entry is not None:
                await self._close(entry)
            async with self._changing:
                await self._on_thread(partial(self._stores.drop, path, collection))
                self._deleted.add(key)
        except (AlderError, OSError) as error:
            logger.warning("%s can't be removed now: %s", path, error)
        finally:
            del self._drops[key]

    async def _leave(self, entry: _OpenShard) -> None:
        """Like :meth:`_drop`, for a replica whose collection was dropped."""
        try:
            await self._close(entry)
            async with self._changing:
                self._leaving.remove(entry.shard.path)
                await self._remove_unplaced()
        finally:
            del self._drops[entry.key]

    async def _remove_unplaced(self) -> None:
        # A closed leaf has an empty placement, in which every collection would seem dropped.
        if not self.placement.snapshot.revision:
            return
        remove = partial(self._stores.remove_unplaced, self.placement, set(self._leaving))
        try:
            await self._on_thread(remove)
        except OSError as error:
            logger.warning("can't scan for dropped replicas now: %s", error)

    async def _close(self, entry: _OpenShard, rests: bool = False) -> None:
        """Closes a shard once it is unused. Unwritten rows are later read from the log again."""
        self.note_use(entry.key)
        while entry.users:
            entry.unused.clear()
            await entry.unused.wait()
        try:
            await self._on_thread(partial(entry.shard.close, rests))
        except AlderError as error:
            logger.error("%s did not close cleanly: %s", entry.shard.path, error)

    async def _on_thread[T](self, call: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._executor, call)
