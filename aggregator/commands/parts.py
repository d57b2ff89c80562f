"""Plans the parts of a SELECT, or reads one of them (``PartsRequest`` in ``query.proto``).

A part is a range of the records of the statement's first table, at a pinned cut. It names no shard,
so it stays valid when shards are moved, split or merged. Each request passes the privilege check of
an ordinary query.
"""

from dataclasses import dataclass
from functools import partial
from typing import ClassVar

import pyarrow as pa

from aggregator.commands.model import Answer, Columns, Server
from aggregator.execution.authorize import Authorized
from aggregator.execution.model import Answered, Cut, Prepared, Run
from aggregator.execution.queries import Queries
from aggregator.parts import ranges
from aggregator.parts.divided_table import find_divided_table
from aggregator.parts.opaque_cuts import LENT_CUT_HOURS
from aggregator.parts.pinned_cut import PinnedCut
from aggregator.parts.ranges import Part
from aggregator.parts.texts import Texts
from alder.auth.model import UNRESTRICTED
from alder.catalog.positions import PositionVector
from alder.common_errors import BEFORE_HISTORY_KEY, invalid, unsupported
from alder.errors import AlderError, Reason
from alder.rpc.plan_classes import PlanClass
from alder.v1 import query_pb2
from alder_common.rpc.caller import IDENTITY


@dataclass(frozen=True, slots=True)
class Parts:
    """A request that has ``parts``."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = ()

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns the rows of the requested part, or else the planned parts."""
        asked, queries = run.request.parts, server.queries
        if asked.count < 0 or (asked.part and not asked.cut):
            raise invalid("the number of parts must not be negative, and a part needs its cut")
        if asked.cut and (run.request.as_of or run.request.min_positions or run.request.min_lsn):
            raise invalid("a cut is fixed; use as_of, min_positions or min_lsn when you take it")
        allowed = await queries.authorize(run)
        table = await queries.in_planner(
            lambda: find_divided_table(allowed.statement.statement.node)
        )
        secret = server.follower.snapshot.access.message.salt_seed
        texts = Texts(secret, IDENTITY.get().user, run.lent_by)
        run.request = _strict_copy(run.request)
        try:
            if not asked.cut:
                run.now_us = run.now_us or queries.wall_clock_us()
                return await _plan_parts(run, queries, allowed, table, texts)
            cut = texts.decode(asked.cut, PinnedCut)
            await _pin(run, queries, allowed, cut)
            if not asked.part:
                return await _plan_parts(run, queries, allowed, table, texts)
            if (part := texts.decode(asked.part, Part)).table not in ("", table):
                raise invalid("the part belongs to another statement; pass it on as it arrived")
            return await _read_part(run, queries, allowed, cut, part)
        except AlderError as error:
            if BEFORE_HISTORY_KEY not in error.metadata:
                raise
            raise AlderError(
                Reason.OUT_OF_RANGE,
                "the cut is older than the history of a collection; read all parts again at a new "
                "cut, and give the collection a --history that is longer than the job",
            ) from None


def _strict_copy(request: query_pb2.ExecuteRequest) -> query_pb2.ExecuteRequest:
    """The request without the settings that allow missing shards, or rows of several cuts."""
    strict = query_pb2.ExecuteRequest()
    strict.CopyFrom(request)
    strict.ClearField("policy")
    strict.consistency = query_pb2.CONSISTENCY_CUT
    return strict


async def _pin(run: Run, queries: Queries, allowed: Authorized, cut: PinnedCut) -> None:
    """Makes a query wait for a pinned cut, and read it. Raises AlderError if it can't be read."""
    cut.check_statement(allowed, bool(run.lent_by))
    if run.lent_by and queries.wall_clock_us() - cut.now_us > LENT_CUT_HOURS * 3_600_000_000:
        raise AlderError(
            Reason.OUT_OF_RANGE,
            f"a cut of {run.lent_by} is valid for {LENT_CUT_HOURS} hours, unless you may query "
            "everything that it reads; read all parts again at a new cut",
        )
    for table in allowed.statement.tables:
        collection = await queries.collection(table)
        positions = cut.positions_of(table, collection).to_proto()
        run.request.min_positions.add(collection=collection.name, positions=positions)
    run.now_us, run.adjust_cut = cut.now_us, cut.restore


async def _plan_parts(
    run: Run, queries: Queries, allowed: Authorized, table: str | None, texts: Texts
) -> Answer:
    wanted = run.request.parts.count
    if table is None and wanted > 1:
        raise unsupported(
            "the statement can't be divided, because it groups, sorts, limits or combines rows, or "
            "reads its first table twice; select the rows, and leave those steps to the reader"
        )

    async def plan(prepared: Prepared) -> Answer:
        columns = await queries.result_columns(run, prepared.plan)
        rows = pa.Table.from_batches([], columns)
        parts = [Part()] if table is None else await _divide(run, queries, prepared.at, table)
        cut = PinnedCut.of(prepared.at, allowed, run.now_us or 0)
        planned = query_pb2.PlannedParts(cut=texts.encode(cut), parts=map(texts.encode, parts))
        unread = Answered(prepared, (), rows)
        run.quarantined.update(unread.quarantined())
        return Answer(rows, warnings=unread.prepared.at.all_warnings, parts=planned)

    run.request.plan_class = PlanClass.GATHER
    return await queries.with_plan(run, allowed, plan, runs=False)


async def _divide(run: Run, queries: Queries, at: Cut, table: str) -> list[Part]:
    collection, positions = at.collections[table], at.positions[table]
    state = at.states[collection.collection_id]
    count = ranges.count_parts(run.request.parts.count, state.rows_stored, bool(run.lent_by))
    if count == 1:
        return [Part()]
    if (spans := ranges.dense_spans(state, positions)) is None:
        sql = ranges.spans_sql(collection.name, state, positions, count)
        request = query_pb2.ExecuteRequest()
        request.as_of.add(collection=collection.name, positions=positions.to_proto())
        # The reader of a view may lack privileges on the collection, and never sees the counts.
        counting = Run(run.query_id, request, sql, run.deadline_s, rights=UNRESTRICTED)
        spans = (await queries.answer(counting)).result
    return ranges.divide_spans(table, spans, count)


async def _read_part(
    run: Run, queries: Queries, allowed: Authorized, cut: PinnedCut, part: Part
) -> Answer:
    if part.table:
        run.record_ranges = {part.table: part.record_range()}
        run.request.join_strategy = "reduce"  # A colocated table would be read without its range.
    run.answered = await queries.with_plan(run, allowed, partial(_run_checked, run, queries, cut))
    return Answer.of_query(run.answered)


async def _run_checked(run: Run, queries: Queries, cut: PinnedCut, prepared: Prepared) -> Answered:
    """Runs a plan, and checks that no rows were rewritten since the cut was pinned."""
    answered = await queries.run_plan(run, prepared)
    # An erasure or a redrive may have arrived between the request for positions and the fragments.
    for route in prepared.at.routes.values():
        _, state = await queries.scatter.state(route, PositionVector(), queries.left_s(run))
        cut.collections[route.collection.name].check_rewrites(route.collection, state)
    return answered
