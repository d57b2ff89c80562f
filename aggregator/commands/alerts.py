"""Commands for alerts: CREATE ALERT, DROP ALERT, SHOW ALERTS and SHOW ALERT HISTORY."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import ClassVar, Final

from aggregator.alerts.notifications import type_of
from aggregator.alerts.query import define_query
from aggregator.alerts.webhooks import secret_text
from aggregator.commands.definitions import select_text
from aggregator.commands.model import Answer, Columns, Command, Server
from aggregator.commands.parsing import reader_after
from aggregator.execution.model import Run
from aggregator.statement import views
from aggregator.statement.reader_values import with_explicit_user
from alder.catalog.positions import vectors_text
from alder.common_errors import forbidden
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token
from alder.v1 import alert_pb2
from alder_common.cluster.work_states import alert_state
from alder_common.sql.token_reader import TokenReader

_CREATE_FORM: Final = "CREATE [OR REPLACE] ALERT NAME WEBHOOK 'URL' [KEY (COLUMNS)] AS SELECT ..."


@dataclass(frozen=True, slots=True)
class CreateAlert:
    """Creates or replaces an alert. ``key`` is None if it follows from the query."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = [("name", "VARCHAR"), ("key", "VARCHAR[]"), ("secret", "VARCHAR")]
    name: str
    or_replace: bool
    webhook: str = field(repr=False)
    key: tuple[str, ...] | None
    sql: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns the signing secret. The server makes it, so that it is in no statement's text."""
        run.sql, queries = self.sql, server.queries
        server.webhooks.checked(self.webhook)
        tables = (await queries.statement(self.sql)).tables
        run.sql = await queries.in_planner(partial(with_explicit_user, self.sql))
        definition = await define_query(queries, run, self.key)
        definition.webhook = self.webhook
        definition.reads[:] = views.reads(tables, server.follower.snapshot)
        if not run.lent_by:
            at = (await queries.prepare(run)).at
            definition.position = vectors_text(at.followed_positions())
        request = alert_pb2.CreateAlertRequest(
            name=self.name, definition=definition, or_replace=self.or_replace
        )
        response = await server.catalog.create_alert(request, queries.left_s(run))
        row = self.name, _key_of(definition), secret_text(response.secret)
        return Answer.of_rows(self.result, [row])


@dataclass(frozen=True, slots=True)
class DropAlert:
    """Drops a sink, or an alert with its pending notifications."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = [("name", "VARCHAR")]
    if_exists: bool
    name: str
    is_sink: bool = False

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the dropped name."""
        request = alert_pb2.DropAlertRequest(
            name=self.name, if_exists=self.if_exists, is_sink=self.is_sink
        )
        await server.catalog.drop_alert(request, server.queries.left_s(run))
        return Answer.of_rows(self.result, [(self.name,)])


@dataclass(frozen=True, slots=True)
class ShowAlerts:
    """Lists the alerts with their state."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = [
        ("name", "VARCHAR"), ("state", "VARCHAR"), ("firing", "INTEGER"), ("changed", "TIMESTAMP"),
        ("evaluated", "TIMESTAMP"), ("pending", "INTEGER"), ("error", "VARCHAR"),
        ("delivery_error", "VARCHAR"), ("publisher", "VARCHAR"), ("webhook", "VARCHAR"),
        ("key", "VARCHAR[]"), ("sql", "VARCHAR"),
    ]  # fmt: skip

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row per alert."""
        return Answer.of_rows(self.result, map(self._row, await listed(run, server)))

    def _row(self, alert: alert_pb2.Alert) -> Sequence[object]:
        if not alert.HasField("definition"):
            return [alert.name, *[None] * (len(self.result) - 1)]
        state, definition = alert.state, alert.definition
        changed_us = max((one.time_us for one in (*alert.history, *alert.pending)), default=None)
        return (
            alert.name, alert_state(alert), state.firing, changed_us,
            alert.evaluated_us or None, len(alert.pending), state.error or None,
            alert.delivery_error or None, definition.publisher.user or None,
            definition.webhook or None, _key_of(definition), definition.sql,
        )  # fmt: skip


