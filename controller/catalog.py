"""The catalog in memory. Its state is immutable, and each commit replaces it with a new state.

Changes use optimistic concurrency control. The caller passes a function that computes the changes
from the newest state. The changes are committed only if the stored catalog has not changed
meanwhile. Otherwise the function is called again with the newer state. So no change is lost, and no
change is based on an outdated state.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from pathlib import Path
from typing import Final, Protocol

from alder.catalog.model import Snapshot
from alder.common_errors import conflict, over_limit, unavailable
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2
from alder_common.catalog.snapshot_messages import SnapshotEncoder
from alder_common.cluster.catalog_events import log_changes
from alder_common.tasks.signal import Signal
from controller.changes import CatalogState, Change, NewOrigin
from controller.collections.named_snapshots import check_kept
from controller.store import CatalogStore

_ATTEMPTS_MAX: Final = 100
Decision = Callable[[CatalogState], Sequence[Change]]


class Store(Protocol):
    """Durable storage for the catalog. Methods raise AlderError; commits are serialized."""

    async def load(self) -> CatalogState:
        """Reads the newest state."""
        ...

    async def commit(self, expected: CatalogState, changes: Sequence[Change]) -> CatalogState:
        """Commits the changes durably and returns the new state.

        Raises AlderError(CONFLICT) if the stored state differs from the argument ``expected``; the
        caller must then load the state again and retry.
        """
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

    async def _blocking[Result](self, work: Callable[[], Result]) -> Result:
        return await asyncio.get_running_loop().run_in_executor(self._executor, work)


class Catalog:
    """The controller's in-memory catalog, which commits changes and streams them to watchers.

    Use it on one event loop, between :meth:`begin` and :meth:`close`.
    """

    def __init__(
        self, store: Path | Store, snapshot_bytes_max: int, live: Callable[[str], bool]
    ) -> None:
        """Creates a catalog on ``store``, which is a :class:`Store` or the path of a SQLite file.

        ``live(node_id)`` returns whether a node is live.
        """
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
        """Starts serving the loaded catalog. First commits a new revision with a new origin marker.

        The new revision makes other nodes fetch the catalog again, because their lists of live
        nodes may be outdated.

        The origin marker is a random number that is associated with all collection ids assigned
        from now on (see :mod:`alder.catalog.origins`). A catalog that was restored from an older
        copy reuses ids, and the marker distinguishes a reused id from the original.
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
        """Begins the shutdown: ends all :meth:`watch` streams, and rejects new user requests."""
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
        """Waits until the catalog changes, or until :meth:`drain` is called."""
        await self._changed.wait()

    async def watch(
        self, revision: int, timeout_s: float | None
    ) -> AsyncIterator[catalog_pb2.CatalogSnapshot]:
        """Yields catalog snapshots that are newer than ``revision``, as they are committed.

        A slow watcher may skip intermediate snapshots, but always gets the newest. Don't modify the
        yielded messages, because all watchers share them. The stream ends when :meth:`drain` is
        called. Raises AlderError(DEADLINE) after ``timeout_s``.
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
        """Calls ``decide`` with the newest state, and commits the changes that it returns.

        Returns the new state. Raises AlderError(CONFLICT, LIMIT), and any error that ``decide``
        raises.
        """

        async def in_turn() -> CatalogState:
            async with self._committing:
                return await self._commit(decide)

        return await self.uninterrupted(in_turn())

    async def uninterrupted[Result](self, work: Coroutine[None, None, Result]) -> Result:
        """Runs ``work`` to completion, even if the caller is cancelled.

        If a commit were cancelled midway, the in-memory catalog could differ from the stored
        catalog.
        """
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
            changed = before.applied(changes)
            self.check_size(changed)
            check_kept(before.snapshot, changed.snapshot)
            try:
                after = await self._store.commit(before, changes)
            except AlderError as error:
                if error.reason is not Reason.CONFLICT:
                    raise
                self._publish((await self._store.load()).with_liveness(self._live))
                continue
            self._publish(after)
            self.state = after  # The progress of alerts has no new snapshot to publish.
            return after
        raise conflict("other requests kept changing the catalog meanwhile; try again")

    def check_size(self, state: CatalogState) -> None:
        """Raises AlderError(LIMIT) if a commit could not lead to this state."""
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
