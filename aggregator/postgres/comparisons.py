"""Comparisons, including BETWEEN, IN and ANY."""

from typing import Final

from aggregator.postgres import arrays, casts, jsonb
from aggregator.postgres.calls import IS_FILTER, Call, Rules
from aggregator.statement import tree
from aggregator.values import comparisons, types
from aggregator.values.coercions import spelled_number
from aggregator.values.value import Value

RULES: Final = Rules()


@RULES.of("=(any, ...)")
def _compared(call: Call, *operands: Value) -> Value:
    given = set(map(call.type_of, operands))
    if "jsonb" in given and given <= {"jsonb", "unknown"}:
        return call.native(*(jsonb.sort_key(call, one) for one in operands))
    if given == {"array", "unknown"} and all("{" in (one.literal or "{") for one in operands):
        return call.native(*arrays.alike(call, *operands))
    is_order = call.node["class"] == "BETWEEN" or not comparisons.is_equality(call.node["type"])
    if "mixed" in given and is_order:
        # Drivers such as node-postgres send numbers as untyped strings.
        return call.native(*map(_number_if_numeral, operands))
    if "float4" in given and "unknown" not in given:
        return call.native(*(call.cast(one, "DOUBLE") for one in operands))
    return call.native(*map(_stored_number, operands))


def _stored_number(value: Value) -> Value:
    """Looks through the conversions in ``(object ->> 'key')::int``, so that indexes apply."""
    return value.source if value.source and value.kind is types.Kind.NUMBER else value


def _number_if_numeral(value: Value) -> Value:
    number = spelled_number(value.literal or "")
    return value if number is None else Value(comparisons.number_literal(number), types.NUMBER)


@RULES.of("=any(any, any)")
def _any(call: Call, value: Value, array: Value) -> Value:
    context, operator = call.context, call.node["comparison_type"]
    if operator == comparisons.EQUAL and (elements := casts.elements_of(array)):
        return Value(comparisons.among(context, value, elements), types.BOOLEAN)
    listed = arrays.as_array(call, array, "" if value.type.is_dynamic else value.type.sql)
    is_stored = listed.node["type"] == "COLUMN_REF" and tree.literal(value.node)
    if operator == comparisons.EQUAL and is_stored and IS_FILTER in call.node:
        return call.sql("list_contains(a0, a1)", listed, value)

    def test(element: Value) -> Value:
        return Value(comparisons.compared(context, operator, value, element), types.BOOLEAN)

    return arrays.any_true(call, context.mapped(listed, test))
