"""UNION, INTERSECT and EXCEPT, and recursive CTEs.

Each input becomes a subquery, over which a SELECT converts its columns to their common types.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import cache, partial

from aggregator.binding import recursion
from aggregator.binding.expressions import Expressions
from aggregator.binding.query import Outputs, rename_columns
from aggregator.binding.scope import Column, Scope, ScopedCte, Table
from aggregator.statement.instants import Instant
from aggregator.values import casts, coercions, nested, number_columns, ordering, time_zones, types
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder.catalog.paths import matching
from alder.errors import AlderError, Reason
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Constant,
    Cte,
    DerivedTable,
    Expression,
    Query,
    RecursiveUnion,
    Select,
    SetOperation,
    Star,
    TableRef,
)

_NULL = Value(Constant("NULL", ""), types.NULL)


def bind_set_operation(
    expressions: Expressions, node: SetOperation, scope: Scope
) -> tuple[Select, TableRef]:
    """Adds a set operation to the scope as a table.

    Returns the SELECT that orders and limits that table, which is not bound yet, and the table.
    """
    inputs = [expressions.query(one, scope.parent, scope.ctes).as_table() for one in node.inputs]
    rows = [columns for _, columns in inputs]
    for columns in rows:
        if columns[0].value.omission:
            value = coercions.check_omission(expressions.context, columns[0].value)
            columns[0] = replace(columns[0], value=value)
    rows = _aligned_by_name(rows) if node.by_name else rows
    _check_widths(rows)
    keeps_all = node.keeps_duplicates and node.kind == "UNION"
    union = _Union(expressions.outputs, [table for table, _ in inputs], keeps_all)
    columns = [
        replace(row[0], value=union.value(row[0].name, [one.value for one in row]))
        for row in zip(*rows, strict=True)
    ]
    scope.tables.append(Table("", columns))
    operation = SetOperation(node.kind, tuple(union.selects), node.keeps_duplicates)
    position = partial(_by_position, () if node.by_name else node.inputs, rows)
    orders = tuple(tree.map_operands(order, position) for order in node.orders)
    return Select([Star()], orders=orders, limit=node.limit), DerivedTable(
        operation, alias=union.alias
    )


class _Union:
    """The inputs of a set operation, whose select lists grow together."""

    def __init__(self, outputs: Outputs, tables: list[TableRef], keeps_all: bool) -> None:
        """``keeps_all``: it is a UNION ALL, whose rows don't depend on its columns."""
        self._outputs = outputs
        self._keeps_all = keeps_all
        self.alias = outputs.bindings.generated_name("t", "combined")
        self.selects = [tree.select([], table) for table in tables]

    def value(self, label: str, values: Sequence[Value]) -> Value:
        """The column that combines one value of each input."""
        context = self._outputs.context
        known = [one for one in values if one.kind is not Kind.NULL]
        has_one_type = len({one.type.sql for one in known}) == 1
        if has_one_type and all(isinstance(one.node, Instant) for one in values):
            return time_zones.from_utc(
                self.value(label, [*map(time_zones.strip_conversion, values)])
            )
        has_parts = has_one_type and all(one.parts for one in known)
        if self._keeps_all and has_parts:
            origins = frozenset[types.Origin]().union(*(one.type.origins for one in known))
            parts = {
                sql: self._add(label, [one.parts.get(sql, _NULL.node) for one in values])
                for sql in dict.fromkeys(sql for one in known for sql in one.parts)
            }
            whole = self._add(label, [one.node for one in values])
            common = types.common_type(one.type for one in known)
            common = replace(common, sql=known[0].type.sql, origins=origins)
            typed = None
            if common.scalar:
                typed = self._add(label, [coercions.narrow_type(one).node for one in values])
            return Value(whole, common, parts, typed=typed)
        if any(one.kind is Kind.TEXT for one in known) and not any(
            one.type.is_dynamic for one in known
        ):
            # DuckDB turns any other type into a string here.
            values = time_zones.in_one_column(context, values)
            nodes = [one.node for one in values]
            common = types.common_type(
                _as_string(one) for one in values if one.kind is not Kind.NULL
            )
        elif all(one.type.made or not one.type.has_dynamic for one in known) and any(
            one.type.made for one in known
        ):
            # Beside JSON that the statement made, DuckDB parses strings as JSON.
            nodes, common = [one.node for one in values], types.named_type("JSON")
        else:
            if not self._keeps_all:
                values = number_columns.comparable(context, values)
            nodes, common = nested.unify_values(context, values)
        widens = common.kind in {Kind.NUMBER, Kind.TIME}
        if not self._keeps_all:
            keys = [ordering.group_key(context, Value(one, common)) for one in nodes]
            return Value(self._add(label, [one.node for one in keys], widens), keys[0].type)

        @cache
        def member(key: str) -> Value:
            return self.value(key, [nested.member(context, one, key) for one in values])

        has_members = known and all(one.member for one in known)
        return Value(
            self._add(label, nodes, widens), common, member=member if has_members else None
        )

    def _add(self, label: str, nodes: Sequence[Expression], widens: bool = False) -> Expression:
        """``widens``: the column has the widest type of all inputs, not that of the first."""
        known = [one for one in nodes if one is not _NULL.node] or [_NULL.node]
        example = tree.first_of(known) if widens else known[0]
        name = self._outputs.add(label, Value(example, types.OTHER))
        if self._keeps_all:
            self._outputs.optional.add(name)
        for select, node in zip(self.selects, nodes, strict=True):
            select.items.append(tree.named(node, name))
        return tree.column(self.alias, name)


