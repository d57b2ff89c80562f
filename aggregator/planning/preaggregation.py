"""Aggregates a large collection before a join or an exact quantile (eager aggregation).

    SELECT team, sum(bytes) FROM requests JOIN services USING (service) GROUP BY team

becomes

    leaves:      SELECT service, sum(bytes) AS state FROM requests GROUP BY service
    aggregator:  SELECT team, combine(state) FROM partials JOIN services USING (service) GROUP BY 1

The leaves group by everything that the rest of the SELECT reads from the collection. Rows of one
group have the same join partners, so a partial can stand for them: it is dropped, repeated or
extended with NULLs as each of its rows would be. The fragment is an ordinary aggregate over one
collection, so leaves cache its partials, whatever happens to the other tables.

An aggregate that reads other tables is weighted by the number of rows in each partial. So is an
exact quantile, whose argument becomes a further key. Each such argument has its own fragment,
because grouping by several would give a group for each combination of values.

Whether there are few enough groups shows only at run time (:mod:`aggregator.gather.preaggregated`).
"""

import re
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import takewhile
from typing import Final

from aggregator.binding.binder import Bound
from aggregator.binding.select_list import default_name
from aggregator.functions.allowed import CHANGING_ROWS, QUANTILES
from aggregator.planning import aggregate_plan
from aggregator.planning.aggregate_splitter import GROUPS, Aggregate, NoSplitError, Splitter
from aggregator.planning.finishing_sql import TableShape, Types, build_partials_read
from aggregator.planning.weighted_aggregates import WeightedAggregates, list_stored_shapes
from aggregator.planning.weighted_rows import WeightedRows, list_joined
from aggregator.predicates.where import analyze_where
from aggregator.reads import fragments, pushdown
from aggregator.reads.distribution import UNKNOWN
from aggregator.reads.plan import PartialsInput, Preaggregation, Read
from aggregator.statement.scope import Reference
from aggregator.statement.security import Catalog, is_volatile
from alder.rpc.plan_classes import PlanClass
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Collate,
    ColumnRef,
    Expression,
    Function,
    Join,
    NoTable,
    Select,
    Star,
    Subquery,
    TableRef,
    Window,
)
from alder_common.syntax.printing import to_sql

LARGE_ROWS: Final = 1 << 18
"""A smaller collection is joined or sorted in about the time that planning this rewrite takes."""
_SMALL_SHARE: Final = 16
"""A table is small beside one with this many times its rows."""
SAMPLE_ROWS: Final = 1 << 16
_KEY_TYPE: Final = re.compile(
    r"U?(TINY|SMALL|BIG)INT|U?INTEGER|HUGEINT|FLOAT|DOUBLE|DECIMAL\(\d+,\d+\)|BOOLEAN|VARCHAR|UUID"
    r"|DATE|TIME|TIMESTAMP(_NS| WITH TIME ZONE)?"
)
"""Of other types, such as INTERVAL or VARIANT, equal values may behave differently."""


@dataclass(frozen=True, slots=True)
class Candidates:
    """The tables of a statement that may be aggregated first.

    ``has_hidden_rows``: a view hides rows from the reader, so a sample must not have them either.
    """

    collections: Container[str] = ()
    is_forced: bool = False
    has_hidden_rows: bool = False


