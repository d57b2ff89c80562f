"""Values as PostgreSQL prints them."""

from typing import Final

from aggregator.postgres.calls import Call
from aggregator.postgres.numbers import NUMERIC
from aggregator.values import coercions, followed, followed_arrays, followed_limits, types
from aggregator.values.value import Value
from alder.common_errors import unsupported

_FLOAT: Final = (
    "CASE WHEN isnan(a0) THEN 'NaN' WHEN isinf(a0) THEN replace(a0::VARCHAR, 'inf', 'Infinity') "
    "WHEN abs(a0) >= 1e{0} AND abs(a0) < 1e16 THEN "
    r"regexp_replace(regexp_replace(replace(a0::VARCHAR, '.', ''), '(\d)', '\1.'), '\.?0*$', '') "
    "|| printf('e+%02d', strpos(abs(a0)::VARCHAR, '.') - 2) "
    r"ELSE regexp_replace(a0::VARCHAR, '\.0$', '') END"
)
SPACED_JSON: Final = (
    "replace(replace(replace("
    r"""regexp_replace(a0, '"(?:[^"\\]|\\.)*"|[,:]', '\0' || chr(1), 'g'), """
    "',' || chr(1), ', '), ':' || chr(1), ': '), chr(1), '')"
)
"""Adds a space after each comma and colon outside strings. JSON never has a plain chr(1)."""
_TEMPLATES: Final = {
    "float4": _FLOAT.format(6),
    "float8": _FLOAT.format(15),
    "jsonb": SPACED_JSON.replace("a0", "json(a0)::VARCHAR"),
    "bytea": r"'\x' || lower(hex(a0))",
    "interval": (
        r"regexp_replace(regexp_replace(replace(a0::VARCHAR, 'month', 'mon'), "
        r"'(-1 (year|mon|day))\b', '\1s', 'g'), '(-\d+ [a-z]+ )(\d)', '\1+\2', 'g')"
    ),
}
_ELEMENT: Final = (
    r"""CASE WHEN regexp_matches(a0, '^$|^(?i:null)$|[{},"\\\s]') """
    r"""THEN '"' || regexp_replace(a0, '["\\]', '\\\0', 'g') || '"' ELSE coalesce(a0, 'NULL') END"""
)


def text(call: Call, value: Value) -> Value:
    """``value::text``."""
    followed_arrays.check_bounds(call.context, "the text of an array", value.type)
    if followed.is_json(value):
        return call.sql(SPACED_JSON, followed.exact_json(value))
    value = followed_limits.with_own_scale(value)
    given = call.type_of(value)
    if given in {"unknown", "text", "mixed"}:
        return Value(coercions.text(value), types.TEXT)
    if given == "record" or (value.type.element or types.NULL).kind is types.Kind.LIST:
        raise unsupported("a row or a nested array can't be cast to text; use to_jsonb")
    if given == "array":
        elements = call.context.mapped(value, lambda one: call.sql(_ELEMENT, output(call, one)))
        return call.sql("'{' || a0 || '}'", joined(call, elements, call.sql("','")))
    if given == "numeric" and call.sql_type(value) == NUMERIC:
        return call.sql("rtrim(rtrim(a0::VARCHAR, '0'), '.')", value)
    return call.sql(_TEMPLATES.get(given, "a0::VARCHAR"), value)


def output(call: Call, value: Value) -> Value:
    """The value as ``concat`` and ``format`` print it, which differs from a cast for booleans."""
    is_boolean = value.kind is types.Kind.BOOLEAN
    return call.sql("left(a0::VARCHAR, 1)", value) if is_boolean else text(call, value)


def joined(call: Call, strings: Value, separator: Value) -> Value:
    """The strings of a list other than NULL, with a constant between them."""
    return call.sql(
        "array_to_string(list_filter(a0, lambda __lp: __lp IS NOT NULL), a1)", strings, separator
    )
