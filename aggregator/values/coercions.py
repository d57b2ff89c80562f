"""Coercions: each function returns a value as one type, decided row by row.

A value that can't be coerced is NULL. But the query fails for a string that only looks like the
type (:mod:`alder_common.sql.lookalikes`). A value that has the type already is returned as it is,
so statements over columns of one type are planned and indexed as they were written.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from math import isfinite
from typing import Final

from aggregator.functions.allowed import VOLATILE
from aggregator.statement import instants
from aggregator.statement.guards import fail_if
from aggregator.statement.instants import TextTime, UnreadableTime
from aggregator.statement.merged_columns import MergedColumns
from aggregator.statement.templates import Template, fill_template
from aggregator.values import exact_numbers, time_zones, types
from aggregator.values.context import UNNAMED, Context
from aggregator.values.types import Kind, Type, named_type, position_of
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder.catalog.paths import matching
from alder.catalog.sql_types import SqlType
from alder_common.catalog.members import LIST
from alder_common.fragments.derived_columns import Derivation, DerivedColumn
from alder_common.sql import lookalikes, text_times
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Function, Node, Subquery

_NUMBER: Final = re.compile(r"\s*([+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?)\s*\Z", re.ASCII)
NUMBER_OF_TEXT: Final = (
    "CASE WHEN isfinite(try_cast(a0 AS DOUBLE)) AND NOT contains(a0, '_') "
    "THEN try_cast(a0 AS DOUBLE) END"
)
_WHOLE: Final = "CASE WHEN a0 = trunc(a0) THEN try_cast(a0 AS {}) END"
WITHOUT_ZEROS: Final = r"regexp_replace(a0::JSON::VARCHAR, '(\.\d*[1-9])0+$|\.0+$', '\1')::JSON"
_JSON_OF_DECIMALS: Final = (
    f"CASE WHEN variant_typeof(a0) LIKE 'DECIMAL%' THEN {WITHOUT_ZEROS} ELSE a0::JSON END"
)
_UNQUOTED: Final = "a0 ->> '$'"
_JSON_TEXT: Final = (
    "CASE WHEN starts_with(a0, '{') OR starts_with(a0, '[') THEN CAST(a0 AS VARCHAR) "
    "ELSE a0 ->> '$' END"
)
"""Objects and lists keep the text that they were sent with; DuckDB would drop its spaces."""
IS_JSON_NUMBER: Final = "json_type(a0) IN ('BIGINT', 'UBIGINT', 'DOUBLE')"
_JSON_STRING: Final = "CASE WHEN json_type(a0) = 'VARCHAR' THEN a0 ->> '$' END"
_JSON_REST: Final = "CASE WHEN json_type(a0) IN ('BOOLEAN', 'ARRAY', 'OBJECT') THEN a0 END"
TRUTH_AS_NUMBER: Final = "CASE a0::VARCHAR WHEN 'true' THEN 1 WHEN 'false' THEN 0 END"
_EPOCH_MIN: Final = 10_000_000
"""As in a string, a time has at least 8 digits. Smaller numbers, such as 0, stand for none."""
SHOWN: Final = "left(json(a0)::VARCHAR, 80)"
"""The template that shows JSON in a message."""
_UNREADABLE: Final = (
    f"CASE WHEN strlen(a0) <= {lookalikes.BYTES_MAX} AND a1 IS NULL AND regexp_full_match(a0, a2) "
    "THEN to_json(a0)::VARCHAR || a3 END"
)


def spelled_number(text: str) -> str | None:
    """The finite number that a string parses as, in SQL's notation; None if it is no number."""
    found = _NUMBER.match(text)
    return found[1] if found is not None and isfinite(float(found[1])) else None


def null(sql_type: str) -> Expression:
    """A NULL of a type that has no parameters."""
    return tree.cast(tree.NULL, sql_type)


def is_flexible(value: Value) -> bool:
    """True for the values that are coerced: dynamic values, and strings other than literals."""
    return value.type.is_dynamic or (value.kind is Kind.TEXT and value.literal is None)


