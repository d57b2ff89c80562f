"""Brings the result of a subscribed query from one cut to the next.

There are three strategies, and the plan decides which one applies:

1. A filter runs over the rows that were added or removed between the cuts. Its result is not kept.
2. An aggregate over one collection keeps its partials, and merges those of the changed rows.
3. Any other query is computed again.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

import pyarrow as pa
import xxhash

from aggregator.engine.engine import Input
from aggregator.execution.as_of import positions_of
from aggregator.execution.model import Cut, Prepared, Run
from aggregator.execution.queries import Queries
from aggregator.execution.zoned_results import in_zone
from aggregator.planning.incremental import ADDED, KEPT, REMOVED, STALE
from aggregator.reads import small_partials
from aggregator.reads.direct_finish import DirectFinish, finish_result
from aggregator.reads.plan import Plan, Read
from aggregator.statement.table_name import POSITION, AsOf, TableName
from aggregator.subscriptions import changes
from aggregator.subscriptions.position import Position
from alder.catalog.positions import PositionVector
from alder.common_errors import over_limit
from alder.conversion.arrow_ipc import SMALL_BYTES, exceeds
from alder.errors import AlderError, Reason
from alder.rpc.plan_classes import PlanClass

RESULT_BYTES_MAX: Final = 64 << 20
PARTIALS_BYTES_MAX: Final = 16 << 20
"""Merging more partials for each batch would cost as much as computing the result again."""


class NotIncremental(Exception):
    """The query must be planned as usual, and be computed again for each batch."""


@dataclass(frozen=True, slots=True)
class State:
    """A subscribed query at one cut.

    ``basis``: a hash of everything that can alter the result at a fixed cut. ``result`` has no rows
    for a filter, and ``keys`` are its row keys. ``change`` leads here from the previous state; it
    is None if there is none, or if the basis has changed. ``is_direct``: the result follows from
    the ``partials`` without DuckDB. ``read_all``: more than the changed rows were read.
    """

    prepared: Prepared
    position: Position
    basis: str
    result: pa.Table = None
    keys: pa.Array = None
    change: pa.Table | None = None
    partials: pa.Table | None = None
    is_direct: bool = False
    read_all: bool = False

    @property
    def is_filter(self) -> bool:
        """True if the first strategy applies."""
        return self.prepared.plan.is_filter

    @property
    def size_bytes(self) -> int:
        """The memory that is needed from one batch to the next."""
        kept = self.result, self.keys, self.partials
        return sum(one.get_total_buffer_size() for one in kept if one is not None)

    def no_change(self) -> pa.Table:
        """A change without rows."""
        return changes.labelled(_without_rows(self.result))


class Evaluation:
    """One attempt to evaluate a query at the cut that was prepared. Methods raise AlderError."""

    def __init__(self, queries: Queries, run: Run, prepared: Prepared, statement_id: str) -> None:
        self._queries = queries
        self._run = run
        self._prepared = prepared
        self.plan_s = run.plan_us / 1e6
        self._plan, at = prepared.plan, prepared.at
        ids = sorted((key, one.restore_id) for key, one in at.by_id().items())
        origin = _hash(statement_id, ids)
        columns = {
            (one.path, one.sql_type) for read in self._plan.reads for one in read.fragment.columns
        }
        rewrites = [tuple(sorted(at.states[key].rewrites.values())) for key, _ in ids]
        self.basis = _hash(origin, sorted(columns), rewrites, *_assumptions(self._plan))
        self._position = Position(at.followed_positions(), origin, self.basis, self._plan.now_us)

    async def advance(self, previous: State | None) -> State:
        """Computes the state at this cut. Raises NotIncremental."""
        position = self._position
        if self._run.incremental and position.now_us is not None:
            raise NotIncremental  # Rows that have not changed can enter or leave the result.
        if previous and (previous.basis != self.basis or not position.reaches(previous.position)):
            previous = None
        if previous and replace(previous.position, content=self.basis) == position:
            # The plan stays, because the partials belong to it. The shards may have moved.
            prepared = Prepared(previous.prepared.bound, self._prepared.at)
            return replace(previous, prepared=prepared, change=previous.no_change(), read_all=False)
        state = State(self._prepared, position, self.basis)
        if self._plan.is_filter:
            change = await self.change_since(previous.position if previous else position)
            if previous:
                return replace(state, result=previous.result, change=change)
            return replace(state, result=change.remove_column(change.num_columns - 1))
        if self._run.incremental:
            state = await self._aggregated(state, previous)
        else:
            state = replace(state, result=await self.result(), read_all=True)
        earlier = [previous.result] if previous else []
        return await off_loop(partial(_compared, state, previous), state.result, *earlier)

    async def result(self) -> pa.Table:
        """Computes the whole result."""
        return await self._rows(self._prepared)

    async def change_since(self, earlier: Position) -> pa.Table:
        """The change of a filter's result since an earlier cut."""
        [read] = self._plan.reads
        at, names = self._changed_tables(earlier)
        added, *removed = [
            await self._rows(Prepared(replace(self._plan, reads=(own,)), at))
            for own in (replace(read, collection=name) for name in names.values())
        ]
        if not removed:
            return await off_loop(partial(changes.labelled, added), added)
        both = pa.concat_tables([*removed, added])
        if exceeds(both, RESULT_BYTES_MAX):
            # Rows that were replaced by equal ones stay in, because finding them takes memory.
            return await off_loop(partial(changes.labelled, both, removed[0].num_rows), both)
        return await off_loop(partial(changes.difference, removed[0], added), both)

    def _changed_tables(self, earlier: Position) -> tuple[Cut, dict[str, str]]:
        """Names the rows that were ADDED and REMOVED since a cut, as tables of a new cut."""
        [read], at = self._plan.reads, self._prepared.at
        collection, now = at.collections[read.collection], at.positions[read.collection]
        then = positions_of(earlier.cut, collection)
        sides: dict[str, tuple[PositionVector, PositionVector]] = {ADDED: (now, then)}
        if not at.states[collection.collection_id].only_appended:
            sides[REMOVED] = then, now
        names = {
            side: TableName(collection.name, as_of=AsOf(POSITION, str(own), str(other))).encode()
            for side, (own, other) in sides.items()
        }
        positions = {name: sides[side][0] for side, name in names.items()}
        collections = dict.fromkeys(positions, collection)
        except_at = {name: sides[side][1] for side, name in names.items()}
        return replace(at, collections=collections, positions=positions, except_at=except_at), names

    async def _aggregated(self, state: State, previous: State | None) -> State:
        if previous and previous.partials is not None and self._has_plan_of(previous):
            partials = await self._merged(*self._changed_tables(previous.position), previous)
            if STALE not in partials.column_names or not partials[STALE].to_numpy().any():
                result = self._finished_directly(partials) if previous.is_direct else None
                result = await self._finished(partials) if result is None else result
                return replace(
                    state, result=result, partials=partials, is_direct=previous.is_direct
                )
        if len(self._plan.reads) != 1:
            raise NotIncremental
        partials = await self._merged(self._prepared.at, {ADDED: self._plan.reads[0].collection})
        result, direct = await self._finished(partials), self._finished_directly(partials)
        # The state of some sums is not yet their result. It then has another type.
        is_direct = direct is not None and direct.schema == result.schema
        return replace(state, result=result, partials=partials, is_direct=is_direct, read_all=True)

    def _has_plan_of(self, previous: State) -> bool:
        return self._plan.reads == previous.prepared.plan.reads

    async def _merged(
        self, at: Cut, names: Mapping[str, str], previous: State | None = None
    ) -> pa.Table:
        """Merges the partials of the named tables, and those of the previous state."""
        [read] = self._plan.reads
        if (merge := read.merge) is None:
            raise NotIncremental
        reads = tuple(replace(read, collection=name, table=side) for side, name in names.items())
        kept = previous.partials if previous else merge.empty
        try:
            if previous and merge.reducers and len(reads) == 1:
                new = await self._rows(Prepared(self._only_gathering(reads[0]), at))
                add = partial(small_partials.added, kept, new, merge.reducers)
                partials = await off_loop(add, kept, new)
            else:
                sql = merge.subtract_sql if REMOVED in names else merge.add_sql
                plan = Plan(PlanClass.GATHER, reads, sql, self._plan.user_names)
                partials = await self._rows(Prepared(plan, at, (Input(KEPT, read.columns, kept),)))
        except AlderError as error:
            if error.reason is Reason.LIMIT:
                raise NotIncremental from error
            raise
        if exceeds(partials, PARTIALS_BYTES_MAX):
            raise NotIncremental
        return partials

    def _only_gathering(self, read: Read) -> Plan:
        """A plan whose result is what the leaves send."""
        names, types = zip(*read.columns, strict=True)
        direct = DirectFinish(tuple((name, name) for name in names), (), 0, None), types
        return Plan(PlanClass.ROWS, (read,), f"FROM {read.table}", self._plan.user_names, direct)

    async def _finished(self, partials: pa.Table) -> pa.Table:
        [read] = self._plan.reads
        plan = replace(self._plan, reads=(), whole_sql="")
        kept = Input(read.table, read.columns, partials)
        return await self._rows(Prepared(plan, self._prepared.at, (kept,)))

    def _finished_directly(self, partials: pa.Table) -> pa.Table | None:
        if self._plan.direct is None or exceeds(partials, SMALL_BYTES):
            return None
        result = finish_result(*self._plan.direct, partials)
        return None if result is None else in_zone(result, self._plan.instants, self._run.zone)

    async def _rows(self, prepared: Prepared) -> pa.Table:
        return (await self._queries.run_plan(self._run, prepared)).result


