"""Binds subqueries in expressions: ``(query)``, EXISTS, IN and ANY."""

from collections.abc import Mapping, Sequence
from typing import Final, Protocol

from aggregator.binding.query import BoundQuery, Outputs
from aggregator.binding.scope import Column, Scope, ScopedCte, bound_node
from aggregator.statement import instants, memberships, templates
from aggregator.statement.filters import FalseForSomeNulls, NullForSomeFalse
from aggregator.statement.security import Catalog, is_scan
from aggregator.values import (
    coercions,
    comparison_keys,
    comparisons,
    mixed_comparisons,
    nested,
    time_zones,
    types,
    wide_numbers,
)
from aggregator.values.bounds import find_mismatch
from aggregator.values.context import Context
from aggregator.values.value import Value
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    And,
    Cast,
    DerivedTable,
    Expression,
    NoTable,
    Query,
    Select,
    Star,
    Subquery,
    TypeName,
    Window,
)

_CLASSES: Final = (
    "a0 IS NULL",
    "TRY_CAST(a0 AS DOUBLE) IS NULL",
    "TRY_CAST(a0::VARCHAR AS BOOLEAN) IS NULL",
    "json_type(to_json(a0))",
)
"""Whether a comparison is NULL depends on nothing else about a value."""
_TEXT_TYPES: Final = frozenset({"text", "varchar"})


class BindQuery(Protocol):
    """Binds a query; see :meth:`aggregator.binding.binder.Binder.query`."""

    def __call__(
        self, node: Query, parent: Scope | None, ctes: Mapping[str, ScopedCte], closed: bool = False
    ) -> BoundQuery: ...


class Operands(Protocol):
    """Binds what a subquery consists of."""

    outputs: Outputs
    context: Context
    query: BindQuery

    def value(self, node: Expression, scope: Scope) -> Value: ...


def bind_subquery(expressions: Operands, node: Subquery, scope: Scope) -> Value:
    """Binds a subquery. Raises AlderError."""
    context = expressions.context
    if (spelled := _with_each_string(node)) is not None:
        return expressions.value(spelled, scope)
    query = expressions.query(node.query, scope, scope.ctes, closed=node.kind != "EXISTS")
    example = query.columns[0].value if node.kind == "SCALAR" else Value(tree.TRUE, types.BOOLEAN)
    typed_as = expressions.outputs.add("", time_zones.strip_conversion(example))
    if not node.operand:
        made = Subquery(node.kind, query.node, None, node.operator, typed_as)
        return Value(instants.converted_like(example.node, made), example.type)
    operand, inner = expressions.value(node.operand, scope), [one.value for one in query.columns]
    outer = list(nested.members(context, operand).values()) if len(inner) > 1 else [operand]
    if len(outer) != len(inner):  # DuckDB reports that.
        return Value(
            Subquery("ANY", query.node, operand.node, node.operator, typed_as), example.type
        )
    pairs = list(zip(outer, inner, strict=True))
    has_keys = all(comparisons.has_keys(context, node.operator, *pair) for pair in pairs)
    is_exact = has_keys and all(mixed_comparisons.has_exact_keys(*pair) for pair in pairs)
    if not _can_correlate(operand.node):
        has_keys = is_exact = True
    if has_keys:
        left, right = _by_keys(expressions.outputs, outer, node.operator, query)
        found: Expression = Subquery("ANY", right, left, node.operator, typed_as)
    else:
        found = expressions.value(
            _exists(expressions.outputs, node, operand, len(inner)), scope
        ).node
    if is_exact:
        return Value(found, types.BOOLEAN)
    unknown = _exists(expressions.outputs, node, operand, len(inner), finds_null=True)
    is_unknown = And((expressions.value(unknown, scope).node, tree.NULL))
    return Value(
        NullForSomeFalse((FalseForSomeNulls("COALESCE", (found, tree.FALSE)), is_unknown)),
        types.BOOLEAN,
    )