def choose_large(rows: Mapping[str, int], is_forced: bool) -> set[str]:
    """The collections of a statement that are not small, by their stored rows."""
    most = max(rows.values(), default=0)
    rows_min = most if is_forced else min(LARGE_ROWS, most // _SMALL_SHARE)
    has_large = is_forced or most >= LARGE_ROWS
    return {name for name in rows if has_large and rows[name] >= rows_min}


def plan_preaggregation(bound: Bound, large: Candidates, types: Types) -> Preaggregation | None:
    """Plans a statement with its only large table aggregated first; None if that is impossible."""
    references = bound.bindings.references
    candidates = [one for one in references if one.collection in large.collections]
    if not candidates or (len(candidates) > 1 and not large.is_forced):
        return None
    if len(references) == 1 and not any(
        isinstance(node, Join) or tree.function_name(node) in QUANTILES
        for node in tree.walk(bound.node)
    ):
        return None
    pushed = pushdown.push_down_conditions(bound.node, bound.bindings)
    for reference in candidates:
        try:
            return _Planner(bound, pushed, reference, types, large.has_hidden_rows).plan()
        except NoSplitError:
            continue
    return None


@dataclass(slots=True)
class _Collector(Splitter):
    """Names the keys and aggregates of a SELECT, whichever of its tables they read."""

    calls: dict[Function, str] = field(default_factory=dict)

    def add_key(self, node: Expression) -> None:
        if tree.contains(node, Window, Star) or tree.calls(node, self.functions):
            raise NoSplitError
        self.keys.setdefault(tree.identity(node), (f"{self.prefix}k{len(self.keys)}", node))

    def _finish_aggregate(self, call: Function) -> Expression:
        name = f"{self.prefix}a{len(self.calls)}"
        return tree.column(GROUPS, self.calls.setdefault(tree.named(call, ""), name))


@dataclass(frozen=True, slots=True)
class _Planner:
    """Plans the pre-aggregation of the table ``large``. Its methods raise NoSplitError."""

    bound: Bound
    pushed: pushdown.Pushed
    large: Reference
    types: Types
    has_hidden_rows: bool

    def plan(self) -> Preaggregation:
        bindings, rest, node = self.bound.bindings, self.pushed.rest, self._find_select()
        names = [item.alias or default_name(item) for item in node.items]
        items = [
            *map(
                tree.named, node.items, self.bound.columns if node is rest else names, strict=False
            )
        ]
        aliases = {table.alias for table in list_joined(node.source)}
        functions = Catalog.of_engine().aggregates
        collector = _Collector(aliases, functions, bindings.prefix, UNKNOWN, items, {})
        outer = aggregate_plan.collect_groups(node, collector)
        ctes = node.ctes if node is rest else (*rest.ctes, *node.ctes)
        # A SELECT inside a CTE can read only the earlier ones.
        ctes = tuple(takewhile(lambda cte: not any(one is node for one in tree.walk(cte)), ctes))
        groups = WeightedAggregates(node, self.large, collector, bindings, self.types, ctes)
        for call, column in collector.calls.items():
            groups.add(call, column)
        if not (groups.has_quantiles or groups.is_joined):
            raise NoSplitError
        planned = [self._plan_partials(rows, groups) for rows in groups.list_inputs()]
        source = tree.subquery_table(groups.build_query(), GROUPS)
        rewritten = outer.replace(source=source, ctes=node.ctes)
        final = tree.replace_all(rest, Select, lambda one: rewritten if one is node else one)
        wanted = tree.last_names(final)
        reads = [read for read, _, _ in planned]
        reads += [self._read_rows(one, wanted) for one in bindings.references if one != self.large]
        shapes = list_stored_shapes(bindings)
        expected = self.types.columns_of(rest, shapes)
        shapes |= {read.table: shape for read, shape, _ in planned}
        if expected is None or self.types.columns_of(final, shapes) != expected:
            raise NoSplitError
        inputs = tuple(one for _, _, one in planned)
        return Preaggregation(
            tuple(reads),
            inputs,
            self._read_sample(groups.list_inputs()),
            to_sql(final),
            fragments.print_for_people(final, bindings),
        )

    def _find_select(self) -> Select:
        """The SELECT whose FROM clause has the large table."""
        for node in tree.find_all(Select, self.pushed.rest):
            tables = list_joined(node.source)
            if any(isinstance(one, BaseTable) and one.name == self.large.table for one in tables):
                own = node.replace(source=NoTable(), where=None, ctes=())
                if tree.contains(own, Subquery) or tree.calls(own, CHANGING_ROWS):
                    break
                if node.sample or is_volatile(node) or tree.contains(node, Collate):
                    break
                aliases = {table.alias for table in tree.find_all(TableRef, node)}
                if any(len(one) > 1 and one[0] not in aliases for one in tree.column_names(node)):
                    break  # It is correlated.
                return node
        raise NoSplitError

    def _plan_partials(
        self, rows: WeightedRows, groups: WeightedAggregates
    ) -> tuple[Read, TableShape, PartialsInput]:
        """Plans the fragment of one table of partials, as an ordinary aggregate."""
        bindings, large = self.bound.bindings, self.large
        if groups.is_joined and not rows.keys:
            raise NoSplitError  # Even no rows would give a partial, which would find partners.
        items, columns = [*rows.keys, *rows.calls], [*rows.keys.values(), *rows.calls.values()]
        where = tree.conjunction([*map(self._qualify, self.pushed.conditions[large.alias])])
        source = tree.table(large.table, large.alias)
        query = tree.select(items, source, where, tree.positions(len(rows.keys)))
        split = aggregate_plan.split_aggregate(
            Bound(query, bindings, columns),
            large,
            Catalog.of_engine().aggregates,
            replace(UNKNOWN, field_of=bindings.field_of),
        )
        if split is None or [*map(tree.last_name, split.outer.items)] != columns:
            raise NoSplitError
        stored = [(name, entry.sql_type) for entry, name in large.columns.items()]
        finished = self.types.finish_split(split, stored)
        if finished is None or not all(
            _KEY_TYPE.fullmatch(sql_type) for _, sql_type in finished.columns[: len(rows.keys)]
        ):
            raise NoSplitError
        states: dict[str, Aggregate] = {one.column: one for one in split.aggregates}
        rows.states, rows.argument_types = states, finished.argument_types
        read = build_partials_read(split, finished, bindings, large, tree.last_names(split.leaf))
        hashes = [tree.function("hash", pushdown.over_rows(key)) for key in rows.keys]
        hashes_sql = to_sql(tree.select(hashes, tree.table(large.table))) if hashes else ""
        described = PartialsInput(hashes_sql, rows.count_column, *groups.describe_quantiles(rows))
        return replace(read, table=rows.table), TableShape(read.columns, finished.empty), described

    def _qualify(self, condition: Expression) -> Expression:
        """Undoes :func:`aggregator.reads.pushdown.over_rows`."""
        stored = {(name,) for name in self.large.columns.values()}

        def qualify(column: ColumnRef) -> Expression:
            names = (self.large.alias, *column.names)
            return column.replace(names=names) if column.names in stored else column

        return tree.replace_outermost(condition, ColumnRef, qualify)

    def _read_rows(self, reference: Reference, wanted: Container[str]) -> Read:
        bindings, conditions = self.bound.bindings, self.pushed.conditions[reference.alias]
        where = analyze_where(conditions, bindings, reference)
        read = fragments.build_row_read(PlanClass.GATHER, bindings, reference, where, None, wanted)
        return replace(read, join=replace(read.join, is_filtered=bool(conditions)))

    def _read_sample(self, inputs: Sequence[WeightedRows]) -> Read:
        """Reads the keys of some rows. Conditions are left out, as they might need a full scan.

        But the choice of a plan must not reveal anything about rows that a view hides.
        """
        bindings, large = self.bound.bindings, self.large
        conditions = self.pushed.conditions[large.alias] if self.has_hidden_rows else []
        where = analyze_where(conditions, bindings, large)
        wanted = tree.last_names(*(key for rows in inputs for key in rows.keys))
        ending = Select([], limit=tree.limit(SAMPLE_ROWS))
        return fragments.build_row_read(PlanClass.ROWS, bindings, large, where, ending, wanted)
