"""Comparisons, including BETWEEN, IN and ANY."""

from typing import Final

from aggregator.postgres import arrays, casts, jsonb
from aggregator.postgres.calls import Call, Rules
from aggregator.statement import placeholders
from aggregator.statement.placeholders import Placeholder
from aggregator.values import comparison_keys, comparisons, types
from aggregator.values.bounds import refuse_exclusion
from aggregator.values.coercions import spelled_number
from aggregator.values.value import Value
from alder_common.syntax import tree
from alder_common.syntax.nodes import Between, ColumnRef, Comparison, Subquery

RULES: Final = Rules()


@RULES.of("=(any, ...)")
def _compared(call: Call, *operands: Value) -> Value:
    given = set(map(call.type_of, operands))
    if "jsonb" in given and given <= {"jsonb", "unknown"}:
        return call.native(*jsonb.sort_keys(call, *operands))
    if given == {"array", "unknown"} and all("{" in (one.literal or "{") for one in operands):
        return call.native(*arrays.alike(call, *operands))
    is_order = isinstance(call.node, Between) or (
        isinstance(call.node, Comparison) and not comparison_keys.is_equality(call.node.operator)
    )
    if "mixed" in given and is_order:
        # Drivers such as node-postgres send numbers as untyped strings.
        return call.native(*map(_number_if_numeral, operands))
    has_table_real = any(one.type.is_table_real for one in operands)
    if "float4" in given and "unknown" not in given and not has_table_real:
        narrowed = (call.cast(one, "FLOAT") if one.type.is_real else one for one in operands)
        return call.native(*(call.cast(one, "DOUBLE") for one in narrowed))
    return call.native(*map(_stored_number, operands))


def _stored_number(value: Value) -> Value:
    """Looks through the conversions in ``(object ->> 'key')::int``, so that indexes apply."""
    return value.source if value.source and value.kind is types.Kind.NUMBER else value


def _number_if_numeral(value: Value) -> Value:
    if isinstance(value.node, Placeholder) and value.node.is_string:
        raise placeholders.ValuesNeeded(value.node)
    number = spelled_number(value.literal or "")
    return value if number is None else Value(comparison_keys.number_literal(number), types.NUMBER)


@RULES.of("=any(any, any)")
def _any(call: Call, value: Value, array: Value) -> Value:
    assert isinstance(call.node, Subquery)
    context, operator = call.context, call.node.operator
    if elements := casts.elements_of(array):
        if operator != comparison_keys.EQUAL:
            return comparisons.compare_any(context, operator, value, elements)
        refuse_exclusion(context, value, elements)  # ``<> ALL`` is the negation of this test.
        return Value(comparisons.among(context, value, elements), types.BOOLEAN)
    listed = arrays.as_array(call, array, "" if value.type.is_dynamic else value.type.sql)
    is_stored = isinstance(listed.node, ColumnRef) and tree.literal(value.node)
    has_rules = listed.type.has_column or listed.type.innermost.is_table_real
    if operator == comparison_keys.EQUAL and is_stored and not has_rules and call.node.is_filter:
        return call.sql("list_contains(a0, a1)", listed, value)

    def test(element: Value) -> Value:
        return Value(comparisons.compare_checked(context, operator, value, element), types.BOOLEAN)

    return arrays.any_true(call, context.mapped(listed, test))
