"""Rewrites a view that keeps its totals, so that it reads stored groups and unfolded rows.

The view ``SELECT day, avg(ms) FROM t WHERE ok GROUP BY day`` becomes::

    SELECT day, sum(s)::DOUBLE / sum(n) FROM (
        SELECT day, sum(ms) AS s, count(ms) AS n FROM <the unfolded rows of t> WHERE ok GROUP BY day
        UNION ALL
        SELECT day, s, n FROM v_totals
    ) GROUP BY day

One version of the view decides which keys and partial aggregates a stored group has. Any other
version must be computable from those. The order and names of the columns are a stored format.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Final

from aggregator.functions.allowed import CHANGING_ROWS, FUNNEL, GAP_FILL, OF_READER, SCORE, VOLATILE
from aggregator.statement.scope import CLOCK_COLUMNS
from aggregator.statement.security import CLOCK
from aggregator.statement.table_name import TableName
from alder.catalog.totals import TIME_FIELD
from alder.common_errors import unsupported
from alder.errors import AlderError
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Cast,
    Collate,
    ColumnRef,
    DerivedTable,
    Expression,
    Function,
    Order,
    Position,
    Query,
    Select,
    SetOperation,
    Star,
    Subquery,
    Window,
)
from alder_common.syntax.printing import to_sql

_COUNTS: Final = frozenset({"count", "count_star"})
_AVERAGES: Final = frozenset({"avg", "mean"})
_MERGED_BY: Final = {
    **dict.fromkeys([*_COUNTS, "sum", "count_if", "countif"], "sum"),
    **{name: name for name in ("min", "max", "bool_and", "bool_or", "bit_and", "bit_or")},
}
"""For each aggregate whose partial results are plain values, the aggregate that merges them."""
_KEPT: Final = frozenset({*_MERGED_BY, *_AVERAGES})
_UNREPEATABLE: Final = frozenset({*VOLATILE, *OF_READER, *CLOCK, SCORE, "age"})
_GROUPS: Final = "__groups"
_SLICES: Final = 256
"""A stored group covers at most 1/N of the view's retention, because it expires as a whole."""
_DECADE_US: Final = 3_652 * 86_400_000_000
_PLAIN_NAME: Final = re.compile(r"[a-z][a-z0-9_]{0,62}")


