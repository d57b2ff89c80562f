"""Rewrites an aggregation over rows as one over the groups of a rollup.

Each key and condition of the query must have one value for all rows of a group, and each aggregate
must follow from the stored states or from the keys. The result has the columns and types of the
query's own fragment.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import Final

from alder_common.sql.zone_names import MAKES_ZONED_VALUES
from alder_common.syntax import tree
from alder_common.syntax.nodes import Between, Comparison, Expression, Function, Node, Operator
from alder_common.syntax.printing import to_sql
from leaf.engine.duckdb_pool import ROWS
from leaf.engine.projection import TABLE
from leaf.rollups.definition import (
    COUNT,
    DEPEND_ON_ORDER,
    FIRST,
    INTEGER,
    LAST,
    Call,
    Rollup,
    State,
    select,
)
from leaf.rollups.syntax import Grouping, TypeResolver
from leaf.rollups.time_steps import find_time_step, is_zoned
from leaf.scan.unsupported import Unsupported

SIGN: Final = "__sign"
"""A column that is 1 in stored groups, and -1 in the groups of the rows to subtract."""
_IGNORE_DUPLICATES: Final = frozenset(
    {"min", "max", "approx_count_distinct", "bool_and", "bool_or", "bit_and", "bit_or"}
)
_LOOSELY_EQUAL: Final = re.compile("DOUBLE|FLOAT|INTERVAL|VARIANT")
"""Types with equal values that a function can tell apart, such as 0.0 and -0.0."""


@dataclass(frozen=True, slots=True)
class Rewritten:
    """A query over the ``columns`` of a rollup.

    ``sql`` reads ``rows``, which ``rows_sql`` makes of the stored groups. ``net_rows_sql`` does so
    for groups with a SIGN; it is empty if the states don't allow subtraction. ``split_sql``, if
    needed, finds the *split buckets*, whose rows the query does not treat alike. It returns their
    first and last times in microseconds and their numbers of rows, in order.
    """

    columns: tuple[str, ...]
    sql: str
    rows_sql: str
    net_rows_sql: str
    split_sql: str
    ignores_time: bool


def rewrite_query(
    query: Grouping, rollup: Rollup, zoned: bool, resolver: TypeResolver
) -> Rewritten:
    """Rewrites a query, which may run in another zone than UTC. Raises Unsupported, AlderError."""
    rewriter, own = _Rewriter(query, rollup, zoned, resolver), rollup.view.conditions
    if query.unnested != rollup.view.unnested:
        raise Unsupported("the view groups other rows")
    if not all(one in query.conditions and rewriter.is_comparable(one) for one in own):
        raise Unsupported("the query lacks a condition of the view")
    sql = select(
        [f"{rewriter.rewrite_value(node)} AS {name}" for name, node in query.keys.items()],
        [
            f"{rewriter.rewrite_aggregate(node)} AS {name}"
            for name, node in query.aggregates.items()
        ],
        [rewriter.rewrite_value(term) for term in query.conditions if term not in own],
    )
    keys, states = sorted(rewriter.keys), sorted(rewriter.states)
    times = [FIRST] if rewriter.reads_time else []
    items = [f"CAST({name} AS {rollup.key_types[name]}) AS {name}" for name in keys]
    items += [f"{rollup.states[name].restored(name)} AS {name}_state" for name in states]
    rows_sql = f"SELECT {', '.join([*items, *times, COUNT])} FROM"
    net_rows_sql, read = "", {*keys, *states, COUNT, *((FIRST, LAST) if times else ())}
    if all(rollup.states[name].is_subtractable for name in states):
        net = [f"{_net(name, rollup, read)} AS {name}" for name in sorted({*states, COUNT})]
        net += [f"min({name}) AS {name}" for name in times]
        groups = f"SELECT {', '.join([*keys, *net])} FROM {TABLE} GROUP BY ALL"
        net_rows_sql = f"{rows_sql} ({groups}) WHERE {COUNT} > 0"
    return Rewritten(
        tuple(sorted(read)),
        sql,
        f"{rows_sql} {TABLE} WHERE {COUNT} > 0",
        net_rows_sql,
        _split_sql(rollup, rewriter.checks) if rewriter.checks else "",
        rewriter.keys.isdisjoint(rollup.buckets),
    )


def _net(name: str, rollup: Rollup, read: set[str]) -> str:
    """The aggregate that adds and subtracts states. Adds the columns that it needs to ``read``."""
    call = rollup.states[name].call

    def total(value: str) -> str:
        return f"sum({SIGN} * {TABLE}.{value}::HUGEINT)"

    if call.function == "avg":
        return f"{{'count': {total(f'{name}.count')}::UBIGINT, 'value': {total(f'{name}.value')}}}"
    if call.function == "sum":
        # A sum of no values is NULL, not 0.
        read.add(count := rollup.column_of(replace(call, function="count")))
        return f"CASE WHEN {total(count)} > 0 THEN {total(name)} END"
    return f"{total(name)}::BIGINT"


def _split_sql(rollup: Rollup, checks: list[str]) -> str:
    buckets = (
        f"SELECT min({FIRST}) AS low, max({LAST}) AS high, sum({COUNT})::BIGINT AS n "
        f"FROM {ROWS} GROUP BY {', '.join(rollup.buckets)}"
    )
    values = f"list_transform([low, high], lambda {FIRST}: row({', '.join(checks)}))"
    return (
        f"SELECT epoch_us(low), epoch_us(high), n FROM (SELECT *, {values} AS ends "
        f"FROM ({buckets})) WHERE ends[1] IS DISTINCT FROM ends[2] ORDER BY 1"
    )


def _is_comparison(node: Node) -> bool:
    if isinstance(node, Operator):
        return node.kind in {"IN", "NOT IN", "IS NULL", "IS NOT NULL"}
    return isinstance(node, Comparison | Between)


@dataclass(slots=True)
class _Rewriter:
    """Rewrites expressions, and collects the columns and the checks of buckets that they need."""

    query: Grouping
    rollup: Rollup
    zoned: bool
    resolver: TypeResolver
    keys: set[str] = field(default_factory=set)
    states: set[str] = field(default_factory=set)
    checks: list[str] = field(default_factory=list)
    reads_time: bool = False

    def is_comparable(self, *nodes: Expression | None) -> bool:
        """False if the query's time zone may give these trees other values than the view's UTC."""
        texts = (to_sql(node) for node in nodes if node)
        return not (self.zoned and any(map(MAKES_ZONED_VALUES.search, texts)))

    def rewrite_value(self, node: Expression) -> str:
        """Prints an expression over rows as one over the rollup's keys. Raises Unsupported."""
        return to_sql(self._substitute_keys(node, is_compared=True))

    def rewrite_aggregate(self, node: Function) -> str:
        """Prints the aggregate over groups that gives a call's state. Raises Unsupported."""
        call = Call.from_node(node)
        if call.function in DEPEND_ON_ORDER:
            raise Unsupported(f"{call.function} depends on the order of the rows")
        for stored, only in () if node.distinct else self._list_sources(call):
            if name := self.rollup.column_of(stored):
                self.states.add(name)
                return f"{call.merge}({name}_state){self._print_filter(only)}"
        if node.distinct or call.function in _IGNORE_DUPLICATES:
            return to_sql(tree.map_children(node, self._substitute_keys))
        return f"combine_aggr({self._print_weighted_state(call)}){self._print_filter(call.filter)}"

    def _list_sources(self, call: Call) -> Iterator[tuple[Call, Expression | None]]:
        """The stored calls that would serve, each with the filter that is left to apply."""
        if self.is_comparable(*call.arguments, call.filter):
            yield call, None
        if self.is_comparable(*call.arguments):
            yield replace(call, filter=None), call.filter

    def _print_filter(self, condition: Expression | None) -> str:
        return "" if condition is None else f" FILTER ({self.rewrite_value(condition)})"

    def _print_weighted_state(self, call: Call) -> str:
        """The state of a group in which all rows have the same argument."""
        if call.function in {"count", "count_if", "sum"}:
            value = self.rewrite_value(call.arguments[0])
            if call.function == "count":
                rows = f"CASE WHEN ({value}) IS NULL THEN 0 ELSE {COUNT} END"
                return self.rollup.states[COUNT].restored(rows)
            kind = self.resolver.infer_type(call.arguments[0], self.query.columns)
            if INTEGER.fullmatch(kind) if call.function == "sum" else kind == "BOOLEAN":
                return State(call, (kind,)).restored(f"({value})::HUGEINT * {COUNT}")
        raise Unsupported(f"the view lacks the query's {call.function}")

    def _substitute_keys(self, node: Node, is_compared: bool = False) -> Node:
        """``is_compared``: the value is only compared, so any equal value can replace it."""
        view, compares = self.rollup.view, _is_comparison(node)
        if compares and node in view.conditions:
            return tree.TRUE
        for name, key in view.keys.items():
            is_same = node == key and self.is_comparable(key)
            if is_same and (is_compared or not _LOOSELY_EQUAL.search(self.rollup.key_types[name])):
                self.keys.add(name)
                return tree.column(name)
        if self._add_time_step(node):
            return self._substitute_first_time(node)
        if not self.query.columns.keys().isdisjoint(tree.names_of(node)):
            raise Unsupported("the query needs a value that does not follow from the view's keys")
        return tree.map_children(node, lambda child: self._substitute_keys(child, compares))

    def _add_time_step(self, node: Node) -> bool:
        """True for a step function of the rollup's time, whose checks are then added."""
        time = self.rollup.time
        if time is None or (step := find_time_step(node)) is None or not self.is_comparable(time):
            return False
        if step.time != time:
            if not is_zoned(step.time, time):
                return False
            # Local time is monotonic only while the clocks are not set back.
            self.checks.append(f"date_part('timezone', make_timestamptz(epoch_us({FIRST})))")
        self.checks += step.print_checks(lambda check: to_sql(self._substitute_first_time(check)))
        self.keys.update(self.rollup.buckets)
        self.reads_time = True
        return True

    def _substitute_first_time(self, node: Node) -> Node:
        if node == self.rollup.time:
            return tree.column(FIRST)
        return tree.map_children(node, self._substitute_first_time)
