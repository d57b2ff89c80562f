"""One client's session: its temporary tables, and its transaction from BEGIN to the end."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from pathlib import Path
from types import MappingProxyType
from typing import Final, NamedTuple

from aggregator.execution.log_snapshot import SNAPSHOT
from aggregator.execution.session_catalog import CATALOG_VIEW, TEMPORARY_NAMES
from aggregator.gather.own_changes import OWN_CHANGES
from aggregator.transactions import committing
from aggregator.transactions.pending_catalog import PendingCatalog
from aggregator.transactions.private_tables import PrivateTables
from aggregator.transactions.staging import Staging
from aggregator.transactions.transaction import TRANSACTION, Committed, Services, Transaction
from alder.catalog.model import LOG_SOURCE
from alder.catalog.positions import PositionVector, vectors_text
from alder.common_errors import invalid, transaction_error
from alder.v1 import query_pb2
from alder.v1.query_pb2 import TransactionRequest, TransactionResponse

_COMMIT_BYTES_PER_S: Final = 4 << 20
"""Without a timeout of its own, a large commit may take as long as it would at this rate."""


class Outcome(NamedTuple):
    """The positions after a commit, by collection name, and its warnings."""

    positions: dict[str, PositionVector]
    warnings: list[str]


class Session:
    """Hold :attr:`lock` while calling its methods. They raise AlderError."""

    def __init__(
        self, services: Services, private_tables: PrivateTables, directory: Path | None, user: str
    ) -> None:
        self.user = user
        self.lock = asyncio.Lock()
        self.private_tables = private_tables
        self.transaction: Transaction | None = None
        self.catalog = PendingCatalog()
        """Its temporary tables, as the last commit has left them."""
        self.used_s = time.monotonic()
        self._services = services
        self._directory = directory

    async def control(
        self, request: TransactionRequest, timeout_s: float | None
    ) -> TransactionResponse:
        """Carries out BEGIN, COMMIT, ROLLBACK, SET TRANSACTION and the savepoint statements."""
        action, response = request.action, TransactionResponse()
        if action == query_pb2.TRANSACTION_ACTION_BEGIN:
            if self.transaction is not None:
                raise transaction_error("active", "there is already a transaction in progress")
            _set_modes(self._begin(), request)
        elif action == query_pb2.TRANSACTION_ACTION_ROLLBACK:
            await self.roll_back()
        elif action == query_pb2.TRANSACTION_ACTION_COMMIT:
            positions, warnings = await self._commit(timeout_s)
            response.position = vectors_text(positions)
            response.warnings.extend(warnings)
        elif action == query_pb2.TRANSACTION_ACTION_ROLLBACK_TO:
            self.open_transaction().roll_back_to(request.savepoint)
        else:
            with self.running():
                self._change(self.open_transaction(), request)
        return response

    async def roll_back(self) -> None:
        """Ends the transaction, if there is one, and undoes what it has not committed."""
        transaction, self.transaction = self.transaction, None
        if transaction is not None:
            transaction.staging.close()
        kept = {table.hidden_name for table in self.catalog.temporary.values()}
        await self.private_tables.drop_all_but(kept)

    async def expire(self, idle_s: float) -> None:
        """Undoes a transaction that has been idle for too long. Its client learns that later."""
        failure = transaction_error(
            "idle",
            f"the transaction was rolled back, because it had changes and was idle for more than "
            f"{idle_s:g} seconds; run ROLLBACK, and repeat it",
        )
        transaction = self.open_transaction()
        transaction.abandon(failure)
        await self.roll_back()
        self.transaction = transaction

    @contextmanager
    def running(self) -> Iterator[None]:
        """Surrounds a statement. If that fails, so does its transaction, as in PostgreSQL."""
        transaction = self.transaction
        if transaction is not None and transaction.failure is not None:
            raise transaction.failure.with_traceback(None)
        try:
            yield
        except BaseException:
            if transaction is not None:
                transaction.failure = transaction_error(
                    "failed",
                    "current transaction is aborted, commands ignored until end of transaction "
                    "block; run ROLLBACK",
                )
            raise

    @contextmanager
    def in_view(self, reads_rows: bool = True) -> Iterator[None]:
        """Makes the enclosed code see the session's tables and uncommitted changes.

        Unless it ``reads_rows``, it neither takes nor uses the transaction's cut.
        """
        transaction = self.transaction
        temporary = frozenset(map(str.lower, (transaction or self).catalog.temporary))
        if transaction is None:
            view = self.catalog.apply_to if self.catalog else None
            with SESSION.set(self), CATALOG_VIEW.set(view), TEMPORARY_NAMES.set(temporary):
                yield
            return
        snapshot = transaction.snapshot if reads_rows and transaction.has_one_cut else None
        if snapshot is not None and not snapshot.time_us:
            snapshot.catalog = self._services.follower.snapshot
        transaction.has_started |= reads_rows
        with (
            SESSION.set(self),
            TRANSACTION.set(transaction),
            CATALOG_VIEW.set(transaction.view),
            TEMPORARY_NAMES.set(temporary),
            SNAPSHOT.set(snapshot),
            OWN_CHANGES.set(MappingProxyType(transaction.staging.by_id)),
        ):
            yield

    @asynccontextmanager
    async def implicit(self, deadline_s: float, warnings: list[str]) -> AsyncIterator[Transaction]:
        """A transaction for one statement. It commits at the end, and adds to ``warnings``."""
        transaction = self._begin()
        transaction.is_implicit = True
        try:
            with self.in_view():
                yield transaction
        except BaseException:
            await asyncio.shield(self.roll_back())
            raise
        warnings += (await self._commit(max(deadline_s - time.monotonic(), 0.001))).warnings

    def _begin(self) -> Transaction:
        staging = Staging(self._directory, self._services.settings.transaction_bytes_max)
        self.transaction = Transaction(self._services, staging, self.private_tables, self.catalog)
        self.transaction.begun_us = self._services.queries.wall_clock_us()
        return self.transaction

    def open_transaction(self) -> Transaction:
        """The transaction. Raises AlderError if there is none."""
        if self.transaction is None:
            raise transaction_error("none", "there is no transaction in progress; run BEGIN first")
        return self.transaction

    def _change(self, transaction: Transaction, request: TransactionRequest) -> None:
        match request.action:
            case query_pb2.TRANSACTION_ACTION_SET_MODES:
                _set_modes(transaction, request)
            case query_pb2.TRANSACTION_ACTION_SAVEPOINT:
                transaction.add_savepoint(request.savepoint)
            case query_pb2.TRANSACTION_ACTION_RELEASE:
                transaction.release(request.savepoint)
            case _:
                raise invalid("the request has no action for the transaction")

    async def _commit(self, timeout_s: float | None) -> Outcome:
        transaction = self.open_transaction()
        if timeout_s is None:
            timeout_s = self._services.settings.timeout_s_default
            timeout_s += transaction.staging.size_bytes / _COMMIT_BYTES_PER_S
        deadline_s = time.monotonic() + timeout_s
        try:
            with self.running():
                committed = await transaction.commit(timeout_s)
            self.catalog = transaction.catalog.after_commit()
        finally:
            await asyncio.shield(self.roll_back())
        with self.in_view():
            return await self._publish(committed, deadline_s)

    async def _publish(self, committed: Committed, deadline_s: float) -> Outcome:
        """Makes the next statement on this server see a commit. It never fails."""
        written, revision, warnings = committed
        queries, awaited = self._services.queries, {}
        for collection, at, records in written:
            is_recorded = queries.inserts.record(collection, at, adds_fields=True)
            if collection.source(LOG_SOURCE).paused:
                warnings.append(committing.paused_warning(collection))
            elif not is_recorded or not records or committing.is_due_to_wait(at, records):
                awaited[collection.name] = at
        wait_s = (deadline_s - time.monotonic()) * committing.WAIT_SHARE
        if not await self._services.follower.wait_until(
            lambda now: now.revision >= revision, wait_s
        ):
            warnings.append("the change is committed, but this server does not show it yet")
        elif awaited:
            left_s = deadline_s - time.monotonic()
            warnings += await committing.await_visible(queries, "commit", awaited, left_s)
        return Outcome({collection.name: at for collection, at, _ in written}, warnings)


SESSION: Final[ContextVar[Session | None]] = ContextVar("session", default=None)
"""The session of the current statement."""


def _set_modes(transaction: Transaction, request: TransactionRequest) -> None:
    isolation = request.isolation or transaction.isolation
    allows_writes = request.HasField("read_only") and transaction.is_read_only > request.read_only
    if transaction.has_started and (isolation != transaction.isolation or allows_writes):
        raise transaction_error(
            "active", "the isolation level and READ WRITE must be set before the first query"
        )
    transaction.isolation = isolation
    if request.HasField("read_only"):
        transaction.is_read_only = request.read_only
