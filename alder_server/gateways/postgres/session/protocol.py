"""Handles an authenticated client's messages in the simple and extended query protocols."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache, partial
from typing import Final

import pyarrow as pa
from pygwire import messages

from alder.errors import AlderError, Reason
from alder_common.logs.queries import QUERY_ID
from alder_server.gateways.backend import Login
from alder_server.gateways.postgres.errors import ColumnsChanged, Fatal, PgError, State, translated
from alder_server.gateways.postgres.session import parameters
from alder_server.gateways.postgres.session.execution import Executor
from alder_server.gateways.postgres.session.pipelines import Pipeline, is_insert
from alder_server.gateways.postgres.session.portals import Portal, Prepared
from alder_server.gateways.postgres.session.queries import Queries
from alder_server.gateways.postgres.session.statements import (
    Control,
    CopyOut,
    Declare,
    Query,
    Statement,
    is_change,
    parse,
)
from alder_server.gateways.postgres.types import Oid
from alder_server.gateways.postgres.wire import Wire, decoded, decoded_usual, encoded

REQUEST_BYTES_MAX: Final = 2 << 20
"""The maximum size of a message that carries a statement or parameters."""
_SHORT_BYTES: Final = 4 << 10
"""Longer statements and parameters are parsed on a worker thread."""
_COPY_KINDS: Final = (b"d", b"c", b"f")
"""The COPY message types, which are ignored outside a COPY.