@dataclass(frozen=True, slots=True)
class Groups:
    """What the stored groups of a view have: its ``keys``, and the partial aggregates ``states``.

    Both have the aliases of the items that they come from. ``select`` is the defining version.
    """

    select: Select
    keys: tuple[Expression, ...]
    states: tuple[Function, ...]

    @classmethod
    def of(cls, query: Query) -> Groups:
        """Finds the groups of a view's query. Raises AlderError(UNSUPPORTED)."""
        select = _checked_select(query)
        keys = {tree.identity(key): key for key in _group_keys(select)}
        states: dict[Expression, Function] = {}
        for call in _aggregate_calls(select):
            if call.distinct and call.name not in {"min", "max"}:
                keys.setdefault(_distinct_key(call), _distinct_key(call))
            else:
                for state in _states_of(call):
                    states.setdefault(tree.identity(state), state)
        if not (keys or states):
            raise cannot_keep("it has neither GROUP BY nor an aggregate")
        return cls(select, tuple(keys.values()), tuple(states.values()))

    @property
    def columns(self) -> list[str]:
        """The fields of a stored group, without its time. Most have the view's names."""
        names: list[str] = []
        for number, part in enumerate((*self.keys, *self.states), 1):
            name = part.alias or tree.last_name(part)
            is_usable = _PLAIN_NAME.fullmatch(name) and not name.startswith("column_")
            is_free = name != TIME_FIELD and name not in names
            names.append(name if is_usable and is_free else f"column_{number}")
        return names

    def of_unfolded_rows(self, retain_us: int) -> Select:
        """The query for the groups of the rows that are not folded yet."""
        source = self.select.source
        assert isinstance(source, BaseTable)
        name = replace(TableName.decode(source.name), unfolded_for_us=retain_us)
        table = source.replace(name=name.encode(), alias=source.alias or name.name)
        items = [*self.keys, *self.states]
        return tree.select(items, table, self.select.where, tree.positions(len(self.keys)))

    def to_store(self, retain_us: int) -> Select:
        """The query for the groups of a fold. It has the :attr:`columns`, and then the time."""
        groups = self.of_unfolded_rows(retain_us)
        time = tree.first_of([tree.column("\\system", name) for name in ("_time", "_log_time")])
        slice_us = tree.integer((retain_us or _DECADE_US) // _SLICES)
        number = tree.operator("//", tree.function("epoch_us", time), slice_us)
        items = [*groups.items, tree.function("max", time)]
        query = tree.select(items, groups.source, groups.where, [*groups.groups, number])
        return query.replace(is_postgres=self.select.is_postgres)

    def rewrite(self, query: Query, collection: str, retain_us: int) -> Select:
        """Computes a version of the view from the groups in a collection, and the unfolded rows.

        Raises AlderError(UNSUPPORTED) if it needs anything that the groups don't have.
        """
        select = _checked_select(query)
        if _table_of(select) != _table_of(self.select):
            raise _not_in_groups(f"the collection {_table_of(select)}")
        columns = map(_stored_column, (*self.keys, *self.states), self.columns, strict=True)
        stored = tree.select(columns, tree.table(collection))
        both = SetOperation("UNION", (self.of_unfolded_rows(retain_us), stored), True)
        names = tuple(f"c{number}" for number in range(len(self.columns)))
        source = DerivedTable(both, alias=_GROUPS, column_aliases=names)
        return _Rewriter(self, select).rewritten().replace(source=source)


class _Rewriter:
    """Replaces the keys and aggregates of a query by the columns of the groups."""

    def __init__(self, groups: Groups, select: Select) -> None:
        self._groups, self._select = groups, select
        parts = map(tree.identity, (*groups.keys, *groups.states))
        self._columns = {part: tree.column(_GROUPS, f"c{n}") for n, part in enumerate(parts)}
        self._keys = set(map(tree.identity, groups.keys))
        self._aliases = {item.alias.lower() for item in select.items if item.alias}

    def rewritten(self) -> Select:
        select = self._select
        return select.replace(
            items=[self._over_groups(item) for item in select.items],
            where=tree.conjunction([self._over_groups(one) for one in self._further_conditions()]),
            groups=tuple(map(self._group, select.groups)),
            having=select.having and self._over_groups(select.having, self._aliases),
            qualify=select.qualify and self._over_groups(select.qualify, self._aliases),
            distinct=select.distinct and tuple(map(self._term, select.distinct)),
            orders=tuple(map(self._order, select.orders)),
        )

    def _further_conditions(self) -> list[Expression]:
        own = tree.conjuncts(self._select.where)
        applied = tree.conjuncts(self._groups.select.where)
        if dropped := [condition for condition in applied if condition not in own]:
            raise _not_in_groups(f"the rows that fail {to_sql(dropped[0])}")
        return [condition for condition in own if condition not in applied]

    def _group(self, group: Expression) -> Expression:
        return group if _aliased_item(group, self._select) else self._over_groups(group)

    def _order(self, order: Order) -> Order:
        return order.replace(expression=self._term(order.expression))

    def _term(self, term: Expression) -> Expression:
        """In ORDER BY and DISTINCT ON, an alias takes precedence over a column."""
        is_alias = _bare_name(term) in self._aliases
        return term if is_alias else self._over_groups(term, self._aliases)

    def _over_groups(self, node: Expression, aliases: Iterable[str] = ()) -> Expression:
        if (identity := tree.identity(node)) in self._keys:
            return tree.named(self._columns[identity], node.alias)
        if isinstance(node, Function) and node.name in _KEPT:
            return tree.named(self._merged(node), node.alias)
        if isinstance(node, ColumnRef) and _bare_name(node) not in aliases:
            raise _not_in_groups(to_sql(identity))
        return tree.map_operands(node, lambda operand: self._over_groups(operand, aliases))

    def _merged(self, call: Function) -> Expression:
        if call.distinct and call.name not in {"min", "max"}:
            return call.replace(arguments=(self._over_groups(_distinct_key(call)),), filter=None)
        merged = [self._merged_state(state) for state in _states_of(call)]
        if call.name in _AVERAGES:
            return tree.operator("/", *(tree.cast(part, "DOUBLE") for part in merged))
        return merged[0]

    def _merged_state(self, state: Function) -> Expression:
        """A condition on the keys, and the extremes of a key, need no state of their own."""
        column, condition = self._columns.get(tree.identity(state)), None
        if column is None and state.filter is not None:
            column = self._columns.get(tree.identity(state.replace(filter=None)))
            condition = self._over_groups(state.filter)
        if column is None and state.name in {"min", "max"}:
            column = self._over_groups(state.arguments[0])
        if column is None:
            raise _not_in_groups(to_sql(tree.identity(state)))
        merged = Function(_MERGED_BY[state.name], (column,), filter=condition)
        if state.name in _COUNTS:
            return tree.cast(tree.first_of([merged, tree.integer(0)]), "BIGINT")
        return merged


def check_aggregates(query: Query, aggregates: Iterable[str]) -> None:
    """Raises AlderError(UNSUPPORTED) for any of these aggregates whose groups can't be merged."""
    unmerged = {*aggregates, FUNNEL} - _KEPT
    for call in tree.find_all(Function, query):
        if call.name in unmerged:
            raise cannot_keep(
                f"{call.name} can't be computed from stored groups; use count, sum, avg, min or "
                "max, also with DISTINCT or FILTER, or make its argument a key"
            )


def cannot_keep(reason: str) -> AlderError:
    """The error for a definition whose totals can't outlive its rows."""
    return unsupported(f"the view can't keep its totals, because {reason}")


def _stored_column(part: Expression, name: str) -> Expression:
    """A document has fewer types than SQL, so a key that the view casts is cast again."""
    column = tree.column(name)
    return Cast(column, part.type) if isinstance(part, Cast) else column


def _not_in_groups(what: str) -> AlderError:
    return cannot_keep(f"it needs {what}, which its stored groups don't have")


def _checked_select(query: Query) -> Select:
    if not isinstance(query, Select) or not isinstance(query.source, BaseTable) or query.ctes:
        raise cannot_keep("it is not one SELECT from one collection, without joins or WITH")
    if tree.contains(query, Subquery):
        raise cannot_keep("it has a subquery; move that to a view that reads this one")
    table = query.source
    if query.sample or table.sample or table.column_aliases or "@" in table.name:
        raise cannot_keep("it reads a sample, renamed columns, a version or an earlier cut")
    parts = query.replace(orders=()) if tree.orders_by_all(query) else query
    if tree.contains(parts, Star, Position, Collate):
        raise cannot_keep("it has *, a column's position or COLLATE; name the columns")
    if tree.calls(query, CHANGING_ROWS | {GAP_FILL}):
        raise cannot_keep("it has unnest or another function that changes the number of rows")
    reads_clock = any(_bare_name(one) in CLOCK_COLUMNS for one in tree.find_all(ColumnRef, query))
    if reads_clock or tree.calls(query, _UNREPEATABLE):
        raise cannot_keep(
            "its result depends on the time, its reader, chance or other rows; move that part to "
            "a view that reads this one"
        )
    return query


def _table_of(select: Select) -> str:
    assert isinstance(select.source, BaseTable)
    return select.source.name.lower()


def _aggregate_calls(select: Select) -> Iterator[Function]:
    """Those in the select list come first, because they have the aliases."""
    for call in tree.find_all(Function, *select.items, select):
        if call.name in _KEPT:
            if len(call.arguments) > 1 or call.labels or call.qualifier:
                raise cannot_keep(f"{call.name} has other arguments than one value")
            yield call


def _states_of(call: Function) -> list[Function]:
    """The partial aggregates that a call needs. Their order has no effect on them."""
    call = call.replace(distinct=False, orders=())
    if call.name in _AVERAGES:
        return [Function(name, call.arguments, filter=call.filter) for name in ("sum", "count")]
    return [call]


def _distinct_key(call: Function) -> Expression:
    [value] = call.arguments
    return tree.identity(value if call.filter is None else tree.when(call.filter, value))


def _group_keys(select: Select) -> Iterator[Expression]:
    """The expressions that the query groups by, without constants."""
    of_aggregates = {item.alias.lower() for item in select.items if tree.calls(item, _KEPT)}
    if select.groups_by_all:
        keys = [one for one in select.items if not tree.calls(one, _KEPT)]
    else:
        keys = [_group_key(group, select) for group in select.groups]
    for key in keys:
        columns = tree.find_all(ColumnRef, key)
        if names := {_bare_name(column) for column in columns} & (of_aggregates - {""}):
            raise cannot_keep(
                f"{min(names)} may be a field or an aggregate; give that another alias"
            )
        if columns and not tree.contains(key, Window):
            yield key


def _group_key(group: Expression, select: Select) -> Expression:
    if (number := tree.row_count(group, len(select.items) + 1)) is not None:
        return select.items[number - 1]
    written_out = (item for item in select.items if tree.identity(item) == group)
    return _aliased_item(group, select) or next(written_out, group)


def _aliased_item(group: Expression, select: Select) -> Expression | None:
    """The item that a name in GROUP BY stands for. A field of that name takes precedence."""
    name = _bare_name(group)
    for item in select.items if name else ():
        is_field = name in map(_bare_name, tree.find_all(ColumnRef, item))
        if item.alias.lower() == name and not is_field:
            return item
    return None


def _bare_name(node: Expression) -> str:
    """The name of a column without a qualifier, in lower case; empty for any other node."""
    return node.names[0].lower() if isinstance(node, ColumnRef) and len(node.names) == 1 else ""
