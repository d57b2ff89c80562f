"""Commands for sinks: CREATE SINK, ALTER SINK, DROP SINK and SHOW SINKS."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import ClassVar, Final

from aggregator.alerts.destinations import ROW_KEY, is_folder, is_topic
from aggregator.alerts.keys import key_columns
from aggregator.alerts.query import checked_trees
from aggregator.commands.alerts import DropAlert, key_clause, listed
from aggregator.commands.definitions import select_text, wait_for_revision
from aggregator.commands.model import Answer, Columns, Command, Server
from aggregator.commands.parsing import plain_name, reader_after
from aggregator.commands.writes.columns import check_distinct
from aggregator.execution.log_snapshot import LogSnapshot
from aggregator.execution.model import Run
from aggregator.statement import privileges, views
from aggregator.statement.reader_values import with_explicit_user
from aggregator.statement.table_name import TableName
from alder.auth.model import Right
from alder.catalog.model import DEBEZIUM_DELETED, Collection
from alder.catalog.periods import parse_period, period_text
from alder.catalog.positions import vectors_text
from alder.common_errors import invalid
from alder.sql.tokens import Kind, Token
from alder.v1.alert_pb2 import Alert, AlertDefinition, CreateAlertRequest, SinkDefinition
from alder.v1.catalog_pb2 import CreateCollectionRequest
from alder_common.cluster.work_states import sink_state
from alder_common.sql.token_reader import TokenReader

_CREATE_FORM: Final = (
    "CREATE [OR REPLACE] SINK NAME INTO {'kafka://HOST:PORT/TOPIC' | 'FOLDER/' | COLLECTION} "
    "[KEY (COLUMNS)] [EVERY 'PERIOD'] [WITHOUT SNAPSHOT] AS SELECT ..."
)


@dataclass(frozen=True, slots=True)
class CreateSink:
    """Creates or replaces a sink. ``is_url``: its target was written as a string."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = [("name", "VARCHAR"), ("target", "VARCHAR")]
    name: str
    or_replace: bool
    is_url: bool
    sink: SinkDefinition
    key: tuple[str, ...]
    sql: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns its name and target. A collection that does not exist is created."""
        queries, target = server.queries, self.sink.target
        if self.is_url:
            target = server.destinations.checked_url(target)
        else:
            target = privileges.resolved(target, server.follower.snapshot)
        if self.is_url != (is_topic(target) or is_folder(target)):
            raise invalid("write the URL of a topic or folder in single quotes")
        if self.key and is_folder(target):
            raise invalid("files can't be updated by key; leave KEY out")
        server.destinations.check(run.rights, target, bool(self.key))
        run.sql = await queries.in_planner(partial(with_explicit_user, self.sql))
        definition = await self._definition(run, server, target)
        if not self.is_url:
            await self._prepare_collection(run, server, target)
        request = CreateAlertRequest(
            name=self.name, definition=definition, or_replace=self.or_replace
        )
        await server.catalog.create_alert(request, queries.left_s(run))
        return Answer.of_rows(self.result, [(self.name, target)])

    async def _definition(self, run: Run, server: Server, target: str) -> AlertDefinition:
        queries = server.queries
        await checked_trees(queries, run, "sink")
        if run.lent_by:
            raise privileges.needs_own_privileges("a sink", run.lent_by)
        for table in map(TableName.decode, (await queries.authorize(run)).statement.tables):
            if table.as_of is None:  # The sink holds its history.
                privileges.require(run.rights, Right.DEFINE, table.name, server.follower.snapshot)
        names = (await queries.columns(replace(run))).names
        check_columns(names)
        key_columns(self.key, names)
        prepared = await queries.prepare(replace(run, snapshot=LogSnapshot(), incremental=True))
        cut = prepared.at.followed_positions()
        if target in cut:
            raise invalid(f"the sink would read its own rows from {target}")
        if self.sink.without_snapshot and not (
            prepared.plan.is_filter and prepared.plan.now_us is None
        ):
            raise invalid(
                "WITHOUT SNAPSHOT needs a query that only filters the rows of one collection, "
                "without now()"
            )
        tables = (await queries.statement(self.sql)).tables
        definition = AlertDefinition(
            sql=run.sql,
            time_zone=run.zone,
            key=self.key,
            reads=views.reads(tables, server.follower.snapshot),
            position=vectors_text(cut),
            sink=self.sink,
        )
        definition.sink.target = target
        return definition

    async def _prepare_collection(self, run: Run, server: Server, name: str) -> None:
        if name not in server.follower.snapshot.collections:
            request = CreateCollectionRequest(name=name, key_path=ROW_KEY if self.key else "")
            request.log_partitions, request.time_path = 1, "_log_time"
            created = await server.catalog.create_collection(request, server.queries.left_s(run))
            await wait_for_revision(server, run, created.revision)
        check_collection(await server.queries.collection(name), bool(self.key))


def check_columns(names: Sequence[str]) -> None:
    """Raises AlderError if a result has two columns of one name, or one that targets interpret."""
    check_distinct(names)
    if taken := {"_change", "_batch", ROW_KEY, DEBEZIUM_DELETED} & {one.lower() for one in names}:
        raise invalid(
            f"a sink gives the column {min(taken)} a meaning of its own; rename it with AS"
        )


def check_collection(collection: Collection, has_key: bool) -> None:
    """Raises AlderError(INVALID_ARGUMENT) unless a collection would store a sink's rows as sent."""
    settings = collection.settings
    is_plain = not (settings.converts_records or settings.merge or settings.version_path)
    is_plain = is_plain and not (settings.deleted_path or collection.is_totals or collection.table)
    if not is_plain or collection.key_path != (ROW_KEY if has_key else ""):
        raise invalid(
            f"{collection.name} must be a plain collection with "
            f"{f'the key {ROW_KEY}' if has_key else 'no key'}; or name one that does not exist yet"
        )


