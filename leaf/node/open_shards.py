"""The open shards of a leaf: opens those that the catalog places here, and closes the others.

Replicas that the catalog dropped are deleted. Those that it never placed here are kept, unused.

Whoever works with a shard holds it through :meth:`Shards.using`; it is closed only when nobody does
any more. A damaged shard is emptied, and tailers fill it again, if its sources still have their
beginning. Otherwise it stays closed, and queries are told why. If somebody else emptied a shard or
put an old copy in its place, its generation tells that (:mod:`leaf.shard.completeness`).

Everything here runs on the event loop; worker threads open and close.
"""

import asyncio
import logging
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Executor
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Protocol

from alder.catalog.model import Collection, Snapshot
from alder.catalog.origins import Origins
from alder.catalog.positions import PositionVector
from alder.contract.health import State
from alder.contract.interfaces import MakeDocumentColumns
from alder.errors import AlderError, Reason
from alder.runtime.store.failures import store_failure
from alder.runtime.store.options import StoreMemory
from leaf.node import replica_directory
from leaf.node.log_reach import History, WholeHistory, beyond_repair
from leaf.segment.page_cache import CacheUsage, PageCache
from leaf.settings import LeafSettings
from leaf.shard.recovery import past_of
from leaf.shard.shard import Shard

logger = logging.getLogger(__name__)
ShardKey = tuple[int, int]
"""Collection id and shard number."""
_OpenFunction = Callable[[Path, Collection, int], Shard]
"""Opens a shard. The number is the newest generation in which the shard may have answered."""


class Follower(Protocol):
    """Follows the catalog."""

    @property
    def snapshot(self) -> Snapshot:
        """The newest snapshot at hand."""
        ...

    async def changed(self) -> None:
        """Waits for the next snapshot."""
        ...


