"""A connection's transaction as PostgreSQL's protocol shows it. The aggregator has its changes."""

import asyncio
import time
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final, cast

from pygwire.constants import TransactionStatus

from alder.errors import AlderError
from alder.v1 import query_pb2
from alder_common.interfaces.tiers import QueryService
from alder_server.gateways.postgres.errors import PgError, State
from alder_server.gateways.postgres.session.settings import Saved, Settings
from alder_server.gateways.postgres.session.standard_settings import ISOLATION, READ_ONLY

_KEEP_ALIVE_S: Final = 0.2
_ISOLATIONS: Final = {
    "read uncommitted": query_pb2.ISOLATION_READ_COMMITTED,
    "read committed": query_pb2.ISOLATION_READ_COMMITTED,
    "repeatable read": query_pb2.ISOLATION_REPEATABLE_READ,
    "serializable": query_pb2.ISOLATION_SERIALIZABLE,
}


class Transactions:
    """Begins and ends the transactions of one connection. Methods raise AlderError and PgError.

    The aggregator's session is opened when it is first needed, so a connection that only reads in
    autocommit mode has none.
    """

    def __init__(self, query: QueryService, settings: Settings, warnings: list[str]) -> None:
        self.status = TransactionStatus.IDLE
        self.session = ""
        self.is_committing = False
        self.is_implicit = False
        """True if the transaction has had no BEGIN, and ends with its query message or a Sync."""
        self._query = query
        self._settings = settings
        self._warnings = warnings
        self._stream: AsyncGenerator[query_pb2.OpenSessionResponse] | None = None
        self._modes = "", ""
        self._heard_s = 0.0
        self._at_begin = settings.save()
        self._at_savepoints: list[tuple[str, Saved]] = []

    @property
    def is_open(self) -> bool:
        """True between BEGIN and COMMIT or ROLLBACK, also after an error."""
        return self.status is not TransactionStatus.IDLE

    async def open_session(self) -> None:
        """Makes sure that there is a session."""
        if self._stream is None:
            opening = self._query.open_session(query_pb2.OpenSessionRequest())
            self.session = (await anext(opening)).session
            self._stream = cast(AsyncGenerator[query_pb2.OpenSessionResponse], opening)

    async def close_session(self) -> None:
        """Undoes any transaction, and drops the temporary tables."""
        stream, self._stream, self.session = self._stream, None, ""
        if stream is not None:
            await stream.aclose()

    def note_error(self) -> None:
        """After an error, a transaction accepts only a rollback."""
        if self.is_open:
            self.status = TransactionStatus.ERROR_TRANSACTION

    def check_usable(self) -> None:
        """Raises PgError after an error in the transaction."""
        if self.status is TransactionStatus.ERROR_TRANSACTION:
            raise PgError(
                State.FAILED_TRANSACTION,
                "current transaction is aborted, commands ignored until end of transaction block",
            )

    def check_writable(self) -> None:
        """Raises PgError in a read-only transaction, which may also be a single statement."""
        if self._settings.values[READ_ONLY] == "on":
            raise PgError(State.READ_ONLY, "a read-only transaction can't change anything")

    async def begin(self, modes: dict[str, str]) -> None:
        """``modes`` are values for the settings of this transaction."""
        if self.is_open:
            if not self.is_implicit:
                self._warnings.append("there is already a transaction in progress")
            self.is_implicit = False
            await self.set_modes(modes)
            return
        await self.open_session()
        self._at_begin, self._at_savepoints = self._settings.save(), []
        self._settings.begin_transaction(modes)
        try:
            await self._send_modes(query_pb2.TRANSACTION_ACTION_BEGIN)
        except BaseException:
            self._settings.end_transaction()
            raise
        self.status = TransactionStatus.IN_TRANSACTION

    async def begin_implicit(self) -> None:
        """Begins the transaction that the statements of one query message or pipeline share."""
        await self.begin({})
        self.is_implicit = True

    async def set_modes(self, modes: dict[str, str]) -> None:
        """Changes settings of the transaction, and passes on those that SET has changed."""
        for name, value in modes.items():
            self._settings.change(name, value)
        values = self._settings.values
        if self.is_open and self._modes != (values[ISOLATION], values[READ_ONLY]):
            await self._send_modes(query_pb2.TRANSACTION_ACTION_SET_MODES)

    async def keep_alive(self) -> None:
        """Keeps the aggregator from taking a transaction for idle while its client reads rows."""
        is_due = time.monotonic() - self._heard_s > _KEEP_ALIVE_S
        if is_due and self.status is TransactionStatus.IN_TRANSACTION:
            await self._send_modes(query_pb2.TRANSACTION_ACTION_SET_MODES)

    async def commit(self) -> str:
        """Returns the command tag, which is ROLLBACK for a transaction that has had an error."""
        if self.status is TransactionStatus.ERROR_TRANSACTION:
            await self.roll_back()
            return "ROLLBACK"
        if not self.is_open:
            self._warnings.append("there is no transaction in progress")
            return "COMMIT"
        self.status, self.is_implicit, self.is_committing = TransactionStatus.IDLE, False, True
        try:
            response = await self._control(query_pb2.TRANSACTION_ACTION_COMMIT)
        except AlderError:
            self._settings.restore(self._at_begin)
            raise
        finally:
            self.is_committing = False
            self._settings.end_transaction()
        self._warnings.extend(response.warnings)
        if response.position:
            with suppress(PgError):  # The commit has succeeded.
                self._settings.report_position(response.position)
        return "COMMIT"

    async def roll_back(self) -> None:
        """Undoes the transaction, if there is one."""
        if self.is_open:
            await self._control(query_pb2.TRANSACTION_ACTION_ROLLBACK)
            self.status, self.is_implicit = TransactionStatus.IDLE, False
            self._settings.restore(self._at_begin)
            self._settings.end_transaction()

    @asynccontextmanager
    async def atomic(self) -> AsyncIterator[None]:
        """Makes a block a transaction, unless there is one already."""
        if self.is_open:
            yield
            return
        await self.begin({})
        try:
            yield
        except Exception, asyncio.CancelledError:
            await self.roll_back()
            raise
        await self.commit()

    async def add_savepoint(self, name: str) -> None:
        """Carries out SAVEPOINT."""
        await self._at_savepoint(query_pb2.TRANSACTION_ACTION_SAVEPOINT, name)
        self._at_savepoints.append((name, self._settings.save()))

    async def release(self, name: str) -> None:
        """Carries out RELEASE SAVEPOINT."""
        await self._at_savepoint(query_pb2.TRANSACTION_ACTION_RELEASE, name)
        while self._at_savepoints.pop()[0] != name:
            pass

    async def roll_back_to(self, name: str) -> None:
        """Carries out ROLLBACK TO SAVEPOINT."""
        await self._at_savepoint(query_pb2.TRANSACTION_ACTION_ROLLBACK_TO, name)
        while self._at_savepoints[-1][0] != name:
            self._at_savepoints.pop()
        self._settings.restore(self._at_savepoints[-1][1])
        self.status = TransactionStatus.IN_TRANSACTION
        values = self._settings.values
        self._modes = values[ISOLATION], values[READ_ONLY]

    async def _at_savepoint(self, action: query_pb2.TransactionAction, name: str) -> None:
        if not self.is_open or self.is_implicit:
            raise PgError(State.NO_TRANSACTION, "savepoints need a transaction; run BEGIN first")
        await self._control(action, query_pb2.TransactionRequest(savepoint=name))

    async def _send_modes(self, action: query_pb2.TransactionAction) -> None:
        isolation, read_only = self._settings.values[ISOLATION], self._settings.values[READ_ONLY]
        request = query_pb2.TransactionRequest(
            isolation=_ISOLATIONS[isolation], read_only=read_only == "on"
        )
        await self._control(action, request)
        self._modes = isolation, read_only

    async def _control(
        self,
        action: query_pb2.TransactionAction,
        request: query_pb2.TransactionRequest | None = None,
    ) -> query_pb2.TransactionResponse:
        request = request or query_pb2.TransactionRequest()
        request.session, request.action = self.session, action
        self._heard_s = time.monotonic()
        return await self._query.control_transaction(request)