def has_hidden_forms(value: Value) -> bool:
    """True for a number whose type does not show which of its values are integers or decimals."""
    return value.kind is Kind.NUMBER and bool(value.exact or value.type.has_integers)


def without_objects(context: Context, value: Value) -> Value:
    """For a coercion that no object passes: a field's other values, which columns hold."""
    if context.guarded_coercions is None and value.subtree and value.subtree.has_members:
        return value.subtree.others() or value
    return value


def days_of(value: Value) -> Value:
    """The difference of two dates in strings as a number of days; any other value as it is."""
    return Value(value.as_days, types.BIGINT) if value.as_days else value


def narrow_type(value: Value) -> Value:
    """A value from stored lists in the one type that it always has; any other value as it is."""
    scalar = value.type.scalar
    if not scalar:
        return value
    node = value.typed or tree.cast(fill_template(_UNQUOTED, json(value)), scalar)
    return Value(node, value.type.typed, value.parts if len(value.parts) > 1 else {})


def coerce_for_order(value: Value) -> Value:
    """The value in the type that decides its order; see ``Type.ordered``."""
    return value if value.type.ordered.is_dynamic else narrow_type(value)


def from_typed(node: Expression, known: Type) -> Value:
    """The inverse of :func:`narrow_type`, for a value of the type ``known``."""
    whole = _to_json(node) if known.sql == sql_types.JSON else tree.cast(node, known.sql)
    return Value(whole, known, typed=node if can_repeat(node) else None)


def can_repeat(*nodes: Node) -> bool:
    """True if expressions may be evaluated once for each member or type of a value."""
    return not any(
        isinstance(part, Subquery) or tree.function_name(part) in VOLATILE
        for part in tree.walk(*nodes)
    )


def presence(value: Value) -> Expression:
    """The cheapest expression that is NULL where the value is NULL."""
    if value.elements and value.type.tags == {LIST} and (elements := value.elements()):
        return elements.source.node
    if (subtree := value.subtree) and subtree.has_members:
        return subtree.derive(DerivedColumn(Derivation.PRESENT, (subtree.path,))).node
    return value.typed or value.present or value.node


def sent_string(value: Value) -> Value | None:
    """A mixed value where it was sent as a string or a time; None if it never is."""
    string = replace(types.TEXT, origins=value.type.origins)
    if not value.parts:
        node = fill_template(_JSON_STRING, json(value))
        return Value(node, string)
    times = [tree.cast(one, "VARCHAR") for one in parts_of(value, Kind.TIME).values()]
    found = [*parts_of(value, Kind.TEXT).values(), *times]
    return Value(tree.first_of(found), string) if found else None


def sent_number(value: Value) -> Value:
    """A mixed value, as JSON, where it was sent as a number."""
    known = replace(types.WIDE_NUMBERS, decimals=value.type.decimals)
    return Value(fill_template(f"CASE WHEN {IS_JSON_NUMBER} THEN a0 END", json(value)), known)


def number_tests(value: Value) -> list[Expression]:
    """Conditions of which one holds where a mixed value was sent as a number."""
    if value.kind is not Kind.MIXED:
        return []
    nodes = parts_of(value, Kind.NUMBER).values() if value.parts else [sent_number(value).node]
    return [tree.operation("IS NOT NULL", one) for one in nodes]


def sent_rest(value: Value) -> Expression | None:
    """The JSON of a mixed value where it is no number, string or time; None if it never is."""
    if interval := value.parts.get(sql_types.INTERVAL):
        return tree.first_of([*filter(None, [value.parts.get(sql_types.JSON)]), _to_json(interval)])
    if value.parts or value.type.scalar not in {sql_types.UNKNOWN, sql_types.BOOLEAN}:
        return value.parts.get(sql_types.JSON)
    return fill_template(_JSON_REST, json(value))


def merge_parts(value: Value, nodes: Sequence[Expression], sql_type: str) -> Expression:
    """The first that is not NULL of a value's parts, each of them coerced to one type."""
    if len(nodes) == 1 or not value.type.stored:
        return tree.first_of(nodes)  # Indexes know nothing about computed parts.
    return MergedColumns("COALESCE", tuple(nodes), sql_type=str(sql_type))