@dataclass(frozen=True, slots=True)
class ShowAlertHistory:
    """Lists the recent and pending notifications of one alert, or of all if ``name`` is empty."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = [
        ("name", "VARCHAR"), ("sequence", "BIGINT"), ("time", "TIMESTAMP"), ("type", "VARCHAR"),
        ("fired", "INTEGER"), ("resolved", "INTEGER"), ("firing", "INTEGER"),
        ("delivered", "TIMESTAMP"), ("webhook_id", "VARCHAR"), ("position", "VARCHAR"),
    ]  # fmt: skip
    name: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row per notification, oldest first."""
        alerts = [await named(run, server, self.name)] if self.name else await listed(run, server)
        rows = (
            (
                alert.name, one.sequence, one.time_us, type_of(one), one.fired.count,
                one.resolved.count, one.firing, one.delivered_us or None, one.id,
                one.position or None,
            )
            for alert in alerts
            for one in (*alert.history, *alert.pending)
        )  # fmt: skip
        return Answer.of_rows(self.result, rows)


def parse(sql: str, first: Sequence[Token]) -> Command | None:
    """Parses the commands of this module; returns None for other statements."""
    command: Command
    match [token.word for token in first]:
        case ["CREATE", "ALERT", *_] | ["CREATE", "OR", "REPLACE", "ALERT", *_]:
            reader = reader_after(sql, "CREATE", _CREATE_FORM)
            or_replace = reader.accept_all("OR", "REPLACE")
            reader.expect("ALERT")
            name = reader.name()
            reader.expect("WEBHOOK")
            url, key = reader.text(), key_clause(reader)
            return CreateAlert(name, or_replace, url, key, select_text(reader, "an alert"))
        case ["DROP", "ALERT", *_]:
            reader = reader_after(sql, "DROP ALERT", "DROP ALERT [IF EXISTS] NAME")
            command = DropAlert(reader.accept_all("IF", "EXISTS"), reader.name())
        case ["SHOW", "ALERTS", *_]:
            reader, command = reader_after(sql, "SHOW ALERTS"), ShowAlerts()
        case ["SHOW", "ALERT", "HISTORY", *_]:
            reader = reader_after(sql, "SHOW ALERT HISTORY", "SHOW ALERT HISTORY [NAME]")
            has_name = reader.next is not None and reader.next.text != ";"
            command = ShowAlertHistory(reader.name() if has_name else "")
        case _:
            return None
    reader.end()
    return command


def key_clause(reader: TokenReader) -> tuple[str, ...] | None:
    """Consumes ``KEY (COLUMNS)``, whose list may be empty. Returns None if it is not next."""
    if not reader.accept("KEY"):
        return None
    reader.expect("(")
    names = [] if reader.accept(")") else [reader.name()]
    while names and reader.expect(",", ")") == ",":
        names.append(reader.name())
    return tuple(names)


async def named(run: Run, server: Server, name: str) -> alert_pb2.Alert:
    """Looks up an alert. Raises AlderError(UNKNOWN_COLLECTION, FORBIDDEN)."""
    alert = next((one for one in await listed(run, server) if one.name == name), None)
    if alert is None:
        raise AlderError(Reason.UNKNOWN_COLLECTION, f"there is no alert {name!r}; see SHOW ALERTS")
    if not alert.HasField("definition"):
        raise forbidden(f"{run.rights.user} needs the query privilege on all that {name} reads")
    return alert


async def listed(run: Run, server: Server, of_sinks: bool = False) -> list[alert_pb2.Alert]:
    """The alerts, or the sinks, that the caller may see."""
    request = alert_pb2.ListAlertsRequest()
    response = await server.catalog.list_alerts(request, server.queries.left_s(run))
    return [one for one in response.alerts if one.is_sink == of_sinks]


def _key_of(definition: alert_pb2.AlertDefinition) -> list[str] | None:
    return None if definition.each_row else list(definition.key)
