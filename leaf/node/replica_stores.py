"""Opens, wipes, replaces and deletes the replicas in a leaf's directory.

Calls block, run one at a time, and raise AlderError or OSError. The argument ``last`` is always the
newest leaf generation (the leaf's start counter) in which the replica may have served queries.
"""

import logging
import shutil
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from alder.catalog.model import RULES_NEWEST, Collection
from alder.catalog.origins import Origins
from alder.catalog.positions import PositionVector
from alder.common_errors import unsupported
from alder.errors import AlderError
from alder.states.health import State
from alder_common.backup.objects import make_directory, sync
from alder_common.interfaces.health import state_of
from alder_common.interfaces.tiers import MakeDocumentColumns
from alder_common.store.options import StoreMemory
from alder_common.telemetry.metrics import Cache
from leaf.node import replica_directory
from leaf.node.placement import Placement
from leaf.node.replica_directory import UNPLACED_FILE
from leaf.remote.reading import ObjectStorage
from leaf.segment.page_cache import WorkingSetCache
from leaf.settings import LeafSettings
from leaf.shard.recovery import past_of
from leaf.shard.shard import Shard

logger = logging.getLogger(__name__)
Migrate = Callable[[Path, Collection, ObjectStorage | None], None]
"""Takes a closed replica to today's rules; see :func:`upgrade.replicas.upgrade_replica`."""


