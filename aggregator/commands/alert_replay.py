"""``TEST ALERT``: evaluates an alert at past times, and lists what would have fired."""

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import ClassVar, Final

from aggregator.alerts.query import define_query, rows_of
from aggregator.alerts.transitions import NO_ROWS, Rows, check_size, id_text, transition
from aggregator.commands.alerts import key_clause, named
from aggregator.commands.definitions import select_text
from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import reader_after
from aggregator.execution.as_of import microseconds
from aggregator.execution.model import Run
from aggregator.statement.table_name import TIMESTAMP, AsOf
from aggregator.statement.tables_read import read_at
from alder.catalog.periods import parse_period
from alder.common_errors import invalid, over_limit
from alder.sql.tokens import Token
from alder.v1.alert_pb2 import AlertDefinition
from alder.v1.query_pb2 import ExecuteRequest
from alder_common.sql.token_reader import TokenReader

_FORM: Final = (
    "TEST ALERT NAME [OVER '1 day'] [UNTIL 'TIME'] [EVERY '5 minutes'], or without a name and "
    "followed by [KEY (COLUMNS)] AS SELECT ..."
)
_CLAUSES: Final = frozenset({"OVER", "UNTIL", "EVERY", "KEY", "AS"})
_HOUR_US: Final = 3_600_000_000
STEPS_DEFAULT: Final = 60
STEPS_MAX: Final = 1_500
CHANGES_MAX: Final = 20_000


@dataclass(frozen=True, slots=True)
class ReplayAlert:
    """Replays the alert ``name``, or else the query ``sql``, with the caller's privileges."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = [
        ("time", "TIMESTAMP"), ("change", "VARCHAR"), ("id", "VARCHAR"), ("row", "JSON"),
        ("firing", "INTEGER"),
    ]  # fmt: skip
    name: str
    over_us: int
    until_us: int | None
    every_us: int
    key: tuple[str, ...] | None = None
    sql: str = ""

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row for each key that fires or resolves, in the order of time."""
        now_us = time.time_ns() // 1_000
        end_us = now_us if self.until_us is None else min(self.until_us, now_us)
        if end_us <= self.over_us:
            raise invalid("the replay would begin before 1970; change OVER or UNTIL")
        if self.name:
            definition = (await named(run, server, self.name)).definition
        else:
            definition = await define_query(server.queries, replace(run, sql=self.sql), self.key)
        keys, before = NO_ROWS.keys, NO_ROWS
        found: list[Sequence[object]] = []
        for at_us in *range(end_us - self.over_us, end_us, self.every_us), end_us:
            rows = await _rows_at(at_us, definition, run, server)
            step = transition(keys, before, rows, is_snapshot=True, each_row=definition.each_row)
            keys, before = step.keys, rows
            for label, changes in ("resolved", step.resolved), ("fired", step.fired):
                pairs = zip(changes.ids.tolist(), changes.rows.texts.to_pylist(), strict=True)
                found += [(at_us, label, id_text(one), row, step.firing) for one, row in pairs]
            if len(found) > CHANGES_MAX:
                raise over_limit(
                    f"the alert would fire and resolve more than {CHANGES_MAX:,} times; narrow its "
                    "condition, or test a shorter period"
                )
        return Answer.of_rows(self.result, found)


async def _rows_at(at_us: int, definition: AlertDefinition, run: Run, server: Server) -> Rows:
    queries, request = server.queries, ExecuteRequest(time_zone=definition.time_zone)
    as_of = AsOf(TIMESTAMP, str(datetime(1970, 1, 1) + timedelta(microseconds=at_us)))
    query = (await queries.statement(definition.sql)).statement.node
    node = await queries.in_planner(lambda: read_at(query, as_of))
    past = replace(run, request=request, sql=definition.sql, node=node, now_us=at_us)
    answered = await queries.answer(past)
    check_size(answered.result.num_rows)
    return await rows_of(queries, definition, answered.result)


def parse(sql: str, first: Sequence[Token]) -> ReplayAlert | None:
    """Parses TEST ALERT; returns None for other statements."""
    if [token.word for token in first[:2]] != ["TEST", "ALERT"]:
        return None
    reader = reader_after(sql, "TEST ALERT", _FORM)
    name = "" if reader.next and reader.next.word in _CLAUSES else reader.name()
    over_us = _period(reader) if reader.accept("OVER") else _HOUR_US
    until_us = microseconds(reader.text(), "UNTIL") if reader.accept("UNTIL") else None
    every_us = _period(reader) if reader.accept("EVERY") else -(-over_us // STEPS_DEFAULT)
    if over_us > STEPS_MAX * every_us:
        raise over_limit(
            f"a replay has at most {STEPS_MAX:,} steps; lengthen EVERY or shorten OVER"
        )
    replay = ReplayAlert(name, over_us, until_us, every_us)
    if not name:
        return replace(replay, key=key_clause(reader), sql=select_text(reader, "an alert"))
    reader.end()
    return replay


def _period(reader: TokenReader) -> int:
    try:
        period_us = parse_period(reader.text())
    except ValueError as error:
        raise invalid(str(error)) from None
    if not period_us:
        raise invalid("OVER and EVERY need a period of at least 1 second")
    return period_us
