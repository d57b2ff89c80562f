"""Stores the catalog in S3 or etcd, where all controllers can read it.

A commit writes the whole catalog under new keys. It takes effect when the leader record is updated
to point to those keys. Keys sort in commit order. To clean up, a leader deletes only the keys that
sort before its own newest commit. This is safe even if the leader has been replaced and has not
noticed yet, because the new leader's keys sort later.
"""

import asyncio
import itertools
import logging
import re
import secrets
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final

from alder.catalog.model import Collection, Snapshot
from alder.common_errors import conflict, unavailable
from alder.errors import AlderError
from alder.v1.election_pb2 import LeaderRecord
from alder_common.catalog.snapshot_messages import SnapshotEncoder
from alder_common.tasks.supervisor import keep_running
from controller.changes import CatalogState, Change
from controller.election.encoding import ReadCollection, damaged, decode_state, encode, encode_state
from controller.election.shared_store import VALUE_BYTES_MAX, SharedStore, retried
from controller.election.term import LEADER_KEY, Term, read_record
from controller.store import FIRST_REVISION, CatalogStore

logger = logging.getLogger(__name__)
PARTS: Final = "catalog"
_PART: Final = re.compile(PARTS + r"/\d{12}-\d{12}-\d{4}")
"""Matches the key of one chunk of a stored catalog: term, commit number and chunk number.

The cleanup of old catalog versions deletes only keys that match.
"""
_SWEEP_PAUSE_S: Final = 1.0


class SharedCatalog:
    """Implements :class:`controller.catalog.Store` on S3 or etcd, for one term of leadership.

    The caller must run one commit at a time.
    """

    def __init__(self, term: Term, read_collection: ReadCollection = Collection.from_proto) -> None:
        self._read_collection = read_collection
        self._term = term
        self._store = term.store
        self._state = CatalogState(Snapshot(FIRST_REVISION))
        self._snapshots = SnapshotEncoder()
        self._commits = itertools.count()
        self._committed = asyncio.Event()
        self._sweeping: asyncio.Task[None] | None = None

    async def load(self) -> CatalogState:
        """The newest state. Raises AlderError(UNAVAILABLE, CORRUPT, UNSUPPORTED)."""
        parts = []
        for key in self._term.record.parts:
            found = await retried(partial(self._store.get, key))
            if found is None:
                # A newer leader may have deleted the key. In that case, renewing raises an error.
                await self._term.renew()
                raise damaged(self._store.url, f"{key} is missing")
            parts.append(found.value)
        if parts:
            self._state = await asyncio.to_thread(
                decode_state, b"".join(parts), self._store.url, self._read_collection
            )
        return self._state

    async def commit(self, expected: CatalogState, changes: Sequence[Change]) -> CatalogState:
        """Stores the changed catalog, and returns its new state. Raises AlderError(UNAVAILABLE)."""
        self._term.check_holds()
        following = expected.applied(changes)
        data = await asyncio.to_thread(encode_state, following, self._snapshots)
        name = f"{self._term.record.term:012}-{next(self._commits):012}"
        await self._term.publish(await _put_parts(self._store, name, data))
        self._state = following
        self._committed.set()
        self._sweeping = self._sweeping or asyncio.create_task(
            keep_running("catalog cleanup", self._sweep_forever)
        )
        return following

    async def checkpoint(self, target: Path) -> CatalogState:
        """Writes the catalog to a SQLite file, and returns the state that was written.

        The file has the same format as the local catalog file of a single controller.
        """
        state = self._state
        await asyncio.to_thread(_write_file, target, state)
        return state

    async def close(self) -> None:
        """Stops the cleanup of old catalog versions. The next leader finishes the cleanup."""
        if self._sweeping is not None:
            self._sweeping.cancel()
            await asyncio.wait([self._sweeping])

    async def _sweep_forever(self) -> None:
        while await self._committed.wait():
            self._committed.clear()
            try:
                for key in await self._store.keys(PARTS):
                    if _PART.fullmatch(key) and key < self._term.record.parts[0]:
                        await self._store.delete(key)
            except AlderError as error:
                logger.warning("earlier versions of the catalog were not deleted: %s", error)
            await asyncio.sleep(_SWEEP_PAUSE_S)


async def import_file(path: Path, store: SharedStore, check: Callable[[Snapshot], None]) -> None:
    """Imports a SQLite catalog into an empty shared store, and renames the file to ``*.imported``.

    Before the import, the callback ``check`` receives the catalog, and can reject it by raising an
    error. Raises AlderError(CONFLICT) if the shared store already has a catalog.
    """
    state = await asyncio.to_thread(_read_file, path)
    check(state.snapshot)
    record, version = await retried(partial(read_record, store))
    parts = None
    if version is None:
        name = f"{0:012}-{secrets.randbelow(10**12):012}"
        parts = await _put_parts(store, name, encode_state(state, SnapshotEncoder()))
        first = encode(LeaderRecord(sequence=1, parts=parts))
        await retried(partial(store.swap, LEADER_KEY, None, first))
        record, _ = await retried(partial(read_record, store))
    if list(record.parts) != parts:
        raise conflict(
            f"there is a catalog in {path}, and one in {store.url}; to use the shared catalog, "
            "move the file away; to use the file, stop all controllers, set their catalog to a "
            "URL with an unused prefix, and start this controller first"
        )
    kept = await asyncio.to_thread(path.replace, f"{path}.imported")
    logger.info("the catalog is in %s from now on; %s is not used any more", store.url, kept)


async def _put_parts(store: SharedStore, name: str, data: bytes) -> list[str]:
    keys = []
    for number, begin in enumerate(range(0, len(data), VALUE_BYTES_MAX)):
        keys.append(f"{PARTS}/{name}-{number:04}")
        await retried(partial(_create, store, keys[-1], data[begin : begin + VALUE_BYTES_MAX]))
    return keys


async def _create(store: SharedStore, key: str, value: bytes) -> None:
    if await store.swap(key, None, value) is None:
        found = await store.get(key)
        if found is None or found.value != value:
            raise unavailable(f"{store.url} refused to store {key}; try again")


def _read_file(path: Path) -> CatalogState:
    with closing(CatalogStore(path)) as file:
        return file.load()


def _write_file(path: Path, state: CatalogState) -> None:
    with closing(CatalogStore(path)) as file:
        file.fill(state)
    Path(f"{path}-journal").unlink(missing_ok=True)