@dataclass(frozen=True, slots=True)
class PauseSink:
    """Pauses or resumes a sink."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = [("name", "VARCHAR")]
    name: str
    pause: bool

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns its name. A batch that is under way may still arrive."""
        request = CreateAlertRequest(name=self.name, pause=self.pause)
        await server.catalog.create_alert(request, server.queries.left_s(run))
        return Answer.of_rows(self.result, [(self.name,)])


@dataclass(frozen=True, slots=True)
class ShowSinks:
    """Lists the sinks with their state."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = [
        ("name", "VARCHAR"), ("state", "VARCHAR"), ("lag_s", "BIGINT"), ("batches", "BIGINT"),
        ("rows", "BIGINT"), ("position", "VARCHAR"), ("error", "VARCHAR"), ("target", "VARCHAR"),
        ("key", "VARCHAR[]"), ("every", "VARCHAR"), ("publisher", "VARCHAR"), ("sql", "VARCHAR"),
    ]  # fmt: skip

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row per sink."""
        sinks, now_us = await listed(run, server, of_sinks=True), server.queries.wall_clock_us()
        return Answer.of_rows(self.result, [self._row(sink, now_us) for sink in sinks])

    def _row(self, sink: Alert, now_us: int) -> Sequence[object]:
        if not sink.HasField("definition"):
            return [sink.name, *[None] * (len(self.result) - 1)]
        state, definition, every_us = sink.state, sink.definition, sink.definition.sink.every_us
        # An idle sink stores nothing. One on a schedule reports only that it is alive.
        current_us = max(state.current_us, 0 if every_us else sink.evaluated_us)
        lag_s = max(0, now_us - current_us) // 1_000_000 if current_us else None
        return (
            sink.name, sink_state(sink), lag_s, state.mark.sequence, state.mark.rows,
            state.mark.position.partition("#")[0] or None, state.error or None,
            definition.sink.target, list(definition.key) or None,
            period_text(every_us) if every_us else None, definition.publisher.user or None,
            definition.sql,
        )  # fmt: skip


def parse(sql: str, first: Sequence[Token]) -> Command | None:
    """Parses the commands of this module; returns None for other statements."""
    command: Command
    match [token.word for token in first]:
        case ["CREATE", "SINK", *_] | ["CREATE", "OR", "REPLACE", "SINK", *_]:
            return _creation(reader_after(sql, "CREATE", _CREATE_FORM))
        case ["ALTER", "SINK", *_]:
            reader = reader_after(sql, "ALTER SINK", "ALTER SINK NAME {PAUSE | RESUME}")
            command = PauseSink(reader.name(), reader.expect("PAUSE", "RESUME") == "PAUSE")
        case ["DROP", "SINK", *_]:
            reader = reader_after(sql, "DROP SINK", "DROP SINK [IF EXISTS] NAME")
            command = DropAlert(reader.accept_all("IF", "EXISTS"), reader.name(), is_sink=True)
        case ["SHOW", "SINKS", *_]:
            reader, command = reader_after(sql, "SHOW SINKS"), ShowSinks()
        case _:
            return None
    reader.end()
    return command


def _creation(reader: TokenReader) -> CreateSink:
    or_replace = reader.accept_all("OR", "REPLACE")
    reader.expect("SINK")
    name = reader.name()
    reader.expect("INTO")
    is_url = reader.next is not None and reader.next.kind is Kind.TEXT
    sink = SinkDefinition(target=reader.text() if is_url else plain_name(reader))
    if (key := key_clause(reader)) == ():
        raise invalid("KEY needs a column; for a result of one row, add a constant one")
    if reader.accept("EVERY"):
        try:
            sink.every_us = parse_period(reader.text())
        except ValueError as error:
            raise invalid(str(error)) from None
    sink.without_snapshot = reader.accept_all("WITHOUT", "SNAPSHOT")
    return CreateSink(name, or_replace, is_url, sink, key or (), select_text(reader, "a sink"))
