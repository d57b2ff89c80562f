"""``EXPLAIN SELECT ...`` shows the plan. ``EXPLAIN ANALYZE`` also runs it and shows its costs."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice
from typing import ClassVar, Final

from aggregator import status
from aggregator.commands import explain_report
from aggregator.commands.explain_rollups import with_rollups
from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import TOKENS_MAX, blanked
from aggregator.commands.saved_queries import parse_execute
from aggregator.execution.model import Answered, Run
from aggregator.execution.run_plan import operators
from aggregator.statement.privileges import needs_own_privileges
from alder.sql.tokens import Token, tokens

LOG_ENDS_TIMEOUT_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class Explain:
    """Explains a SELECT or an EXECUTE. With ``analyze``, it also runs the query."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = [("plan", "VARCHAR")]
    sql: str
    analyze: bool

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row per line of the report."""
        run.sql = self.sql
        saved = parse_execute(self.sql, list(islice(tokens(self.sql), TOKENS_MAX)))
        if saved is not None:
            await saved.prepare(run, server)
        if not self.analyze:
            prepared = await server.queries.prepare(run, skips_shards=True)
            _check_nothing_hidden(run)
            steps = operators(run, prepared, server.queries.scatter)
            steps = await with_rollups(steps, run, prepared, server)
            lines = await server.queries.in_planner(
                partial(explain_report.report_plan, prepared, steps)
            )
            return replace(_answer(lines), plan_class=prepared.plan.plan_class)
        answered = await server.queries.answer(run)
        _check_nothing_hidden(run)
        ends = await _log_ends(server, answered)
        lines = await server.queries.in_planner(
            partial(explain_report.report_run, run, answered, ends)
        )
        return replace(Answer.of_query(answered), rows=_answer(lines).rows)


def parse(sql: str, first: Sequence[Token]) -> Explain | None:
    """Parses EXPLAIN; returns None for other statements."""
    match [token.word for token in first]:
        case ["EXPLAIN", "ANALYZE" | "ANALYSE", *_]:
            return Explain(blanked(sql, first[1].end), True)
        case ["EXPLAIN", *_]:
            return Explain(blanked(sql, first[0].end), False)
    return None


def _check_nothing_hidden(run: Run) -> None:
    """Refuses EXPLAIN if the query reads a view or saved query with its publisher's privileges.

    Such a view may hide data from the caller. The plan would reveal the view's conditions and
    columns, and the number of rows that the view hides.
    """
    if run.lent_by:
        raise needs_own_privileges("EXPLAIN", run.lent_by)


def _answer(lines: Sequence[str]) -> Answer:
    return Answer.of_rows(Explain.result, ([line] for line in lines))


async def _log_ends(server: Server, answered: Answered) -> explain_report.Ends:
    """The current end offsets of the collections' logs, for reporting the result's lag."""
    return {
        key: await status.log_ends(server.log, collection, LOG_ENDS_TIMEOUT_S)
        for key, collection in answered.prepared.at.by_id().items()
    }
