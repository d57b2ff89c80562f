"""The operators and functions of ``jsonb``. The type ``json`` is the same here."""

import json
import re
from dataclasses import replace
from typing import Final

from aggregator.postgres import casts, printing
from aggregator.postgres.calls import Call, Rules, constant_of, string, unless
from aggregator.values import coercions, nested, types
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder.catalog.paths import json_pointer
from alder.common_errors import invalid, unsupported
from alder_common.syntax import tree
from alder_common.syntax.nodes import Cast

RULES: Final = Rules()
_JSONB: Final = types.EXPLICIT_JSON
_IS_NUMBER: Final = "json_type(a0) IN ('BIGINT', 'UBIGINT', 'DOUBLE')"
_TYPE: Final = (
    f"CASE WHEN {_IS_NUMBER} THEN 'number' "
    "ELSE replace(lower(json_type(a0)), 'varchar', 'string') END"
)
_TEXT: Final = (
    f"CASE WHEN json_type(a0) IN ('OBJECT', 'ARRAY') THEN {printing.SPACED_JSON} "
    "ELSE a0 ->> '$' END"
)
_SORT_KEY: Final = (
    "CASE WHEN a0 IS NOT NULL THEN row("
    f"list_position(['null', 'string', 'number', 'boolean', 'array', 'object'], {_TYPE}), "
    f"CASE WHEN {_IS_NUMBER} THEN a0::DOUBLE ELSE json_array_length(a0) + len(json_keys(a0)) END, "
    f"CASE WHEN {_IS_NUMBER} THEN coalesce(try_cast(a0::VARCHAR AS HUGEINT), 0) ELSE 0 END, "
    f"CASE WHEN {_IS_NUMBER} THEN '' WHEN json_type(a0) = 'VARCHAR' THEN a0 ->> '$' "
    "ELSE json_normalize(a0) END) END"
)
_HAS: Final = (
    "CASE json_type(a0) WHEN 'OBJECT' THEN list_contains(json_keys(a0), a1) "
    "WHEN 'ARRAY' THEN list_contains(json_extract(a0, '$[*]'), to_json(a1)) "
    "ELSE json(a0) = to_json(a1) END"
)
_ELEMENT: Final = (
    "CASE WHEN json_type(a0) IN ('ARRAY', 'OBJECT') THEN json_extract(a0, a1) "
    "WHEN a1 IN (0, -1) THEN a0 END"
)
"""PostgreSQL takes a scalar for an array of one element."""
_NO_ARRAY: Final = "json_type(a0) <> 'ARRAY'", "the jsonb value is not an array"
_NO_OBJECT: Final = "json_type(a0) <> 'OBJECT'", "the jsonb value is not an object"
_ISO_TIME: Final = r"to_json(regexp_replace(replace(a0::VARCHAR, ' ', 'T'), '[+-]\d\d$', '\0:00'))"


def document(call: Call, value: Value) -> Value:
    """An argument as JSON. A literal is parsed."""
    if value.kind in {Kind.TEXT, Kind.NULL}:
        return call.cast(value, "JSON")
    return value if value.type.sql == "JSON" else Value(coercions.json(value), _JSONB)


def sort_key(call: Call, value: Value) -> Value:
    """What a value is compared by: its type, then its value."""
    return Value(call.sql(_SORT_KEY, document(call, value)).node, types.OTHER)


def _stored(call: Call, value: Value, key: str | None) -> Value | None:
    """A member's own column, which is far cheaper than the JSON, and has indexes."""
    if key is None or value.member is None or key not in value.type.fields():
        return None
    return nested.member(call.context, value, key)


@RULES.of("->(JSONB, int|unknown|text|null)")
def _member(call: Call, value: Value, key: Value) -> Value:
    if key.kind is Kind.NUMBER:
        return call.sql(_ELEMENT, value, key)
    name = constant_of(key)
    if name is None or name.isdecimal():
        pointer = "'/' || replace(replace(a1, '~', '~0'), '/', '~1')"
        template = f"CASE json_type(a0) WHEN 'OBJECT' THEN json_extract(a0, {pointer}) END"
        return call.sql(template, value, key)
    node = tree.function("json_extract", value.node, string(json_pointer([name])).node)
    stored = _stored(call, value, name)
    if stored and stored.kind is Kind.OBJECT:
        return Value(node, replace(_JSONB, fields=stored.type.fields), member=stored.member)
    return Value(node, _JSONB)


