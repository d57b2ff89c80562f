"""The slow-query log: logs the EXPLAIN report of each slow statement, even if it failed."""

import asyncio
import logging
import re
import time
from collections.abc import Callable
from functools import partial
from typing import Final

from aggregator.commands import explain_report
from aggregator.execution.model import Run
from aggregator.execution.outcome import fields_of
from aggregator.execution.queries import Queries
from aggregator.execution.run_plan import operators
from alder_common.logs.repeats import ALWAYS
from alder_common.telemetry.metrics import SLOW_QUERIES

logger = logging.getLogger(__name__)
SQL_CHARACTERS_MAX: Final = 4_000
LINES_MAX: Final = 100
PENDING_MAX: Final = 16
"""The maximum number of reports that may wait for a planning thread.

Each waiting report keeps its query's rows in memory. Beyond this limit, slow queries are logged
without a plan.
"""
_PIVOT: Final = re.compile(r"\bpivot(_wider)?\b", re.IGNORECASE)
Report = Callable[[], list[str]]


class SlowLog:
    """Logs slow queries in background tasks, so that the queries don't wait for their reports."""

    def __init__(self, queries: Queries, slow_s: float) -> None:
        self._queries = queries
        self._slow_s = slow_s
        self._pending: set[asyncio.Task[None]] = set()

    def ended(self, run: Run) -> None:
        """Logs the statement if it was slow.

        Call this when the result is ready or the statement has failed. The measured time then
        excludes sending the result to the client.
        """
        answered, run.answered = run.answered, None
        if (took_s := time.monotonic() - run.begun_s) < self._slow_s:
            return
        SLOW_QUERIES.add(1)
        report: Report | None = None
        # The columns of a PIVOT are named after stored values.
        if run.prepared and not _PIVOT.search(run.sql) and len(self._pending) < PENDING_MAX:
            if answered:
                report = partial(explain_report.report_run, run, answered, {}, shows_values=False)
            else:
                steps = operators(run, run.prepared, self._queries.scatter)
                report = partial(
                    explain_report.report_plan, run.prepared, steps, shows_values=False
                )
        task = asyncio.create_task(self._write(run, took_s, report))
        self._pending.add(task)
        task.add_done_callback(self._pending.discard)

    async def close(self) -> None:
        """Waits until all pending entries are logged."""
        await asyncio.gather(*self._pending, return_exceptions=True)

    async def _write(self, run: Run, took_s: float, report: Report | None) -> None:
        plan = await self._queries.in_planner(report) if report else []
        if len(plan) > LINES_MAX:
            plan[LINES_MAX:] = [f"… and {len(plan) - LINES_MAX:,} more lines"]
        fields = {**ALWAYS, **fields_of(run, SQL_CHARACTERS_MAX), "plan": plan}
        logger.info("slow query: %.3f s", took_s, extra=fields)
