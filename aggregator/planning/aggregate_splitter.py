"""Finds a statement's group keys and aggregates, and rewrites the rest to read the final groups.

Each key and each aggregate becomes a column of the table of final groups. If an expression needs
any other data from the rows, the statement can't run as class `partials`.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from aggregator.functions.allowed import DISTINCT, EXPORTED, NUMERIC, SKETCHES
from aggregator.planning.shifted_sums import Shift
from aggregator.reads import pushdown
from aggregator.reads.distribution import Distribution
from aggregator.statement.aliases import resolve_term
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Collate,
    ColumnRef,
    Expression,
    Function,
    Operator,
    Star,
    Window,
)
from alder_common.syntax.printing import to_sql

GROUPS: Final = "__groups"
"""The name of the table of final groups, over which the rest of the statement runs."""
_LISTS: Final = frozenset({"array_agg", "list"})


def is_own_state(function: str, arguments: int) -> bool:
    """True if an aggregate's result can serve as its partial state, as for min and max.

    Leaves send the results of min and max instead of exported states, because DuckDB can't restore
    the exported states of these functions for times and BLOBs.
    """
    return function in {"min", "max"} and arguments == 1


@dataclass(frozen=True, slots=True)
class Aggregate:
    """One aggregate call of the statement.

    ``types_of``: the columns that represent the call's arguments in the type inference query.
    ``key``: the extra group key for the argument of a DISTINCT aggregate. ``final``: each leaf
    sends a finished count instead of an aggregate state, and the aggregator adds up the counts.
    ``parameter``: the SQL of a sketch's constant last argument. ``shared``: the column of another
    aggregate, whose state this one uses.
    """

    function: str
    column: str
    types_of: tuple[str, ...]
    key: str = ""
    final: bool = False
    parameter: str = ""
    shared: str = ""

    @property
    def is_sent(self) -> bool:
        """True if leaves send a column for this aggregate."""
        return not (self.key or self.shared)


class NoSplitError(Exception):
    """The statement has a part that can't be split between leaves and aggregator."""


def _check_collation(*nodes: Expression) -> None:
    """Raises NoSplitError for a COLLATE, because the columns that leaves send have none."""
    if tree.find_all(Collate, *nodes):
        raise NoSplitError


