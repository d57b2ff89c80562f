"""Adds to a plan the ways in which leaves can run its work on the shard key.

A part that reads one table becomes a *local step*. It follows the table's usual fragment, which so
keeps its indexes, kernels and cached partials. A leaf runs the step over the fragment's rows that
have a key, and returns the other rows as they are. The aggregator runs the same step over all rows
that leaves have returned. So a leaf may also decline the step: because its rows are few, or because
it lacks the memory.

A part that joins two tables by their shard keys becomes the fragment of a colocated join.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import combinations
from typing import Final

from aggregator.binding.binder import Bound
from aggregator.engine.tables import with_tables
from aggregator.planning.aggregate_splitter import GROUPS
from aggregator.planning.broadcast_join import filtered_table
from aggregator.planning.finishing_sql import FinalGroups, TableShape, Types, count_tables
from aggregator.planning.join_inputs import Aggregate
from aggregator.planning.local_parts import LocalPart, PartCutter
from aggregator.planning.shard_locality import Local, Locality
from aggregator.predicates.where import Where
from aggregator.reads import fragments
from aggregator.reads.distribution import UNKNOWN, Distribution
from aggregator.reads.plan import LocalStep, LocalSteps, Plan, Read
from aggregator.reads.pushdown import ROWS
from alder.catalog.field_types import quote
from alder.rpc.plan_classes import PlanClass
from alder.v1 import leaf_pb2
from alder_common.sql.zone_names import MAKES_ZONED_VALUES
from alder_common.syntax import tree
from alder_common.syntax.nodes import BaseTable, DerivedTable, Join, Node, Query, Select
from alder_common.syntax.printing import to_sql

_READS_MAX: Final = 16
"""A statement with more tables gets no local parts, because each table costs a pass over it."""
_JOINED_READS_MAX: Final = 6


class Finishing(Query, frozen=True):
    """The query that combines the partials of ``table``."""

    table: str
    query: Select

    def lower(self) -> Node:
        return self.query


@dataclass(eq=False, repr=False)
class LocalPlanner:
    """Plans the local parts of one statement.

    ``final`` is the aggregator's query over the tables that ``shapes`` describes.
    """

    bound: Bound
    final: Query
    shapes: Mapping[str, TableShape]
    distributions: Mapping[str, Distribution]
    types: Types

    def __post_init__(self) -> None:
        field_of = self.bound.bindings.field_of
        self.distributions = {
            one.collection: replace(
                self.distributions.get(one.collection, UNKNOWN), field_of=field_of
            )
            for one in self.bound.bindings.references
        }

    def plan_steps(self, reads: Sequence[Read]) -> LocalSteps | None:
        """The local step of each table that has one; None if no table has."""
        if len(reads) > _READS_MAX:
            return None
        rest = whole = _with_groups_inline(self.final)
        shapes, uses, steps = dict(self.shapes), count_tables(whole), []
        for read in reads:
            is_sole = self.distributions[read.collection].sole
            key = read.whole_key or self._find_key(read)
            local = _describe_read(read, key, is_sole) if uses[read.table] == 1 else None
            if local is None:
                continue
            locality = Locality({read.table: local}, is_sole)
            cutter = PartCutter(self.bound.bindings, self.types, shapes, locality, read.table, True)
            if part := cutter.cut(rest):
                # Groups are merged by their key even if nothing else in the part needs it.
                merges = read.read_class is PlanClass.PARTIALS and not is_sole
                steps.append(self._build_step(read, part, key * (part.needs_null_keys or merges)))
                rest, shapes[read.table] = part.rest, part.shape
        if not steps or not self._has_same_columns(whole, rest, shapes):
            return None
        bindings = self.bound.bindings
        shown = fragments.print_for_people(rest, bindings)
        return LocalSteps(tuple(steps), to_sql(rest), bindings.user_names(), shown)

    def _build_step(self, read: Read, part: LocalPart, key: str) -> LocalStep:
        sql = with_tables(to_sql(part.leaf), {read.table: f"SELECT * FROM {quote(ROWS)}"})
        is_zoned = MAKES_ZONED_VALUES.search(f"{sql} {read.columns}")
        message = leaf_pb2.LocalStep(
            sql=part.sendable(sql),
            columns=[leaf_pb2.InputColumn(name=name, sql_type=kind) for name, kind in read.columns],
            key=key,
            time_zone=self.bound.zone if is_zoned else "",
        )
        shown = fragments.print_for_people(part.leaf, self.bound.bindings) or to_sql(part.leaf)
        return LocalStep(read.table, message, part.shape.columns, shown)

    def _has_same_columns(self, old: Query, new: Query, shapes: Mapping[str, TableShape]) -> bool:
        columns = self.types.columns_of(new, shapes)
        return columns is not None and columns == self.types.columns_of(old, self.shapes)

    def _find_key(self, read: Read) -> str:
        """The column of gathered rows that is the shard key; "" if there is none."""
        return self._find_key_among(read, [name for name, _ in read.columns])

    def _find_key_among(self, read: Read, names: Sequence[str]) -> str:
        columns = [(name, tree.column(name)) for name in names]
        return self.distributions[read.collection].over(columns, ()).whole_key

    def list_pairs(self, reads: Sequence[Read]) -> list[tuple[Read, Read]]:
        """The pairs of tables whose rows with equal shard keys are on the same leaf."""
        if len(reads) > _JOINED_READS_MAX or not tree.contains(self.final, Join):
            return []
        return [
            (left, right)
            for left, right in combinations(reads, 2)
            if self.distributions[left.collection].together(
                self._find_stored_key(left),
                self.distributions[right.collection],
                self._find_stored_key(right),
            )
        ]

    def _find_stored_key(self, read: Read) -> str:
        return self._find_key_among(read, [one.name for one in read.fragment.columns])

    def plan_joins(
        self, plan: Plan, wheres: Mapping[str, Where], aggregates: Mapping[str, Aggregate]
    ) -> Iterator[tuple[str, Plan]]:
        """Yields the plans in which leaves join two tables, each with the table that they scan."""
        known = {
            frozenset((read.table, read.joined)) for _, one in plan.colocated for read in one.reads
        }
        for left, right in self.list_pairs(plan.reads):
            is_new = frozenset((left.table, right.table)) not in known
            if is_new and (joined := self._plan_join(plan, left, right, wheres, aggregates)):
                yield left.table, joined

    def _plan_join(
        self,
        plan: Plan,
        big: Read,
        colocated: Read,
        wheres: Mapping[str, Where],
        aggregates: Mapping[str, Aggregate],
    ) -> Plan | None:
        bindings, pair = self.bound.bindings, {big.table, colocated.table}
        whole = _with_groups_inline(
            tree.replace_outermost(
                self.final,
                Finishing,
                lambda one: aggregates[one.table][0] if one.table in pair else one,
            )
        )
        uses = count_tables(whole)
        if any(uses[table] != 1 for table in pair):
            return None
        shapes, tables = dict(self.shapes), {}
        for read in (big, colocated):
            columns = tuple((one.name, one.sql_type) for one in read.fragment.columns)
            shapes[read.table] = TableShape(columns)
            keys = frozenset({(self._find_stored_key(read),)})
            tables[read.table] = Local(frozenset({read.table}), keys)
        others = {one.table for one in plan.reads if uses[one.table] == 1} - pair
        locality = Locality(tables, self.distributions[big.collection].sole, others)
        part = PartCutter(bindings, self.types, shapes, locality, big.table, False).cut(whole)
        if part is None:
            return None
        if not self._has_same_columns(self.final, part.rest, shapes | {big.table: part.shape}):
            return None

        def with_conditions(table: BaseTable) -> Node:
            if table.name not in pair:
                return table
            name = ROWS if table.name == big.table else table.name
            return filtered_table(table, name, wheres[table.name].conditions)

        leaf = tree.replace_outermost(part.leaf, BaseTable, with_conditions)
        fragment = leaf_pb2.Fragment(
            sql=part.sendable(to_sql(leaf)), columns=big.fragment.columns, terms=big.fragment.terms
        )
        fragments.describe_conditions(fragment, wheres[big.table])
        joining = Read(
            big.collection,
            big.table,
            PlanClass.PARTIALS if part.is_aggregate else PlanClass.ROWS,
            fragment,
            part.shape.columns,
            count=big.count,
            inputs=tuple(sorted(count_tables(part.leaf).keys() - pair)),
            joined=colocated.table,
            shown_sql=fragments.print_for_people(leaf, bindings),
        )
        return Plan(
            PlanClass.GATHER,
            tuple(joining if read.table == big.table else read for read in plan.reads),
            to_sql(part.rest),
            bindings.user_names(),
            reductions=plan.reductions,
            shown_sql=fragments.print_for_people(part.rest, bindings),
        )


def _describe_read(read: Read, key: str, is_sole: bool) -> Local | None:
    """Describes the table that a fragment returns; None if no step should follow the fragment."""
    local = Local(frozenset({read.table}), frozenset({(key,)} if key else ()))
    if read.read_class is not PlanClass.PARTIALS:
        return None if read.fragment.selection.HasField("limit") else local
    if read.fragment.aggregation.HasField("top") or read.distinct_column or read.any_groups:
        return None  # Leaves send only a few groups already.
    if not (key or is_sole):
        return None
    return replace(local, is_worthwhile=read.has_list_states or read.has_distinct_keys)


def _with_groups_inline(query: Query) -> Query:
    """Makes the final groups of each aggregate a subquery, like those that a user writes."""

    def inline(node: Query) -> Query:
        node = node.query if isinstance(node, Finishing) else node
        if isinstance(node, Select) and node.ctes and isinstance(node.ctes[0].query, FinalGroups):
            return node.replace(ctes=(), source=DerivedTable(node.ctes[0].query, alias=GROUPS))
        return node

    return tree.replace_all(query, Query, inline)
