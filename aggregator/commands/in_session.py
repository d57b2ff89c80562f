"""Runs a statement in its session: in the open transaction, or else so that it commits itself."""

import re
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from typing import Final

from aggregator.commands.alerts import CreateAlert, DropAlert
from aggregator.commands.erasure.statements import Erase
from aggregator.commands.model import Answer, Command, Server
from aggregator.commands.parts import Parts
from aggregator.commands.replicas import SetReplicas
from aggregator.commands.saved_queries import CreateQuery
from aggregator.commands.sinks import CreateSink, PauseSink
from aggregator.commands.snapshots import CreateSnapshot, DropSnapshot
from aggregator.commands.views import AlterView, CreateView, RetainTotals
from aggregator.commands.writes.add_columns import AddColumns
from aggregator.commands.writes.create import CreateCollection
from aggregator.commands.writes.delete import Delete
from aggregator.commands.writes.drop import Drop
from aggregator.commands.writes.insert import Insert
from aggregator.commands.writes.rename import Rename
from aggregator.commands.writes.set_options import SetOptions
from aggregator.commands.writes.update import Update
from aggregator.execution.log_snapshot import SNAPSHOT
from aggregator.execution.model import Run
from aggregator.execution.session_catalog import TEMPORARY_NAMES, check_not_hidden
from aggregator.statement import privileges
from aggregator.statement.table_name import is_default_schema
from aggregator.transactions.session import Session
from aggregator.transactions.transaction import Transaction
from alder.auth.model import Right
from alder.common_errors import invalid, transaction_error, unsupported
from alder.conversion import log_records
from alder.sql.tokens import name_of, tokens
from alder.v1.log_pb2 import AppendRequest
from alder_common.records.clock_records import CLOCK
from alder_common.records.erasures import ERASURE
from alder_common.records.folds import FOLD
from alder_common.records.row_deletions import MARKER
from alder_common.rpc.caller import IDENTITY, note_action, note_names

_EDITS: Final = (Drop, AddColumns, CreateView, AlterView, CreateQuery)
"""The commands whose calls to the catalog become edits if there is a transaction."""
_CHANGES: Final = (Insert, Update, Delete, CreateCollection, Rename, *_EDITS)
_IRREVERSIBLE: Final[dict[type, str]] = {
    Erase: "ERASE",
    CreateAlert: "CREATE ALERT",
    DropAlert: "DROP ALERT or DROP SINK",
    CreateSink: "CREATE SINK",
    PauseSink: "ALTER SINK",
    CreateSnapshot: "CREATE SNAPSHOT",
    DropSnapshot: "DROP SNAPSHOT",
    SetReplicas: "SET REPLICAS",
    SetOptions: "ALTER TABLE ... SET",
    RetainTotals: "ALTER VIEW ... SET (retain)",
}
_RUNNING_CLOCK: Final = re.compile(r"(clock|statement)_timestamp", re.IGNORECASE)
"""Unlike now(), these go on during a transaction. A statement has only one clock."""


async def run_in_session(
    session: Session,
    run: Run,
    server: Server,
    command: Command | None,
    is_plain_insert: bool,
    work: Callable[[], Awaitable[Answer]],
) -> Answer:
    """Checks that the session's state allows a statement, and then runs ``work``."""
    if TEMPORARY_NAMES.get():
        check_not_hidden(_qualified_names(run.sql), "a name with a schema")
    if transaction := session.transaction:
        _check_allowed(transaction, command)
        if not is_plain_insert:
            transaction.check_staged()
            await transaction.fill_new_tables(server.queries.left_s(run))
        _read_in(transaction, run, server)
    elif isinstance(command, _EDITS) and session.catalog:
        # Only a transaction can tell a temporary table from the table that it hides.
        warnings: list[str] = []
        async with session.implicit(run.deadline_s, warnings):
            answer = await work()
        return replace(answer, warnings=[*answer.warnings, *warnings])
    elif (
        isinstance(command, Erase | SetReplicas | SetOptions)
        and command.name in session.catalog.temporary
    ):
        raise unsupported(f"{_IRREVERSIBLE[type(command)]} does not work on a temporary table")
    return await work()


def _qualified_names(sql: str) -> Iterator[str]:
    """The names that follow a schema, as in ``public.orders``."""
    every = list(tokens(sql))
    for schema, dot, name in zip(every, every[1:], every[2:], strict=False):
        if dot.text == "." and is_default_schema([name_of(schema) or ""]):
            yield name_of(name) or ""


def _check_allowed(transaction: Transaction, command: Command | None) -> None:
    if isinstance(command, _CHANGES) or type(command) in _IRREVERSIBLE:
        transaction.check_writable()
    if verb := _IRREVERSIBLE.get(type(command)):
        raise transaction_error(
            "active",
            f"{verb} can't be undone, so it can't run inside a transaction; turn autocommit on, or "
            "commit first",
        )
    if isinstance(command, Parts):
        raise unsupported("parts are read outside a transaction, so plan them outside it too")


def _read_in(transaction: Transaction, run: Run, server: Server) -> None:
    """Makes a statement read at the transaction's cut, and wait for the rows of its new tables."""
    run.snapshot = SNAPSHOT.get()
    if not (run.now_us or _RUNNING_CLOCK.search(run.sql)):
        run.now_us = transaction.begun_us
    if transaction.has_one_cut or transaction.holds_changes:
        run.request.ClearField("consistency")
    for name, collection in (
        server.follower.snapshot.collections.items() if transaction.filled else ()
    ):
        if at := transaction.filled.get(collection.collection_id):
            run.request.min_positions.add(collection=name, positions=at.to_proto())


async def stage_records(session: Session, server: Server, sent: AppendRequest) -> None:
    """Adds the documents of COPY or of a client's append to the session's transaction."""
    transaction, snapshot = session.open_transaction(), server.follower.snapshot
    note_action("Query.Insert", privileges.resolved(sent.topic, snapshot), is_change=False)
    note_names([privileges.resolved(sent.topic, snapshot)])
    privileges.require(IDENTITY.get(), Right.APPEND, sent.topic, snapshot)
    transaction.check_writable()
    collection = await server.queries.collection(sent.topic)
    message = AppendRequest(partition=-1, records=log_records.as_arrow(sent).records)
    if any(marker in message.records for marker in (MARKER, ERASURE, CLOCK, FOLD)):
        raise invalid("a transaction takes only documents; use DELETE to delete rows")
    if message.records and (records := log_records.decode(message.records).num_rows):
        message.commit.inspects = True
        await transaction.stage(collection, message, records)
