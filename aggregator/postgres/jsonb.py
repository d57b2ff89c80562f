"""The operators and functions of ``jsonb``. The type ``json`` is the same here."""

import json
import re
from dataclasses import replace
from decimal import Decimal
from typing import Final

from aggregator.postgres import arrays, casts, printing
from aggregator.postgres.calls import Call, Rules, constant_of, string, unless
from aggregator.values import coercions, followed, nested, types
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder.catalog import sql_types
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
_EXACT_TEXT: Final = f"CASE WHEN {_IS_NUMBER} THEN a0::VARCHAR ELSE {_TEXT} END"
_DIGITS: Final = (
    f"CASE WHEN {_IS_NUMBER} THEN row(try_cast(a0::VARCHAR AS DECIMAL(38,18)), "
    r"regexp_extract(a0, '\.\d{18}(\d*?)0*$', 1)) END"
)
"""Tells apart the fractions that are the same DOUBLE."""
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
_KNOWN: Final = "CASE WHEN a0 IS NOT NULL THEN coalesce(a1, false) END"
_ELEMENTS: Final = "json_extract(a0, '$[*]')::JSON[]"
_NO_ARRAY: Final = "json_type(a0) <> 'ARRAY'", "the jsonb value is not an array"
_NO_OBJECT: Final = "json_type(a0) <> 'OBJECT'", "the jsonb value is not an object"
_ISO_TIME: Final = r"to_json(regexp_replace(replace(a0::VARCHAR, ' ', 'T'), '[+-]\d\d$', '\0:00'))"


def document(call: Call, value: Value) -> Value:
    """An argument as JSON. A literal is parsed."""
    if value.kind in {Kind.TEXT, Kind.NULL}:
        return call.cast(value, "JSON")
    if followed.is_json(value):
        return followed.exact_json(value)
    return value if value.type.sql == sql_types.JSON else Value(coercions.json(value), _JSONB)


def sort_keys(call: Call, *values: Value) -> list[Value]:
    """What values are compared by: their type, then their value."""
    template = _SORT_KEY
    if any(map(followed.is_json, values)):
        template = f"CASE WHEN a0 IS NOT NULL THEN row({_SORT_KEY}, {_DIGITS}) END"
    return [Value(call.sql(template, document(call, one)).node, types.OTHER) for one in values]


def _hidden(value: Value) -> Value:
    """The JSON for DuckDB's functions, which must not round the numbers of a table's column."""
    if not followed.is_json(value):
        return value
    return Value(followed.hide_fractions(value.node), _JSONB)


def _shown(result: Value, *sources: Value) -> Value:
    """The JSON that a function has made of the :func:`_hidden` sources."""
    column = next((one.type.column for one in sources if followed.is_json(one)), None)
    if column is None:
        return result
    return Value(followed.show_fractions(result.node), replace(_JSONB, column=column))


def _extract(call: Call, template: str, value: Value, *arguments: Value) -> Value:
    """Fills a template that returns a part of the JSON ``value``, or a list of parts."""
    found = call.sql(template, _hidden(value), *arguments)
    if found.kind is Kind.LIST:
        return call.context.mapped(found, lambda one: _shown(one, value))
    return _shown(found, value)


def _text(call: Call, value: Value) -> Value:
    return call.sql(_EXACT_TEXT if followed.is_json(value) else _TEXT, value)


def _stored(call: Call, value: Value, key: str | None) -> Value | None:
    """A member's own column, which is far cheaper than the JSON, and has indexes."""
    if key is None or value.member is None or key not in value.type.fields():
        return None
    return nested.member(call.context, value, key)


@RULES.of("->(JSONB, int|unknown|text|null)")
def _member(call: Call, value: Value, key: Value) -> Value:
    if key.kind is Kind.NUMBER:
        return _extract(call, _ELEMENT, value, key)
    name = constant_of(key)
    if name is None or name.isdecimal():
        pointer = "'/' || replace(replace(a1, '~', '~0'), '/', '~1')"
        template = f"CASE json_type(a0) WHEN 'OBJECT' THEN json_extract(a0, {pointer}) END"
        return _extract(call, template, value, key)
    node = tree.function("json_extract", _hidden(value).node, string(json_pointer([name])).node)
    found = _shown(Value(node, _JSONB), value)
    stored = _stored(call, value, name)
    if stored and stored.kind is Kind.OBJECT:
        known = replace(found.type, fields=stored.type.fields)
        return Value(found.node, known, member=stored.member)
    return found