def _with_each_string(node: Subquery) -> Expression | None:
    """Spells out ANY over a list of string literals, each of which takes the operand's type."""
    match listed := memberships.find_unnested_list(node):
        case Cast(child, TypeName("list", [TypeName(name, ())])) if name.lower() in _TEXT_TYPES:
            listed = child
    strings = tree.operands(listed, "ARRAY") or (
        tree.arguments(listed) if listed and memberships.is_list(listed) else ()
    )
    if not (node.operand and strings) or any(tree.string_value(one) is None for one in strings):
        return None
    if node.operator == "=":
        return tree.one_of(node.operand, strings)
    tests = [tree.comparison(node.operator, node.operand, one) for one in strings]
    return tree.disjunction(tests) if coercions.can_repeat(node.operand) else None


def _can_correlate(operand: Expression) -> bool:
    """True if an expression means the same inside a subquery."""
    has_aggregate = tree.calls(operand, Catalog.of_engine().aggregates)
    return coercions.can_repeat(operand) and not (has_aggregate or tree.contains(operand, Window))


def _exists(
    outputs: Outputs, node: Subquery, operand: Value, width: int, finds_null: bool = False
) -> Expression:
    """An EXISTS, not yet bound, for a row of an ANY for which the comparison is true, or NULL."""
    alias = outputs.bindings.generated_name("t", "subquery")
    names = tuple(outputs.bindings.generated_name("v", "value") for _ in range(width))
    table = DerivedTable(node.query, alias=alias, column_aliases=names)
    columns = [tree.column(alias, name) for name in names]
    row = columns[0] if width == 1 else tree.function("row", *columns)
    test = tree.comparison(node.operator, bound_node(Column("", operand)), row)
    if finds_null:  # One row of each class is enough, and keeps the time linear.
        classes = tuple(
            templates.substitute(sql, {"a0": column}.__getitem__)
            for column in columns
            for sql in _CLASSES
        )
        table = DerivedTable(Select([Star()], table, distinct=classes), alias=alias)
        test = tree.operation("IS NULL", test)
    return Subquery("EXISTS", Select([tree.TRUE], table, test))


def _by_keys(
    outputs: Outputs, outer: Sequence[Value], operator: str, query: BoundQuery
) -> tuple[Expression, Query]:
    """The two sides of ``value IN (query)`` or ``value > ANY (query)``, in a common type."""
    context = outputs.context
    alias = outputs.bindings.generated_name("t", "subquery")
    names = [outputs.add(one.name, time_zones.strip_conversion(one.value)) for one in query.columns]
    columns = [tree.column(alias, name) for name in names]
    inner = [
        Value(instants.converted_like(one.value.node, column), one.value.type)
        for column, one in zip(columns, query.columns, strict=True)
    ]
    # A member of a list is compared in its own type, without a round trip through JSON.
    is_member = len(inner) == 1 and query.columns[0].value.typed is not None
    in_place = (
        is_member
        and not query.select.has_modifiers
        and is_scan(query.select.replace(source=NoTable()))
    )
    if in_place:
        inner = [query.columns[0].value]
    equality = comparison_keys.is_equality(operator)
    left, right = [], []
    for pair in zip(outer, inner, strict=True):
        problem = None if equality else find_mismatch(context, *pair)
        pair = wide_numbers.operands(context, *pair)
        target = comparison_keys.comparison_type(context, pair[0].type, pair[1].type, equality)
        keys = (comparison_keys.key(context, one, target, equality) for one in pair)
        one, other = time_zones.operands(context, *keys)
        left.append(context.check(one, problem))
        right.append(other)
    made = left[0] if len(left) == 1 else tree.function("row", *left)
    if in_place:
        return made, query.select.replace(items=right)
    if right == columns:
        return made, query.node
    table = DerivedTable(query.node, alias=alias, column_aliases=tuple(names))
    return made, tree.select(right, table)
