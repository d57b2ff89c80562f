"""Casts."""

from dataclasses import replace
from typing import Final

from aggregator.postgres import numbers, printing, times
from aggregator.postgres.calls import Call, Rules, constant_of, string, unless
from aggregator.values import casts, types
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder.common_errors import invalid, unsupported
from alder_common.sql.postgres_dialect import array_elements
from alder_common.syntax import tree
from alder_common.syntax.nodes import Cast, Expression, Operator, TypeName

RULES: Final = Rules()
_BOOLEAN: Final = "(CASE a0 WHEN 'on' THEN 't' WHEN 'off' THEN 'f' ELSE a0 END)::BOOLEAN"
_JSON_SCALAR: Final = unless(
    "json_type(a0) NOT IN ({})", "the jsonb value has another type than the cast", "a0::VARCHAR"
)


@RULES.of("::(any)")
def _cast(call: Call, value: Value) -> Value:
    if not isinstance(call.node, Cast) or call.node.is_try:
        return call.native(value)
    return _convert_value(call, value, call.node.type) or call.native(value)


def _convert_value(call: Call, value: Value, written: TypeName) -> Value | None:
    """The value in the type ``written``; None if the cast is the same as in Alder's dialect."""
    name, sizes = written.name.lower(), written.parameters
    given = call.type_of(value)
    if name == "bpchar":
        raise unsupported("the type character(n) is not supported; use text or varchar(n)")
    target = casts.type_of(call.context, written)
    is_array = given == "array" or constant_of(value) is not None
    if name == "list" and target.element and is_array and isinstance(sizes[0], TypeName):
        return _array(call, value, sizes[0], target.element)
    if name == "decimal" and target.sql:
        exact = _numeric(call, value)
        return numbers.as_numeric(call, call.cast(exact, target.sql)) if sizes else exact
    if target.kind is Kind.TEXT:
        text = printing.text(call, value)
        text = replace(text, type=casts.stated_text(text.type, written))
        return call.sql("left(a0, a1)", text, Value(sizes[0], types.NUMBER)) if sizes else text
    if given == "jsonb" and target.kind is Kind.NUMBER:
        text = _json_number(call, value)
        return call.cast(text, target.sql)
    if given == "jsonb" and target.kind is Kind.BOOLEAN:
        return call.cast(call.sql(_JSON_SCALAR.format("'BOOLEAN'"), value), target.sql)
    if target.sql == value.type.sql == sql_types.JSON and given == "jsonb":
        return value
    if given == "timestamptz" and target.sql in {
        sql_types.DATE,
        sql_types.TIMESTAMP,
        sql_types.TIME,
    }:
        return call.cast(times.local(call, value), target.sql)
    if value.kind is Kind.TEXT:
        return _parse_text(call, value, target)
    return None


def _parse_text(call: Call, text: Value, target: types.Type) -> Value | None:
    if target.kind is Kind.NUMBER:
        number = _number_in(text)
        is_exact = number and (
            number.type.sql == sql_types.BIGINT or target.sql == sql_types.DOUBLE
        )
        if number and is_exact:
            source = number if target.sql.is_integer else None
            return replace(call.cast(number, target.sql), source=source)
        return numbers.parse_number(call, text, target.sql)
    if target.kind is Kind.BOOLEAN:
        return call.sql(_BOOLEAN, call.sql("lower(trim(a0))", text))
    if target.sql == sql_types.BLOB and (constant_of(text) or "").startswith("\\x"):
        return call.sql("unhex(a0[3:])", text)
    return None


def _number_in(text: Value) -> Value | None:
    """The stored number that ``->>`` printed, whose column has indexes."""
    return text.source if text.source and text.source.kind is Kind.NUMBER else None


def _json_number(call: Call, value: Value) -> Value:
    return call.sql(_JSON_SCALAR.format("'BIGINT', 'UBIGINT', 'DOUBLE'"), value)


def _numeric(call: Call, value: Value) -> Value:
    number = _number_in(value)
    if number and number.type.sql == sql_types.BIGINT:
        return numbers.of_integer(call, number)
    if value.kind is Kind.NUMBER:
        return numbers.as_numeric(call, value)
    is_json = call.type_of(value) == "jsonb"
    text = _json_number(call, value) if is_json else printing.text(call, value)
    return numbers.parse_number(call, text, numbers.NUMERIC)


def _array(call: Call, value: Value, written: TypeName, element: types.Type) -> Value:
    def convert(one: Value) -> Value:
        return _convert_value(call, one, written) or call.cast(one, element.sql)

    elements = elements_of(value)
    if elements is None:
        return call.context.mapped(value, convert)
    if not elements:
        return call.sql(f"[]::{element.sql}[]")
    nodes = [convert(one).node for one in elements]
    is_decimal = element.sql.is_decimal
    known = types.list_of(types.NUMBER if is_decimal else element)
    return Value(tree.function("list_value", *nodes), known)


def elements_of(array: Value) -> list[Value] | None:
    """The elements of an array literal, or of a list of strings or integers; else None."""
    if array.kind is Kind.TEXT and (text := constant_of(array)) is not None:
        try:
            return [string(one) for one in array_elements(text)]
        except ValueError:
            raise invalid(
                f"{text[:80]!r} is not a one-dimensional array such as '{{a,b}}'"
            ) from None
    node, element = array.node, array.type.element or types.NULL
    if tree.function_name(node) == "list_value":
        nodes = tree.arguments(node)
    elif isinstance(node, Operator) and node.kind == "ARRAY":
        nodes = node.operands
    else:
        return None
    if element.sql.is_integer:
        nodes = tuple(map(_plain_integer, nodes))
    kinds = {(tree.literal(one) or ("",))[0] for one in nodes}
    if kinds <= {"STRING"}:
        return [string(tree.string_value(one)) for one in nodes]
    return [Value(one, types.NUMBER) for one in nodes] if kinds == {"INTEGER"} else None


def _plain_integer(node: Expression) -> Expression:
    _, text = tree.literal(node.child if isinstance(node, Cast) else None) or ("", "")
    is_integer = text.isascii() and text.removeprefix("-").isdecimal()
    return tree.constant("INTEGER", text) if is_integer else node
