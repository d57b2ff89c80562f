"""Executes a session's statements, for both the simple and the extended query protocol."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

import pyarrow as pa
from pygwire import messages

from alder.conversion.arrow_ipc import SMALL_BYTES, exceeds
from alder.conversion.plain_rows import PlainRows
from alder.sql.tokens import ROW_VERBS
from alder.v1.query_pb2 import ParameterSets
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
from alder_server.gateways.postgres.values.plain import plain_data_rows, plain_description
from alder_server.gateways.postgres.values.rows import data_rows, description
from alder_server.gateways.postgres.wire import Wire, decoded, encoded

COPY_BLOCK_BYTES: Final = 8 << 20
"""Incoming COPY data is converted in blocks of this size."""
_ENDINGS: Final = ("COMMIT", "ROLLBACK")
"""All that a transaction accepts after an error."""
Encode = Callable[[pa.RecordBatch], bytes | memoryview]


class Executor:
    """Executes the statements of one PostgreSQL session, and holds the session's state."""

    def __init__(self, wire: Wire, queries: Queries) -> None:
        self.statements: Named[Prepared] = Named(
            "prepared statement", STATEMENTS_MAX, State.UNKNOWN_STATEMENT, State.DUPLICATE_STATEMENT
        )
        self.portals: Named[Portal] = Named(
            "cursor", PORTALS_MAX, State.UNKNOWN_CURSOR, State.DUPLICATE_CURSOR
        )
        self._wire = wire
        self._queries = queries
        self._settings = queries.settings
        self._transactions = queries.transactions
        self._owes_notice = not self._settings.is_postgres

    async def start(self, portal: Portal) -> pa.Schema | None:
        """Starts the query of a portal (a bound statement), unless it has already started.

        Returns the result's columns, or None for a statement that returns no rows.
        """
        statement = portal.prepared.statement
        if statement and not (isinstance(statement, Control) and statement.tag in _ENDINGS):
            self._transactions.check_usable()
        if self.is_write(statement):
            return None
        if portal.result is None and isinstance(statement, Query):
            portal.result = await self._queries.run(statement, portal.values)
        elif portal.result is None and isinstance(statement, Show):
            portal.result = Result(self._shown(statement.name))
        return self.columns(statement) if portal.result is None else portal.result.schema

    def describe(self, portal: Portal, columns: pa.Schema) -> None:
        """Sends the RowDescription for a portal, whose result has these columns."""
        if portal.result is not None and (schema := portal.result.plain_schema) is not None:
            self._wire.send_small(plain_description(schema, tuple(portal.formats)))
        else:
            self._wire.send(description(columns, portal.formats))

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
        if portal.result is not None:
            self._settings.check_output(portal.result.schema, portal.formats)
            count = await self._send(portal.result, rows_max, partial(_data_rows, portal.formats))
            tag = "SHOW" if isinstance(statement, Show) else f"SELECT {count}"
            is_suspended = count == rows_max
            end = encoded(messages.PortalSuspended) if is_suspended else _completion(tag)
        elif tag := await self._command(portal):
            end = _completion(tag)
        else:
            end = encoded(messages.EmptyQueryResponse)
        self._complete(statement, end)

    async def insert(self, portal: Portal, more: ParameterSets) -> list[str]:
        """Executes an INSERT, and in the same append for the first sets of ``more`` if it can.

        Sends only the portal's own command tag. Returns the tags of the further sets that ran.
        """
        query = portal.prepared.statement
        assert isinstance(query, Query)
        self._transactions.check_usable()
        tag, *others = await self._write(query, portal, more)
        self._complete(query, _completion(tag))
        return others

    def _complete(self, statement: Statement | None, end: bytes) -> None:
        if isinstance(statement, Query) and statement.difference and self._owes_notice:
            self._owes_notice = False
            self._wire.send(
                notice(
                    f"this database uses Alder's SQL, in which {statement.difference}; for "
                    f"PostgreSQL's meaning, connect to the database {DATABASE}"
                )
            )
        self.send_notices()
        self._wire.send_small(end)

    def send_notices(self) -> None:
        """Sends the warnings and notices that have been collected."""
        while self._queries.warnings:
            self._wire.send(warning(self._queries.warnings.pop(0)))
        while self._queries.notices:
            self._wire.send(notice(self._queries.notices.pop(0)))

    async def close_portals(self, names: Iterable[str] | None = None) -> None:
        """Closes the portals listed in ``names``, or all portals if ``names`` is None."""
        for name in list(self.portals.items if names is None else names):
            portal = self.portals.remove(name)
            if portal is not None and portal.result is not None:
                await portal.result.close()

    async def end_transaction(self) -> None:
        """Cleans up after a transaction: discards SET LOCAL values and closes cursors without HOLD.

        Statements outside BEGIN run in an implicit transaction, which also ends with this method.
        """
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
                self._settings.change(name, value, local)
                await self._transactions.set_modes({})
                return tag
            case Declare():
                await self._declare(statement, portal)
                return "DECLARE CURSOR"
            case Fetch(tag, name, count):
                self._settings.check_output(self._cursor(name).schema, portal.formats)
                encode = partial(_data_rows, portal.formats) if tag == "FETCH" else None
                return f"{tag} {await self._send(self._cursor(name), count, encode)}"
            case CopyOut() if statement.subscription:
                await self._queries.subscribe(self._wire, statement, portal.values)
            case CopyOut():
                return f"COPY {await self._copy_out(statement, portal)}"
            case CopyIn():
                return f"COPY {await self._copy_in(statement)}"
        return ""

    async def _write(
        self, query: Query, portal: Portal, more: ParameterSets | None = None
    ) -> list[str]:
        """Returns a command tag for each time that the statement ran."""
        counts = await self._queries.write(query, portal.values, more)
        if query.change in ROW_VERBS:
            verb = "INSERT 0" if query.change == "INSERT" else query.change
            return [f"{verb} {rows}" for rows in counts]
        rows = counts[0]
        return [f"SELECT {rows}" if rows and query.change == "CREATE TABLE" else query.change]

    async def _control(self, statement: Control) -> str:
        transactions = self._transactions
        match statement:
            case Control("BEGIN"):
                await transactions.begin(dict(statement.modes))
            case Control("COMMIT"):
                try:
                    return await transactions.commit()
                finally:
                    await self.end_transaction()
            case Control("SAVEPOINT", str(name)):
                await transactions.add_savepoint(name)
            case Control("RELEASE", str(name)):
                await transactions.release(name)
            case Control("ROLLBACK", str(name)):
                await transactions.roll_back_to(name)
            case Control("ROLLBACK"):
                await transactions.roll_back()
                await self.end_transaction()
            case Control("SET", "session"):
                for name, value in statement.modes:
                    self._settings.change(f"default_{name}", value)
            case Control("SET"):
                await transactions.set_modes(dict(statement.modes))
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
            case Control("DISCARD TEMP" | "DISCARD TEMPORARY"):
                await self._drop_temporary_tables()
            case Control("DISCARD ALL"):
                await self._drop_temporary_tables()
                await self._control(Control("DEALLOCATE"))
                await self.close_portals()
                self._settings.change("all", None)
        return statement.tag

    async def _drop_temporary_tables(self) -> None:
        if self._transactions.is_open:
            raise PgError(State.ACTIVE_TRANSACTION, "DISCARD can't run inside a transaction")
        await self._transactions.close_session()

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
                await self._transactions.keep_alive()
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
        result = await self._queries.run(statement.query, portal.values, may_be_plain=False)
        try:
            self._settings.check_output(result.schema, [statement.options.format == "binary"])
            await self._wire.send_encoded(writer.begin(result.schema.names))
            count = await self._send(result, None, writer.rows)
        finally:
            await result.close()
        await self._wire.send_encoded(writer.end())
        return count

    async def _copy_in(self, statement: CopyIn) -> int:
        self._transactions.check_writable()
        columns, known = await self._queries.columns_to_append(statement.collection)
        options = replace(statement.options, quotes_anywhere=self._settings.is_postgres)
        reader = Reader(options, statement.columns, columns, known, self._settings.zone)
        self._wire.send(messages.CopyInResponse(reader.binary, [reader.binary] * len(reader.names)))
        await self._wire.flush()
        rows, last = 0, False
        async with self._transactions.atomic():
            while not last:
                data, last = await self._copy_block()
                batches = reader.batches(data, last)
                while batch := await asyncio.to_thread(next, batches, None):
                    await self._queries.stage(known.name, batch)
                    rows += len(batch.values)
        return rows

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


def _completion(tag: str) -> bytes:
    return encoded(messages.CommandComplete, tag)


def _data_rows(formats: Sequence[int], batch: pa.RecordBatch | PlainRows) -> bytes | memoryview:
    if isinstance(batch, PlainRows):
        return plain_data_rows(tuple(formats), batch)
    return data_rows(formats, batch)


def _is_slow(batch: pa.RecordBatch | PlainRows) -> bool:
    """True for a batch that is large or has nested values.

    Encoding such a batch would block the event loop.
    """
    if isinstance(batch, PlainRows):
        return False
    return exceeds(batch, SMALL_BYTES) or any(kind.num_fields for kind in batch.schema.types)