@RULES.of("->>(JSONB, int|unknown|text|null)")
def _member_text(call: Call, value: Value, key: Value) -> Value:
    stored = _stored(call, value, constant_of(key) if key.kind is Kind.TEXT else None)
    if stored and stored.type.sql in {"VARCHAR", "BIGINT", "DOUBLE", "BOOLEAN"}:
        return Value(coercions.text(stored), types.TEXT, source=stored)
    return call.sql(_TEXT, _member(call, value, key))


@RULES.of("#> #>>(JSONB, any)")
def _at_path(call: Call, value: Value, path: Value) -> Value:
    keys = casts.elements_of(path)
    if keys is None:
        raise unsupported(f"the path of {call.name} must be a literal, such as '{{a,b}}'")
    return _at_keys(call, value, *keys)


@RULES.of("jsonb_extract_path jsonb_extract_path_text(JSONB, TEXT, ...)")
def _at_keys(call: Call, value: Value, *keys: Value) -> Value:
    as_text = call.name.endswith((">>", "_text"))
    for count, key in enumerate(keys, 1):
        name = constant_of(key)
        if name is None or re.fullmatch(r"-?\d+", name):
            element = call.sql("json_extract(a0, try_cast(a1 AS INTEGER))", value, key)
            value = call.sql("coalesce(a0, a1)", element, _member(call, value, key))
        elif as_text and count == len(keys):
            return _member_text(call, value, key)
        else:
            value = _member(call, value, key)
    return call.sql(_TEXT, value) if as_text else value


@RULES.of("@>(jsonb|mixed, any)", "@>(array, jsonb)", "<@(any, jsonb|mixed)")
def _containment(call: Call, *values: Value) -> Value:
    value, part = values if call.name == "@>" else values[::-1]
    inner = Value(part.node.child if isinstance(part.node, Cast) else part.node, types.TEXT)
    try:
        wanted = json.loads(call.constant(inner, "contained value"))
    except ValueError as error:
        raise invalid(f"the contained value of {call.name} is not valid JSON: {error}") from None
    value = document(call, value)
    on_columns = _on_columns(call, value, wanted)
    if all(on_columns) and call.node.is_filter:
        return _all([*filter(None, on_columns)])
    tests = _contains(call, value, wanted)
    if not isinstance(wanted, dict | list):
        tests = call.sql("a0 OR a1", tests, _contains(call, value, [wanted]))
    exact = call.sql("CASE WHEN a0 IS NOT NULL THEN coalesce(a1, false) END", value, tests)
    return _all([*filter(None, on_columns), exact])


def _all(tests: list[Value]) -> Value:
    return Value(tree.conjunction([one.node for one in tests]) or tree.TRUE, types.BOOLEAN)


def _contains(call: Call, value: Value, wanted: object) -> Value:
    """The test for containment. It may be NULL instead of false."""
    if isinstance(wanted, dict):
        tests = [_contains(call, _member(call, value, string(k)), v) for k, v in wanted.items()]
        return _all([call.sql("json_type(a0) = 'OBJECT'", value), *tests])
    if isinstance(wanted, list):
        elements = call.sql("json_extract(a0, '$[*]')::JSON[]", value)
        tests = [_has_element(call, elements, one) for one in wanted]
        return _all([call.sql("json_type(a0) = 'ARRAY'", value), *tests])
    return call.sql("a0 = a1", sort_key(call, value), sort_key(call, string(json.dumps(wanted))))


def _has_element(call: Call, elements: Value, wanted: object) -> Value:
    tests = call.context.mapped(elements, lambda one: _contains(call, one, wanted))
    return call.sql("list_contains(a0, true)", tests)