def parts_of(value: Value, kind: Kind) -> dict[SqlType, Expression]:
    """The stored columns of a value that are of one kind, by SQL type."""
    return {sql: part for sql, part in value.parts.items() if named_type(sql).kind is kind}


def json(value: Value) -> Expression:
    """The value as JSON."""
    if value.type.sql == sql_types.JSON:
        return value.node
    if value.parts:
        parts = value.parts.items()
        nodes = [one if sql == sql_types.JSON else _to_json(one) for sql, one in parts]
        if value.type.decimals:
            pairs = zip(value.parts, nodes, strict=True)
            nodes = [without_zeros(one) if sql.is_decimal else one for sql, one in pairs]
        return tree.first_of(nodes)
    if value.type.decimals:
        return fill_template(_JSON_OF_DECIMALS, value.node)
    if has_hidden_forms(value):
        return exact_numbers.per_form(value, json)
    return tree.cast(value.node, "JSON") if value.type.is_dynamic else _to_json(value.node)


def without_zeros(number: Expression) -> Expression:
    """The JSON of a decimal without trailing zeros, so that a whole one is an integer."""
    return fill_template(WITHOUT_ZEROS, number)


def _to_json(node: Expression) -> Expression:
    return tree.function("to_json", node)


def text(value: Value) -> Expression:
    """The value as a string. A JSON string loses its quotes."""
    if value.kind is Kind.TEXT:
        return value.node
    if value.typed and value.type.scalar != sql_types.DOUBLE:
        return text(narrow_type(value))
    if value.parts:
        parts = (Value(one, named_type(sql)) for sql, one in value.parts.items())
        return merge_parts(value, [text(one) for one in parts], sql_types.VARCHAR)
    if has_hidden_forms(value):
        return exact_numbers.per_form(value, text)
    if value.kind is Kind.MIXED and not value.type.explicit:
        return fill_template(_JSON_TEXT, json(value))
    return tree.cast(value.node, "VARCHAR")


def _parse_parts(
    value: Value,
    kind: Kind,
    sql_type: str,
    template: Callable[[frozenset[types.Origin]], str],
) -> Expression:
    """Casts the parts of one kind, and parses strings with the template for their origins."""
    if value.kind is Kind.OBJECT:
        return null(sql_type)
    if not is_flexible(value):
        return value.node
    is_usual = sql_type in {sql_types.DOUBLE, sql_types.TIMESTAMP}
    if is_usual and value.narrowed and (column := value.narrowed(kind)):
        return column
    origins = value.type.origins or types.UNKNOWN_ORIGIN
    if value.type.scalar == sql_types.VARCHAR:
        value = narrow_type(value)
    elif value.type.typed.kind is kind:
        node = narrow_type(value).node
        return node if value.type.scalar == sql_type else tree.cast(node, sql_type)
    if not value.parts:
        is_text = value.kind is Kind.TEXT
        string = value.node if is_text else fill_template(_UNQUOTED, json(value))
        return fill_template(template(origins), string)
    found = [tree.cast(one, sql_type) for one in parts_of(value, kind).values()]
    if strings := value.parts.get(sql_types.VARCHAR):
        # The other origins are those of the stored times.
        own = frozenset(one for one in origins if isinstance(one, tuple))
        found.append(fill_template(template(own if value.type.stored else origins), strings))
    return merge_parts(value, found or [null(sql_type)], sql_type)


def number(value: Value) -> Expression:
    """The value as a DOUBLE, if it is a number or parses as one."""
    return _parse_parts(value, Kind.NUMBER, "DOUBLE", lambda _: NUMBER_OF_TEXT)


def integer(value: Value, sql_type: str = "BIGINT") -> Expression:
    """The value as an integer of this type, if it is a whole number."""
    exact = exact_numbers.of_value(value, reads_text=is_flexible(value))
    if not (is_flexible(value) or exact):
        return value.node
    if value.type.scalar == sql_types.BIGINT:
        return tree.cast(narrow_type(value).node, sql_type, attempt=True)
    forms = [one.node for one in (exact.read() if exact else ()) if one.type.sql.is_integer]
    whole = fill_template(_WHOLE.format(sql_type), number(value))
    return tree.first_of([*(tree.cast(one, sql_type, attempt=True) for one in forms), whole])


