"""Runs a plan: gathers its reads from the leaves, then combines them into the result."""

import asyncio
import time
from collections.abc import Awaitable, Container, Sequence
from dataclasses import replace
from functools import partial
from operator import attrgetter
from typing import Final

import pyarrow as pa

from aggregator.engine.engine import Engine, Input, StreamError, in_user_names
from aggregator.execution.finish import (
    combine,
    evaluate,
    finish,
    finished_directly,
)
from aggregator.execution.leaf_requests import build_request, is_plain_read, reads_latest
from aggregator.execution.lookups import LookupRunner
from aggregator.execution.model import (
    AggregatorSettings,
    Answered,
    Cut,
    Prepared,
    Run,
    left_s,
    since_us,
)
from aggregator.execution.unread_results import moved_to_file
from aggregator.gather.answers import Gathered
from aggregator.gather.coverage import LeafError
from aggregator.gather.distinct_count import SealedValuesCache, count_distinct, key_of
from aggregator.gather.estimates import Estimates
from aggregator.gather.preaggregated import Attempt, Preaggregator
from aggregator.gather.scatter import Scatter
from aggregator.gather.some_groups import narrowed
from aggregator.gather.stages import StagedAnswers, gathered_in_stages
from aggregator.gather.top_groups import first_groups
from aggregator.protection.gather_pool import Budget, GatherPool
from aggregator.protection.query_quotas import memory_quota_bytes
from aggregator.protection.running import Stage
from aggregator.reads.plan import Plan, Read
from alder.catalog.field_types import quote
from alder.catalog.model import Collection
from alder.conversion.arrow_ipc import SMALL_BYTES
from alder.errors import AlderError
from alder.rpc.plan_classes import PlanClass
from alder.v1 import leaf_pb2, query_pb2
from alder_common.engine.spill_files import size_bytes_of
from alder_common.fragments.physical_plan import FragmentMode, Statistics, Step, physical_plan
from alder_common.lru import LruCache
from alder_common.tasks.at_once import will_wait
from alder_common.tasks.lanes import Workers
from alder_common.telemetry.metrics import Cache

_CONSTANTS_MAX: Final = 256


