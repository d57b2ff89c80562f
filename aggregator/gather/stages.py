"""Fetches the tables of a plan from the leaves, in stages if one table can narrow another.

A read is the request to the leaves for one table of the statement. If tables are large, their sizes
are estimated, and :mod:`aggregator.planning.join_order` chooses those to gather first. Their keys
are sent with later reads as semi-join filters. After each stage it chooses again, with the real
sizes. The last stage reads all remaining tables, or lets the leaves of the largest one run the join
(:mod:`aggregator.planning.join_strategy`). All stages read the same cut.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import pyarrow as pa

from aggregator.engine.engine import Input
from aggregator.gather import key_filters
from aggregator.gather.answers import Gathered
from aggregator.gather.estimates import Estimates, guessed, row_cost
from aggregator.gather.leaf_calls import gather
from aggregator.gather.local_steps import after_steps, with_step
from aggregator.planning import join_order, join_strategy
from aggregator.planning.join_order import Costs, Estimate, JoinOrder, Source
from aggregator.planning.join_strategy import SMALL_ROWS, JoinLimits, Size
from aggregator.reads.plan import Plan, Read
from alder.conversion.arrow_ipc import to_bytes
from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from alder_common.engine.spill_files import is_in_file, size_bytes_of

Call = Callable[[Read, Read | None, bool], Awaitable[Gathered]]
"""Runs a read on the leaves.

The second argument is a read to join locally, if any. The third says whether leaves may return
input rows instead of running the fragment.
"""
Combine = Callable[[str, Sequence[Input]], Awaitable[pa.Table]]
"""Runs a SELECT over gathered tables."""
KEY_BYTES_MAX: Final = 8 << 20
"""The maximum size of the semi-join filter values that are sent with the request for one table."""
_NARROWED_FACTOR: Final = 3
"""Up to this many times SMALL_ROWS are gathered in less time than a broadcast takes."""
_WIDE_BYTES: Final = 32
_NARROW_BYTES: Final = 8
_NARROW: Final = frozenset({"BIGINT", "INTEGER", "DOUBLE", "BOOLEAN", "DATE", "TIMESTAMP"})


@dataclass(frozen=True, slots=True)
class StagedAnswers:
    """The leaves' results for each table of ``plan``, and EXPLAIN notes on the join strategy."""

    plan: Plan
    answers: tuple[Gathered, ...]
    notes: tuple[str, ...] = ()


async def gathered_in_stages(
    plan: Plan,
    call: Call,
    combine: Combine,
    estimates: Estimates,
    bounds: Mapping[str, int],
    limits: JoinLimits,
    forced: str,
    shares_memory: bool = False,
) -> StagedAnswers:
    """Runs all reads of a plan on the leaves, with the join strategy that suits the table sizes.

    For a broadcast or colocated join, it runs an alternative plan for the same statement instead.
    ``bounds``: an upper bound for the rows of each collection. ``forced``: the name of a join
    strategy to use, or "". ``shares_memory``: the leaves are in this process and pass rows by
    reference. Raises AlderError.
    """
    join_strategy.check_strategy(forced)
    costs = join_order.SHARED_MEMORY if shares_memory else join_order.NETWORK
    costs = costs if forced in join_strategy.AUTO else join_order.FORCED
    if len(plan.reads) == 1:
        answer = await call(with_step(plan, plan.reads[0], forced), None, plan.local is None)
        return StagedAnswers(*after_steps(plan, (answer,)))
    large = {one.table for one in plan.reads if bounds[one.collection] > costs.stage_rows}
    reading = {one.table: bounds[one.collection] * row_cost(one) for one in plan.reads}
    narrowed = {one.target for one in plan.reductions if reading[one.target] > costs.stage_rows}
    pays = any(reading[table] > costs.stage_rows * costs.stages_min for table in narrowed)
    if forced == "gather" or not (pays or (large and (plan.broadcasts or plan.colocated))):
        reads = [with_step(plan, read, forced) for read in plan.reads]
        answers = await gather([call(read, None, plan.local is None) for read in reads])
        return StagedAnswers(*after_steps(plan, answers))
    sizes = {read.table: guessed(read, bounds[read.collection]) for read in plan.reads}
    asked = [
        read
        for read in plan.reads
        if read.table in narrowed or (read.fragment.terms and bounds[read.collection] > SMALL_ROWS)
    ]
    found = await gather(
        [
            estimates.of(read, bounds[read.collection], lambda one: call(one, None, False))
            for read in asked
        ]
    )
    sizes |= zip((read.table for read in asked), found, strict=True)
    order = JoinOrder(plan.reductions, sizes, costs, limits.keys_max)
    return await _StagedGather(plan, call, combine, sizes, order, costs, limits, forced).run()


