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
    is_sorted_by_leaf,
)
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
from aggregator.gather.answers import Gathered, gathered
from aggregator.gather.change_delivery import name_changes
from aggregator.gather.coverage import LeafError
from aggregator.gather.distinct_count import SealedValuesCache, count_distinct, key_of
from aggregator.gather.estimates import Estimates
from aggregator.gather.own_changes import OWN_CHANGES
from aggregator.gather.preaggregated import Attempt, Preaggregator
from aggregator.gather.scatter import Scatter
from aggregator.gather.some_groups import narrowed
from aggregator.gather.stages import StagedAnswers, gathered_in_stages
from aggregator.gather.top_groups import first_groups
from aggregator.planning.plan_templates import LookupTemplate
from aggregator.protection.gather_pool import Budget, GatherPool
from aggregator.protection.query_quotas import memory_quota_bytes
from aggregator.protection.running import Stage
from aggregator.reads.direct_finish import finish_result
from aggregator.reads.fragments import may_depend_on_zone
from aggregator.reads.plan import Plan, Read
from aggregator.statement.table_name import STORED, TableName
from alder.catalog.field_types import quote
from alder.catalog.model import Collection
from alder.conversion.arrow_ipc import SMALL_BYTES
from alder.errors import AlderError
from alder.rpc.plan_classes import PlanClass
from alder.v1 import leaf_pb2, query_pb2
from alder_common.engine.spill_files import size_bytes_of
from alder_common.fragments.lookup_call import LookupCall, NeedsFragment, only_values
from alder_common.fragments.physical_plan import FragmentMode, Statistics, Step, physical_plan
from alder_common.fragments.switches import copy_switches
from alder_common.logs.queries import TRACEPARENT
from alder_common.lru import LruCache
from alder_common.rpc.caller import IDENTITY
from alder_common.tasks.at_once import count_waits, will_wait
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
        self._constants: LruCache[tuple[str, str], pa.Table] = LruCache(
            _CONSTANTS_MAX, Cache.CONSTANT_RESULTS
        )

    async def run(self, run: Run, prepared: Prepared) -> Answered:
        """Runs a plan. Raises AlderError."""
        lookup, at = prepared.bound.lookup, prepared.at
        is_latest = run.request.consistency == query_pb2.CONSISTENCY_LATEST
        is_usual = lookup and not (is_latest or TRACEPARENT.get()) and _is_plain(run, at)
        if lookup and is_usual and (answered := await self._look_up(run, prepared, lookup)):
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

    async def _look_up(
        self, run: Run, prepared: Prepared, lookup: LookupTemplate
    ) -> Answered | None:
        """Runs a plan without sending its fragment; None unless its leaves have kept that."""
        at, (read,), begin = prepared.at, prepared.outline.reads, time.monotonic()
        collection = at.matching(read, prepared.bound)
        (values, limit, direct), waits = lookup.fill(prepared.bound.values), count_waits()
        key, cut = collection.collection_id, at.positions[read.collection]
        bytes_max = self._settings.gathered_bytes_max
        bytes_max = min(bytes_max, memory_quota_bytes() or bytes_max)
        if at.shares_memory and len(by_leaf := collection.shards_by_leaf()) == 1:
            ((leaf, shards),) = by_leaf.items()
            call = LookupCall(lookup.plan_id, key, shards, cut, values, limit, True)
            if (found := self._scatter.look_up(leaf, call, min(bytes_max, SMALL_BYTES))) is None:
                return None
            sql = prepared.plan.reads[0].fragment.sql if found[0].projection else ""
            answer = gathered([found], sql)
        elif lookup.is_kept:
            will_wait()
            run.progress.stage = Stage.GATHERING
            request = _addressed(run, collection, lookup.plan_id)
            request.lookup.CopyFrom(only_values(values, limit))
            if (assumed := at.assumed.get(key)) is None:
                request.at.CopyFrom(cut.to_proto())
            route, timeout_s = at.route(read.collection), left_s(run, self._settings.margin_s)
            budget, died = Budget(bytes_max, run.progress), run.coverage.died.add
            try:
                answer = await self._scatter.run(
                    route.only(collection), request, timeout_s, budget, died=died, assumed=assumed
                )
            except NeedsFragment:
                run.progress.begin_attempt()
                return None
        else:
            return None
        run.scatter_us += (waited_us := since_us(begin))
        result = None
        if direct and not answer.pending and len(answer.leaves) == 1:
            end, types = direct
            result = finish_result(end, types, answer.rows, is_sorted_by_leaf(end, read, answer))
        if result is None:
            run.progress.stage = Stage.FINISHING
            result = await self._finished(run, prepared, (answer,))
        run.finish_us += since_us(begin) - waited_us
        return Answered(prepared, (answer,), result, is_brief=count_waits() == waits)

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
            if other is None or (other.inputs[1:] and _reads_latest(run, other.sample)):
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
            if _reads_latest(run, read):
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
        request = _request(run, at, read, colocated)
        request.hands_over_only_few = not _may_hand_over(prepared.plan)
        lookup = prepared.bound.lookup if _is_plain(run, at) else None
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
            request = _request(run, prepared.at, read, None)
            request.explains = True
            route, budget = prepared.at.route(read.collection), Budget(SMALL_BYTES, run.progress)
            found[read.table] = (await scatter.run(route, request, timeout_s, budget)).scans
    return found


