"""The open sessions of one aggregator process."""

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from contextvars import Context
from pathlib import Path
from typing import Final

from aggregator.gather.own_changes import OWN_CHANGES
from aggregator.transactions.pending_catalog import PendingCatalog
from aggregator.transactions.private_tables import CALL_S_MAX, RENEW_S, PrivateTables
from aggregator.transactions.session import SESSION, Session
from aggregator.transactions.transaction import TRANSACTION, Services, Transaction
from alder.common_errors import over_limit, unavailable
from alder.errors import AlderError
from alder.v1.catalog_pb2 import KeepPrivateRequest
from alder_common.interfaces.tiers import CatalogClient
from alder_common.rpc.caller import IDENTITY

SESSIONS_MAX: Final = 10_000
_DESCRIBED_BYTES_MAX: Final = 8 << 20
"""The new fields of more uncommitted records than this are not described."""


class Sessions:
    """Use it on one event loop only."""

    def __init__(self, services: Services, node_catalog: CatalogClient, directory: Path | None):
        """``node_catalog`` needs no user's credentials. ``directory`` takes the staged records."""
        self._services = services
        self._node_catalog = node_catalog
        self._directory = directory
        self._open: dict[str, Session] = {}
        self._closing: set[asyncio.Task[None]] = set()

    @contextmanager
    def opened(self) -> Iterator[str]:
        """Yields the id of a new session, and afterwards undoes all that it has not committed."""
        if len(self._open) >= SESSIONS_MAX:
            raise over_limit(f"this process has {SESSIONS_MAX:,} open sessions; close some")
        key, user = secrets.token_hex(16), IDENTITY.get().user
        tables = PrivateTables(self._node_catalog)
        session = self._open[key] = Session(self._services, tables, self._directory, user)
        try:
            yield key
        finally:
            del self._open[key]
            if session.lock.locked() or session.transaction or session.catalog:
                # A task, because the caller may have been cancelled.
                task = asyncio.create_task(_close(session), context=Context())
                self._closing.add(task)
                task.add_done_callback(self._closing.discard)

    @asynccontextmanager
    async def using(self, key: str) -> AsyncIterator[Session]:
        """Gives the caller its session, for one call at a time. Raises AlderError(UNAVAILABLE)."""
        session = self._open.get(key)
        if session is not None and session.user == IDENTITY.get().user:
            async with session.lock:
                if key in self._open:
                    try:
                        yield session
                    finally:
                        session.used_s = time.monotonic()
                    return
        raise unavailable(
            "the session has ended, and its transaction was rolled back; connect again, and repeat "
            "the transaction"
        )

    @asynccontextmanager
    async def describing(self, key: str) -> AsyncIterator[None]:
        """Shows a request for columns the tables of a session, if it names one."""
        if not key:
            yield
            return
        async with self.using(key) as session:
            with session.in_view(reads_rows=False):
                staged = OWN_CHANGES.get().items()
                # A load asks for the columns before each of its steps.
                small = {key: one for key, one in staged if one.size_bytes <= _DESCRIBED_BYTES_MAX}
                with OWN_CHANGES.set(small):
                    yield

    @asynccontextmanager
    async def atomic(self, deadline_s: float, warnings: list[str]) -> AsyncIterator[Transaction]:
        """Yields the current statement's transaction, or else one that commits after the block."""
        if transaction := TRANSACTION.get():
            yield transaction
        elif session := SESSION.get():
            async with session.implicit(deadline_s, warnings) as transaction:
                yield transaction
        else:
            with self.opened() as key:
                async with self._open[key].implicit(deadline_s, warnings) as transaction:
                    yield transaction

    async def run_forever(self) -> None:
        """Renews the leases of private collections, and undoes transactions that are idle."""
        idle_s = self._services.settings.transaction_idle_s
        while True:
            await asyncio.sleep(min(RENEW_S, idle_s / 4))
            sessions = list(self._open.values())
            if names := [name for session in sessions for name in session.private_tables.names]:
                with suppress(AlderError):  # The next round tries again.
                    await self._node_catalog.keep_private(
                        KeepPrivateRequest(kept=names), CALL_S_MAX
                    )
            for session in sessions:
                transaction = session.transaction
                is_idle = not session.lock.locked() and time.monotonic() > session.used_s + idle_s
                if is_idle and transaction and transaction.holds_changes:
                    async with session.lock:
                        await session.expire(idle_s)

    async def close(self) -> None:
        """Waits until the sessions that have ended are cleaned up."""
        await asyncio.gather(*self._closing, return_exceptions=True)


async def _close(session: Session) -> None:
    async with session.lock:
        session.catalog = PendingCatalog()
        await session.roll_back()