@RULES.of("->>(JSONB, int|unknown|text|null)")
def _member_text(call: Call, value: Value, key: Value) -> Value:
    stored = _stored(call, value, constant_of(key) if key.kind is Kind.TEXT else None)
    if stored and stored.type.sql == sql_types.DOUBLE and followed.is_json(value):
        return replace(_text(call, _member(call, value, key)), source=stored)
    if stored and stored.type.sql in {"VARCHAR", "BIGINT", "DOUBLE", "BOOLEAN"}:
        return Value(coercions.text(stored), types.TEXT, source=stored)
    return _text(call, _member(call, value, key))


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
            element = _extract(call, "json_extract(a0, try_cast(a1 AS INTEGER))", value, key)
            value = _extract(call, "coalesce(a0, a1)", element, _hidden(_member(call, value, key)))
        elif as_text and count == len(keys):
            return _member_text(call, value, key)
        else:
            value = _member(call, value, key)
    return _text(call, value) if as_text else value


def _literal_text(value: Value) -> str | None:
    """The text of a literal or parameter, with or without a cast."""
    return constant_of(
        Value(value.node.child, types.TEXT) if isinstance(value.node, Cast) else value
    )


def _parse(text: str | None) -> object:
    """Raises ValueError."""
    return json.loads(text or "", parse_float=Decimal)


def _meets_json_literal(value: Value, other: Value, openings: tuple[str, ...]) -> bool:
    """True if ``other`` is a JSON literal with one of these openings, or beside a JSON column."""
    text = _literal_text(other) or ""
    try:
        _parse(text)
    except ValueError:
        return False
    return followed.is_json(value) or text.lstrip().startswith(openings)


@RULES.of("@> <@(array, unknown)", "@> <@(unknown, array)")
def _containment_of_lists(call: Call, left: Value, right: Value) -> Value:
    """Stored lists are both arrays and jsonb, so the literal decides."""
    if _meets_json_literal(left, right, ("[",)) or _meets_json_literal(right, left, ("[",)):
        return _containment(call, left, right)
    return arrays.contains(call, left, right)


@RULES.of("duckdb@> duckdb<@(any, any)")
def _containment_in_duckdb(call: Call, left: Value, right: Value) -> Value:
    """DuckDB's operators take only lists, so they would find nothing in objects."""
    if _meets_json_literal(left, right, ("{",)) or _meets_json_literal(right, left, ("{",)):
        return _containment(replace(call, name=call.name.removeprefix("duckdb")), left, right)
    return call.native(left, right)


@RULES.of("@> <@(jsonb|mixed, any)", "@> <@(array|unknown, jsonb)", "@>(unknown, mixed)")
@RULES.of("<@(any, jsonb|mixed)")
def _containment(call: Call, *values: Value) -> Value:
    value, part = values if call.name == "@>" else values[::-1]
    text, whole = _literal_text(part), _literal_text(value)
    if text is None and whole is None:
        raise unsupported(f"one side of {call.name} must be a literal or a parameter")
    try:
        wanted = _parse(whole if text is None else text)
    except ValueError as error:
        raise invalid(f"an operand of {call.name} is not valid JSON: {error}") from None
    if text is None:
        part = document(call, part)
        # Only at the top level does an array contain a scalar.
        scalars = [one for one in wanted if _is_scalar(one)] if isinstance(wanted, list) else []
        return call.sql(_KNOWN, part, _is_within_any(call, part, [wanted, *scalars]))
    on_columns = [None] if _is_scalar(wanted) else _on_columns(call, value, wanted)
    value = document(call, value)
    if all(on_columns) and (call.node.is_filter or isinstance(wanted, list)):
        return _all([*filter(None, on_columns)])
    tests = _contains(call, value, wanted)
    if _is_scalar(wanted):
        tests = call.sql("a0 OR a1", tests, _contains(call, value, [wanted]))
    return _all([*filter(None, on_columns), call.sql(_KNOWN, value, tests)])


def _is_scalar(parsed: object) -> bool:
    return not isinstance(parsed, dict | list)


def _all(tests: list[Value]) -> Value:
    return Value(tree.conjunction([one.node for one in tests]) or tree.TRUE, types.BOOLEAN)