@dataclass(eq=False, repr=False)
class _StagedGather:
    """Runs the stages of one query, and stores the result for each table."""

    plan: Plan
    call: Call
    combine: Combine
    estimates: Mapping[str, Estimate]
    order: JoinOrder
    costs: Costs
    limits: JoinLimits
    forced: str
    _notes: list[str] = field(default_factory=list)
    _answers: dict[str, Gathered] = field(default_factory=dict)
    _keys: dict[tuple[str, str], pa.Array] = field(default_factory=dict)
    _too_large: set[str] = field(default_factory=set)

    async def run(self) -> StagedAnswers:
        """Gathers the sources of keys, then the tables to broadcast, and then the rest."""
        plan = self.plan
        sizes = (f"{self.estimates[one.table].rows:.0f} of {one.name}" for one in plan.reads)
        self._notes.append(f"estimated rows that meet the conditions: {', '.join(sizes)}")
        while True:
            other = self._joined_on_leaves()
            stage = self.order.next_stage(self._too_large | _stay_on_leaves(other))
            if not stage:
                break
            await gather([self._gather_source(self._read(table)) for table in stage])
        if (
            other is not None
            and not await self._gather_narrowed(other)
            and await self._gather_inputs(other)
        ):
            try:
                return await self._finish(other)
            except AlderError as error:
                if error.reason is not Reason.LIMIT:
                    raise
                self._notes.append("the join exceeded a limit of the leaves, so it runs here")
        return await self._finish(plan)

    async def _finish(self, plan: Plan) -> StagedAnswers:
        """Gathers the tables of a plan that are still missing."""
        reads = {read.table: with_step(plan, read, self.forced) for read in plan.reads}
        colocated = {read.joined: read.table for read in plan.reads if read.joined}
        gathered = (read for table, read in reads.items() if table not in colocated)
        await self._gather_all(gathered, plan.local is None)
        for table, big in colocated.items():
            self._answers[table] = _colocated_answer(reads[table], self._answers[big])
        answers = [self._answers[table] for table in reads]
        return StagedAnswers(*after_steps(plan, answers), tuple(self._notes))

    def _read(self, table: str) -> Read:
        return next(read for read in self.plan.reads if read.table == table)

    def _joined_on_leaves(self) -> Plan | None:
        """Returns a broadcast or colocated join plan if the table sizes allow one, else None."""
        plan, limits, forced = self.plan, self.limits, self.forced
        for big, other in (
            one
            for others in (plan.broadcasts, plan.colocated)
            for one in sorted(others, key=lambda one: -self.estimates[one[0]].rows)
        ):
            if not _stay_on_leaves(other).isdisjoint(self._answers):
                continue
            sizes = {read.table: self._size(read, read.table == big) for read in plan.reads}
            [read] = [one for one in other.reads if one.table == big]
            if (
                join_strategy.may_colocate(big, read.joined, read.inputs, sizes, limits, forced)
                if read.joined
                else join_strategy.may_broadcast(big, read.inputs, sizes, limits, forced)
            ):
                return other
        return None

    def _size(self, read: Read, is_big: bool) -> Size:
        """The size of a table. That of the largest is not lowered for its filters, because a few
        keys may have most of its rows.
        """
        if read.table in self._answers:
            rows: float = self._answers[read.table].rows.num_rows
        else:
            rows = (self.estimates[read.table] if is_big else self.order.expected(read.table)).rows
        row_bytes = sum(_NARROW_BYTES if one in _NARROW else _WIDE_BYTES for _, one in read.columns)
        return Size(round(rows), row_bytes)

    async def _gather_narrowed(self, other: Plan) -> bool:
        """Gathers all tables if keys leave so few rows of the largest that no broadcast pays.

        That saves a round trip. Returns false if the table has more rows than expected.
        """
        table, *colocated = _stay_on_leaves(other)
        big, rows_max = self._read(table), _NARROWED_FACTOR * SMALL_ROWS
        is_free = self.forced in join_strategy.AUTO and not colocated
        if not (is_free and self.order.filters[table] and _accepts_limit(big)):
            return False
        if self.order.expected(table).rows > rows_max or self.estimates[table].stored <= rows_max:
            return False
        small = self._gather_all((one for one in self.plan.reads if one is not big), False)
        answer, _ = await gather([self._gather(big, False, rows_max + 1), small])
        if answer is not None and len(answer.rows) <= rows_max:
            self._answers[table] = answer
        return table in self._answers

    async def _gather_inputs(self, plan: Plan) -> bool:
        """Gathers the tables that a plan broadcasts. Returns false if they are too large."""
        inputs = {table for read in plan.reads for table in read.inputs}
        await self._gather_all((one for one in plan.reads if one.table in inputs), False)
        tables = [self._answers[table].rows for table in inputs]
        rows, size_bytes = sum(map(len, tables)), sum(map(size_bytes_of, tables))
        limits = self.limits
        if rows <= limits.broadcast_rows_max and size_bytes <= limits.broadcast_bytes_max:
            return True
        self._notes.append(f"no broadcast: {rows} rows of {size_bytes} bytes are too many to send")
        return False

    async def _gather_all(self, reads: Iterable[Read], unfinished: bool) -> None:
        """Gathers those of the tables that are still missing, concurrently."""
        missing = [read for read in reads if read.table not in self._answers]
        answers = await gather([self._gather(read, unfinished) for read in missing])
        self._answers |= zip((read.table for read in missing), answers, strict=True)

    async def _gather(self, read: Read, unfinished: bool, limit: int | None = None) -> Gathered:
        """Runs a read with its filters and broadcast tables, and returns at most ``limit`` rows
        from each leaf.
        """
        fragment = leaf_pb2.Fragment()
        fragment.CopyFrom(read.fragment)
        self._add_inputs(read, fragment)
        estimate = self.estimates[read.table]
        is_small = estimate.stored * estimate.row_cost <= min(SMALL_ROWS, self.costs.stage_rows)
        if not (is_small and unfinished):
            self._add_filters(read, fragment)
        if limit is not None:
            fragment.sql = f"{fragment.sql} LIMIT {limit}"
            fragment.selection.limit = limit
        joined = self._read(read.joined) if read.joined else None
        answer = await self.call(replace(read, fragment=fragment), joined, unfinished)
        sent = (*(one.rows for one in fragment.inputs), *(one.keys for one in fragment.key_filters))
        return replace(answer, input_bytes=sum(map(len, sent)))

    async def _gather_source(self, read: Read) -> None:
        """Gathers a table, and records its keys and its real size."""
        table, keys_max = read.table, self.limits.keys_max
        stored = self.estimates[table].stored
        # A table that is larger than expected should rather be streamed than be held in memory.
        stops = self.costs is join_order.SHARED_MEMORY and stored > keys_max
        stops = stops and _accepts_limit(read)
        has_having = bool(read.join.having_sql and read.join.kept_groups_sql)
        answer = await self._gather(read, has_having, keys_max + 1 if stops else None)
        if answer.pending:
            answer = await self._with_having(read, answer)
        rows = answer.rows
        if stops and len(rows) > keys_max:
            self._too_large.add(table)
            self._notes.append(f"not a source of keys: {read.name} has more than {keys_max} rows")
            return
        if read.join.kept_groups_sql and not is_in_file(rows):
            rows = await self._kept_groups(read, rows)
            answer = replace(answer, finished=rows)
        self._answers[table] = answer
        names = dict(read.join.group_keys)
        columns = self.order.key_columns(table) if len(rows) <= keys_max else set()
        for column in columns:
            self._keys[table, column] = key_filters.keys_of(rows[names.get(column, column)])
        counts = {column: len(self._keys[table, column]) for column in columns}
        self.order.add(table, Source(len(rows), len(rows) / max(stored, 1), counts))

    async def _with_having(self, read: Read, answer: Gathered) -> Gathered:
        """Aggregates the rows that the only leaf has handed over, and applies the HAVING at once.

        Otherwise all groups would be aggregated a second time, only to drop most of them.
        """
        [pending] = answer.pending
        pending = replace(pending, sql=f"{pending.sql} HAVING {read.join.having_sql}")
        inputs = [Input(read.table, read.columns, None, (pending,))]
        partials = await self.combine(f"SELECT * FROM {read.table}", inputs)
        return replace(answer, finished=partials, pending=())

    async def _kept_groups(self, read: Read, partials: pa.Table) -> pa.Table:
        """The partials of an aggregate, without most groups that its HAVING or LIMIT drops."""
        inputs = [Input(read.table, read.columns, partials)]
        kept = await self.combine(read.join.kept_groups_sql, inputs)
        for name in kept.column_names:
            partials = partials.filter(key_filters.is_among(partials[name], kept[name].unique()))
        return partials

    def _add_inputs(self, read: Read, fragment: leaf_pb2.Fragment) -> None:
        if read.joined:
            self._notes.append(
                f"colocated: the leaves of {read.name} join it with their rows of "
                f"{self._read(read.joined).name}, which are sharded alike"
            )
        for small in map(self._read, read.inputs):
            rows = self._answers[small.table].rows
            columns = [leaf_pb2.InputColumn(name=one, sql_type=kind) for one, kind in small.columns]
            fragment.inputs.add(name=small.table, columns=columns, rows=to_bytes(rows))
            self._notes.append(
                f"broadcast: {rows.num_rows} rows of {small.name} go to the leaves of "
                f"{read.name}, which join them"
            )

    def _add_filters(self, read: Read, fragment: leaf_pb2.Fragment) -> None:
        """Adds one semi-join filter for each column, with the keys that all its sources have."""
        names, left_bytes = self.plan.user_names, KEY_BYTES_MAX
        reductions = self.order.filters[read.table]
        for column in sorted({one.column for one in reductions}):
            own = sorted(
                (one.source, one.source_column) for one in reductions if one.column == column
            )
            keys = key_filters.common([self._keys[one] for one in own])
            sources = (f"{names[name]} in {self._read(table).name}" for table, name in own)
            what = f"{len(keys)} values of {' and '.join(sources)}"
            if keys.nbytes > left_bytes:
                self._notes.append(f"not reduced: {what} are too large to send")
                continue
            left_bytes -= keys.nbytes
            key_filters.add_filter(fragment, column, keys)
            self._notes.append(
                f"reduce: {what} are sent as a filter on {names[column]} of {read.name}"
            )


def _accepts_limit(read: Read) -> bool:
    return read.fragment.HasField("selection") and read.join.limit is None


def _stay_on_leaves(plan: Plan | None) -> set[str]:
    """The tables of a broadcast or colocated join that are not gathered."""
    joining = [read for read in plan.reads if read.inputs or read.joined] if plan else []
    return {table for read in joining for table in (read.table, read.joined) if table}


def _colocated_answer(read: Read, answer: Gathered) -> Gathered:
    """Returns the result for a table that leaves joined locally: scan statistics, but no rows."""
    return Gathered(pa.table({name: pa.nulls(0) for name, _ in read.columns}), answer.joined, ())
