"""Keys: an expression for each side of a comparison, which DuckDB compares by Alder's rules.

Joins, subqueries and lists are searched by keys. Where the type of a comparison differs from row to
row, :mod:`aggregator.values.mixed_comparisons` builds on them.
"""

from dataclasses import replace
from typing import Final

from aggregator.statement import templates
from aggregator.statement.checked import without_checks
from aggregator.statement.templates import fill_template
from aggregator.values import (
    coercions,
    followed,
    followed_arrays,
    followed_limits,
    followed_reals,
    nested,
    ordering,
    time_zones,
    types,
    wide_numbers,
)
from aggregator.values.coercions import spelled_number
from aggregator.values.context import Context
from aggregator.values.types import Kind, Type
from aggregator.values.value import Value
from alder_common.sql import text_times
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression

EQUAL: Final = "="
_CONTAINERS: Final = frozenset({Kind.STRUCT, Kind.OBJECT})
_EQUAL_JSON: Final = (
    f"CASE WHEN {ordering.IS_JSON_FLOAT} THEN "
    f"{ordering.EQUAL_DOUBLE.replace('a0', 'CAST(a0 AS DOUBLE)')} ELSE a0 ->> '$' END"
)
_USUAL_TYPES: Final = {Kind.INTERVAL: "INTERVAL", Kind.TIME_OF_DAY: "TIME"}
NULL_SAFE: Final = frozenset({"IS DISTINCT FROM", "IS NOT DISTINCT FROM"})


def is_equality(operator: str) -> bool:
    """True if a comparison does not depend on the order of values."""
    return operator not in {"<", "<=", ">", ">="}


def by_keys(
    context: Context, operator: str, left: Value, right: Value, as_one: bool = True
) -> Expression:
    """Compares expressions of each side, so that DuckDB can join by them.

    ``as_one``: the result must be a single comparison, as in an ASOF join.
    """
    if Kind.INTERVAL in (left.kind, right.kind):
        interval = types.named_type("INTERVAL")
        left, right = (coercions.to(context, one, interval) for one in (left, right))
    equality = is_equality(operator)
    left, right = _as_reals(context, left, right)
    left, right = wide_numbers.operands(context, left, right)
    target = comparison_type(context, left.type, right.type, equality)
    if target.kind is Kind.NUMBER and target.wide and not as_one:
        found = Value(as_numbers(context, operator, left, right), types.BOOLEAN)
        for one in (left, right):
            found = coercions.check_for_times(context, one, found)
        return found.node
    left, right = (key(context, one, target, equality) for one in (left, right))
    return tree.comparison(operator, *time_zones.operands(context, left, right))


def _as_reals(context: Context, left: Value, right: Value) -> tuple[Value, Value]:
    """A column that is declared as REAL is stored as DOUBLE, so it is narrowed to meet a REAL."""
    both = left, right
    if not any(one.type.is_real for one in both) or all(
        context.sql_type(one) != "FLOAT" for one in both
    ):
        return both
    real = types.named_type("FLOAT")
    return Value(tree.cast(left.node, "FLOAT", True), real), Value(
        tree.cast(right.node, "FLOAT", True), real
    )


def comparison_type(context: Context, left: Type, right: Type, equality: bool) -> Type:
    """The type in which values of two types are compared."""
    followed_limits.check_keys(context, left, right)
    followed_arrays.check_bounds(context, "a comparison", left, right)
    own = [one.typed if equality else one.ordered for one in (left, right)]
    if own[0].kind is own[1].kind:
        left, right = own
    both = [one for one in (left, right) if one.kind is not Kind.NULL]
    kinds = {one.kind for one in both}
    if len(both) < 2 or (equality and all(one.explicit for one in both)):
        return types.NULL

    def combine(pair: list[Type]) -> Type:
        return comparison_type(context, pair[0], pair[-1], equality)

    if Kind.LIST in kinds and kinds <= {Kind.LIST, Kind.MIXED}:
        return types.list_of(
            combine(
                [one.extracted if one.is_dynamic else one.element or types.JSON for one in both]
            )
        )
    if kinds <= _CONTAINERS:
        paired = types.struct_of(types.paired_fields(both, combine, Kind.STRUCT not in kinds))
        # An object's members may be read from the document, whose spellings no leaf checks.
        return paired.with_origins(types.UNKNOWN_ORIGIN) if Kind.OBJECT in kinds else paired
    if kinds == {Kind.STRUCT, Kind.MIXED}:
        sides = [one for one in both if not (one.schema and one.schema.is_member)]
        fields = {name: one for side in sides for name, one in side.fields().items()}
        return types.struct_of({name: combine([one, types.JSON]) for name, one in fields.items()})
    definite = [one for one in both if not one.is_dynamic and one.kind is not Kind.TEXT]
    if not definite and any(one.numeric for one in both):
        definite = [types.NUMBER]
    for real, other in ((left, right), (right, left)):
        if followed_reals.needs_exact_value(real, other):
            return replace(types.DOUBLE, column=real.column)
    if definite:
        if definite[-1].is_table_real:  # Here, its stored digits are compared.
            definite[-1] = replace(definite[-1], column=None)
        are_numbers = definite[-1].kind is Kind.NUMBER and kinds <= wide_numbers.KINDS
        return (are_numbers and wide_numbers.comparison_type(context, left, right)) or definite[-1]
    origins = left.origins | right.origins if left.origins and right.origins else frozenset()
    if equality and origins:
        # A time can only equal another time. Check literals first, which costs the plan nothing.
        sides = sorted(both, key=lambda one: any(isinstance(at, tuple) for at in one.origins))
        if not all(text_times.has_times(context.spellings(one.origins)) for one in sides):
            origins = frozenset()
    column = followed.ruling_column(left, right)
    return replace(types.TEXT if Kind.TEXT in kinds else types.JSON, origins=origins, column=column)


