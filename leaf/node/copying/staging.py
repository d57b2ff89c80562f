"""Manages the staging folder in which replicas are built, and validates the built replicas.

Everything in the folder is temporary: a finished replica is moved to its final location, and
leftovers of a killed leaf are removed at the next start.
"""

import asyncio
import secrets
import shutil
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Executor
from contextlib import asynccontextmanager, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.common_errors import corrupt
from alder.errors import AlderError, Reason
from alder_common.store.failures import store_failure
from alder_common.store.rocksdb import Store
from leaf.format import keyspace
from leaf.format.segment_object import Location
from leaf.node import replica_directory
from leaf.node.threads import uninterrupted
from leaf.segment.blocks import stored_locations
from leaf.shard.recovery import outline
from leaf.shard.scrub import Scrub

STAGING: Final = "staging"


class Impossible(Exception):
    """A replica can't be built, and retrying will not help."""


class Staging:
    """Allocates staging directories and reserves disk space. Use it on the event loop only."""

    def __init__(self, leaf: Path, spare_bytes: Callable[[], int], threads: Executor) -> None:
        """``spare_bytes`` returns how much disk space may be used."""
        self._folder = leaf / STAGING
        self._spare_bytes = spare_bytes
        self._threads = threads
        self._reserved_bytes = 0

    async def remove_leftovers(self) -> None:
        """Removes everything in the staging folder."""
        await asyncio.to_thread(shutil.rmtree, self._folder, ignore_errors=True)

    @asynccontextmanager
    async def directory(self) -> AsyncIterator[Path]:
        """Yields an unused path and removes it afterwards. Converts OSError to AlderError."""
        path = self._folder / secrets.token_hex(8)
        try:
            yield path
        except OSError as error:
            raise store_failure(path, "written", error) from error
        finally:
            await uninterrupted(self._threads, partial(shutil.rmtree, path, ignore_errors=True))

    @contextmanager
    def room(self, size_bytes: int) -> Iterator[None]:
        """Reserves disk space for one replica build during the ``with`` block.

        Fails if there is not enough space. The error is AlderError(OVERLOADED) if other builds have
        reserved space, and :class:`Impossible` otherwise.
        """
        spare = self._spare_bytes()
        if size_bytes + self._reserved_bytes > spare:
            if self._reserved_bytes:
                raise AlderError(
                    Reason.OVERLOADED, "other running copy jobs have reserved the free disk space"
                )
            raise Impossible(
                f"the replica needs {size_bytes / 1e6:,.1f} MB, and the leaf's disk has "
                f"{max(spare, 0) / 1e6:,.1f} MB to spare; free up space, or choose another leaf"
            )
        self._reserved_bytes += size_bytes
        try:
            yield
        finally:
            self._reserved_bytes -= size_bytes


def adopt(
    path: Path,
    collection: Collection,
    origin: int,
    generation: int,
    behind: bool,
    scrub: bool,
    check: Callable[[], None],
) -> tuple[PositionVector, list[Location]]:
    """Validates a copied replica, and assigns it to this leaf. Returns its positions and objects.

    This is a blocking call. If ``path`` does not exist, an empty replica is created. Set the flag
    ``behind`` if the copy may lack rows that queries have already seen. The copy must then catch up
    with its sources before it serves queries (invariant I8). If the flag ``scrub`` is set, all data
    of the copy is checked for damage first. The callback ``check`` may raise an exception to abort
    the scrub.

    Raises AlderError: CORRUPT if the copy is damaged; other reasons if it belongs to another
    catalog or can't be read now.
    """
    replica_directory.check_origin(path, origin)
    with closing(Store(path, keyspace.FAMILIES)) as store:
        manifest, positions, identities = outline(store)
        replica_directory.check_partitions(path, identities, collection)
        reading = Scrub(store, manifest, collection.name, check)
        if scrub and (damage := next(reading.damages_everywhere(), "")):
            raise corrupt(damage)
        objects = [*stored_locations(store, sorted(manifest.numbers)).values()]
        batch = store.batch()
        batch.put(keyspace.META, keyspace.GENERATION_KEY, b"%d" % generation)
        if behind:
            since = keyspace.encode_positions(positions)
            batch.put(keyspace.META, keyspace.REFILL_KEY, since)
        store.write(batch)
    replica_directory.note_origin(path, origin)
    return positions, objects