def time(context: Context, value: Value, exact: bool = False) -> Value:
    """The value as a timestamp, if it is a time or parses as one. ``exact``: in nanoseconds.

    Under a time zone it is a TIMESTAMPTZ, unless all its times are dates.
    """
    if not is_flexible(value):
        return value
    value = narrow_type(value) if value.type.scalar == sql_types.VARCHAR else value
    is_zoned = bool(context.zone) and time_zones.has_instants(context, value)
    sql_type = "TIMESTAMP_NS" if exact else "TIMESTAMP"
    local = time_zones.local_condition(context, value.type.origins) if is_zoned else ""
    if is_zoned and sql_types.DATE in value.parts:
        midnight = time_zones.in_utc(value.parts[sql_types.DATE])
        value = replace(value, parts={**value.parts, sql_types.DATE: midnight}, narrowed=None)

    def template(origins: frozenset[types.Origin]) -> str:
        spellings = context.spellings(origins)
        # The column must be read even if it has no times, so that leaves check that.
        if exact:
            key = text_times.key_sql("a0", spellings, local)
            return f"CASE WHEN a0 IS NOT NULL THEN try_cast(rtrim({key}, 'Z') AS TIMESTAMP_NS) END"
        if not text_times.has_times(spellings):
            return "CASE WHEN a0 IS NULL THEN NULL::TIMESTAMP END"
        return text_times.timestamp_sql("a0", spellings, local)

    node, known = _parse_parts(value, Kind.TIME, sql_type, template), named_type(sql_type)
    if value.kind is Kind.TEXT and not exact and isinstance(node, Template):
        # This lets the planner derive a range of strings from a range of times.
        node = TextTime(node.sql, node.arguments)
    if not is_zoned:
        return checked_time(context, value, Value(node, known))
    is_finite = not (exact or parts_of(value, Kind.TIME))
    zoned = Value(instants.from_utc(node, sql_type, is_finite), time_zones.zoned_type(known))
    return checked_time(context, value, zoned)


def checked_time(context: Context, value: Value, coerced: Value) -> Value:
    """A value's coercion to a time, which fails where a string only looks like one."""
    node = context.check(coerced.node, unreadable_time(context, value))
    node = context.check(node, _epoch_among_times(context, value))
    return guard(context, value, replace(coerced, node=node))


def unreadable_time(context: Context, value: Value) -> Expression | None:
    """The message for the rows whose string only looks like a time; None if there are none."""
    if not (string := _suspect_strings(context, value, lookalikes.times_key)):
        return None
    name = context.label(value) or UNNAMED
    advice = (
        f" in {name} looks like a date or time, but is in no format that Alder reads; parse it, as "
        f"in try_strptime({name}, '%m/%d/%Y'), or skip such values with "
        f"TRY_CAST({name} AS TIMESTAMP)"
    )
    spellings = context.spellings(value.type.origins or types.UNKNOWN_ORIGIN)
    parsed = fill_template(text_times.timestamp_sql("a0", spellings), string)
    return UnreadableTime.fill(
        _UNREADABLE, string, parsed, *map(tree.string, (lookalikes.TIME_LIKE, advice))
    )


def check_for_order(context: Context, string: Value, key: Expression) -> Expression:
    """The sort key of a string, which fails where that is a date that would be sorted as text."""
    if not (context.checks_values and context.has_unreadable_dates(string.type.origins)):
        return key
    name = context.label(string) or UNNAMED
    advice = (
        f" in {name} looks like a date, but is in no format that Alder can sort; parse it, as in "
        f"try_strptime({name}, '%m/%d/%Y'), or sort it as text with CAST({name} AS VARCHAR)"
    )
    parsed = text_times.timestamp_sql("a0", context.spellings(string.type.origins))
    is_read = fill_template(
        f"CASE WHEN a0 >= ':' OR ({parsed}) IS NOT NULL THEN 1 END", string.node
    )
    texts = map(tree.string, (lookalikes.DATE_LIKE, advice))
    return context.check(key, UnreadableTime.fill(_UNREADABLE, string.node, is_read, *texts))