class PlanRunner:
    """Runs plans. Use from one event loop only."""

    def __init__(
        self,
        scatter: Scatter,
        settings: AggregatorSettings,
        engine: Engine,
        finishing: Workers,
    ) -> None:
        self._scatter = scatter
        self._settings = settings
        self._engine = engine
        self._finishing = finishing
        self._sealed_values = SealedValuesCache(settings.known_values_bytes, Cache.DISTINCT_VALUES)
        self._pool = GatherPool(settings.gathered_total_bytes_max)
        self._estimates = Estimates()
        self._preaggregator = Preaggregator()
        self._lookups = LookupRunner(scatter, settings, self._finished)
        self._constants: LruCache[tuple[str, str], pa.Table] = LruCache(
            _CONSTANTS_MAX, Cache.CONSTANT_RESULTS
        )

    async def run(self, run: Run, prepared: Prepared) -> Answered:
        """Runs a plan. Raises AlderError."""
        if answered := await self._lookups.run(run, prepared):
            return answered
        if prepared.outline.constant:
            kept = self._constants.get((prepared.plan.sql, run.zone))
            if kept is not None:
                return Answered(prepared, (), kept, is_brief=True)
        will_wait()
        try:
            return await self._attempt(run, prepared, unfinished=True)
        except StreamError:
            # If the leaf runs its fragments itself, it can repair a shard or name another replica.
            return await self._attempt(run, prepared, unfinished=False)

    async def _attempt(self, run: Run, prepared: Prepared, unfinished: bool) -> Answered:
        """Runs a plan. ``unfinished``: leaves may hand over rows instead of running fragments."""
        bytes_max, quota_bytes = self._settings.gathered_bytes_max, memory_quota_bytes()
        # Subscriptions, UPDATE and DELETE need all their rows in memory.
        needs_memory = run.incremental or (run.node is not None and run.node.is_write)
        directory = None if quota_bytes or needs_memory else self._engine.directory
        budget = Budget(
            min(bytes_max, quota_bytes or bytes_max),
            run.progress,
            self._pool,
            directory,
            self._engine.settings.result_bytes_max,
        )
        with self._pool.holding(budget), budget.streams:
            return await self._run(run, prepared, budget, unfinished)

    async def _run(
        self, run: Run, prepared: Prepared, budget: Budget, unfinished: bool
    ) -> Answered:
        plan = prepared.plan
        begin = time.monotonic()
        run.progress.stage = Stage.GATHERING

        def call(read: Read, colocated: Read | None, to_finish: bool) -> Awaitable[Gathered]:
            return self._read(run, prepared, read, colocated, budget, unfinished and to_finish)

        combine_here = partial(
            combine, self._engine, self._finishing, user_names=plan.user_names, zone=run.zone
        )
        try:
            if any(map(attrgetter("any_groups"), plan.reads)):
                plan = await self._with_some_groups(run, prepared, budget)
            stored, forced = prepared.at.tables.rows_stored(), run.request.join_strategy
            gather_usual = partial(
                gathered_in_stages,
                plan,
                call,
                combine_here,
                self._estimates,
                stored,
                self._settings.joins,
                forced,
                prepared.at.shares_memory,
            )
            other = plan.preaggregation
            # With the consistency `latest`, several fragments could each read other rows.
            if other is None or (other.inputs[1:] and reads_latest(run, other.sample)):
                staged = await gather_usual()
            else:
                attempt = Attempt(plan, other, call, combine_here, stored)
                staged = await self._preaggregator.gather(
                    attempt, run.shape_id, forced, gather_usual
                )
        except LeafError:
            raise
        except AlderError as error:
            message = in_user_names(error.message, plan.user_names)
            raise AlderError(error.reason, message, **error.metadata) from error
        if run.request.consistency == query_pb2.CONSISTENCY_LATEST:
            self._note_latest(run, prepared.at, staged)
        run.scatter_us += since_us(begin)
        begin = time.monotonic()
        run.progress.stage = Stage.FINISHING
        if staged.plan is not prepared.plan:
            prepared = Prepared(staged.plan, prepared.at, prepared.tables)
        result = await self._finished(run, prepared, staged.answers)
        run.finish_us += since_us(begin)
        return Answered(prepared, staged.answers, result, staged.notes, plan.constant)

    async def _with_some_groups(self, run: Run, prepared: Prepared, budget: Budget) -> Plan:
        stored = prepared.at.tables.rows_stored()
        if run.request.consistency == query_pb2.CONSISTENCY_LATEST:
            return prepared.plan  # A group may be deleted between the two requests.

        async def call(read: Read) -> Gathered:
            return await self._read(run, prepared, read, None, budget, False)

        reads = [await narrowed(one, stored[one.collection], call) for one in prepared.plan.reads]
        return replace(prepared.plan, reads=tuple(reads))

    def _note_latest(self, run: Run, at: Cut, staged: StagedAnswers) -> None:
        """Stores the positions at which shards served a query with the consistency `latest`.

        These positions may be beyond the query's cut. Later results must not be older than them
        (invariant I8).
        """
        served = self._scatter.served
        for read, answer in zip(staged.plan.reads, staged.answers, strict=True):
            if reads_latest(run, read):
                collection = at.collections[read.collection]
                key = collection.collection_id
                served[key] = served[key].with_scans(collection, answer)

    async def _finished(
        self, run: Run, prepared: Prepared, answers: Sequence[Gathered]
    ) -> pa.Table:
        """Runs the last step of a plan. Caches small results of constant statements."""
        plan = prepared.plan
        direct = not run.request.no_direct_lookup
        result: pa.Table = (
            finished_directly(plan, answers, prepared.at.shares_memory) if direct else None
        )
        if result is None and direct:
            result = await evaluate(self._engine, plan, answers, prepared.tables)
        if result is None:
            result = await finish(
                self._engine, self._finishing, plan, answers, run.zone, prepared.tables
            )
        elif (
            self._engine.directory
            and result.get_total_buffer_size() > self._engine.settings.result_memory_bytes_max
        ):
            result = await asyncio.to_thread(moved_to_file, result, self._engine.directory)
        if plan.constant and size_bytes_of(result) <= SMALL_BYTES:
            self._constants.put((plan.sql, run.zone), result)
        return result

    async def _count_in_file(self, read: Read, values: pa.Table) -> int:
        sql = f"SELECT count(DISTINCT {quote(read.distinct_column)}) FROM {quote(read.table)}"
        inputs = [Input(read.table, ((read.distinct_column, ""),), values)]
        return int(
            (await combine(self._engine, self._finishing, sql, inputs, {}, ""))[0][0].as_py()
        )

    async def _read(
        self,
        run: Run,
        prepared: Prepared,
        read: Read,
        colocated: Read | None,
        budget: Budget,
        unfinished: bool,
    ) -> Gathered:
        at = prepared.at
        collection = at.collections[read.collection]
        request = build_request(run, at, read, colocated)
        request.hands_over_only_few = not _may_hand_over(prepared.plan)
        lookup = prepared.bound.lookup if is_plain_read(run, at) else None
        request.plan_id = lookup.plan_id if lookup else 0
        route, died = at.route(read.collection), run.coverage.died.add
        joined = None if colocated is None else at.route(colocated.collection)
        if joined is None:
            route = route.only(collection := at.matching(read))
        assumed = at.assumed.get(collection.collection_id)
        if assumed and not assumed.is_confirmed and read.fragment.HasField("estimate"):
            assumed, request.latest = None, True

        async def call(groups: leaf_pb2.WantedGroups, leaves: Container[str] | None) -> Gathered:
            own = leaf_pb2.FragmentRequest()
            own.CopyFrom(request)
            own.groups.CopyFrom(groups)
            return await self._scatter.run(
                route,
                own,
                left_s(run, self._settings.margin_s),
                budget,
                leaves,
                died,
                joined=joined,
                assumed=assumed,
            )

        if read.distinct_column:
            keeps = not run.request.no_memoised_partials
            return await count_distinct(
                lambda groups: call(groups, None),
                read.distinct_column,
                key_of(collection.collection_id, request.fragment),
                self._sealed_values,
                keeps,
                partial(self._count_in_file, read),
            )
        if read.search is not None and len(collection.shards_by_leaf()) > 1:
            return await first_groups(call, read.search, not request.latest)
        answer = await self._scatter.run(
            route,
            request,
            left_s(run, self._settings.margin_s),
            budget,
            died=died,
            unfinished=unfinished and _accepts_rows(read, collection),
            joined=joined,
            assumed=assumed,
        )
        if lookup:
            lookup.is_kept = all(one.is_lookup for one in answer.leaves)
        return answer