def _on_columns(call: Call, value: Value | None, wanted: object) -> list[Value | None]:
    """A condition for each contained value that indexes can serve, and None for any other."""
    if value is None:
        return [None]
    if isinstance(wanted, dict) and wanted:
        pairs = ((_stored(call, value, key), one) for key, one in wanted.items())
        return [test for pair in pairs for test in _on_columns(call, *pair)]
    kind = {("VARCHAR", str): "STRING", ("BIGINT", int): "INTEGER"}.get(
        (value.type.sql, type(wanted))
    )
    if kind is None:
        return [None]
    return [call.sql("a0 = a1", value, Value(tree.constant(kind, str(wanted)), value.type))]


@RULES.of("?| ?&(JSONB, ARRAY)")
def _has_keys(call: Call, value: Value, keys: Value) -> Value:
    tests = call.context.mapped(keys, lambda key: call.sql(_HAS, value, key))
    found = "list_contains(a1, true)" if call.name == "?|" else "NOT list_contains(a1, false)"
    return call.sql(f"CASE WHEN a0 IS NOT NULL THEN {found} END", value, tests)


@RULES.of("to_jsonb row_to_jsonb array_to_jsonb(any)")
def _to_json(call: Call, value: Value) -> Value:
    match call.type_of(value):
        case "timestamp" | "timestamptz":
            return call.sql(_ISO_TIME, value)
        case "numeric":
            return call.cast(printing.text(call, value), "JSON")
        case "float4" | "float8":
            template = "CASE WHEN isfinite(a0) THEN a1::JSON ELSE to_json(a1) END"
            return call.sql(template, value, printing.text(call, value))
        case "interval" | "bytea":
            value = printing.text(call, value)
        case "array":
            value = call.context.mapped(value, lambda one: _to_json(call, one))
        case "record":
            members = nested.members(call.context, value).items()
            named = {key.replace("\0", "f"): _to_json(call, one) for key, one in members}
            value = coercions.pack_struct(named, value)
    return Value(coercions.json(value), _JSONB)


@RULES.of("jsonb_build_array jsonb_build_object(any, ...)")
def _built(call: Call, *values: Value) -> Value:
    is_object = call.name.endswith("object")
    parts = [
        printing.text(call, one) if is_object and at % 2 == 0 else _to_json(call, one)
        for at, one in enumerate(values)
    ]
    name = "json_object" if is_object else "json_array"
    return Value(tree.function(name, *(one.node for one in parts)), _JSONB)


@RULES.of(
    "jsonb_array_elements jsonb_array_elements_text(JSONB)",
    "jsonb_object_values jsonb_object_values_text(JSONB)",
)
def _elements(call: Call, value: Value) -> Value:
    check, path = (_NO_ARRAY, "$[*]") if "array" in call.name else (_NO_OBJECT, "$.*")
    found = call.sql(unless(*check, f"json_extract(a0, '{path}')"), value)
    if call.name.endswith("_text"):
        return call.context.mapped(found, lambda one: call.sql(_TEXT, one))
    return found


@RULES.of("|| -(jsonb, jsonb|unknown)", "||(unknown, jsonb)", "-(jsonb, any)")
def _changes(call: Call, *_: Value) -> Value:
    raise unsupported(f"{call.name} is not supported for jsonb; use jsonb_build_object")


RULES.add(
    {
        "?(JSONB, TEXT)": _HAS,
        "jsonb_typeof(JSONB)": _TYPE,
        "jsonb_strip_nulls(JSONB)": "json_strip_nulls(a0)",
        "jsonb_array_length(JSONB)": unless(*_NO_ARRAY, "json_array_length(a0)::INTEGER"),
        "jsonb_object_keys(JSONB)": unless(*_NO_OBJECT, "json_keys(a0)"),
        "{}(array)": (
            "('{' || array_to_string(list_transform(a0, lambda __lp: (__lp::VARCHAR)[2:-2]), ',') "
            "|| '}')::JSON"
        ),
    }
)