def _epoch_among_times(context: Context, value: Value) -> Expression | None:
    """The message for the numbers that may count from 1970, and would be skipped as times."""
    numbers = parts_of(value, Kind.NUMBER) if context.checks_values and value.type.stored else {}
    if not numbers:
        return None
    name = context.label(value) or UNNAMED
    advice = (
        f" in {name} is a number, but may be meant as a time; convert it with epoch_ms or "
        f"to_timestamp, or skip such values with TRY_CAST({name} AS TIMESTAMP)"
    )
    number = tree.first_of([tree.cast(one, "DOUBLE") for one in numbers.values()])
    template = f"CASE WHEN a0 >= {_EPOCH_MIN} THEN a1::VARCHAR || a2 END"
    return fill_template(template, number, json(value), tree.string(advice))


def unreadable_number(context: Context, value: Value) -> Expression | None:
    """The message for the rows whose string only looks like a number; None if there are none."""
    if not (string := _suspect_strings(context, value, lookalikes.numbers_key)):
        return None
    name = context.label(value) or UNNAMED
    advice = (
        f" in {name} looks like a number, but can't be read as one; convert it, as in "
        f"replace({name}, ',', '')::DOUBLE, or skip such values with TRY_CAST({name} AS DOUBLE)"
    )
    parsed = fill_template(NUMBER_OF_TEXT, string)
    return fill_template(
        _UNREADABLE, string, parsed, *map(tree.string, (lookalikes.NUMBER_LIKE, advice))
    )


def _suspect_strings(
    context: Context, value: Value, key_of: Callable[[str], str]
) -> Expression | None:
    """A value's strings, if some of them may be unreadable."""
    if not context.checks_values or not is_flexible(value) or value.kind is Kind.OBJECT:
        return None
    if value.type.scalar not in {sql_types.UNKNOWN, sql_types.VARCHAR}:
        return None
    if value.parts and sql_types.VARCHAR not in value.parts:
        return None
    if not context.may_have(value, key_of, lookalikes.UNREADABLE):
        return None
    return value.parts[sql_types.VARCHAR] if value.parts else text(value)


def boolean(value: Value) -> Expression:
    """A dynamic value as a BOOLEAN, if it is one or parses as one."""
    if not value.type.is_dynamic or value.type.scalar == sql_types.BOOLEAN:
        return narrow_type(value).node
    return tree.cast(fill_template(_UNQUOTED, json(value)), "BOOLEAN", attempt=True)


def as_list(context: Context, value: Value) -> Value:
    """A dynamic value as a list of JSON values, if it is a list."""
    if not value.type.is_dynamic:
        return value
    listed = types.list_of(value.type.extracted)
    node = tree.cast(json(value), "JSON[]", attempt=True)
    return guard(context, value, Value(node, listed, elements=value.elements))


def guard(context: Context, value: Value, coerced: Value) -> Value:
    """In a new value of an UPDATE, makes a coercion fail where it would turn a value into NULL."""
    if context.guarded_coercions is None:
        return coerced
    name, sql = context.label(value) or UNNAMED, coerced.type.sql
    advice = (
        f" in {name} can't be read as {sql}, so a value would be lost; cast it to the type that "
        f"you mean, as in CAST({name} AS DATE), or accept NULL with TRY_CAST({name} AS {sql})"
    )
    message = fill_template(f"{SHOWN} || a1", json(value), tree.string(advice))
    is_lost = fill_template("a0 IS NULL AND json_type(a1) <> 'NULL'", coerced.node, json(value))
    context.guarded_coercions.append(node := fail_if(is_lost, message, coerced.node))
    context.measure(node)
    return Value(node, coerced.type)