class ReplicaStores:
    """The stores of one leaf, and the caches that they share."""

    def __init__(
        self,
        directory: Path,
        settings: LeafSettings,
        documents: MakeDocumentColumns | None,
        storage: ObjectStorage | None = None,
        migrate: Migrate | None = None,
    ) -> None:
        self._migrate = migrate
        self._storage = storage
        self._directory = directory
        self._settings = settings
        self._documents = documents
        self._memory = StoreMemory(settings.block_cache_bytes, settings.write_buffers_bytes)
        self.cache = WorkingSetCache(settings.cache_bytes, Cache.PAGES)
        self.origins = Origins()
        self.generation = 0
        self.kept: set[Path] = set()
        """Unused replicas on disk: those unknown to the catalog, and those whose removal failed."""
        self.reached: dict[Path, PositionVector] = {}
        """The positions of shards that were closed after a failed write.

        Such a shard may reopen at earlier positions, and must then catch up before it serves
        queries.
        """

    def path(self, collection: Collection, shard: int) -> Path:
        """The directory of a replica."""
        return self._directory / collection.directory_name / f"{shard}"

    def open(self, path: Path, collection: Collection, last: int) -> Shard:
        """Opens or creates a replica. One of an earlier release is migrated first."""
        replica_directory.install_successor(path)
        shard = self._create_shard(path, collection)
        try:
            replica_directory.check_partitions(path, shard.identities, collection)
            if shard.rules == RULES_NEWEST:
                self._open_in_generation(shard, path, last)
        except AlderError:
            shard.close()
            raise
        if shard.rules != RULES_NEWEST:
            shard.close()
            if self._migrate is None:
                raise unsupported(f"this leaf was started without the migrations that {path} needs")
            self._migrate(path, collection, self._storage)
            return self.open(path, collection, last)
        shard.store.forget_summary()
        self.kept.discard(path)
        with suppress(OSError):
            (path / UNPLACED_FILE).unlink()
        return shard

    def is_built(self, path: Path) -> bool:
        """True if the directory of a newly placed replica exists.

        An old, unused replica at the same path does not count; it is renamed first.
        """
        self._move_aside_if_kept(path)
        return path.exists()

    def empty(self, path: Path, collection: Collection, last: int) -> Shard:
        """Wipes a replica by replacing it with an empty one.

        The empty replica stores the positions of the old one, and serves queries only after it has
        reached them again.
        """
        past = past_of(path)
        successor = self._create_shard(replica_directory.new_successor(path), collection)
        try:
            successor.completeness.inherit_target(past)
        finally:
            successor.close()
        replica_directory.delete(path)
        return self.open(path, collection, last)

    def install(
        self, copy: Path, owed: PositionVector | None, path: Path, collection: Collection, last: int
    ) -> Shard:
        """Installs a finished copy as a replica, replacing the existing one if there is one.

        If positions are passed as the argument ``owed``, the copy serves queries as soon as it
        reaches these positions. It then need not catch up with the end of its sources first.
        """
        make_directory(path.parent)
        copy.rename(replica_directory.new_successor(path))
        if path.exists():
            replica_directory.delete(path)
        replica_directory.install_successor(path)
        sync(path.parent)
        shard = self.open(path, collection, last)
        if owed is not None:
            with suppress(AlderError):  # On failure, it catches up with its sources instead.
                shard.completeness.rebuild_to(owed)
        return shard

    def drop(self, path: Path, collection: Collection) -> None:
        """Deletes all files of a replica, unless another catalog placed it here (I10)."""
        try:
            replica_directory.check_origin(path, self.origins.of(collection.collection_id))
        except AlderError as error:
            if state_of(error) == State.FOREIGN:
                return
            raise
        self._move_aside_if_kept(path)
        self.reached.pop(path, None)
        replica_directory.new_successor(path)
        if path.exists():
            logger.info("removing %s, which the catalog has dropped", path)
            replica_directory.delete(path)
            sync(path.parent)

    def _move_aside_if_kept(self, path: Path) -> None:
        """Frees a path for a new replica, by renaming an old replica that is not in the catalog.

        A catalog that was restored from an older copy reuses shard numbers. Without the rename, a
        job could reuse the old replica's directory. A rollback of that job would then delete the
        old replica's rows.
        """
        if (path in self.kept and path.exists()) or (path / UNPLACED_FILE).exists():
            aside = replica_directory.move_aside(path)
            self.kept.add(aside)
            logger.warning(
                "%s is kept as %s, because a new replica needs its name; delete it if it is not "
                "needed",
                path,
                aside.name,
            )
        self.kept.discard(path)

    def _open_in_generation(self, shard: Shard, path: Path, last: int) -> None:
        if not shard.completeness.open_in(self.generation, last):
            logger.error(
                "%s is not the replica that last served queries; it is being refilled from its "
                "sources and serves no queries until then",
                path,
            )
        if path in self.reached:
            shard.completeness.reach_again(self.reached[path])
            del self.reached[path]

    def _create_shard(self, path: Path, collection: Collection) -> Shard:
        documents = None
        if collection.builds_on_earlier:
            if self._documents is None:
                raise unsupported(
                    "this leaf was started without a document decoder, so it can't apply patches"
                )
            documents = partial(self._documents, collection)
        origin = self.origins.of(collection.collection_id)
        replica_directory.check_origin(path, origin)
        shard = Shard(
            path,
            collection.collection_id,
            collection.keyed,
            self._settings,
            self.cache,
            self._memory,
            collection=collection.settings,
            documents=documents,
            scratch=self._directory,
            storage=self._storage,
        )
        replica_directory.note_origin(path, origin)
        return shard

    def remove_unplaced(self, placement: Placement, in_use: set[Path]) -> None:
        """Deletes the replicas of collections that were dropped, except those ``in_use``.

        If the collection still exists, its replica is kept, even if the catalog does not list that
        replica. The catalog may have been restored from a copy that was made before the shard moved
        to this leaf.
        """
        named = {**placement.fed, **placement.dropped}
        expected = in_use | {self.path(collection, key[1]) for key, collection in named.items()}
        living = {one.collection_id for one in placement.snapshot.collections.values()}
        for parent in filter(Path.is_dir, self._directory.iterdir()):
            collection_id = parent.name.partition("-")[0]
            if not collection_id.isdecimal():
                continue
            dropped_by = 0 if int(collection_id) in living else self.origins.of(int(collection_id))
            for path in filter(Path.is_dir, parent.iterdir()):
                if replica_directory.is_deleted(path):
                    shutil.rmtree(path, ignore_errors=True)
                elif replica_directory.replaced(path) not in expected:
                    self._remove_or_keep(path, dropped_by)
            if not any(parent.iterdir()):
                parent.rmdir()

    def _remove_or_keep(self, path: Path, origin: int) -> None:
        try:
            if origin and replica_directory.noted_origin(path) == str(origin):
                logger.info("removing %s, which the catalog no longer places here", path)
                replica_directory.delete(path)
            elif path not in self.kept:
                self.kept.add(path)
                logger.warning(
                    "%s is kept, but not used: the catalog neither lists it nor has dropped it; "
                    "restore the catalog.sqlite that was used with it, or delete this directory "
                    "if it is not needed",
                    path,
                )
                with suppress(OSError):
                    (path / UNPLACED_FILE).touch()
        except (AlderError, OSError) as error:
            self.kept.add(path)
            logger.warning("%s can't be removed: %s", path, error)