A client keeps sending them until it learns that its COPY has failed.
"""
logger = logging.getLogger(__name__)
type Handler = Callable[[Session, bytes], Awaitable[None]]


class Session:
    """Handles the messages of one client, one at a time."""

    def __init__(self, wire: Wire, login: Login | None, queries: Queries) -> None:
        self._wire = wire
        self._login = login
        self._queries = queries
        self._transactions = queries.transactions
        self._executor = Executor(wire, queries)
        self._pipeline = Pipeline(wire, self._executor, queries.settings)
        self._running: asyncio.Task[None] | None = None
        """The session's task, while it handles a request."""
        self._is_cancelled = False

    async def run(self) -> None:
        """Handles the client's messages until it sends Terminate.

        Raises Fatal for an error that must close the connection.
        """
        skipping = False
        try:
            await self._ready()
            while (message := await self._wire.message())[0] != b"X":
                kind, payload = message
                if kind == b"S":
                    skipping = False
                    await self._ready()
                elif kind == b"H":
                    await self._wire.flush()
                elif kind in REQUESTS and not skipping:
                    succeeded = await self._answer(*REQUESTS[kind], payload)
                    if kind in (b"Q", b"F"):
                        await self._ready()
                    else:
                        skipping = not succeeded
                elif kind not in REQUESTS and kind not in _COPY_KINDS:
                    raise Fatal(State.PROTOCOL_VIOLATION, f"unknown message type {kind!r}")
        finally:
            try:
                await self._executor.close_portals()
            finally:
                await self._transactions.close_session()

    def cancel(self) -> None:
        """Cancels the running statement, if any, including its work on the leaves.

        A commit goes on, because its client could not tell afterwards whether it had happened.
        """
        if self._running and not self._is_cancelled and not self._transactions.is_committing:
            self._is_cancelled = self._running.cancel()

    async def _answer(self, name: str, handle: Handler, payload: bytes) -> bool:
        """Handles one request message. Returns false if it failed and the client got an error."""
        QUERY_ID.set("")
        task = self._running = self._wire.task
        try:
            if self._login is not None:
                await self._authenticate(self._login, name)
            if len(payload) > REQUEST_BYTES_MAX:
                raise PgError(
                    State.LIMIT, f"a {name} message may have at most {REQUEST_BYTES_MAX >> 20} MiB"
                )
            await handle(self, payload)
            return True
        except asyncio.CancelledError:
            if not self._is_cancelled or task.cancelling() > 1:  # The connection has ended.
                raise
            failure = PgError(
                State.CANCELLED, "the statement was cancelled at the client's request"
            )
        except (PgError, AlderError) as error:
            failure = translated(error)
        except Exception:
            logger.exception("a %s message of a PostgreSQL client failed", name)
            text = "the statement failed; the server's log says why"
            failure = translated(AlderError(Reason.INTERNAL, text, query_id=QUERY_ID.get()))
        finally:
            if self._is_cancelled:
                task.uncancel()
            self._running, self._is_cancelled = None, False
        if isinstance(failure, Fatal):
            raise failure
        self._transactions.note_error()
        self._wire.send(failure.to_message())
        await self._wire.flush()
        return False

    async def _authenticate(self, login: Login, request: str) -> None:
        before = self._queries.identity
        now = self._queries.identity = await login.authenticate(f"postgres {request}")
        if not before.grants <= now.grants:
            # Open portals may hold rows that the user is no longer allowed to read.
            await self._executor.close_portals()
        for name, portal in list(self._executor.portals.items.items()):
            if portal.result and not portal.result.is_readable_by(now):
                await self._executor.close_portals([name])

    async def _sync(self, payload: bytes) -> None:
        await self._transactions.commit()
        self._executor.send_notices()

    async def _ready(self) -> None:
        if self._transactions.is_implicit:
            await self._answer("Sync", Session._sync, b"")
        if not self._transactions.is_open:
            await self._executor.end_transaction()
        for name, value in self._queries.settings.unreported():
            self._wire.send(messages.ParameterStatus(name, value.replace("\0", "")))
        self._wire.send_small(encoded(messages.ReadyForQuery, self._transactions.status))
        await self._wire.flush()

    async def _query(self, payload: bytes) -> None:
        statements, _ = await _analysed(decoded(messages.Query, payload).query_string, (), False)
        transactions = self._transactions
        is_atomic = len(statements) > 1 and any(map(is_change, statements))
        for statement in statements or (None,):
            if isinstance(statement, Query) and not statement.fits_transaction:
                if transactions.is_implicit:
                    await transactions.commit()
            elif is_atomic and not (transactions.is_open or isinstance(statement, Control)):
                await transactions.begin_implicit()
            portal = Portal(Prepared(statement))
            await self._open("", portal)
            if (columns := await self._executor.start(portal)) is not None:
                self._executor.describe(portal, columns)
            await self._executor.execute(portal)
            await self._wire.take_turns()

    async def _parse(self, payload: bytes) -> None:
        message = decoded(messages.Parse, payload)
        if not message.statement:
            self._executor.statements.remove("")
        statements, oids = await _analysed(
            message.query, tuple(message.param_types), self._queries.settings.is_postgres
        )
        if len(statements) > 1:
            raise PgError(State.SYNTAX, "a prepared statement can't hold several statements")
        prepared = Prepared(
            statements[0] if statements else None, oids, len(payload) + 8 * len(oids)
        )
        if not message.statement and is_insert(prepared):
            prepared.request = payload
        self._executor.statements.add(message.statement, prepared)
        self._wire.send_small(encoded(messages.ParseComplete))

    async def _bind(self, payload: bytes) -> None:
        message = decoded(messages.Bind, payload)
        prepared = self._executor.statements.get(message.statement)
        if parameters.needs_types(message, prepared.oids):
            await self._infer(prepared)
        read = partial(parameters.values_of, message, prepared, self._queries.settings)
        values = await asyncio.to_thread(read) if len(payload) > _SHORT_BYTES else read()
        await self._open(
            message.portal, Portal(prepared, values, message.result_formats, len(payload))
        )
        self._wire.send_small(encoded(messages.BindComplete))

    async def _open(self, name: str, portal: Portal) -> None:
        if not name and name in self._executor.portals.items:
            await self._executor.close_portals([name])
        self._executor.portals.add(name, portal)

    async def _describe(self, payload: bytes) -> None:
        message = decoded_usual(messages.Describe, payload)
        if message.kind == "S":
            prepared = self._executor.statements.get(message.name)
            columns = await self._infer(prepared)
            self._wire.send(messages.ParameterDescription(list(prepared.oids)))
            portal = Portal(prepared)
        else:
            portal = self._executor.portals.get(message.name)
            prepared = portal.prepared
            # If Execute follows, as it usually does, run the query now and use its result's
            # columns.
            runs = portal.result is not None or self._wire.next_kind == b"E"
            is_write = self._executor.is_write(prepared.statement)
            if isinstance(prepared.statement, Query) and not (runs or is_write):
                _, columns = await self._queries.describe(prepared.statement, portal.values)
            else:
                columns = await self._executor.start(portal)
        prepared.described = columns
        if columns is None:
            self._wire.send(messages.NoData())
        else:
            self._executor.describe(portal, columns)

    async def _infer(self, prepared: Prepared) -> pa.Schema | None:
        """Infers the types of untyped parameters, and returns the statement's result columns."""
        statement, declared = prepared.statement, prepared.oids
        query = statement.query if isinstance(statement, Declare | CopyOut) else statement
        if not isinstance(query, Query):
            return self._executor.columns(statement)
        found, columns = await self._queries.describe(query, parameters.examples(declared))
        prepared.request = b""  # Parsing it again would forget the inferred types.
        prepared.inferred |= {at for at, oid in enumerate(declared) if not oid}
        prepared.oids = [
            oid or found.get(str(number)) or Oid.TEXT for number, oid in enumerate(declared, 1)
        ]
        if not self._executor.is_write(query):
            return columns if query is statement else None
        if query is statement:
            # A field that is not declared would store such a value as the text in which it comes.
            inferred = [
                parameters.UNTYPED if given or oid == Oid.NUMERIC else oid
                for given, oid in zip(declared, prepared.oids, strict=True)
            ]
            sql = parameters.with_casts(query.sql, inferred, self._queries.settings.is_postgres)
            prepared.statement = replace(query, sql=sql)
        return None

    async def _execute(self, payload: bytes) -> None:
        message = decoded_usual(messages.Execute, payload)
        portal = self._executor.portals.get(message.portal)
        is_settled = self._transactions.is_open or not is_change(portal.prepared.statement)
        if not is_settled and not await self._wire.is_sync_next():
            await self._transactions.begin_implicit()
        if not message.portal and is_insert(portal.prepared):
            await self._pipeline.insert(portal)
            return
        begun, described = portal.result is not None, portal.prepared.described
        await self._executor.start(portal)
        if not begun and described is not None and portal.result is not None:
            try:
                portal.result.conform(described, may_cast=bool(portal.values))
            except ColumnsChanged:
                await self._executor.close_portals([message.portal])
                raise
        await self._executor.execute(portal, message.max_rows or None)

    async def _close(self, payload: bytes) -> None:
        message = decoded(messages.Close, payload)
        if message.kind == "S":
            self._executor.statements.remove(message.name)
        else:
            await self._executor.close_portals([message.name])
        self._wire.send(messages.CloseComplete())

    async def _function_call(self, payload: bytes) -> None:
        raise PgError(
            State.NOT_SUPPORTED,
            "the FunctionCall message is not supported; call functions in a SELECT",
        )


REQUESTS: Final[Mapping[bytes, tuple[str, Handler]]] = {
    b"Q": ("Query", Session._query),
    b"P": ("Parse", Session._parse),
    b"B": ("Bind", Session._bind),
    b"D": ("Describe", Session._describe),
    b"E": ("Execute", Session._execute),
    b"C": ("Close", Session._close),
    b"F": ("FunctionCall", Session._function_call),
}
"""The name and handler of each request message, by type byte. Each request is authenticated."""


async def _analysed(
    sql: str, declared: tuple[int, ...], is_postgres: bool
) -> tuple[Sequence[Statement], Sequence[int]]:
    """Parses SQL text into statements, and returns them with the parameter OIDs."""
    if len(sql) + len(declared) > _SHORT_BYTES:
        statements, count = await asyncio.to_thread(
            _analysis.__wrapped__, sql, declared, is_postgres
        )
    else:
        statements, count = _analysis(sql, declared, is_postgres)
    return statements, parameters.types_of(count, declared)


@lru_cache(maxsize=512)
def _analysis(
    sql: str, declared: tuple[int, ...], is_postgres: bool
) -> tuple[Sequence[Statement], int]:
    return parse(parameters.with_casts(sql, declared, is_postgres)), parameters.count_in(sql)
