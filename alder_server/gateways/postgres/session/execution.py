"""Executes a session's statements, for both the simple and the extended query protocol."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

import pyarrow as pa
from pygwire import messages

from alder.conversion.arrow_ipc import SMALL_BYTES, exceeds
from alder.conversion.documents import Target
from alder.conversion.rejections import Rejections
from alder.errors import AlderError
from alder.sql.tokens import ROW_VERBS
from alder.v1.query_pb2 import Parameter
from alder_common.sql.postgres_dialect import DATABASE
from alder_server.gateways.postgres.copying.incoming import Reader
from alder_server.gateways.postgres.copying.outgoing import Writer
from alder_server.gateways.postgres.errors import Fatal, PgError, State, notice, warning
from alder_server.gateways.postgres.session.portals import (
    PORTALS_MAX,
    STATEMENTS_MAX,
    Named,
    Portal,
    Prepared,
)
from alder_server.gateways.postgres.session.queries import Queries
from alder_server.gateways.postgres.session.results import Result
from alder_server.gateways.postgres.session.statements import (
    Control,
    CopyIn,
    CopyOut,
    Declare,
    Fetch,
    Query,
    Set,
    Show,
    Statement,
)
from alder_server.gateways.postgres.session.transaction import Transaction, may_have_written
from alder_server.gateways.postgres.values.rows import data_rows
from alder_server.gateways.postgres.wire import Wire, decoded

COPY_BLOCK_BYTES: Final = 8 << 20
"""Incoming COPY data is processed in blocks of this size.

