"""Runs one query from its SQL text to its result.

The steps are: check the privileges; request positions and schema from the leaves, and select the
cut; bind the values to the plan for that schema; run the fragments at the cut; combine their
results. The first run of a statement's shape also parses and plans it, for all later runs
(:mod:`aggregator.planning.prepared`). If these have nothing to wait for, they are plain calls.

Leaves send the schema in the same response as the positions, so the planner knows every field of
the rows in the cut, and a new field never causes a retry. Most queries of a cluster save the first
request, and skip shards (:mod:`aggregator.execution.early_plans`).
"""

import asyncio
import itertools
import time
from collections.abc import Awaitable, Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

import pyarrow as pa

from aggregator.engine.engine import Engine, Input
from aggregator.execution.attempts import Attempts
from aggregator.execution.authorize import Authorized, authorized
from aggregator.execution.commit_marks import marks_of_process
from aggregator.execution.cut import CutSelector, read_at_one_cut
from aggregator.execution.early_plans import EarlyPlans, check_plan, narrowed
from aggregator.execution.finish import combine
from aggregator.execution.first_loads import WAIT_S_MAX, when_loaded
from aggregator.execution.metadata import Metadata
from aggregator.execution.model import (
    AggregatorSettings,
    Answered,
    Cut,
    Prepared,
    Run,
    left_s,
    since_us,
)
from aggregator.execution.recent_inserts import Needs, RecentInserts, has_reached
from aggregator.execution.run_plan import PlanRunner
from aggregator.execution.staleness import LagSources
from aggregator.execution.subqueries import Subqueries
from aggregator.execution.warmup import warm_up
from aggregator.execution.whole_cuts import WholeCuts
from aggregator.execution.zoned_results import in_zone
from aggregator.gather.coverage import Coverage, LeafError
from aggregator.gather.routing import Route
from aggregator.gather.scatter import Scatter
from aggregator.gather.served import unavailable
from aggregator.planning.plan_templates import BoundPlan
from aggregator.planning.planning_threads import PlanningThreads
from aggregator.planning.shape_plans import ShapePlans
from aggregator.planning.statement_cache import ParsedStatement, StatementCache
from aggregator.protection.poison_statements import PoisonStatements
from aggregator.protection.running import Stage
from aggregator.reads.plan import Plan, State
from aggregator.statement import published, sorted_numbers, views
from aggregator.statement.ambiguities import ambiguous_definition, find_refused
from aggregator.statement.evaluator import Evaluator
from aggregator.statement.names import Keys, Names
from alder.catalog.definitions import BoundTable, Version
from alder.catalog.field_types import quote
from alder.catalog.model import Collection
from alder.catalog.policy import Policy
from alder.catalog.positions import PositionVector
from alder.common_errors import BEFORE_HISTORY_KEY
from alder.conversion.arrow_ipc import SMALL_BYTES, exceeds
from alder.errors import AlderError, Reason
from alder.rpc.plan_classes import PlanClass
from alder.v1 import catalog_pb2, query_pb2
from alder_common.catalog.schema import Schema
from alder_common.cluster.membership import CatalogFollower
from alder_common.fragments.assumed_state import is_outdated, outdated
from alder_common.interfaces.tiers import LogClient, NodeDirectory
from alder_common.lru import LruCache
from alder_common.syntax.nodes import Query
from alder_common.tasks.at_once import at_once
from alder_common.tasks.lanes import Workers
from alder_common.telemetry.metrics import Cache, count_lookup

_WRITTEN_MAX: Final = 256
VALUE_ERRORS: Final = frozenset(
    {Reason.WRONG_TYPE, Reason.OUT_OF_RANGE, Reason.INVALID_ARGUMENT, Reason.UNSUPPORTED}
    | {Reason.SYNTAX, Reason.UNKNOWN_COLUMN}
)
"""The reasons of engine errors whose message may quote a value from a row."""