def _is_plain(run: Run, at: Cut) -> bool:
    """True if a query reads the rows at a cut, and leaves the way to the leaves."""
    request = run.request
    is_steered = request.no_direct_lookup or request.no_code_kernels or request.no_index_kinds
    reads_others = at.except_at or run.record_ranges or run.may_read_stored or OWN_CHANGES.get()
    return not (is_steered or reads_others)


def _may_hand_over(plan: Plan) -> bool:
    return plan.plan_class is not PlanClass.ROWS or plan.direct is None


def _accepts_rows(read: Read, collection: Collection) -> bool:
    """True if any leaf may hand over the rows of a table, whatever the other leaves do."""
    # DuckDB can't union the list states that it computes with those that come from Arrow.
    may_mix = read.has_list_states and len(collection.shards_by_leaf()) > 1
    return not (read.distinct_column or may_mix)


def _addressed(run: Run, collection: Collection, plan_id: int = 0) -> leaf_pb2.FragmentRequest:
    return leaf_pb2.FragmentRequest(
        collection=collection.name,
        collection_id=collection.collection_id,
        epoch=collection.epoch,
        query_id=run.query_id,
        shape_id=run.shape_id,
        plan_id=plan_id,
    )


def _request(run: Run, at: Cut, read: Read, colocated: Read | None) -> leaf_pb2.FragmentRequest:
    """Builds the leaf request for one table of a statement, without the list of shards.

    ``colocated`` is an optional second table. Each leaf joins the first table with its local rows
    of the second table.
    """
    request = _addressed(run, at.collections[read.collection])
    request.fragment.CopyFrom(read.fragment)
    request.latest, request.all_stored = _reads_latest(run, read), _reads_stored(run, read)
    request.user, request.traceparent = IDENTITY.get().user, TRACEPARENT.get()
    request.memory_bytes_max = memory_quota_bytes()
    copy_switches(run.request, request)
    if run.zone and may_depend_on_zone(read.fragment):
        request.fragment.time_zone = run.zone
    if not request.latest:
        request.at.CopyFrom(at.positions[read.collection].to_proto())
    if (except_at := at.except_at.get(read.collection)) is not None:
        request.except_at.CopyFrom(except_at.to_proto())
    if read.collection in run.record_ranges:
        request.record_range.CopyFrom(run.record_ranges[read.collection])
    if colocated is not None:
        request.joined.CopyFrom(_joined_rows(run, at, colocated))
    if OWN_CHANGES.get():
        _name_own_changes(run, read, request)
        if colocated is not None:
            _name_own_changes(run, colocated, request.joined)
    return request


def _name_own_changes(
    run: Run, read: Read, request: leaf_pb2.FragmentRequest | leaf_pb2.JoinedRows
) -> None:
    """Makes a table without AS OF include the changes of the statement's transaction."""
    staged = OWN_CHANGES.get().get(request.collection_id)
    is_past = run.request.as_of or TableName.decode(read.collection).as_of is not None
    if staged is not None and staged.versions and not is_past:
        request.own_changes.CopyFrom(name_changes(staged.versions))


def _joined_rows(run: Run, at: Cut, colocated: Read) -> leaf_pb2.JoinedRows:
    collection = at.collections[colocated.collection]
    return leaf_pb2.JoinedRows(
        name=colocated.table,
        collection=collection.name,
        collection_id=collection.collection_id,
        epoch=collection.epoch,
        at=at.positions[colocated.collection].to_proto(),
        columns=colocated.fragment.columns,
        terms=colocated.fragment.terms,
        latest=_reads_latest(run, colocated),
        all_stored=_reads_stored(run, colocated),
    )


def _reads_stored(run: Run, read: Read) -> bool:
    as_of = TableName.decode(read.collection).as_of if run.may_read_stored else None
    return as_of is not None and as_of.kind == STORED


def _reads_latest(run: Run, read: Read) -> bool:
    """True if a table is read with the consistency `latest`, so shards return their newest rows."""
    pinned = run.request.as_of or TableName.decode(read.collection).as_of is not None
    return run.request.consistency == query_pb2.CONSISTENCY_LATEST and not (
        pinned or run.request.min_lsn
    )