A whole block is validated before any of its rows is stored.
"""
Encode = Callable[[pa.RecordBatch], bytes | memoryview]


class Executor:
    """Executes the statements of one PostgreSQL session, and holds the session's state.

    Transactions provide no isolation or rollback here. They only determine how long cursors and SET
    LOCAL values last.
    """

    def __init__(self, wire: Wire, queries: Queries) -> None:
        self.in_transaction = False
        self.statements: Named[Prepared] = Named(
            "prepared statement", STATEMENTS_MAX, State.UNKNOWN_STATEMENT, State.DUPLICATE_STATEMENT
        )
        self.portals: Named[Portal] = Named(
            "cursor", PORTALS_MAX, State.UNKNOWN_CURSOR, State.DUPLICATE_CURSOR
        )
        self._wire = wire
        self._queries = queries
        self._settings = queries.settings
        self._transaction = Transaction()
        self._read_only = False
        self._owes_notice = not self._settings.is_postgres

    async def start(self, portal: Portal) -> pa.Schema | None:
        """Starts the query of a portal (a bound statement), unless it has already started.

        Returns the result's columns, or None for a statement that returns no rows.
        """
        statement = portal.prepared.statement
        if self.is_write(statement):
            return None
        if portal.result is None and isinstance(statement, Query):
            portal.result = await self._queries.run(statement, portal.values)
            self._transaction.has_defined |= self.in_transaction and bool(statement.change)
        elif portal.result is None and isinstance(statement, Show):
            portal.result = Result(self._shown(statement.name))
        return self.columns(statement) if portal.result is None else portal.result.schema

    def is_write(self, statement: Statement | None) -> bool:
        """True for a statement that runs on the aggregator, but returns only a command tag."""
        return isinstance(statement, Query) and statement.is_write(self._settings.is_postgres)

    def columns(self, statement: Statement | None) -> pa.Schema | None:
        """Returns the result columns of SHOW or FETCH, and None for other statements."""
        match statement:
            case Show(name):
                return self._shown(name).schema
            case Fetch("FETCH", name):
                return self._cursor(name).schema
        return None

    async def execute(self, portal: Portal, rows_max: int | None = None) -> None:
        """Sends the rows or the command tag of a portal, after :meth:`start` was called for it.

        If ``rows_max`` is set, at most that many rows are sent.
        """
        statement = portal.prepared.statement
        end: messages.PGMessage
        if portal.result is not None:
            self._settings.check_output(portal.result.schema, portal.formats)
            count = await self._send(portal.result, rows_max, partial(data_rows, portal.formats))
            tag = "SHOW" if isinstance(statement, Show) else f"SELECT {count}"
            end = messages.PortalSuspended() if count == rows_max else messages.CommandComplete(tag)
        elif tag := await self._command(portal):
            end = messages.CommandComplete(tag)
        else:
            end = messages.EmptyQueryResponse()
        self._complete(statement, end)

    async def insert(self, portal: Portal, more: Sequence[Sequence[Parameter]]) -> list[str]:
        """Executes an INSERT, and in the same append for the first sets of ``more`` if it can.

        Sends only the portal's own command tag. Returns the tags of the further sets that ran.
        """
        query = portal.prepared.statement
        assert isinstance(query, Query)
        tag, *others = await self._write(query, portal, more)
        self._complete(query, messages.CommandComplete(tag))
        return others

    def _complete(self, statement: Statement | None, end: messages.PGMessage) -> None:
        if isinstance(statement, Query) and statement.difference and self._owes_notice:
            self._owes_notice = False
            self._wire.send(
                notice(
                    f"this database uses Alder's SQL, in which {statement.difference}; for "
                    f"PostgreSQL's meaning, connect to the database {DATABASE}"
                )
            )
        while self._queries.warnings:
            self._wire.send(warning(self._queries.warnings.pop(0)))
        while self._queries.notices:
            self._wire.send(notice(self._queries.notices.pop(0)))
        self._wire.send(end)

    async def close_portals(self, names: Iterable[str] | None = None) -> None:
        """Closes the portals listed in ``names``, or all portals if ``names`` is None."""
        for name in list(self.portals.items if names is None else names):
            portal = self.portals.remove(name)
            if portal is not None and portal.result is not None:
                await portal.result.close()

    async def end_transaction(self) -> None:
        """Ends the current transaction: discards SET LOCAL values and closes cursors without HOLD.

        Statements outside BEGIN run in an implicit transaction, which also ends with this method.
        """
        self.in_transaction, self._transaction = False, Transaction(self._read_only)
        self._settings.end_transaction()
        await self.close_portals(name for name, one in self.portals.items.items() if not one.hold)

    async def _command(self, portal: Portal) -> str:
        """Executes a statement that is not a query, and returns its command tag."""
        match statement := portal.prepared.statement:
            case Query():
                return (await self._write(statement, portal))[0]
            case Control():
                return await self._control(statement)
            case Set(name, value, local, tag):
                self._queries.change_setting(name, value, local)
                return tag
            case Declare():
                await self._declare(statement, portal)
                return "DECLARE CURSOR"
            case Fetch(tag, name, count):
                self._settings.check_output(self._cursor(name).schema, portal.formats)
                encode = partial(data_rows, portal.formats) if tag == "FETCH" else None
                return f"{tag} {await self._send(self._cursor(name), count, encode)}"
            case CopyOut() if statement.subscription:
                await self._queries.subscribe(self._wire, statement, portal.values)
            case CopyOut():
                return f"COPY {await self._copy_out(statement, portal)}"
            case CopyIn():
                return f"COPY {await self._copy_in(statement)}"
        return ""

    async def _write(
        self, query: Query, portal: Portal, more: Sequence[Sequence[Parameter]] = ()
    ) -> list[str]:
        """Returns a command tag for each time that the statement ran."""
        self._transaction.check_writable()
        self._transaction.changes += 1  # A statement that is cancelled may have had an effect.
        try:
            counts = await self._queries.write(query, portal.values, self.in_transaction, more)
        except AlderError as error:
            self._transaction.changes -= not may_have_written(error)
            raise
        if query.change in ROW_VERBS:
            self._transaction.changes += sum(map(bool, counts)) - 1
            verb = "INSERT 0" if query.change == "INSERT" else query.change
            return [f"{verb} {rows}" for rows in counts]
        self._transaction.changes -= query.change == "REFRESH MATERIALIZED VIEW"  # Does nothing.
        rows = counts[0]
        return [f"SELECT {rows}" if rows and query.change == "CREATE TABLE" else query.change]

    async def _control(self, statement: Control) -> str:
        transaction = self._transaction
        if statement.read_only is not None:
            transaction.read_only = statement.read_only
        match statement:
            case Control("BEGIN"):
                self.in_transaction = True
            case Control("COMMIT"):
                if transaction.changes:  # A pool may use another connection for the next query.
                    await self._queries.await_own_writes()
                await self.end_transaction()
            case Control("SAVEPOINT", str(name)):
                transaction.save(name)
            case Control("ROLLBACK", savepoint):
                if savepoint is None:
                    await self.end_transaction()
                self._queries.warnings += transaction.rollback_warnings(savepoint)
            case Control("SET", "session", bool(read_only)):
                self._read_only = read_only
            case Control("CLOSE CURSOR", str(name)):
                self.portals.get(name)
                await self.close_portals([name])
            case Control("CLOSE CURSOR"):
                await self.close_portals()
            case Control("DEALLOCATE", str(name)):
                self.statements.get(name)
                self.statements.remove(name)
            case Control("DEALLOCATE"):
                for name in list(self.statements.items):
                    self.statements.remove(name)
                return "DEALLOCATE ALL"
            case Control("DISCARD ALL"):
                await self._control(Control("DEALLOCATE"))
                await self.close_portals()
                self._settings.change("all", None)
                self._read_only = False
        return statement.tag

    def _shown(self, name: str) -> pa.Table:
        if name != "all":
            return pa.table({name: [self._settings.show(name)]})
        names, values = zip(*sorted(self._settings.values.items()), strict=True)
        return pa.table({"name": names, "setting": values, "description": [""] * len(names)})

    async def _declare(self, statement: Declare, portal: Portal) -> None:
        cursor = Portal(
            Prepared(statement.query), portal.values, (), portal.size_bytes, statement.hold
        )
        self.portals.add(statement.name, cursor)
        try:
            await self.start(cursor)
        except BaseException:
            self.portals.remove(statement.name)
            raise

    def _cursor(self, name: str) -> Result:
        result = self.portals.get(name).result
        if result is None:
            raise PgError(State.UNKNOWN_CURSOR, f'cursor "{name}" is not open')
        return result

    async def _send(self, result: Result, rows_max: int | None, encode: Encode | None) -> int:
        """Sends up to ``rows_max`` rows of a result to the client, and returns the row count.

        If ``encode`` is None, the rows are skipped instead of sent, as MOVE requires.
        """
        count = 0
        try:
            while count != rows_max:
                batch = await result.take(None if rows_max is None else rows_max - count)
                if batch is None:
                    break
                count += batch.num_rows
                if encode is not None:
                    data = (
                        await asyncio.to_thread(encode, batch) if _is_slow(batch) else encode(batch)
                    )
                    await self._wire.send_encoded(data)
        except BaseException:
            # Some rows were lost, so close the portal: the rest must not look like a full result.
            portals = self.portals.items.items()
            await self.close_portals(name for name, one in portals if one.result is result)
            raise
        return count

    async def _copy_out(self, statement: CopyOut, portal: Portal) -> int:
        writer = Writer(statement.options)
        result = await self._queries.run(statement.query, portal.values)
        try:
            self._settings.check_output(result.schema, [statement.options.format == "binary"])
            await self._wire.send_encoded(writer.begin(result.schema.names))
            count = await self._send(result, None, writer.rows)
        finally:
            await result.close()
        await self._wire.send_encoded(writer.end())
        return count

    async def _copy_in(self, statement: CopyIn) -> int:
        if self._settings.is_postgres:
            self._transaction.check_writable()
        columns, known = await self._queries.columns_to_append(statement.collection)
        options = replace(statement.options, quotes_anywhere=self._settings.is_postgres)
        reader = Reader(options, statement.columns, columns, known, self._settings.zone)
        self._wire.send(messages.CopyInResponse(reader.binary, [reader.binary] * len(reader.names)))
        await self._wire.flush()
        target, stored, last = Target(statement.collection, None), 0, False
        rejections = Rejections()
        try:
            while not last:
                data, last = await self._copy_block()
                batches = reader.batches(data, last)
                while batch := await asyncio.to_thread(next, batches, None):
                    target = await self._queries.append(target, batch, rejections, stored)
                    stored += len(batch.values)
        except BaseException:
            if stored:
                self._wire.send(warning(f"COPY failed, but its first {stored} rows stay stored"))
            raise
        finally:
            if rejections.count:
                reasons = "; ".join(rejections.explain("row"))
                message = f"{rejections.count:,} of {stored:,} rows go to quarantine: {reasons}"
                self._wire.send(warning(message))
            if self._settings.is_postgres:
                self._transaction.changes += bool(stored)
            else:
                self._transaction.rows_copied += stored
        return stored

    async def _copy_block(self) -> tuple[bytes, bool]:
        """Returns the next block of COPY data, and a flag that is true for the last block."""
        data = bytearray()
        while len(data) < COPY_BLOCK_BYTES:
            kind, payload = await self._wire.message()
            if kind == b"d":
                data += payload
            elif kind == b"c":
                return bytes(data), True
            elif kind == b"f":
                reason = decoded(messages.CopyFail, payload).error_message
                raise PgError(State.CANCELLED, f"the client aborted the COPY: {reason}")
            elif kind not in (b"H", b"S"):
                raise Fatal(
                    State.PROTOCOL_VIOLATION, f"unexpected message of type {kind!r} during COPY"
                )
        return bytes(data), False


def _is_slow(batch: pa.RecordBatch) -> bool:
    """True for a batch that is large or has nested values.

    Encoding such a batch would block the event loop.
    """
    return exceeds(batch, SMALL_BYTES) or any(kind.num_fields for kind in batch.schema.types)