@dataclass(slots=True)
class Splitter:
    """Replaces the keys and aggregates of a statement by columns of the final groups.

    ``items``: the select list. ``sets``: the key columns of each grouping set, if there are any.
    ``groupings``: the column for each GROUPING() call, with the keys that are its arguments.
    """

    aliases: set[str]
    functions: frozenset[str]
    prefix: str
    distribution: Distribution
    items: list[Expression]
    shifted: Mapping[Expression, Shift]
    keys: dict[Expression, tuple[str, Expression]] = field(default_factory=dict)
    states: dict[Expression, tuple[Aggregate, Function]] = field(default_factory=dict)
    arguments: dict[str, Expression] = field(default_factory=dict)
    distinct: dict[Expression, tuple[str, Expression]] = field(default_factory=dict)
    sets: tuple[tuple[str, ...], ...] = ()
    groupings: dict[Expression, tuple[str, tuple[str, ...]]] = field(default_factory=dict)
    _sums: list[tuple[str, Function]] = field(default_factory=list)
    _digests: dict[tuple[Expression, Expression | None], str] = field(default_factory=dict)

    def add_key(self, node: Expression) -> None:
        if tree.contains(node, Window, Star):
            raise NoSplitError
        _check_collation(node)
        if tree.calls(node, self.functions | {"unnest"}):
            raise NoSplitError
        if pushdown.only_alias(node, self.aliases) is None:
            raise NoSplitError
        name = f"{self.prefix}k{len(self.keys)}"
        self.keys.setdefault(tree.identity(node), (name, pushdown.over_rows(node)))

    def key_name(self, node: Expression) -> str:
        """Returns the column name of a group key. Raises NoSplitError if ``node`` is not a key."""
        found = self.keys.get(tree.identity(node))
        if found is None:
            raise NoSplitError
        return found[0]

    def outer(self, node: Expression) -> Expression:
        """Rewrites an expression to read the table of final groups."""
        if found := self.keys.get(tree.identity(node)):
            return ColumnRef((GROUPS, found[0]), alias=node.alias)
        match node:
            case Operator("GROUPING"):
                return ColumnRef((GROUPS, self._grouping(node)), alias=node.alias)
            case Function(name) if name in self.functions:
                return tree.named(self._finish_aggregate(node), node.alias)
            case Star() | Function("unnest"):
                raise NoSplitError
            case ColumnRef(names) if names[0] in self.aliases:
                raise NoSplitError
        return tree.map_operands(node, self.outer)

    def add_counts(self) -> tuple[tuple[str, str], ...]:
        """Adds the counts that show when a group or a sum has lost all its rows.

        Returns the column of each sum with that of its count, and "" with that of the group's.
        """
        counts = [("", self._aggregate(Function("count_star")))]
        for column, call in self._sums:
            count = Function("count", call.arguments, filter=call.filter)
            counts.append((column, self._aggregate(count)))
        return tuple(counts)

    def _finish_aggregate(self, call: Function) -> Expression:
        """Returns the expression that reads an aggregate's result from the final groups.

        For a call such as ``list(x ORDER BY x)``, the list is collected unordered and then sorted.
        That gives the same result, because elements that tie in this order are equal.
        """
        if shift := self.shifted.get(tree.identity(call)):
            return shift.result(lambda part: tree.column(GROUPS, self._aggregate(part)))
        orders = call.orders
        if len(orders) != 1 or tree.function_name(call) not in _LISTS or call.distinct:
            return tree.column(GROUPS, self._aggregate(call))
        [order] = orders
        if [tree.identity(order.expression)] != [*map(tree.identity, tree.arguments(call))]:
            raise NoSplitError
        unordered = call.replace(orders=())
        return tree.function(
            "list_sort",
            tree.column(GROUPS, self._aggregate(unordered)),
            tree.string(order.direction or "ASC"),
            tree.string(f"NULLS {order.nulls or 'LAST'}"),
        )

    def _grouping(self, node: Operator) -> str:
        if not self.sets:
            raise NoSplitError
        children = [resolve_term(key, self.items) or key for key in node.operands]
        keys = tuple(self.key_name(tree.named(key, "")) for key in children)
        name = f"{self.prefix}g{len(self.groupings)}"
        return self.groupings.setdefault(tree.identity(node), (name, keys))[0]

    def _aggregate(self, node: Function) -> str:
        known = tree.identity(node)
        if known in self.states:
            return self.states[known][0].column
        name = tree.function_name(node)
        if (name not in EXPORTED and name not in SKETCHES) or node.orders:
            raise NoSplitError
        arguments = tree.arguments(node)
        _check_collation(*arguments)
        values = arguments[:1] if name in SKETCHES else arguments
        parts = [*values, *([node.filter] if node.filter else [])]
        for part in parts:
            if tree.literal(part) is None and pushdown.only_alias(part, self.aliases) is None:
                raise NoSplitError
            if tree.calls(part, self.functions):
                raise NoSplitError
        column = f"{self.prefix}a{len(self.states)}"
        if node.distinct and name not in {"min", "max"}:
            aggregate, state = self._distinct_aggregate(node, name, column, arguments)
        elif name in SKETCHES:
            aggregate, state = self._sketch(node, name, column, arguments)
        else:
            aggregate, state = self._export_state(node, name, column, arguments)
        self.states[known] = (aggregate, state)
        return column

    def _export_state(
        self, node: Function, name: str, column: str, arguments: Sequence[Expression]
    ) -> tuple[Aggregate, Function]:
        if name == "sum":
            self._sums.append((column, node))
        if name in NUMERIC:
            arguments = [tree.cast(argument, "DOUBLE") for argument in arguments]
        probes = []
        for argument in arguments:
            probe = f"{self.prefix}p{len(self.arguments)}"
            self.arguments[probe] = pushdown.over_rows(argument)
            probes.append(probe)
        call = node.replace(
            alias="",
            distinct=False,
            arguments=tuple(arguments),
            labels=(),
            export_state=not is_own_state(name, len(arguments)),
        )
        return Aggregate(name, column, tuple(probes)), pushdown.over_rows(call)

    def _sketch(
        self, node: Function, name: str, column: str, arguments: Sequence[Expression]
    ) -> tuple[Aggregate, Function]:
        """Splits an approximate aggregate. All quantiles of one value share one t-digest."""
        if node.labels or len(arguments) != 2:
            raise NoSplitError
        value, parameter = arguments
        if tree.column_names(parameter):
            raise NoSplitError
        aggregate, state = self._export_state(node, name, column, arguments)
        aggregate = replace(aggregate, parameter=to_sql(parameter))
        if name == "approx_quantile":
            known = value, node.filter
            first = self._digests.setdefault(known, column)
            aggregate = replace(aggregate, shared="" if first == column else first)
        return aggregate, state

    def _distinct_aggregate(
        self, node: Function, name: str, column: str, arguments: Sequence[Expression]
    ) -> tuple[Aggregate, Function]:
        if name not in DISTINCT or len(arguments) != 1:
            raise NoSplitError
        argument = arguments[0]
        if self.distribution.counts_once(argument):
            if name != "count":
                raise NoSplitError
            call = pushdown.over_rows(tree.named(node, ""))
            return Aggregate(name, column, (), final=True), call
        if node.filter is not None:
            argument = tree.when(node.filter, argument)
        known = tree.identity(argument)
        if known not in self.distinct:
            key = f"{self.prefix}d{len(self.distinct)}"
            self.distinct[known] = (key, pushdown.over_rows(argument))
        return Aggregate(name, column, (), self.distinct[known][0]), node