async def off_loop[T](work: Callable[[], T], *inputs: pa.Table) -> T:
    """Runs ``work`` on a thread, unless its inputs are so small that switching costs more."""
    is_large = sum(one.get_total_buffer_size() for one in inputs) > SMALL_BYTES
    return await asyncio.to_thread(work) if is_large else work()


def _compared(state: State, previous: State | None) -> State:
    """Adds the row keys, the digest and the change to a state that has its result."""
    result = state.result
    if exceeds(result, SMALL_BYTES):
        if result.nbytes > RESULT_BYTES_MAX:
            raise over_limit(
                f"the result exceeds the {RESULT_BYTES_MAX >> 20} MiB that a subscription can "
                "keep; add a condition or a LIMIT, or subscribe to a filter over one collection"
            )
        # A slice would keep its whole table alive.
        result = result.take(pa.arange(0, result.num_rows))
    keys, change = changes.row_keys(result), None
    if previous and not previous.is_filter and previous.result.schema == result.schema:
        change = changes.difference(previous.result, result, (previous.keys, keys))
    position = replace(state.position, content=changes.digest(result.schema, keys))
    return replace(state, position=position, result=result, keys=keys, change=change)


def _assumptions(plan: Plan) -> list[tuple[str, str, list[str]]]:
    """What a plan assumes about strings, integers and members, which decides how it reads them."""
    return sorted(
        (binding.path, key, list(assumed.flags))
        for read in plan.reads
        for binding in read.fragment.columns
        for key, assumed in {"": binding.spellings, **binding.spellings.keys}.items()
        if assumed.flags
    )


def _without_rows(table: pa.Table) -> pa.Table:
    return pa.Table.from_batches([], table.schema)


def _hash(*parts: object) -> str:
    return xxhash.xxh3_64_hexdigest(repr(parts).encode())
