"""The catalog in memory: its newest state, which is immutable and is replaced after each commit.

A function decides from the newest state what to change. The changes are committed only if the store
still has the revision of that state; otherwise the function is called again with the newer state.
So no change is lost, and none is based on an outdated state.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from pathlib import Path
from typing import Final, Protocol, TypeVar

from alder.catalog.model import Snapshot
from alder.catalog.snapshot_messages import SnapshotEncoder
from alder.cluster.catalog_events import log_changes
from alder.common_errors import conflict, over_limit, unavailable
from alder.errors import AlderError, Reason
from alder.runtime.signal import Signal
from alder.v1 import catalog_pb2
from controller.changes import CatalogState, Change, NewOrigin
from controller.store import CatalogStore

_ATTEMPTS_MAX: Final = 100
_Result = TypeVar("_Result")
Decision = Callable[[CatalogState], Sequence[Change]]


class Store(Protocol):
    """Durable storage for the catalog. Methods raise AlderError; commits are serialized."""

    async def load(self) -> CatalogState:
        """Reads the newest state."""
        ...

    async def commit(self, expected: CatalogState, changes: Sequence[Change]) -> CatalogState:
        """Commits the changes durably and returns the new state. On CONFLICT, load and retry."""
        ...

    async def checkpoint(self, target: Path) -> CatalogState:
        """Copies the catalog to a new SQLite file, and returns the state that was copied."""
        ...

    async def close(self) -> None:
        """Closes the store."""
        ...


class _FileStore:
    """Implements :class:`Store` with a file, on a thread of its own."""

    def __init__(self, path: Path) -> None:
        self._file = cache(partial(CatalogStore, path))
        self._executor = ThreadPoolExecutor(1, thread_name_prefix="catalog")

    async def load(self) -> CatalogState:
        return await self._blocking(lambda: self._file().load())

    async def commit(self, expected: CatalogState, changes: Sequence[Change]) -> CatalogState:
        return await self._blocking(lambda: self._file().commit(expected, changes))

    async def checkpoint(self, target: Path) -> CatalogState:
        return await self._blocking(lambda: self._file().checkpoint(target))

    async def close(self) -> None:
        await self._blocking(lambda: self._file().close())
        self._executor.shutdown()

    async def _blocking(self, work: Callable[[], _Result]) -> _Result:
        return await asyncio.get_running_loop().run_in_executor(self._executor, work)


class Catalog:
    """The live catalog. Use it on one event loop, between :meth:`begin` and :meth:`close`."""

    def __init__(
        self, store: Path | Store, snapshot_bytes_max: int, live: Callable[[str], bool]
    ) -> None:
        """``store`` may be the path of a SQLite file. ``live`` checks if a node id is live."""
        self._store = _FileStore(store) if isinstance(store, Path) else store
        self._committing = asyncio.Lock()
        self._snapshot_bytes_max = snapshot_bytes_max
        self._live = live
        self.state = CatalogState(Snapshot())
        """The newest committed state."""
        self._message = catalog_pb2.CatalogSnapshot()
        self._encoder = SnapshotEncoder()
        self._changed = Signal()
        self._changes: set[asyncio.Task[object]] = set()
        self.is_open = False
        """True from :meth:`begin` to :meth:`close`, while changes can be committed."""
        self._takes_requests = False

    async def load(self) -> CatalogState:
        """Opens the store and reads it. Raises AlderError(UNAVAILABLE, CORRUPT)."""
        return await self._store.load()

    async def begin(self, loaded: CatalogState) -> None:
        """Makes the loaded state the newest one, with a new revision and a new origin of ids.

        The revision is new because followers may have outdated knowledge of which nodes are live.
        The origin is new because the store may have been restored from an older copy.
        """
        state = loaded.with_liveness(self._live)
        begun = (NewOrigin(1 + secrets.randbits(62)),)
        self._publish(await self._store.commit(state, begun))
        self.is_open = self._takes_requests = True

    async def checkpoint(self, target: Path) -> Snapshot:
        """Copies the catalog to a new file, and returns the snapshot that was copied."""
        self.check_open()
        return (await self._store.checkpoint(target)).snapshot

    def drain(self) -> None:
        """Ends every watch, and rejects further user requests."""
        self._takes_requests = False
        self._changed.notify()

    async def close(self) -> None:
        """Waits for the changes that are under way, and closes the store."""
        self.is_open = False
        await asyncio.gather(*self._changes, return_exceptions=True)
        await self._store.close()

    def check_open(self) -> None:
        """Raises AlderError(UNAVAILABLE) before :meth:`begin` and after :meth:`drain`."""
        if not self._takes_requests:
            raise unavailable("the controller is stopping; try again later")

    async def changed(self) -> None:
        """Returns at the next change, or when the catalog is drained."""
        await self._changed.wait()

    async def watch(
        self, revision: int, timeout_s: float | None
    ) -> AsyncIterator[catalog_pb2.CatalogSnapshot]:
        """Yields the newest snapshot if it is newer than ``revision``, then newer ones as they
        come.

        A slow watcher misses snapshots in between, never the newest. All watchers share the
        messages, so don't modify them. Ends with :meth:`drain`. Raises AlderError(DEADLINE) after
        ``timeout_s``.
        """
        deadline_s = None if timeout_s is None else asyncio.get_running_loop().time() + timeout_s
        while self._takes_requests:
            if self._message.revision > revision:
                message = self._message
                revision = message.revision
                yield message
                continue
            try:
                async with asyncio.timeout_at(deadline_s):
                    await self.changed()
            except TimeoutError as error:
                raise AlderError(
                    Reason.DEADLINE, "the deadline of the watch passed; watch again"
                ) from error

    async def change(self, decide: Decision) -> CatalogState:
        """Commits the changes that ``decide`` returns for the newest state; returns the new state.

        Raises AlderError(CONFLICT, LIMIT), and what ``decide`` raises.
        """

        async def in_turn() -> CatalogState:
            async with self._committing:
                return await self._commit(decide)

        return await self.uninterrupted(in_turn())

    async def uninterrupted(self, work: Coroutine[None, None, _Result]) -> _Result:
        """Runs ``work`` to completion even if the caller is cancelled, so memory and disk agree."""
        task = asyncio.create_task(work)
        self._changes.add(task)
        task.add_done_callback(self._changes.discard)
        return await asyncio.shield(task)

    async def _commit(self, decide: Decision) -> CatalogState:
        for _ in range(_ATTEMPTS_MAX):
            before = self.state
            changes = decide(before)
            if not changes:
                return before
            self._check_size(before.applied(changes))
            try:
                after = await self._store.commit(before, changes)
            except AlderError as error:
                if error.reason is not Reason.CONFLICT:
                    raise
                self._publish((await self._store.load()).with_liveness(self._live))
                continue
            self._publish(after)
            return after
        raise conflict("the catalog changes too fast; try again")

    def _check_size(self, state: CatalogState) -> None:
        size_bytes = self._encoder.encode(state.snapshot).ByteSize()
        if size_bytes > self._snapshot_bytes_max:
            raise over_limit(
                f"the catalog would have {size_bytes} bytes, the limit is "
                f"{self._snapshot_bytes_max}; drop collections, or combine small source files"
            )

    def _publish(self, state: CatalogState) -> None:
        if state.snapshot.revision <= self.state.snapshot.revision:
            return
        log_changes(self.state.snapshot, state.snapshot)
        self.state = state
        self._message = self._encoder.encode(state.snapshot)
        self._changed.notify()
