"""Chooses the rule for an expression by the types of its operands.

A parameter is one of the types of :meth:`Call.type_of`, a group of them, or ``any``. A parameter in
upper case also takes literals, NULL and whatever Alder coerces, and converts these. A final ``...``
repeats the last parameter. An expression that no rule fits is bound as in Alder's dialect.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import cache
from typing import Final

from aggregator.postgres import (
    arrays,
    casts,
    comparisons,
    formats,
    jsonb,
    numbers,
    patterns,
    strings,
    times,
)
from aggregator.postgres.calls import Call, Rule
from aggregator.statement.security import Catalog
from aggregator.values import coercions, exact_numbers, followed, followed_arrays, time_zones, types
from aggregator.values.types import Kind
from aggregator.values.value import Exact, Value
from alder.catalog import sql_types
from alder.errors import AlderError, Reason
from alder_common.syntax import nodes, tree
from alder_common.syntax.nodes import Case, When

RULES: Final[dict[str, list[tuple[Sequence[str], Rule | str]]]] = {}
for _module in (casts, comparisons, jsonb, arrays, times, numbers, formats, patterns, strings):
    for _name, _parameters, _rule in _module.RULES:
        RULES.setdefault(_name, []).append((_parameters, _rule))

_INTEGERS: Final = {"int2", "int4", "int8"}
_NUMBERS: Final = {*_INTEGERS, "numeric", "float4", "float8"}
_TIMES: Final = {"date", "timestamp", "timestamptz"}
_UNTYPED: Final = {"unknown", "null", "mixed"}
_ARITHMETIC: Final = frozenset({"+", "-", "*", "/", "%", "mod", "abs"})
_PRINTED: Final = frozenset({Kind.NUMBER, Kind.TIME})
_GROUPS: Final = {
    "int": _INTEGERS,
    "exact": {*_INTEGERS, "numeric"},
    "float": {"float4", "float8"},
    "number": _NUMBERS,
    "datetime": _TIMES,
    "INT": _INTEGERS | _UNTYPED,
    "NUMBER": {*_NUMBERS, *_UNTYPED, "text"},
    "DATETIME": {*_TIMES, *_UNTYPED, "text"},
    "INTERVAL": {"interval", "unknown", "null"},
    "TEXT": {"text", *_UNTYPED},
    "JSONB": {"jsonb", "array", *_UNTYPED},
    "ARRAY": {"array", "jsonb", *_UNTYPED},
}


def apply_rules(call: Call, operands: Sequence[Value]) -> Value:
    """Binds an expression in PostgreSQL's dialect. Raises AlderError."""
    operands = followed.search_arguments(call.context, call.name, operands)
    followed_arrays.check_call(call.context, call.name, operands)
    result = followed_arrays.inherit_bounds(_apply(call, operands), operands)
    if not coercions.can_repeat(result.node):
        return result
    if call.name in _ARITHMETIC and result.kind is Kind.NUMBER and not result.exact:
        return _with_integers(call, operands, result)
    first = operands[0] if operands else result
    has_types = first.parts and not followed.is_json(first)
    if call.name in {"::", "to_char"} and result.kind is Kind.TEXT and has_types:
        # Each stored type is printed as it is in a field that has no other.
        branches = [
            When(tree.operation("IS NOT NULL", one.node), _apply(call, [one, *operands[1:]]).node)
            for sql, node in first.parts.items()
            if (one := time_zones.from_utc(Value(node, types.named_type(sql)))).kind in _PRINTED
        ]
        return Value(Case(tuple(branches), result.node), result.type) if branches else result
    return result


def _with_integers(call: Call, operands: Sequence[Value], result: Value) -> Value:
    """Arithmetic in which the integers of a field with other values stay integers."""
    stored = [
        one.kind is Kind.NUMBER and bool(one.parts or coercions.has_hidden_forms(one))
        for one in operands
    ]
    others = [one for one, is_stored in zip(operands, stored, strict=True) if not is_stored]
    if not any(stored) or any(call.type_of(one) not in _INTEGERS for one in others):
        return result

    @cache
    def read() -> list[Value]:
        integers = [
            exact_numbers.as_bigint(call.context, one) if is_stored else one
            for one, is_stored in zip(operands, stored, strict=True)
        ]
        return [_apply(call, [*filter(None, integers)])] if all(integers) else []

    node, known = result.node, result.type
    if call.name == "/" and read():
        node = tree.first_of([call.cast(read()[0], known.sql).node, node])
    return Value(node, replace(known, has_integers=known.sql.is_float), exact=Exact(read))


def _apply(call: Call, operands: Sequence[Value]) -> Value:
    operands = [_with_sql_type(call, one) for one in operands]
    given = [call.type_of(one) for one in operands]
    for parameters, rule in RULES[call.name]:
        if parameters and parameters[-1] == "...":
            parameters = [*parameters[:-2], *[parameters[-2]] * (len(given) + 2 - len(parameters))]
        if len(parameters) == len(given) and all(map(_fits, parameters, given, strict=True)):
            passed = [
                _pass_argument(call, *pair) for pair in zip(parameters, operands, strict=True)
            ]
            return call.sql(rule, *passed) if isinstance(rule, str) else rule(call, *passed)
    if isinstance(call.node, nodes.Call) and call.node.name not in Catalog.of_engine().scalars:
        raise AlderError(
            Reason.WRONG_TYPE,
            f"there is no function {call.name}({', '.join(given)}); cast the arguments",
        )
    return call.native(*operands)


def _with_sql_type(call: Call, value: Value) -> Value:
    """Asking DuckDB for a type is slow, so it is done once for each operand."""
    if value.type.sql or value.kind not in {Kind.NUMBER, Kind.TIME}:
        return value
    return replace(value, type=replace(value.type, sql=call.sql_type(value)))


def _fits(parameter: str, given: str) -> bool:
    return any(
        one in {"any", given} or given in _GROUPS.get(one, ()) for one in parameter.split("|")
    )


def _pass_argument(call: Call, parameter: str, value: Value) -> Value:
    is_untyped = value.literal is not None or value.kind is Kind.NULL
    match parameter:
        case "INT" if is_untyped:
            return numbers.parse_number(call, value, "INTEGER")
        case "INT":
            return coercions.to(call.context, value, types.BIGINT)
        case "NUMBER" if is_untyped:
            return call.cast(value, "DOUBLE")
        case "NUMBER":
            return coercions.to(call.context, value, types.NUMBER)
        case "DATETIME" if is_untyped or value.type.sql == sql_types.TIMESTAMPTZ_NS:
            return call.cast(value, types.TIMESTAMPTZ.sql)
        case "DATETIME":
            return coercions.time(call.context, value)
        case "INTERVAL":
            return call.cast(value, "INTERVAL")
        case "TEXT" if value.kind is not Kind.TEXT:
            return Value(coercions.text(value), types.TEXT)
        case "JSONB":
            return jsonb.document(call, value)
        case "ARRAY":
            return arrays.as_array(call, value)
    return value