def key(context: Context, value: Value, target: Type, equality: bool) -> Value:
    """The expression by which a value is compared, given the :func:`comparison_type`."""
    if Kind.NULL in (target.kind, value.kind):
        return value
    if value.type.typed.kind is target.kind:
        value = coercions.narrow_type(value)
    if target.kind is Kind.NUMBER and (number := spelled_number(value.literal or "")):
        value = number_value(number)
    if target.kind is Kind.LIST and (inner := target.element) is not None:
        listed = coercions.as_list(context, value)
        if listed.kind is not Kind.LIST:
            return value
        keys = context.mapped(listed, lambda one: key(context, one, inner, equality))
        is_coerced = not equality and inner.kind in {Kind.NUMBER, Kind.TIME} and keys is not listed
        return _check_elements(context, listed, keys) if is_coerced else keys
    if target.kind is Kind.STRUCT and value.kind is not Kind.TEXT:
        if value.type.is_plain and target.is_plain and not wide_numbers.has_keys(target):
            return value
        return nested.with_members(
            context, value, target.fields(), lambda one, to: key(context, one, to, equality)
        )
    if target.kind is Kind.MIXED and not equality:
        return ordering.sort_key(context, Value(coercions.json(value), types.JSON))
    if target.is_table_real:
        return followed_reals.exact_value(value) if value.type.is_table_real else value
    if target.column:
        value = followed.operand(context, value, target.column)
        if not equality and (rank := followed.rank(context, value, target.column)):
            return rank
    if target.kind in {Kind.TEXT, Kind.MIXED}:
        has_numbers = equality and value.kind is Kind.MIXED and not value.type.explicit
        is_text = target.kind is Kind.TEXT and not has_numbers
        string = coercions.text(value) if is_text else _equal_text(value)
        node = ordering.text_key(context, string, target.origins)
        if not equality:
            node = coercions.check_for_order(context, Value(string, value.type), node)
        return value if node is value.node else Value(node, types.TEXT)
    if target.kind is Kind.NUMBER and target.wide:
        found = wide_numbers.key(context, value, target)
        problem = coercions.unreadable_number(context, value)
        found = replace(found, node=context.check(found.node, problem))
        return coercions.check_for_times(context, value, found)
    if target.kind is Kind.NUMBER:
        return coercions.check_for_times(context, value, coercions.to(context, value, types.NUMBER))
    found = coercions.to(context, value, target)
    if found.type.is_dynamic or (target.kind is Kind.TIME_OF_DAY and coercions.is_flexible(found)):
        string = coercions.text(value)
        sql = target.sql or _USUAL_TYPES.get(target.kind, "VARCHAR")
        return Value(templates.cast(string, sql, attempt=True), target)
    return found


def _check_elements(context: Context, listed: Value, keys: Value) -> Value:
    """A word that became NULL would make a list greater than any other."""
    message = (
        "a list is ordered against numbers or times, but has an element of another type; "
        "compare its elements one by one, or as a row such as (a, b)"
    )
    template = "CASE WHEN list_count(a0) < list_count(a1) THEN a2 END"
    problem = fill_template(template, without_checks(keys.node), listed.node, tree.string(message))
    return replace(keys, node=context.check(keys.node, problem))


def _equal_text(value: Value) -> Expression:
    """The text of a number or a dynamic value, which is the same for equal numbers."""
    if value.parts:
        parts = (Value(one, types.named_type(sql)) for sql, one in value.parts.items())
        return tree.first_of([_equal_text(one) for one in parts])
    if value.kind is Kind.INTERVAL:
        return ordering.interval_text(value.node)
    if value.type.is_dynamic:
        return fill_template(_EQUAL_JSON, coercions.json(value))
    return ordering.number_text(value.type.sql, value.node) or coercions.text(value)


def number_literal(text: str) -> Expression:
    """The literal for a result of :func:`spelled_number`."""
    return tree.constant("INTEGER" if text.lstrip("+-").isdigit() else "NUMERIC", text.lstrip("+"))


def number_value(text: str) -> Value:
    """Like :func:`number_literal`, with its type."""
    return Value(number_literal(text), types.NUMBER)


def as_numbers(context: Context, operator: str, left: Value, right: Value) -> Expression:
    """Compares the values that are numbers or parse as numbers, with all their digits."""
    if target := wide_numbers.comparison_type(context, left.type, right.type):
        found = wide_numbers.compare_keys(context, operator, left, right, target)
    else:
        found = tree.comparison(operator, *map(coercions.number, (left, right)))
    for one in (left, right):
        found = context.check(found, coercions.unreadable_number(context, one))
    return found
