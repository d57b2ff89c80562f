"""Computes a SELECT's aggregates from rows that each stand for several rows of a large table."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from aggregator.functions.allowed import EXPORTED, NUMERIC, QUANTILES, SKETCHES
from aggregator.planning import weighted_quantiles
from aggregator.planning.aggregate_splitter import NoSplitError, Splitter
from aggregator.planning.finishing_sql import TableShape, Types, finalize_sql, sql_item
from aggregator.planning.weighted_quantiles import Quantile, RankedValues
from aggregator.planning.weighted_rows import WeightedRows, is_strict
from aggregator.reads.distribution import INTEGERS
from aggregator.reads.plan import ValueCounts
from aggregator.statement.scope import Bindings, Reference
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    ColumnRef,
    Cte,
    Expression,
    Function,
    Query,
    Select,
    SetOperation,
)

_LISTS: Final = frozenset({"array_agg", "list"})
_IGNORE_NULL: Final = NUMERIC | {*SKETCHES, "approx_count_distinct"}.union(
    {"avg", "count", "max", "mean", "min", "sum"}
)
_IGNORE_DUPLICATES: Final = frozenset(
    {"min", "max", "arg_min", "arg_max", "argmin", "argmax", "min_by", "max_by"}
    | {"any_value", "arbitrary", "first", "last", "approx_count_distinct"}
    | {"bit_and", "bit_or", "bool_and", "bool_or"}
)
_DECIMAL: Final = re.compile(r"DECIMAL\(\d+,(\d+)\)")


@dataclass(eq=False, repr=False)
class WeightedAggregates:
    """Builds the table of a SELECT's final groups. Its methods raise NoSplitError.

    ``groups`` has the keys of ``node``. The argument of each quantile is counted in a table of its
    own, and all other aggregates share one. The rows of these tables are grouped together.
    """

    node: Select
    large: Reference
    groups: Splitter
    bindings: Bindings
    types: Types
    ctes: tuple[Cte, ...]
    """The CTEs that ``node`` may read."""
    _inputs: dict[Expression | None, WeightedRows] = field(default_factory=dict)
    _finals: list[Expression] = field(default_factory=list)
    _states: list[tuple[str, str, Expression | None]] = field(default_factory=list)
    _ranked: dict[WeightedRows, RankedValues] = field(default_factory=dict)

    @property
    def is_joined(self) -> bool:
        """True if more than the fragment's conditions decides which rows are aggregated."""
        return not isinstance(self.node.source, BaseTable) or self.node.where is not None

    @property
    def has_quantiles(self) -> bool:
        """True if an exact quantile was added."""
        return bool(self._ranked)

    def list_inputs(self) -> list[WeightedRows]:
        """The tables of partials that the aggregates need."""
        return [*self._inputs.values()] or [self._input_for(None)]

    def add(self, call: Function, column: str) -> None:
        """Adds an aggregate, whose result becomes a column of the final groups."""
        if call.name in QUANTILES and not call.distinct:
            self._add_quantile(call, column)
            return
        if call.orders or call.labels or call.export_state:
            raise NoSplitError
        rows = self._input_for(None)
        if _has_state(call, rows):
            is_own = call.filter is None or rows.is_own(call.filter)
            only = None if is_own else call.filter and rows.over_keys(call.filter)
            state = rows.add_state(call if is_own else call.replace(filter=None))
            self._states.append((column, state, only))
        elif call.distinct or (call.name in _IGNORE_DUPLICATES and not _has_count(call)):
            arguments = [self._add_item(rows, one) for one in call.arguments]
            # The filter also leaves out the rows of the other tables of partials.
            only = self._add_item(rows, call.filter or tree.TRUE, is_forced=True)
            self._finals.append(call.replace(arguments=tuple(arguments), filter=only, alias=column))
        else:
            self._finals.append(sql_item(self._add_weighted(call, rows), column))

    def _input_for(self, value: Expression | None) -> WeightedRows:
        if value not in self._inputs:
            table = self.large.table + (f"_{len(self._inputs)}" if self._inputs else "")
            rows = WeightedRows(self.node, self.large, table, self.bindings.prefix)
            for name, key in self.groups.keys.values():
                rows.items.append(tree.named(rows.over_keys(key), name))
            self._inputs[value] = rows
        return self._inputs[value]

    def _add_item(
        self, rows: WeightedRows, node: Expression, is_forced: bool = False
    ) -> Expression:
        """Selects an expression of the statement, and returns its column. A constant stays."""
        if not (is_forced or tree.column_names(node)):
            return node
        return tree.column(self._select(rows, rows.over_keys(node)))

    def _select(self, rows: WeightedRows, node: Expression) -> str:
        name = f"{self.bindings.prefix}p{sum(len(one.items) for one in self._inputs.values())}"
        rows.items.append(tree.named(node, name))
        return name

    def _add_weighted(self, call: Function, rows: WeightedRows) -> str:
        """Selects what a count, sum or average needs, and returns the SQL of its result."""
        if call.name not in {"count_star", "count", "sum", "avg", "mean"} or call.arguments[1:]:
            raise NoSplitError
        tests = [tree.operation("IS NOT NULL", one) for one in call.arguments]
        weight = rows.add_weight()
        if call.name in {"count_star", "count"}:
            only = tree.conjunction([*filter(None, [call.filter]), *tests])
            counted = tree.when(rows.over_keys(only), weight) if only else weight
            return f"coalesce(sum({self._select(rows, counted)}), 0)::BIGINT"
        value = _filtered(call.arguments[0], call.filter)
        sql_type = self._type_of(value)
        if sql_type in INTEGERS:
            wide = "HUGEINT"
        elif sql_type in {"FLOAT", "DOUBLE"}:
            wide = "DOUBLE"
        elif decimal := _DECIMAL.fullmatch(sql_type):
            wide = f"DECIMAL(38,{decimal[1]})"
        else:
            raise NoSplitError
        own, times = self._select(rows, rows.over_keys(value)), self._select(rows, weight)
        total = f"sum({own}::{wide} * {times})"
        if call.name == "sum":
            return total
        return f"{total}::DOUBLE / sum({times}) FILTER (WHERE {own} IS NOT NULL)"

    def _add_quantile(self, call: Function, column: str) -> None:
        if self.groups.sets:
            raise NoSplitError
        argument, quantile = Quantile.read(call, column, self.types)
        value = tree.identity(_filtered(argument, call.filter))
        rows = self._input_for(value)
        if rows not in self._ranked:
            own = rows.over_keys(value)
            weight = tree.when(tree.operation("IS NOT NULL", own), rows.add_weight())
            names = self._select(rows, own), self._select(rows, weight)
            self._ranked[rows] = RankedValues(*names, self._type_of(value))
        self._ranked[rows].add(quantile)

    def _type_of(self, value: Expression) -> str:
        if found := self.bindings.field_at(value):
            return found[1].sql_type
        query = tree.select([value], self.node.source).replace(ctes=self.ctes)
        columns = self.types.columns_of(query, list_stored_shapes(self.bindings))
        if columns is None:
            raise NoSplitError
        return columns[0][1]

    def describe_quantiles(self, rows: WeightedRows) -> tuple[bool, ValueCounts | None]:
        """Whether a table of partials has the values of quantiles, and which of them matter."""
        ranked = self._ranked.get(rows)
        if ranked is None or self.is_joined:
            return ranked is not None, None
        columns = {item.alias: item for item in rows.items}
        value = columns[ranked.value]
        keys = [columns[name] for name, _ in self.groups.keys.values()]
        if not all(isinstance(one, ColumnRef) for one in (value, *keys)):
            return True, None
        names = tuple(map(tree.last_name, keys))
        return True, ValueCounts(names, tree.last_name(value), ranked.list_fractions())

    def build_query(self) -> Select:
        """The query of the final groups. The fragments must have been planned."""
        keys = [name for name, _ in self.groups.keys.values()]
        finals = [*self._finals, *(self._finalize(*state) for state in self._states)]
        for name, grouped in self.groups.groupings.values():
            finals.append(tree.named(tree.operation("GROUPING", *map(tree.column, grouped)), name))
        parts: list[Query] = [
            self._ranked[rows].add_ranks(rows.build_query(), keys)
            if rows in self._ranked
            else rows.build_query()
            for rows in self.list_inputs()
        ]
        union = SetOperation("UNION", tuple(parts), True, by_name=True) if parts[1:] else parts[0]
        columns = [*map(tree.column, keys)]
        query = tree.select([*columns, *finals], tree.subquery_table(union), groups=columns)
        if self.groups.sets:
            sets = tuple(tuple(map(keys.index, one)) for one in self.groups.sets)
            query = query.replace(group_sets=sets)
        return weighted_quantiles.add_quantiles(query, keys, [*self._ranked.values()])

    def _finalize(self, column: str, state: str, only: Expression | None) -> Expression:
        rows = self._inputs[None]
        aggregate = rows.states[state]
        sent = tree.column(self.large.alias, aggregate.shared or state)
        own = replace(aggregate, column=self._select(rows, _filtered(sent, only)), shared="")
        return sql_item(finalize_sql(own, rows.argument_types), column)


def list_stored_shapes(bindings: Bindings) -> dict[str, TableShape]:
    """The columns of each table of a statement, as rows."""
    return {
        one.table: TableShape(tuple((name, own.sql_type) for own, name in one.columns.items()))
        for one in bindings.references
    }


def _filtered(value: Expression, only: Expression | None) -> Expression:
    return tree.when(only, value) if only else value


def _has_count(call: Function) -> bool:
    """True for ``min(x, n)`` and ``arg_min(x, y, n)``, whose lists have duplicates."""
    return len(call.arguments) > (1 if call.name in {"min", "max"} else 2)


def _has_state(call: Function, rows: WeightedRows) -> bool:
    """True if the leaves can compute an aggregate's state."""
    if call.distinct or call.name in _LISTS or call.name not in EXPORTED | SKETCHES.keys():
        return False
    values: Sequence[Expression] = [one for one in call.arguments if tree.column_names(one)]
    if not all(map(rows.is_own, values)):
        return False
    if rows.is_nullable:  # A row without a partner has no state, so it must add nothing.
        return call.name in _IGNORE_NULL and any(map(is_strict, values))
    return bool(values) or (call.filter is not None and rows.is_own(call.filter))