def _contains(call: Call, value: Value, wanted: object) -> Value:
    """The test for containment. It may be NULL instead of false."""
    if isinstance(wanted, dict):
        tests = [_contains(call, _member(call, value, string(k)), v) for k, v in wanted.items()]
        return _all([call.sql("json_type(a0) = 'OBJECT'", value), *tests])
    if isinstance(wanted, list):
        elements = _extract(call, _ELEMENTS, value)
        tests = [_has_element(call, elements, one) for one in wanted]
        return _all([call.sql("json_type(a0) = 'ARRAY'", value), *tests])
    text = str(wanted) if isinstance(wanted, Decimal) else json.dumps(wanted)
    return call.sql("a0 = a1", *sort_keys(call, value, string(text)))


def _is_within(call: Call, value: Value, whole: object) -> Value:
    """The reverse of :func:`_contains`. It may be NULL instead of false."""
    if isinstance(whole, dict):
        keys = Value(
            tree.function("list_value", *map(tree.string, whole)), types.list_of(types.TEXT)
        )
        tests = [call.sql("json_type(a0) = 'OBJECT' AND json_keys(a0) <@ a1", value, keys)]
        for key, one in whole.items():
            member = _member(call, value, string(key))
            tests.append(call.sql("a0 IS NULL OR a1", member, _is_within(call, member, one)))
        return _all(tests)
    if isinstance(whole, list):
        elements = _extract(call, _ELEMENTS, value)
        each = call.context.mapped(elements, lambda one: _is_within_any(call, one, whole))
        return call.sql("json_type(a0) = 'ARRAY' AND NOT list_contains(a1, false)", value, each)
    return _contains(call, value, whole)


def _is_within_any(call: Call, value: Value, wholes: list[object]) -> Value:
    tests = [_is_within(call, value, one).node for one in wholes]
    return Value(tree.first_of([tree.disjunction([*tests, tree.FALSE]), tree.FALSE]), types.BOOLEAN)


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
    are_strings = isinstance(wanted, list) and {*map(type, wanted)} == {str}
    if isinstance(wanted, list) and are_strings and value.type.sql.element == sql_types.VARCHAR:
        strings = Value(tree.function("list_value", *map(tree.string, wanted)), value.type)
        return [call.sql("list_has_all(a0, a1)", value, strings)]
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
    if followed.is_json(value):
        return followed.exact_json(value)
    inside: list[Value] = []

    def convert(one: Value) -> Value:
        inside.append(_to_json(call, one))
        return _hidden(inside[-1])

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
            value = call.context.mapped(value, convert)
        case "record":
            members = nested.members(call.context, value).items()
            named = {key.replace("\0", "f"): convert(one) for key, one in members}
            value = coercions.pack_struct(named, value)
    return _shown(Value(coercions.json(value), _JSONB), *inside)


@RULES.of("jsonb_build_array jsonb_build_object(any, ...)")
def _built(call: Call, *values: Value) -> Value:
    is_object = call.name.endswith("object")
    parts = [
        printing.text(call, one) if is_object and at % 2 == 0 else _to_json(call, one)
        for at, one in enumerate(values)
    ]
    name = "json_object" if is_object else "json_array"
    return _shown(Value(tree.function(name, *(_hidden(one).node for one in parts)), _JSONB), *parts)


@RULES.of(
    "jsonb_array_elements jsonb_array_elements_text(JSONB)",
    "jsonb_object_values jsonb_object_values_text(JSONB)",
)
def _elements(call: Call, value: Value) -> Value:
    check, path = (_NO_ARRAY, "$[*]") if "array" in call.name else (_NO_OBJECT, "$.*")
    found = _extract(call, unless(*check, f"json_extract(a0, '{path}')"), value)
    if call.name.endswith("_text"):
        return call.context.mapped(found, lambda one: _text(call, one))
    return found


@RULES.of("|| -(jsonb, jsonb|unknown)", "||(unknown, jsonb)", "-(jsonb, any)")
def _changes(call: Call, *_: Value) -> Value:
    raise unsupported(f"{call.name} is not supported for jsonb; use jsonb_build_object")


RULES.add(
    {
        "?(JSONB, TEXT)": _HAS,
        "jsonb_typeof(JSONB)": _TYPE,
        "jsonb_strip_nulls(JSONB)": lambda call, one: _extract(call, "json_strip_nulls(a0)", one),
        "jsonb_array_length(JSONB)": unless(*_NO_ARRAY, "json_array_length(a0)::INTEGER"),
        "jsonb_object_keys(JSONB)": unless(*_NO_OBJECT, "json_keys(a0)"),
        "{}(array)": (
            "('{' || array_to_string(list_transform(a0, lambda __lp: (__lp::VARCHAR)[2:-2]), ',') "
            "|| '}')::JSON"
        ),
    }
)