def _as_string(value: Value) -> types.Type:
    """The type of a value that is converted to a string. A time is still ordered as a time."""
    if value.kind is Kind.TIME:
        return types.TEXT.with_origins(types.UNKNOWN_ORIGIN)
    return value.type if value.kind is Kind.TEXT else types.TEXT


def _aligned_by_name(inputs: list[list[Column]]) -> list[list[Column]]:
    """Gives all inputs the same columns, with NULL for those that an input lacks."""
    every: dict[str, Column] = {}
    by_name: list[dict[str, Column]] = []
    for columns in inputs:
        exact = {column.name for column in columns}
        by_name.append({})
        for column in columns:
            name = matching(column.name, every) or column.name
            name = column.name if name in exact else name
            if name in by_name[-1]:
                raise AlderError(
                    Reason.WRONG_TYPE,
                    f"an input of UNION BY NAME has two columns named {name}; rename one",
                )
            by_name[-1][name] = column
            every.setdefault(name, replace(column, value=_NULL))
    return [[own.get(name, absent) for name, absent in every.items()] for own in by_name]


def _check_widths(inputs: Sequence[Sequence[Column]]) -> None:
    if len(widths := {len(columns) for columns in inputs}) > 1:
        raise AlderError(
            Reason.WRONG_TYPE,
            "the inputs of UNION, INTERSECT or EXCEPT must have the same number of columns, but "
            f"have {' and '.join(map(str, sorted(widths)))}",
        )


def _by_position(
    written: Sequence[Query], inputs: list[list[Column]], term: Expression
) -> Expression:
    """Replaces a term of an ORDER BY that is a column of any input by the column's position."""
    names = tree.names_of(term)
    for columns in inputs if len(names) == 1 else ():
        own = [column.name for column in columns]
        if (name := matching(names[0], own)) is not None:
            return tree.integer(own.index(name) + 1)
    for query, columns in zip(written, inputs, strict=False):
        items = [*map(tree.identity, query.items)] if isinstance(query, Select) else []
        if not tree.literal(term) and len(items) == len(columns) and tree.identity(term) in items:
            return tree.integer(items.index(tree.identity(term)) + 1)
    return term


def recursive(expressions: Expressions, cte: ScopedCte, node: RecursiveUnion) -> Cte:
    """Binds a recursive CTE, whose columns have the types of its first input."""
    outputs, context = expressions.outputs, expressions.context
    first, columns = expressions.query(_input(node, node.start), cte.parent, cte.ctes).as_table()
    columns = rename_columns(columns, cte.entry.column_aliases)
    kept = [_widen_value(expressions, column.value) for column in columns]
    inner = {**cte.ctes, node.name.lower(): cte}
    names = [outputs.add(column.name, one) for column, one in zip(columns, kept, strict=True)]

    def read(known: Sequence[types.Type], *alias: str) -> list[Column]:
        return [
            replace(column, value=Value(tree.column(*alias, name), one))
            for column, name, one in zip(columns, names, known, strict=True)
        ]

    def step(known: Sequence[types.Type]) -> tuple[TableRef, list[Value]]:
        cte.read = partial(read, known)
        second, added = expressions.query(_input(node, node.step), cte.parent, inner).as_table()
        _check_widths([columns, added])
        return second, [column.value for column in added]

    known, second, added = recursion.settle_types(outputs, [one.type for one in kept], step)
    cte.is_used = False
    later = []
    for value, one in zip(added, kept, strict=True):
        if one.type.has_dynamic:
            later.append(nested.unify_values(context, [one, value])[0][1])
        elif value.type.has_dynamic and (sql := context.sql_type(one)):
            later.append(casts.cast(context, value, replace(one.type, sql=sql), True))
        else:
            later.append(value.node)
    own = Scope(tables=[Table("", read(known))])
    keys = tuple(expressions.value(key, own).node for key in cte.entry.keys)
    start, rest = tree.select([one.node for one in kept], first), tree.select(later, second)
    bound = node.replace(name=cte.table, start=start, step=rest, ctes=())
    return Cte(cte.table, bound, tuple(names), cte.entry.materialized, keys)


def _input(node: RecursiveUnion, query: Query) -> Query:
    """An input of a recursive CTE, with the WITH that both inputs share."""
    return query.replace(ctes=(*node.ctes, *query.ctes))


def _widen_value(expressions: Expressions, value: Value) -> Value:
    """The value with an SQL type that also fits the rows which the recursion adds."""
    if value.type.is_dynamic:
        return Value(coercions.json(value), types.common_json([value.type]))
    if value.type.has_dynamic:
        [node], common = nested.unify_values(expressions.context, [value])
        return Value(node, common if common.has_schema else common.made_from([common]))
    strings = value.type.with_origins(frozenset())
    return Value(value.node, strings.made_from([value.type]))