class Queries:
    """Prepares and runs queries. Use from one event loop only."""

    def __init__(
        self,
        follower: CatalogFollower,
        directory: NodeDirectory,
        settings: AggregatorSettings,
        wall_clock_us: Callable[[], int],
        log: LogClient,
        spill: Path | None,
    ) -> None:
        """``spill``: a directory for data that does not fit into memory, if the node has one."""
        self._settings = settings
        self.wall_clock_us = wall_clock_us
        self.scatter = Scatter(directory, lambda: follower.snapshot, settings.hedging)
        self.poison_statements = PoisonStatements(settings.killers_refused_s)
        self._planning = PlanningThreads()
        self._statements = StatementCache(self._planning)
        self._plans = ShapePlans(self._statements, wall_clock_us)
        self._finishing = Workers(settings.query_threads, "alder-finish")
        self._engine = Engine(settings.engine, spill)
        self._metadata = Metadata(follower, self.scatter, settings.catalog_wait_s)

        def lag_sources() -> LagSources:
            tailers = follower.snapshot.live_nodes(catalog_pb2.NODE_ROLE_TAILER)
            return LagSources(log, directory, [node.node_id for node in tailers])

        self._written: LruCache[int, tuple[Hashable, Collection, State]] = LruCache(_WRITTEN_MAX)
        """By collection id, the last state that an INSERT has fetched, with its stamp."""
        self.inserts = RecentInserts(follower, self.scatter)
        self.commit_marks = marks_of_process()
        self._whole_cuts = WholeCuts(log, follower, self.commit_marks, self.scatter.last_seen)
        self._cut_selector = CutSelector(
            self.scatter,
            log,
            self.poison_statements,
            settings,
            wall_clock_us,
            lag_sources,
            self.inserts,
            self._whole_cuts,
        )
        self._early_plans = EarlyPlans(self.scatter, self._cut_selector)
        self._plan_runner = PlanRunner(self.scatter, settings, self._engine, self._finishing)
        self._attempts = Attempts(
            self._metadata, self.scatter, self._statements.prepared, self.poison_statements
        )
        self._subqueries = Subqueries(
            self._statements, self._plans, self.run_plan, self.scatter, self.left_s
        )

    async def start(self) -> None:
        """Warms up the engines, so that the first query is not slower than later ones."""
        await asyncio.to_thread(self._engine.start)
        await warm_up(self._statements, self._plans, self._engine, self._finishing)

    async def close(self) -> None:
        """Waits for running work and releases the engines."""
        await self._early_plans.close()
        await self.scatter.surveyor.close()
        await self._planning.close()
        await asyncio.to_thread(self._finishing.threads.shutdown)
        self._engine.close()

    async def prepare(self, run: Run, skips_shards: bool = False) -> Prepared:
        """Plans a query and selects its cut, but runs nothing. See :meth:`with_plan`."""

        async def nothing_more(prepared: Prepared) -> Prepared:
            return prepared

        return await self.with_plan(
            run, await self.authorize(run), nothing_more, False, skips_shards, needs_rows=False
        )

    def brief_statement(self, sql: str) -> ParsedStatement | None:
        """The statement, if :meth:`answer_at_once` is likely to succeed for it."""
        parsed = self._statements.known(sql)
        return parsed if parsed and self._statements.prepared[parsed.shape.key].is_brief else None

    def answer_at_once(self, run: Run) -> Answered | None:
        """Runs a prepared query whose result is small; None if it needs :meth:`answer`."""
        with suppress(AlderError):  # Only `answer` retries, and hides the values in an error.
            run.answered = at_once(self._run_prepared(run))
        return run.answered

    async def _run_prepared(self, run: Run) -> Answered | None:
        """Checks the privileges, takes the cut, binds the values, and executes."""
        allowed = await self.authorize(run)
        statement, request = allowed.statement, run.request
        if run.unbound or statement.open_pivot:
            return None
        run.coverage, run.shape_id = _coverage_of(request), statement.shape.id
        collections = await self._metadata.collections(statement.tables)
        allowed.check(collections.values())
        at = await self._cut_selector.select(run, collections)
        begin = time.monotonic()
        plan = await self._plans.plan(
            statement, request, at.tables, {}, at.shares_memory, False, run.now_us, frozenset()
        )
        run.plan_us += since_us(begin)
        if not isinstance(plan, BoundPlan):
            return None
        run.prepared = Prepared(plan, at)
        answered = await self.run_plan(run, run.prepared)
        return None if exceeds(answered.result, SMALL_BYTES) else answered

    async def answer(self, run: Run) -> Answered:
        """Runs a query, and prepares all that its statement still lacks."""
        run.prepared = None  # A cancelled attempt keeps its plan, for logs and metrics.
        try:
            allowed = await self.authorize(run)
            step = partial(self.run_plan, run)
            run.answered = await self.with_plan(run, allowed, step, skips_shards=True)
        except AlderError as error:
            if run.lent_by and error.reason in VALUE_ERRORS:
                await self.columns(run)  # If the error needs no rows, raise it in full.
            raise
        allowed.prepared.is_brief = run.answered.is_brief
        return run.answered

    async def statement(self, sql: str) -> ParsedStatement:
        """Parses and checks a statement without expanding its views. Raises AlderError."""
        return await self._statements.statement(sql)

    async def views(self, names: Sequence[str]) -> views.Views:
        """Finds the views among these table names, and chooses one version of each view."""
        return await self._metadata.views(names)

    async def columns(self, run: Run) -> pa.Schema:
        """Returns the columns of a query's result.

        DuckDB derives them from empty tables, so no leaf sends rows.
        """
        return (await self._dry_run(run, skips_shards=True))[1]

    async def bound(self, run: Run, version: Version) -> tuple[Version, pa.Schema]:
        """Checks a version of a view or saved query, and binds its names to the current fields.

        Returns the version with these bindings, and its result columns. For a new version, which
        has no number yet, the method also fills in the table list ``reads``. A stored version keeps
        its existing bindings.
        """
        prepared, columns = await self._dry_run(replace(run, sql=version.sql, version=version))
        at = prepared.at
        statement = await self._statements.statement(version.sql)
        if not version.number:
            reads = views.reads(statement.tables, self._metadata.snapshot)
            version = replace(version, reads=tuple(reads))
        earlier = {one.name: one for one in version.tables}
        schemas = {one.name: at.states[key].schema for key, one in at.by_id().items()}
        fields: dict[str, list[Keys]] = {}
        for name in map(views.bare, views.tables_of(version, statement.tables)):
            if name in schemas and schemas[name].is_empty:
                fields[name] = []  # Beside its declared columns, any name may still be a field.
            elif name in schemas:
                names = Names(schemas[name])
                fields[name] = (
                    names.restricted(earlier[name]) if name in earlier else names
                ).all_keys()
            elif name not in fields:
                fields[name] = await self._view_columns(run, name, earlier.get(name))
        tables = await self.in_planner(
            lambda: published.bound_tables(statement.statement.node, version, columns.names, fields)
        )
        return replace(
            version, tables=published.with_members(tables, prepared.plan.members)
        ), columns

    async def _view_columns(self, run: Run, name: str, earlier: BoundTable | None) -> list[Keys]:
        """Returns the column names of a view.

        The list is empty if the view selects ``*`` from a collection that has no fields yet.
        """
        sql = f"SELECT * FROM {quote(name)}"
        version = Version(0, sql, tables=(earlier,) if earlier else ())
        request = query_pb2.ExecuteRequest()
        prepared, columns = await self._dry_run(
            replace(run, sql=sql, request=request, version=version)
        )
        states = prepared.at.states.values()
        empty = [one.schema for one in states if one.schema.is_empty]
        if any({*(one.declared or ["_doc"])} & {*columns.names} for one in empty):
            return []
        return [(column,) for column in columns.names]

    async def _dry_run(self, run: Run, skips_shards: bool = False) -> tuple[Prepared, pa.Schema]:
        request = query_pb2.ExecuteRequest()
        request.CopyFrom(run.request)
        request.plan_class = PlanClass.GATHER
        prepared = await self.prepare(replace(run, request=request), skips_shards)
        return prepared, await self.result_columns(run, prepared.plan)

    async def result_columns(self, run: Run, plan: Plan) -> pa.Schema:
        """The columns of the result of a plan that was requested in the class `gather`."""
        inputs = [
            Input(read.table, read.columns, pa.table({n: pa.nulls(0) for n, _ in read.columns}))
            for read in plan.reads
        ]
        result = await combine(
            self._engine, self._finishing, plan.sql, inputs, plan.user_names, run.zone, True
        )
        return in_zone(result, plan.instants, run.zone).schema

    async def in_planner[T](self, call: Callable[[], T]) -> T:
        """Calls a function on a planning thread, with its limits. It must have no side effects."""
        return await self._planning.run(call)

    async def with_evaluator[T](self, call: Callable[[Evaluator], T]) -> T:
        """Like :meth:`in_planner`, for a function that evaluates constants."""
        return await self._planning.run(lambda: call(self._planning.evaluator))

    @property
    def aggregates(self) -> frozenset[str]:
        """The names of all aggregate functions."""
        return self._planning.functions.aggregates

    async def literal_tree(self, run: Run) -> Query:
        """The syntax tree of a SELECT with views expanded and literals for parameters and now().

        Raises AlderError if the statement is invalid or the caller may not run it.
        """
        allowed = await authorized(run, self._statements, self._metadata)
        now_us = run.now_us or self.wall_clock_us()
        return await self._planning.run(
            lambda: self._plans.literal_tree(allowed.statement, run.request, now_us)
        )

    async def cut_of(self, run: Run, names: Sequence[str]) -> Cut:
        """One cut of some collections, without a check of privileges. Raises AlderError."""

        async def attempt(collections: Mapping[str, Collection]) -> Cut:
            return await self._cut_selector.select(run, collections)

        run.coverage = Coverage()
        return await self._attempts.run(run.sql, names, run.coverage, run.deadline_s, attempt)

    async def combined(self, sql: str, inputs: Sequence[Input], zone: str) -> pa.Table:
        """Runs a generated SELECT over tables in the aggregator's memory. Raises AlderError."""
        return in_zone(
            await combine(self._engine, self._finishing, sql, inputs, {}, zone), (), zone
        )

    def knows(self, sql: str) -> bool:
        """True if this text was parsed as a SELECT before, which means that it is not a command."""
        return self._statements.known(sql) is not None

    async def collection(self, name: str) -> Collection:
        """Looks up a collection by name. Raises AlderError(UNKNOWN_COLLECTION)."""
        return (await self._metadata.collections([name]))[name]

    async def on_replicas[T](
        self,
        name: str,
        timeout_s: float,
        call: Callable[[Route, State], Awaitable[T]],
        needs: Needs = Needs.ROWS,
    ) -> T:
        """Calls ``call`` with a route to one replica of each shard of the collection ``name``.

        If ``call`` raises LeafError, it is retried with other replicas. This method is for requests
        other than queries. Unlike a query, it falls back to an incomplete replica if the shard has
        no other replica. Like a query, it first waits for the inserts that it ``needs``.
        """
        coverage = Coverage()

        async def attempt(collections: Mapping[str, Collection]) -> T:
            await self.scatter.surveyor.refresh(collections.values())
            [route] = self.scatter.router.routes(collections.values(), coverage).values()
            route, state = await self.scatter.state(route, PositionVector(), timeout_s)
            for one in route.collection.shards:
                if one.shard in state.incomplete and route.spares(one.shard, one.leaf):
                    raise unavailable(route.collection, one, state.incomplete[one.shard])
            inserted = self.inserts.position(route.collection, needs)
            return await call(*await self.inserts.wait(route, state, inserted, needs, timeout_s))

        return await self._attempts.run("", [name], coverage, time.monotonic() + timeout_s, attempt)

    async def schema(self, name: str, timeout_s: float) -> Schema:
        """Fetches a collection's schema from its leaves. Raises AlderError."""

        async def schema_of(_: Route, state: State) -> Schema:
            return state.schema

        return await self.on_replicas(name, timeout_s, schema_of)

    async def schema_to_insert(self, collection: Collection, timeout_s: float) -> Schema:
        """Like :meth:`schema`, but waits only for the inserts that may have changed the schema."""
        stamp, known = self.scatter.stamp(collection), self._written.get(collection.collection_id)
        is_current = stamp and known and known[0] == stamp and known[1] is collection
        inserted = self.inserts.position(collection, Needs.FIELDS)
        if known and is_current and has_reached(known[2], inserted):
            count_lookup(Cache.INSERT_SCHEMAS, True)
            return known[2].schema
        count_lookup(Cache.INSERT_SCHEMAS, False)

        async def state_of(_: Route, state: State) -> State:
            return state

        state = await self.on_replicas(collection.name, timeout_s, state_of, Needs.FIELDS)
        self._written.put(collection.collection_id, (stamp, collection, state))
        return state.schema

    def left_s(self, run: Run) -> float:
        """Returns the timeout for calls to leaves, in seconds.

        It reserves some of the query's time for combining the leaves' results.
        """
        return left_s(run, self._settings.margin_s)

    async def authorize(self, run: Run) -> Authorized:
        """Parses a query, checks its privileges and expands its views. Raises AlderError."""
        begin = time.monotonic()
        run.progress.stage = Stage.PLANNING
        allowed = await authorized(run, self._statements, self._metadata)
        run.plan_us += since_us(begin)
        return allowed

    async def run_plan(self, run: Run, prepared: Prepared) -> Answered:
        """Runs a plan once. Call it in a step of :meth:`with_plan`, which retries it."""
        check_plan(prepared, is_helper=run.prepared is None)
        try:
            answered = await self._plan_runner.run(run, prepared)
        except AlderError as error:
            if not run.lent_by or error.reason not in VALUE_ERRORS:
                raise
            if key := sorted_numbers.failed_key(error):  # It shows nothing, and causes a new plan.
                raise AlderError(error.reason, sorted_numbers.failure_message(key)) from None
            raise AlderError(
                error.reason,
                "an expression failed on a value in a row; the value is not shown because you "
                f"may read that data only through {run.lent_by}; wrap the expression in try(...) "
                "to get NULL instead of this error",
                None,
                **({BEFORE_HISTORY_KEY: "true"} if BEFORE_HISTORY_KEY in error.metadata else {}),
            ) from None
        if run.request.consistency == query_pb2.CONSISTENCY_LATEST:
            self._check_latest(run, prepared.at)
        run.quarantined.update(answered.quarantined())
        if not (run.zone or prepared.outline.instants):
            return answered
        result = in_zone(answered.result, prepared.outline.instants, run.zone)
        return replace(answered, result=result)

    def _check_latest(self, run: Run, at: Cut) -> None:
        """A shard's newest rows may be part of a commit that began after the cut was chosen."""
        if self._whole_cuts.with_commits(at.collections[name] for name in at.followed_tables()):
            read_at_one_cut(run)
            raise outdated("a collection has got a commit")

    async def with_plan[T](
        self,
        run: Run,
        allowed: Authorized,
        step: Callable[[Prepared], Awaitable[T]],
        runs: bool = True,
        skips_shards: bool = False,
        needs_rows: bool = True,
    ) -> T:
        """Prepares a query and calls ``step`` with the prepared query.

        After an error, repeats the preparation and the step if another attempt can help. ``runs``:
        the step runs the plan. ``skips_shards``: the step needs no shard that the plan excludes,
        and reads the cut only after it has run the plan. ``needs_rows``: rows are read at the cut,
        now or later, so the query must wait for the first snapshots of its tables.
        """
        run.coverage = _coverage_of(run.request)
        statement, attempts = allowed.statement, itertools.count()
        select = partial(self._cut_selector.select, run, needs_rows=needs_rows)
        early = self._early_plans
        run.shape_id = statement.shape.id

        async def attempt(collections: Mapping[str, Collection]) -> T:
            allowed.check(collections.values())
            run.sorted_numbers = frozenset() if runs and not run.incremental else None
            await self.scatter.surveyor.refresh(collections.values())
            plan, is_retry = (
                partial(self._subqueries.plan_alone, run, statement),
                next(attempts) > 0,
            )
            outline = None
            if skips_shards:
                outline = await early.outline(run, collections, allowed.prepared, plan, is_retry)
            is_early = outline and outline.may_assume and runs
            if outline and is_early and (at := early.assume_cut(run, collections, outline.needed)):
                with _unless_outdated():
                    return await run_at(at, outline.plan_for(at))
            if outline and outline.needed != collections:
                with _unless_outdated():
                    return await run_at(narrowed(await select(outline.needed), collections))
            at = await select(collections)
            return await run_at(run.adjust_cut(at) if run.adjust_cut else at)

        async def prepare_at(at: Cut) -> Prepared:
            try:
                return await self._subqueries.prepare(run, statement, at, runs)
            except AlderError as error:
                if at.assumed and not isinstance(error, LeafError):
                    raise outdated(error.message) from error  # A newer schema may have a field.
                raise

        async def run_at(at: Cut, plan: BoundPlan | None = None) -> T:
            while True:
                run.prepared = Prepared(plan, at, (), True) if plan else await prepare_at(at)
                plan = None
                if runs and run.version is not None:
                    _check_saved_query(run, run.version, run.prepared.outline)
                try:
                    return await step(run.prepared)
                except AlderError as error:
                    key = sorted_numbers.failed_key(error)
                    if not key or run.sorted_numbers is None or key in run.sorted_numbers:
                        raise
                    run.sorted_numbers |= {key}

        is_trial = self.poison_statements.check(run.sql, time.monotonic())
        succeeded = False
        try:
            done = await when_loaded(
                lambda: self._attempts.run(
                    run.sql, statement.tables, run.coverage, run.deadline_s, attempt
                ),
                self._cut_selector.lag_sources,
                WAIT_S_MAX if run.waits_for_loads else 0.0,
                run.deadline_s,
                is_concealed=bool(run.lent_by),
            )
            succeeded = True
            return done
        finally:
            if is_trial:
                self.poison_statements.tried(run.sql, succeeded)


def _coverage_of(request: query_pb2.ExecuteRequest) -> Coverage:
    return Coverage(Policy.from_proto(request.policy)) if request.policy.ByteSize() else Coverage()


def _check_saved_query(run: Run, version: Version, plan: Plan) -> None:
    """Views are checked while they are bound, but a saved query is the statement itself."""
    if advice := find_refused(plan.ambiguities, False, run.depends_on_reader, version.is_bound):
        raise ambiguous_definition(advice)


@contextmanager
def _unless_outdated() -> Iterator[None]:
    try:
        yield
    except AlderError as error:
        if not is_outdated(error):
            raise