@dataclass(slots=True)
class _OpenShard:
    shard: Shard
    path: Path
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
    ) -> None:
        self._node_id = node_id
        self._directory = directory
        self._settings = settings
        self._cache = PageCache(settings.cache_bytes)
        self._executor = executor
        self._memory = StoreMemory(settings.block_cache_bytes, settings.write_buffers_bytes)
        self._history = history or WholeHistory()
        self._documents = documents
        self._open: dict[ShardKey, _OpenShard] = {}
        self._owned: Mapping[ShardKey, Collection] = {}
        self._origins = Origins()
        self._kept: set[Path] = set()
        """Replicas that this catalog has no place for, and has not dropped or could not remove."""
        self._refusals: dict[ShardKey, AlderError] = {}
        self._changing = asyncio.Lock()
        self.generation = 0
        """Grows with each start of the leaf; known once the catalog is followed."""
        self._answered_in: dict[ShardKey, int] = {}
        """The newest generation in which each shard may have answered; none for one that is new."""
        self._reached: dict[Path, PositionVector] = {}
        """Where shards stood that were closed after a failed write, and may come back with less."""

    def cache_usage(self) -> CacheUsage:
        """Usage of the cache of decoded pages, which all shards share."""
        return self._cache.usage()

    def get(self, key: ShardKey) -> Shard | None:
        """The shard, if it is open."""
        found = self._open.get(key)
        return None if found is None else found.shard

    def of_collection(self, collection_id: int) -> list[int]:
        """The numbers of the open shards of a collection, ascending."""
        return sorted(shard for owner, shard in self._open if owner == collection_id)

    def all(self) -> dict[ShardKey, Shard]:
        """Every open shard."""
        return {key: entry.shard for key, entry in self._open.items()}

    @contextmanager
    def using(self, keys: list[ShardKey]) -> Iterator[dict[ShardKey, Shard]]:
        """Keeps shards open while the context lasts. Gives those of these keys that are open."""
        held = {key: self._open[key] for key in keys if key in self._open}
        for entry in held.values():
            entry.users += 1
        try:
            yield {key: entry.shard for key, entry in held.items()}
        finally:
            for entry in held.values():
                entry.users -= 1
                if not entry.users:
                    entry.unused.set()

    def collection(self, key: ShardKey) -> Collection | None:
        """The collection of a shard; None if the catalog does not place it here."""
        return self._owned.get(key)

    def owned(self) -> Mapping[ShardKey, Collection]:
        """The shards that the catalog places here, open or not."""
        return self._owned

    def refusal(self, keys: Iterable[ShardKey]) -> AlderError | None:
        """Why one of these shards could not be opened; None if all could."""
        found = next((self._refusals[key] for key in keys if key in self._refusals), None)
        # An error that is raised many times would keep the frames of all of them.
        return None if found is None else found.with_traceback(None)

    async def follow(self, snapshot: Snapshot) -> None:
        """Opens and removes shards until they are those of the snapshot.

        A shard that can't be opened is left out and logged; :meth:`open_missing` tries again.
        """
        if not snapshot.revision:
            return
        async with self._changing:
            before, self._origins = self._origins, snapshot.origins
            earlier, self._owned = self._owned, _owned(snapshot, self._node_id)
            # Looking through the directories of all shards takes long, and most changes drop none.
            look = not earlier or bool(self._kept or earlier.keys() - self._owned.keys())
            if not self.generation:
                node = snapshot.nodes.get(self._node_id)
                last = 0 if node is None else node.generation
                self.generation = last + 1
                self._answered_in = dict.fromkeys(self._owned, last)
            for key in list(self._open):
                if key not in self._owned or self._origins.contradict(before, key[0]):
                    self._answered_in.pop(key, None)
                    await self._close(key)
                    look = True
            if look:
                loop = asyncio.get_running_loop()
                try:
                    await loop.run_in_executor(self._executor, self._remove_unowned, self._owned)
                except OSError as error:
                    logger.warning("dropped replicas can't be looked for now: %s", error)
            await self._add_missing()

    async def open_missing(self) -> None:
        """Tries again to open what belongs here and is not open."""
        async with self._changing:
            await self._add_missing()

    async def reopen(self, key: ShardKey) -> None:
        """Closes a shard once it is unused, and opens it again."""
        async with self._changing:
            if entry := self._open.get(key):
                await self._close(key)
                self._reached[entry.path] = entry.shard.view.positions
                await self._add(key, self._open_shard)

    async def rebuild(self, key: ShardKey) -> None:
        """Empties a shard once it is unused. It answers again once it has all its rows back."""
        async with self._changing:
            if key in self._open:
                await self._close(key)
                await self._add(key, self._empty_shard)

    async def close(self) -> None:
        """Closes every shard once it is unused."""
        async with self._changing:
            self._owned = {}
            for key in list(self._open):
                await self._close(key)

    async def _add_missing(self) -> None:
        self._refusals = {key: why for key, why in self._refusals.items() if key in self._owned}
        for key in self._owned:
            if key not in self._open:
                await self._add(key, self._open_shard)

    async def _add(self, key: ShardKey, open_function: _OpenFunction) -> None:
        collection = self._owned.get(key)
        if collection is None:
            return
        path = self._path(collection.log_topic, key)
        last = self._answered_in.get(key, 0)
        loop = asyncio.get_running_loop()
        try:
            try:
                shard = await loop.run_in_executor(
                    self._executor, open_function, path, collection, last
                )
            except AlderError as error:
                if error.reason is not Reason.CORRUPT:
                    raise
                await self._check_history(path, collection, error)
                shard = await loop.run_in_executor(
                    self._executor, self._empty_shard, path, collection, last
                )
        except (AlderError, OSError) as error:
            if key not in self._refusals:
                logger.error("shard %d of %s does not open: %s", key[1], collection.name, error)
            self._refusals[key] = (
                error if isinstance(error, AlderError) else store_failure(path, "opened", error)
            )
            return
        self._refusals.pop(key, None)
        self._answered_in[key] = self.generation
        self._open[key] = _OpenShard(shard, path)

    async def _check_history(self, path: Path, collection: Collection, error: AlderError) -> None:
        try:
            missing = await self._history.missing(collection)
        except AlderError as why:
            raise AlderError(
                why.reason,
                f"{path} is damaged, and is kept until its sources can be asked: {why.message}",
                state=State.DAMAGED,
            ) from error
        if missing:
            raise AlderError(
                Reason.CORRUPT,
                f"a shard of {collection.name} is damaged ({error.message}), and can't be built "
                f"again, {beyond_repair(path, missing)}",
            ) from error
        logger.error("the replica %s is built again from the log: %s", path, error)

    def _open_shard(self, path: Path, collection: Collection, last: int) -> Shard:
        replica_directory.install_successor(path)
        shard = self._create_shard(path, collection)
        try:
            replica_directory.check_partitions(path, shard.identities, collection)
            self._open_in_generation(shard, path, last)
        except AlderError:
            shard.close()
            raise
        return shard

    def _empty_shard(self, path: Path, collection: Collection, last: int) -> Shard:
        """Replaces a replica; how far it was is on disk before anything of it is deleted."""
        past = past_of(path)
        successor = self._create_shard(replica_directory.new_successor(path), collection)
        try:
            successor.completeness.go_on_from(past)
        finally:
            successor.close()
        replica_directory.delete(path)
        return self._open_shard(path, collection, last)

    def _open_in_generation(self, shard: Shard, path: Path, last: int) -> None:
        if not shard.completeness.open_in(self.generation, last):
            logger.error(
                "%s is not the replica that answered last; it is filled again from its "
                "sources, and does not answer until then",
                path,
            )
        if path in self._reached:
            shard.completeness.reach_again(self._reached[path])
            del self._reached[path]

    def _create_shard(self, path: Path, collection: Collection) -> Shard:
        documents = None
        if collection.builds_on_earlier:
            if self._documents is None:
                raise AlderError(Reason.UNSUPPORTED, "this leaf can't apply patches")
            documents = partial(self._documents, collection)
        origin = self._origins.of(collection.collection_id)
        replica_directory.check_origin(path, origin)
        shard = Shard(
            path,
            collection.collection_id,
            collection.keyed,
            self._settings,
            self._cache,
            self._memory,
            collection=collection.settings,
            documents=documents,
        )
        replica_directory.note_origin(path, origin)
        return shard

    async def _close(self, key: ShardKey) -> None:
        """Closes a shard. Rows that can't be written any more are read again from the log."""
        entry = await self._wait_until_unused(key)
        try:
            await asyncio.get_running_loop().run_in_executor(self._executor, entry.shard.close)
        except AlderError as error:
            logger.error("shard %s did not close well: %s", key, error)

    async def _wait_until_unused(self, key: ShardKey) -> _OpenShard:
        entry = self._open.pop(key)
        while entry.users:
            entry.unused.clear()
            await entry.unused.wait()
        return entry

    def _remove_unowned(self, owned: Mapping[ShardKey, Collection]) -> None:
        """Deletes replicas that the catalog dropped; keeps those that it never placed here."""
        expected = {self._path(collection.log_topic, key) for key, collection in owned.items()}
        for parent in filter(Path.is_dir, self._directory.iterdir()):
            collection_id = parent.name.partition("-")[0]
            if not collection_id.isdecimal():
                continue
            for path in filter(Path.is_dir, parent.iterdir()):
                if replica_directory.is_deleted(path):
                    shutil.rmtree(path, ignore_errors=True)
                elif replica_directory.replaced(path) not in expected:
                    self._remove_or_keep(path, self._origins.of(int(collection_id)))
            if not any(parent.iterdir()):
                parent.rmdir()

    def _remove_or_keep(self, path: Path, origin: int) -> None:
        try:
            if origin and replica_directory.noted_origin(path) == str(origin):
                logger.info("removing %s, which the catalog does not place here any more", path)
                replica_directory.delete(path)
            elif path not in self._kept:
                self._kept.add(path)
                logger.warning(
                    "%s is kept, but not used: the catalog does not name it, and does not say that "
                    "it dropped it; put the catalog.sqlite back that was in use with it, or delete "
                    "this directory if it is not needed",
                    path,
                )
        except (AlderError, OSError) as error:
            self._kept.add(path)
            logger.warning("%s can't be removed: %s", path, error)

    def _path(self, collection: str, key: ShardKey) -> Path:
        return self._directory / f"{key[0]}-{collection}" / f"{key[1]}"


def _owned(snapshot: Snapshot, node_id: str) -> dict[ShardKey, Collection]:
    return {
        (collection.collection_id, entry.shard): collection
        for collection in snapshot.collections.values()
        for entry in collection.shards
        if entry.leaf == node_id
    }
