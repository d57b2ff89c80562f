"""Runs the helper queries whose results are needed before a statement can be planned.

Helper queries compute the text statistics for the function `score`, and find the values of a PIVOT
that lists none. They run at the statement's cut, so they see the same data as the statement.
The spellings of strings that the planner needs are fetched here too.
"""

import time
from collections.abc import Awaitable, Callable, Set
from contextlib import suppress
from dataclasses import replace

from aggregator.execution.model import Answered, Cut, Prepared, Run, since_us
from aggregator.functions.text_statistics import MissingStatistics, Statistic, Statistics
from aggregator.gather.leaf_calls import gather
from aggregator.gather.scatter import Scatter
from aggregator.planning.plan_templates import BoundPlan
from aggregator.planning.shape_plans import Missing, ShapePlans
from aggregator.planning.statement_cache import ParsedStatement, StatementCache
from aggregator.statement import parameters
from aggregator.statement.assumptions import StringPath
from aggregator.statement.open_pivots import OpenPivot
from alder.common_errors import invalid
from alder.v1 import query_pb2
from alder_common.fragments.switches import copy_switches
from alder_common.tasks.at_once import will_wait
from alder_common.telemetry.metrics import Cache, count_lookup

RunPlan = Callable[[Run, Prepared], Awaitable[Answered]]
"""A function that runs a prepared plan."""


class _NeedsCut(Exception):
    """A helper query can't run yet."""


class Subqueries:
    """Runs a statement's helper queries and then plans it. Use from one event loop only."""

    def __init__(
        self,
        statements: StatementCache,
        plans: ShapePlans,
        run: RunPlan,
        scatter: Scatter,
        left_s: Callable[[Run], float],
    ) -> None:
        self._scatter = scatter
        self._left_s = left_s
        self._statements = statements
        self._plans = plans
        self._run_plan = run

    async def prepare(self, run: Run, statement: ParsedStatement, at: Cut, runs: bool) -> Prepared:
        """Plans a statement for a cut. ``runs``: the plan will be run. Raises AlderError."""
        while statement.open_pivot is not None:
            statement = await self._with_values(run, statement, statement.open_pivot, at)
        return Prepared(await self._plan(run, statement, at, runs), at)

    async def plan_alone(self, run: Run, statement: ParsedStatement, at: Cut) -> BoundPlan | None:
        """Plans a statement without a cut; None if it needs helper queries. Raises AlderError."""
        if statement.open_pivot is not None:
            return None
        with suppress(_NeedsCut):
            return await self._plan(run, statement, at)
        return None

    async def _with_values(
        self,
        run: Run,
        statement: ParsedStatement,
        pivot: OpenPivot,
        at: Cut,
    ) -> ParsedStatement:
        """Fetches the values of a PIVOT, and adds them to the statement as an IN list."""
        values_query = await self._statements.values_query(pivot, statement)
        request = query_pb2.ExecuteRequest()
        request.CopyFrom(run.request)
        request.ClearField("parameters")
        request.parameters.extend(parameters.only(run.request.parameters, values_query.parameters))
        sql = values_query.sql
        inner = Run(
            run.query_id, request, sql, run.deadline_s, coverage=run.coverage, lent_by=run.lent_by
        )
        inner.now_us = run.now_us
        asked = at.of(values_query.tables)
        plan = await self._plan(inner, values_query, asked)
        answered = await self._run_plan(inner, Prepared(plan, asked))
        run.plan_us += inner.plan_us
        run.scatter_us += inner.scatter_us + inner.finish_us
        if (count := answered.result.num_columns) != 1:
            raise invalid(f"the subquery after IN of a PIVOT must return one column, not {count}")
        return await self._statements.with_values(pivot, statement, answered.result[0].to_pylist())

    async def _plan(
        self, run: Run, statement: ParsedStatement, at: Cut, runs: bool = True
    ) -> BoundPlan:
        """Plans a statement, after fetching the spellings and text statistics that it needs."""
        run.shape_id = statement.shape.id
        texts: Statistics = {}
        fetched: frozenset[StringPath] = frozenset()
        while True:
            plan = await self._planned(run, statement, at, texts)
            if isinstance(plan, BoundPlan):
                assumed = plan.outline.assumed
                # Leaves check remembered spellings only when they run a fragment.
                if (runs and plan.outline.reads) or assumed <= fetched:
                    if assumed:
                        count_lookup(Cache.KNOWN_SPELLINGS, not fetched)
                    return plan
                plan = Missing(spellings=assumed)
            if not plan.spellings <= fetched:
                fetched |= plan.spellings
                at = await self._with_spellings(run, fetched, at)
            elif plan.error is not None:
                raise plan.error
            elif wanted := tuple(one for one in plan.statistics if one not in texts):
                if not at.routes:
                    raise _NeedsCut
                texts = {**texts, **await self._statistics(run, wanted, at)}
            else:
                raise AssertionError("the planner still lacks something that was fetched")

    async def _with_spellings(self, run: Run, wanted: Set[StringPath], at: Cut) -> Cut:
        """Returns the cut with the current spellings of some paths, in one call for each leaf."""
        will_wait()
        paths: dict[int, set[str]] = {}
        for name, path in wanted:
            paths.setdefault(at.collections[name].collection_id, set()).add(path)
        begin, left_s = time.monotonic(), self._left_s(run)
        routes = at.routes or {key: self._scatter.seen_route(at.by_id()[key]) for key in paths}
        answers = await gather(
            [self._scatter.spellings_of(routes[key], list(paths[key]), left_s) for key in paths]
        )
        run.scatter_us += since_us(begin)
        states = dict(at.states)
        for key, known in zip(paths, answers, strict=True):
            states[key] = replace(states[key], spellings=known)
        return replace(at, states=states)

    async def _planned(
        self, run: Run, statement: ParsedStatement, at: Cut, texts: Statistics
    ) -> BoundPlan | Missing:
        begin = time.monotonic()
        plan = await self._plans.plan(
            statement,
            run.request,
            at.tables,
            texts,
            at.shares_memory,
            run.incremental,
            run.now_us,
            run.sorted_numbers,
        )
        run.plan_us += since_us(begin)
        return plan

    async def _statistics(self, run: Run, wanted: MissingStatistics, at: Cut) -> Statistics:
        """Fetches the text statistics that `score` needs."""
        request = query_pb2.ExecuteRequest(
            consistency=run.request.consistency,
            as_of=run.request.as_of,
            min_lsn=run.request.min_lsn,
        )
        copy_switches(run.request, request)

        async def ask(one: Statistic) -> tuple[int, int]:
            inner = Run(run.query_id, request, one.sql, run.deadline_s, coverage=run.coverage)
            statement = await self._statements.statement(one.sql)
            asked = at.of([one.collection])
            plan = await self._plan(inner, statement, asked)
            answered = await self._run_plan(inner, Prepared(plan, asked))
            texts, words = (column[0].as_py() for column in answered.result.columns)
            return int(texts), int(words or 0)

        begin = time.monotonic()
        answers = await gather([ask(one) for one in wanted])
        run.scatter_us += since_us(begin)
        return dict(zip(wanted, answers, strict=True))