def is_time(context: Context, value: Value) -> Expression:
    """The condition that a value is a time, or a string that parses as one."""
    if value.literal is not None:
        return tree.TRUE if text_times.key_of(value.literal) else tree.FALSE
    time = text_times.timestamp_sql("a0", context.spellings(value.type.string_origins))
    template = f"CASE WHEN a0 IS NOT NULL THEN ({time}) IS NOT NULL END"
    return fill_template(template, text(value))


def check_for_times(context: Context, value: Value, number: Value) -> Value:
    """The coercion of strings to ``number``. It fails on times if the strings have no numbers."""
    spellings = context.stored_spellings(value) if value.kind is Kind.TEXT else frozenset()
    if not text_times.has_times(spellings) or text_times.has_numbers(spellings):
        return number
    name = context.label(value) or UNNAMED
    advice = f"; write CAST({name} AS DATE) or CAST({name} AS TIMESTAMP)"
    texts = map(tree.string, (f"the times in {name} are used as numbers, such as ", advice))
    message = fill_template(f"a1 || {SHOWN} || a2", json(value), *texts)
    problem = tree.when(is_time(context, value), message)
    return replace(number, node=context.check(number.node, problem))


def either(context: Context, *values: Value) -> Value:
    """A mixed value from values of different types, of which at most one is not NULL in a row."""
    parts: dict[SqlType, Expression] = {}
    for value in map(time_zones.strip_conversion, values):
        context.measure(value.node)
        parts |= value.parts or {context.sql_type(value): value.node}
    origins = frozenset[types.Origin]().union(*(one.type.string_origins for one in values))
    node = tree.first_of([tree.cast(one, "VARIANT") for one in parts.values()])
    return Value(node, replace(types.VARIANT, origins=origins), parts)


def check_omission(context: Context, value: Value) -> Value:
    """A column of `*` that fails in the rows which have a field without a column."""
    problem = value.omission
    return replace(value, omission=None).moved(lambda node: context.check(node, problem))


def pack_struct(members: Mapping[str, Value], whole: Value | None = None) -> Value:
    """A struct or tuple of these members. It is NULL where ``whole`` is NULL."""
    is_tuple = any(map(position_of, members))
    arguments = tuple(member.node for member in members.values())
    labels = () if is_tuple else tree.labels_of(members)
    node: Expression = Function("row" if is_tuple else "struct_pack", arguments, labels)
    fields = types.struct_of({name: one.type for name, one in members.items()})
    if whole is not None and tree.function_name(whole.node) not in {"row", "struct_pack"}:
        node = tree.when(tree.operation("IS NOT NULL", presence(whole)), node)
    return Value(node, fields, member=lambda key: members.get(matching(key, members) or key))


def to(context: Context, value: Value, target: Type) -> Value:
    """The value as the kind of ``target``, for a parameter of a function."""
    if target.kind is Kind.LIST and target.element is not None:
        listed, element = as_list(context, value), target.element
        if not listed.type.has_dynamic:
            return listed
        return context.mapped(listed, lambda one: to(context, one, element))
    if target.sql.is_integer:
        node = integer(value, target.sql)
        if node is value.node:
            return value
        node = context.check(node, unreadable_number(context, value))
        return guard(context, value, Value(node, target))
    if target.kind is Kind.TEXT and value.kind not in {Kind.TEXT, Kind.NULL}:
        return Value(text(value), types.TEXT)
    if target.kind is Kind.INTERVAL and value.as_interval is not None:
        return Value(value.as_interval, target)
    if not is_flexible(value):
        return value
    match target.kind:
        case Kind.NUMBER if value.type.wide and value.type.scalar:
            return narrow_type(value)
        case Kind.NUMBER:
            has_numerals = not (value.narrowed and value.narrowed(Kind.NUMBER))
            exact = exact_numbers.of_value(value, reads_text=has_numerals)
            known = replace(types.DOUBLE, has_integers=bool(exact and not exact.has_decimals))
            node = context.check(number(value), unreadable_number(context, value))
            return replace(guard(context, value, Value(node, known)), exact=exact)
        case Kind.TIME:
            return time(context, value, exact=target.sql.has_nanoseconds)
        case Kind.BOOLEAN if value.type.is_dynamic:
            return guard(context, value, Value(boolean(value), target))
    return value
