"""Fetches the tables of a plan from the leaves, in stages if one table can filter another.

A read is the request to the leaves for one table of the statement. If the reads may be large, their
rows are counted first, and :mod:`aggregator.planning.join_strategy` chooses a strategy from the
counts. Each stage then runs the reads whose inputs are ready. An input is either the values of a
column, sent as a semi-join filter, or a whole table that is broadcast with the fragment. All stages
read the same cut.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from typing import Final

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from aggregator.gather.answers import Gathered
from aggregator.gather.leaf_calls import gather
from aggregator.planning import join_strategy
from aggregator.planning.join_strategy import JoinLimits, Size
from aggregator.reads.join_reduction import Reduction
from aggregator.reads.plan import COUNT_COLUMN, Plan, Read
from alder.contract.arrow_ipc import to_bytes
from alder.contract.plan_classes import PlanClass
from alder.v1 import leaf_pb2

Call = Callable[[Read, Read | None, bool], Awaitable[Gathered]]
"""Runs a read on the leaves.

The second argument is a read to join locally, if any. The third says whether leaves may return
input rows instead of running the fragment.
"""
TERMS_MAX: Final = 1000
"""The maximum number of semi-join filter values that are looked up individually in indexes."""
SHARED_ROWS_MAX: Final = 4 << 20
"""The largest table, in rows, for which join optimization is skipped.