def operators(run: Run, prepared: Prepared, scatter: Scatter) -> dict[str, list[Step]]:
    """For each table of a plan, the operators of a leaf that has an even share of its rows."""
    found, rows = {}, prepared.at.tables.rows_stored()
    for read in prepared.plan.reads:
        collection = prepared.at.collections[read.collection]
        hands_over = _may_hand_over(prepared.plan) and scatter.shares_memory(collection)
        mode = FragmentMode.of(run.request, hands_over and _accepts_rows(read, collection))
        leaves = max(len(collection.shards_by_leaf()), 1)
        statistics = Statistics(rows[read.collection] // leaves)
        found[read.table] = physical_plan(read.fragment, statistics, mode)
    return found


async def rollup_scans(
    run: Run, prepared: Prepared, scatter: Scatter, timeout_s: float
) -> dict[str, Sequence[leaf_pb2.ShardScan]]:
    """For each aggregated table of a plan, which rollups its shards would use. Reads no rows."""
    found: dict[str, Sequence[leaf_pb2.ShardScan]] = {}
    for read in prepared.plan.reads:
        if read.read_class is PlanClass.PARTIALS:
            request = build_request(run, prepared.at, read, None)
            request.explains = True
            route, budget = prepared.at.route(read.collection), Budget(SMALL_BYTES, run.progress)
            found[read.table] = (await scatter.run(route, request, timeout_s, budget)).scans
    return found


def _may_hand_over(plan: Plan) -> bool:
    return plan.plan_class is not PlanClass.ROWS or plan.direct is None


def _accepts_rows(read: Read, collection: Collection) -> bool:
    """True if any leaf may hand over the rows of a table, whatever the other leaves do."""
    # DuckDB can't union the list states that it computes with those that come from Arrow.
    may_mix = read.has_list_states and len(collection.shards_by_leaf()) > 1
    return not (read.distinct_column or may_mix)