This applies only if the leaves are in this process, where passing rows is cheap.
"""
KEY_BYTES_MAX: Final = 8 << 20
"""The maximum size of the semi-join filter values that are sent with the request for one table."""
_LISTED: Final = frozenset({"VARCHAR", "BIGINT"})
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
    bounds: Mapping[str, int],
    limits: JoinLimits,
    forced: str,
    shares_memory: bool = False,
) -> StagedAnswers:
    """Runs all reads of a plan on the leaves, with the join strategy that suits the table sizes.

    For a broadcast or colocated join, it runs an alternative plan for the same statement instead.
    ``bounds``: an upper bound for the rows of each collection. ``forced``: the name of a join
    strategy to use, or "". ``shares_memory``: the leaves are in this process and pass rows by
    reference, so a join strategy pays off only for very large tables. Raises AlderError.
    """
    join_strategy.check_strategy(forced)
    at_most = {read.table: bounds[read.collection] for read in plan.reads}
    choice = plan.reductions or plan.broadcasts or plan.colocated
    few = max(at_most.values(), default=0) <= SHARED_ROWS_MAX
    nothing_to_save = shares_memory and few and not forced
    if not choice or nothing_to_save or not join_strategy.worth_counting(at_most, forced):
        return StagedAnswers(
            plan, tuple(await gather([call(read, None, True) for read in plan.reads]))
        )
    counting = [read for read in plan.reads if read.count is not None]
    counts = await gather([_count(call, read, read.count) for read in counting if read.count])
    sizes = {
        read.table: Size(rows, _row_bytes(read))
        for read, rows in zip(counting, counts, strict=True)
    }
    notes = [_counted(counting, sizes)]
    chosen = join_strategy.chosen_reductions(plan.reductions, sizes, limits, forced)
    work = _StagedGather(call, chosen, limits, notes)
    other = _joined_on_leaves(plan, sizes, limits, forced)
    if other is not None and await work.gather_inputs(other):
        plan = other
    return await work.gather_rest(plan)


def _joined_on_leaves(
    plan: Plan, sizes: Mapping[str, Size], limits: JoinLimits, forced: str
) -> Plan | None:
    """Returns a broadcast or colocated join plan if the table sizes allow one, else None."""
    for big, other in sorted(plan.broadcasts, key=lambda one: -sizes[one[0]].rows):
        small = [read.table for read in other.reads if read.table != big]
        if join_strategy.may_broadcast(big, small, sizes, limits, forced):
            return other
    for big, other in sorted(plan.colocated, key=lambda one: -sizes[one[0]].rows):
        [read] = [one for one in other.reads if one.table == big]
        if join_strategy.may_colocate(big, read.joined, read.inputs, sizes, limits, forced):
            return other
    return None


@dataclass(eq=False, repr=False)
class _StagedGather:
    """Runs the stages of one query, and stores the result for each table."""

    call: Call
    chosen: Sequence[Reduction]
    limits: JoinLimits
    notes: list[str]
    _answers: dict[str, Gathered] = field(default_factory=dict)

    async def gather_inputs(self, plan: Plan) -> bool:
        """Gathers the tables that a plan broadcasts. Returns false if they are too large."""
        inputs = {table for read in plan.reads for table in read.inputs}
        await self._gather(plan, inputs, finished=True)
        size_bytes: int = sum(self._answers[table].rows.nbytes for table in inputs)
        if size_bytes <= self.limits.broadcast_bytes_max:
            return True
        self.notes.append(f"no broadcast: {size_bytes} bytes are too many to send")
        return False

    async def gather_rest(self, plan: Plan) -> StagedAnswers:
        """Gathers the remaining tables, and returns the results of all reads."""
        await self._gather(plan, {read.table for read in plan.reads}, finished=False)
        answers = tuple(self._answers[read.table] for read in plan.reads)
        return StagedAnswers(plan, answers, tuple(self.notes))

    async def _gather(self, plan: Plan, wanted: Set[str], finished: bool) -> None:
        """Gathers the ``wanted`` tables from the leaves, each after the tables that it depends on.

        A leaf in this process may normally return a fragment's input rows instead of its result.
        That is not allowed for a table that another table depends on. If ``finished`` is true, it
        is not allowed for any table.
        """
        reads = {read.table: read for read in plan.reads}
        colocated = {read.joined: read.table for read in plan.reads if read.joined}
        partial = {table for table, read in reads.items() if read.read_class is PlanClass.PARTIALS}
        partial |= set(colocated)
        needs: dict[str, set[str]] = {table: set(reads[table].inputs) for table in wanted}
        usable = [
            one
            for one in self.chosen
            if one.target in wanted
            and (one.source in wanted or one.source in self._answers)
            and one.source not in partial
        ]
        for one in usable:
            needs[one.target].add(one.source)
        needed = wanted if finished else {table for of_one in needs.values() for table in of_one}
        for stage in join_strategy.levels(tuple(reads), needs):
            made = []
            for table in stage:
                if table in wanted and table not in self._answers and table not in colocated:
                    own = [one for one in usable if one.target == table]
                    read, notes = _prepared(reads[table], own, reads, self._answers, plan)
                    self.notes += notes
                    made.append(read)
            found = await gather(
                [self.call(read, reads.get(read.joined), read.table not in needed) for read in made]
            )
            for read, answer in zip(made, found, strict=True):
                size_bytes = _input_bytes(read.fragment)
                self._answers[read.table] = replace(answer, input_bytes=size_bytes)
        for table, big in colocated.items():
            if big in self._answers:
                self._answers[table] = _colocated_answer(reads[table], self._answers[big])


async def _count(call: Call, read: Read, fragment: leaf_pb2.Fragment) -> int:
    counted = await call(replace(read, fragment=fragment, search=None), None, False)
    return int(pc.sum(counted.rows.column(COUNT_COLUMN)).as_py() or 0)


def _colocated_answer(read: Read, answer: Gathered) -> Gathered:
    """Returns the result for a table that leaves joined locally: scan statistics, but no rows."""
    return Gathered(pa.table({name: pa.nulls(0) for name, _ in read.columns}), answer.joined, ())


def _row_bytes(read: Read) -> int:
    return sum(_NARROW_BYTES if kind in _NARROW else _WIDE_BYTES for _, kind in read.columns)


def _prepared(
    read: Read,
    chosen: Sequence[Reduction],
    reads: Mapping[str, Read],
    answers: Mapping[str, Gathered],
    plan: Plan,
) -> tuple[Read, list[str]]:
    """Attaches semi-join filters and broadcast tables to the request for one table.

    Also returns notes for EXPLAIN.
    """
    if not chosen and not read.inputs and not read.joined:
        return read, []
    fragment = leaf_pb2.Fragment()
    fragment.CopyFrom(read.fragment)
    sentences = []
    if read.joined:
        sentences.append(
            f"colocated: the leaves of {read.name} join it with their rows of "
            f"{reads[read.joined].name}, which are sharded alike"
        )
    user_names = plan.user_names
    left_bytes = KEY_BYTES_MAX
    for table in read.inputs:
        rows = answers[table].rows
        columns = [
            leaf_pb2.InputColumn(name=name, sql_type=kind) for name, kind in reads[table].columns
        ]
        fragment.inputs.add(name=table, columns=columns, rows=to_bytes(rows))
        sentences.append(
            f"broadcast: {rows.num_rows} rows of {reads[table].name} go to the leaves of "
            f"{read.name}, which join them"
        )
    for one in chosen:
        keys = _keys(answers[one.source].rows.column(one.source_column))
        what = f"{len(keys)} values of {user_names[one.source_column]} in {reads[one.source].name}"
        left_bytes -= keys.nbytes
        if left_bytes < 0:
            sentences.append(f"not reduced: {what} are too large to send")
            continue
        _add_filter(fragment, one.column, keys)
        sentences.append(
            f"reduce: {what} are sent as a filter on {user_names[one.column]} of {read.name}"
        )
    return replace(read, fragment=fragment), sentences


def _keys(column: pa.ChunkedArray) -> pa.Array:
    """Returns the distinct non-NULL values of a column."""
    return column.unique().drop_null()


def _add_filter(fragment: leaf_pb2.Fragment, column: str, keys: pa.Array) -> None:
    """Adds a semi-join filter to a fragment, and index terms for it where possible."""
    [binding] = [one for one in fragment.columns if one.name == column]
    table = pa.table({"k": keys})
    fragment.key_filters.add(column=column, sql_type=binding.sql_type, keys=to_bytes(table))
    fragment.terms_exact = False
    if binding.sql_type not in _LISTED or binding.overflow or not len(keys):
        return
    if len(keys) <= TERMS_MAX:
        values = [orjson.dumps(value).decode() for value in keys.to_pylist()]
        fragment.terms.add(path=binding.path, operator="in", values_json=values)
    elif binding.sql_type == "BIGINT":
        ends = pc.min_max(keys).as_py()
        fragment.terms.add(path=binding.path, operator=">=", values_json=[str(ends["min"])])
        fragment.terms.add(path=binding.path, operator="<=", values_json=[str(ends["max"])])


def _input_bytes(fragment: leaf_pb2.Fragment) -> int:
    tables = sum(len(entry.rows) for entry in fragment.inputs)
    return tables + sum(len(entry.keys) for entry in fragment.key_filters)


def _counted(reads: Sequence[Read], sizes: Mapping[str, Size]) -> str:
    counts = ", ".join(f"{sizes[read.table].rows} of {read.name}" for read in reads)
    return f"counted rows that meet the conditions: {counts}"
