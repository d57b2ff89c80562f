"""Sort keys and group keys: expressions that DuckDB orders and groups as Alder's rules demand.

Mixed values are ordered as numbers first, then strings, then the rest. A string that parses as a
number counts as one, if a number is among the sorted rows. A string that is a time is ordered by
its canonical form in UTC. Lists and objects are ordered by their elements.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Final

from aggregator.statement import sorted_numbers
from aggregator.statement.instants import TextKey
from aggregator.statement.templates import fill_template
from aggregator.values import (
    coercions,
    followed,
    followed_arrays,
    nested,
    time_zones,
    types,
    wide_numbers,
)
from aggregator.values.context import Context
from aggregator.values.types import Kind, Origin
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder.catalog.sql_types import SqlType
from alder_common.sql import lookalikes, text_times
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Order

_NO_NUMBER: Final = f"CASE WHEN {coercions.NUMBER_OF_TEXT} IS NULL THEN a0 END"
_TOKENS: Final = (
    "list_transform(regexp_extract_all(a0::VARCHAR, "
    r"""'"(?:[^"\\]|\\.)*"|[^\s,:\[\]{}]+|[^\s,:]'), """
    "lambda __lt: row("
    """CASE __lt[1] WHEN ']' THEN 0 WHEN '}' THEN 0 WHEN '"' THEN 2 WHEN 'f' THEN 3 """
    "WHEN 't' THEN 4 WHEN '[' THEN 5 WHEN '{' THEN 6 WHEN 'n' THEN 7 ELSE 1 END, "
    "try_cast(__lt AS DOUBLE), CASE WHEN abs(try_cast(__lt AS DOUBLE)) >= 9e15 THEN coalesce("
    r"try_cast(regexp_extract(__lt, '^-?\d+$') AS BIGNUM), try_cast(try_cast(__lt AS DOUBLE) "
    """AS BIGNUM)) END, CASE __lt[1] WHEN '"' THEN __lt ->> '$' END))"""
)
"""The sort key of JSON whose structure is unknown: a rank, number and string for each token."""
EQUAL_DOUBLE: Final = (
    "CASE WHEN a0 = trunc(a0) AND abs(a0) < 1e18 THEN CAST(CAST(a0 AS BIGINT) AS VARCHAR) "
    "WHEN abs(a0) >= 1e18 AND abs(a0) < 1e38 THEN CAST(CAST(a0 AS HUGEINT) AS VARCHAR) "
    "ELSE CAST(a0 AS VARCHAR) END"
)
"""The text of a DOUBLE, which is that of an integer if the number is whole."""
IS_JSON_FLOAT: Final = "json_type(a0) = 'DOUBLE' AND regexp_matches(a0::VARCHAR, '[.eE]')"
"""DuckDB also calls an integer beyond 64 bits a DOUBLE."""
_CANONICAL_JSON: Final = (
    "CAST(CASE WHEN json_type(a0) = 'NULL' THEN NULL "
    f"WHEN {IS_JSON_FLOAT} THEN {EQUAL_DOUBLE.replace('a0', 'CAST(a0 AS DOUBLE)')} "
    "ELSE CAST(json_extract(a0, '$') AS VARCHAR) END AS JSON)"
)
_CANONICAL_DECIMAL: Final = (
    r"CASE WHEN regexp_full_match(a0::VARCHAR, '-?\d+\.\d*[1-9]') THEN a0 "
    f"ELSE {_CANONICAL_JSON} END"
)
"""Keeps the digits of a fraction, which need not be those of a DOUBLE."""
TO_VARIANT: Final = (
    f"CASE WHEN json_type(a0) = 'DOUBLE' AND NOT ({IS_JSON_FLOAT}) "
    "THEN a0::VARCHAR::BIGNUM::VARIANT ELSE a0::VARIANT END"
)
_INTERVAL_US: Final = (
    "((year(a0) * 360 + month(a0) * 30 + day(a0))::HUGEINT * 86400000000 "
    "+ hour(a0) * 3600000000 + minute(a0) * 60000000 + microsecond(a0))"
)
"""The length by which SQL compares intervals: a month has 30 days, and a day has 24 hours."""
_CANONICAL_INTERVAL: Final = (
    f"(to_days(({_INTERVAL_US} // 86400000000)::INTEGER) "
    f"+ to_microseconds(({_INTERVAL_US} % 86400000000)::BIGINT))::VARCHAR"
)
_SENT_TIME: Final = (
    r"CASE WHEN strlen(a0) > 10 AND NOT regexp_matches(a0, '[.,]\d{7}') "
    f"THEN {text_times.timestamp_sql('a0', text_times.ANY)} END"
)
"""A string's time as a TIMESTAMP, unless it is a date or has nanoseconds."""
_BESIDE_TIMES: Final = (
    "coalesce(a0, CASE WHEN a1 < '0' THEN '-infinity' "
    "WHEN a1 >= '0' THEN 'infinity' END::TIMESTAMP)"
)
_PLAIN_PARTS: Final = frozenset(
    {sql_types.BIGINT, sql_types.DOUBLE, sql_types.VARCHAR, sql_types.JSON}
)
_TIME_KEY_LENGTH: Final = len("2026-03-01T08:00:00.000000000Z")
_UNPACKED_TEXT: Final = (
    f"CASE WHEN ends_with(a0, chr(0)) THEN a0[:-2] ELSE a0[{_TIME_KEY_LENGTH + 1}:] END"
)
_GREATEST_FIRST: Final = "row(a0 IS NOT NULL, a0, a1 IS NOT NULL, a1, a2)"


def time_key(context: Context, origins: frozenset[Origin]) -> str:
    """The template for the canonical form of a time; "" if these strings sort as their bytes."""
    spellings = context.spellings(origins)
    if text_times.sorts_as_bytes(spellings):
        return ""
    return text_times.key_sql("a0", spellings, time_zones.local_condition(context, origins))


def text_key(context: Context, string: Expression, origins: frozenset[Origin]) -> Expression:
    """The sort key of a string, among strings with these origins."""
    key = time_key(context, origins)
    return TextKey.fill(f"coalesce({key}, a0)", string) if key else string


def checked_text_key(context: Context, string: Value) -> Expression:
    """The :func:`text_key` of a string that is ordered, and not only tested for equality."""
    key = text_key(context, string.node, string.type.origins)
    return coercions.check_for_order(context, string, key)


def number_text(sql_type: SqlType, node: Expression) -> Expression | None:
    """The text of a float or decimal, which is the same for equal numbers; None for other types."""
    if sql_type == sql_types.DOUBLE:
        return fill_template(EQUAL_DOUBLE, node)
    if not sql_type.is_decimal:
        return None
    return tree.cast(coercions.without_zeros(tree.function("to_json", node)), "VARCHAR")


def interval_text(node: Expression) -> Expression:
    """The text of an interval in days and hours, which is the same for equal intervals."""
    return fill_template(_CANONICAL_INTERVAL, node)


def tokens(json: Expression) -> Expression:
    """The sort key of a JSON list, object or boolean."""
    return fill_template(_TOKENS, json)


def rest_key(value: Value, rest: Expression) -> Expression:
    """The sort key of ``rest``, which is the value's :func:`coercions.sent_rest`."""
    if interval := value.parts.get(sql_types.INTERVAL):
        rest = tree.first_of([fill_template(f"{_INTERVAL_US}::VARCHAR::JSON", interval), rest])
    return tokens(rest)


def _ranks(context: Context, value: Value) -> list[Expression | None]:
    """The keys of a mixed value as a number, a string and the rest. At most one is not NULL."""
    string, rest = coercions.sent_string(value), coercions.sent_rest(value)
    number = _unless_numbers(context, value) if string else None
    if number is None:
        parsed = _without_words(context, value)
        target = wide_numbers.own_type(context, value.type)
        number = (
            wide_numbers.key(context, parsed, target).node if target else coercions.number(parsed)
        )
        if string and value.type.stored and value.type.may_hold(Kind.NUMBER):
            number = context.check(number, coercions.unreadable_number(context, value))
        if string and parsed is value:
            string = Value(fill_template(_NO_NUMBER, string.node), string.type)
    return [
        number,
        checked_text_key(context, string) if string else None,
        rest and rest_key(value, rest),
    ]


def _without_words(context: Context, value: Value) -> Value:
    """A stored field without its strings if none of them is a number; else the value itself."""
    others = {sql: one for sql, one in value.parts.items() if sql != sql_types.VARCHAR}
    if not (value.type.stored and others) or len(others) == len(value.parts):
        return value
    has_numerals = text_times.has_numbers(context.spellings(value.type.origins))
    return value if has_numerals else replace(value, parts=others)


def _unless_numbers(context: Context, value: Value) -> Expression | None:
    """The rank of numbers in a plan that sorts a field's strings as text; None for other plans."""
    fields: set[object] = {one for one in value.type.origins if isinstance(one, tuple)}
    if not fields and value.subtree:
        fields = {value.subtree.path}
    if not fields or (value.type.schema and value.type.schema.is_member):
        return None
    key = sorted_numbers.key_of(fields)
    if context.has_sorted_numbers(key):
        return None
    has_numerals = text_times.has_numbers(context.spellings(value.type.origins))
    if not (has_numerals or context.may_have(value, lookalikes.numbers_key, lookalikes.UNREADABLE)):
        return None
    tests = coercions.number_tests(value)
    return sorted_numbers.no_number(tree.disjunction(tests or [tree.FALSE]), key)


def sort_key(context: Context, value: Value, descending: bool = False) -> Value:
    """One expression that DuckDB orders rightly; the value itself if it needs no key.

    Numbers come first in both directions, so the key of a mixed value depends on ``descending``.
    """
    value = coercions.coerce_for_order(value)
    if value.type.is_plain:
        return value
    if value.type.column and (rank := followed.rank(context, value, value.type.column)):
        return rank
    if value.kind is Kind.TEXT:
        node = checked_text_key(context, value)
        return value if node is value.node else Value(node, types.TEXT)
    if value.kind is Kind.LIST:
        return context.mapped(value, lambda one: sort_key(context, one))
    if value.kind in {Kind.STRUCT, Kind.OBJECT}:
        members = nested.members(context, value).values()
        keys = [sort_key(context, one) for one in members]
        if value.kind is Kind.STRUCT and keys == list(members):
            return value
        names = types.tuple_of(one.type for one in keys).fields()
        return coercions.pack_struct(dict(zip(names, keys, strict=True)), value)
    if not value.type.has_dynamic:
        return value
    if value.kind is not Kind.MIXED:
        value = Value(coercions.json(value), types.JSON)
    absent = (None, coercions.null("VARCHAR"), tokens(coercions.null("JSON")))
    ranks = [one or other for one, other in zip(_ranks(context, value), absent, strict=True)]
    row = fill_template(_GREATEST_FIRST if descending else "row(a0, a1, a2)", *filter(None, ranks))
    return Value(tree.when(_is_present(value), row), types.OTHER)


def _is_present(value: Value) -> Expression:
    parts = [tree.operation("IS NOT NULL", one) for one in value.parts.values()]
    return tree.disjunction(parts or [tree.operation("IS NOT NULL", value.node)])


def _typed_time_ranks(context: Context, value: Value) -> list[Expression | None]:
    """Cheaper keys than the text of stored timestamps, if no string looks like a time or number."""
    time = value.narrowed and not context.stored_spellings(value) and value.narrowed(Kind.TIME)
    if not time or not value.type.stored or text_times.ANY in value.type.origins:
        return []
    if (strings := value.parts.get(sql_types.VARCHAR)) is None:
        return [time]
    return [fill_template(_BESIDE_TIMES, time, strings), strings]


def orders(context: Context, order: Order, value: Value) -> list[Order]:
    """The terms that replace one term of an ORDER BY, whose expression is ``value``."""
    followed_arrays.check_bounds(context, "the order", value.type)
    if value.type.ordered.kind is not Kind.MIXED:
        return [order.replace(expression=sort_key(context, value).node)]
    number, text, rest = _ranks(context, value)
    numbers, times = coercions.parts_of(value, Kind.NUMBER), _typed_time_ranks(context, value)
    is_suspect = bool(numbers) and coercions.unreadable_number(context, value) is not None
    if len(numbers) == 1 and value.narrowed and value.narrowed(Kind.NUMBER) and not is_suspect:
        [number] = numbers.values()  # An index can give the order of a stored column.
    has_numbers = numbers or not (times or number == coercions.null("DOUBLE"))
    ranks = [number if has_numbers else None, *(times or [text]), rest]
    terms = [Order(rank, order.direction, "LAST") for rank in ranks if rank]
    if order.nulls == "FIRST":
        terms.insert(0, Order(_is_present(value), "ASC", "FIRST"))
    return terms


def pack_sort_key(
    context: Context, value: Value, descending: bool = False
) -> tuple[Value, Callable[[Value], Value]]:
    """The sort key together with the value, and the function that takes the value out again.

    A function that picks values by their order, such as ``max``, can then return what was sent.
    """
    if value.kind is Kind.TEXT and (key := time_key(context, value.type.origins)):
        # One string, because leaves have fast kernels for the extremes of strings.
        node = fill_template(f"coalesce({key} || a0, a0 || chr(0))", value.node)
        node = coercions.check_for_order(context, value, node)
        return Value(node, types.TEXT), lambda one: Value(
            fill_template(_UNPACKED_TEXT, one.node), value.type
        )
    order = sort_key(context, value, descending)
    if order is value:
        return value, lambda one: one
    carried, result = value.node, value.type
    if value.type.is_dynamic:
        carried = tree.cast(coercions.json(value), "VARCHAR")
    pair = fill_template("struct_pack(k := a0, v := a1)", order.node, carried)

    def unpack(one: Value) -> Value:
        node = fill_template("a0['v']", one.node)
        if value.type.is_dynamic:
            node = tree.cast(node, "JSON")
        return Value(
            tree.cast(node, "VARIANT") if result.sql == sql_types.VARIANT else node, result
        )

    return Value(tree.when(_is_present(value), pair), types.OTHER), unpack


def group_key(context: Context, value: Value, keep_type: bool = False) -> Value:
    """The value in a form that is the same for equal values: 12 and 12.0, but not '12'.

    The result is one expression, so that it can be read after grouping. A mixed value becomes JSON,
    unless ``keep_type`` is true. If the result has a ``typed`` form, it is computed from that.
    """
    followed.check_grouping(context, value.type)
    if value.kind is Kind.MIXED and not value.type.explicit:
        node = _canonical(value)
        if keep_type and value.type.sql == sql_types.VARIANT and not value.type.decimals:
            return Value(fill_template(TO_VARIANT, node), value.type)
        return Value(node, replace(value.type, sql=sql_types.JSON), typed=value.typed)
    if value.kind is Kind.LIST and value.type.has_dynamic:
        return context.mapped(value, lambda one: group_key(context, one, True))
    if value.kind is Kind.STRUCT and value.type.has_dynamic:
        members = nested.members(context, value).items()
        keys = {name: group_key(context, one, True) for name, one in members}
        value = coercions.pack_struct(keys, value)
    is_whole = not (
        value.parts or value.member or value.as_interval or value.as_days or value.exact
    )
    return value if is_whole else Value(value.node, value.type)


def distinct_key(context: Context, value: Value) -> Value:
    """Like :func:`group_key`, for counting."""
    if value.typed:
        return Value(value.typed, value.type.typed)
    if value.parts and value.kind is not Kind.NUMBER:
        return Value(_canonical(value), types.JSON)
    return group_key(context, value)


def disjoint_parts(value: Value) -> list[Expression]:
    """The stored columns of a mixed value, if no two of them can have equal values; else [].

    To group by these is the same as to group by its key, and much cheaper.
    """
    is_disjoint = (
        len(coercions.parts_of(value, Kind.NUMBER)) < 2 and value.parts.keys() <= _PLAIN_PARTS
    )
    if value.kind is not Kind.MIXED or value.typed or not value.type.stored or not is_disjoint:
        return []
    return [_compact(one) if sql == sql_types.JSON else one for sql, one in value.parts.items()]


def _compact(json: Expression) -> Expression:
    return tree.function("json_extract", json, tree.string("$"))


def _canonical(value: Value) -> Expression:
    if (strings := value.parts.get(sql_types.VARCHAR)) and sql_types.TIMESTAMP in value.parts:
        # An event's time is the same group whether it came as a timestamp or in JSON.
        time = tree.first_of([value.parts[sql_types.TIMESTAMP], fill_template(_SENT_TIME, strings)])
        others = {sql: one for sql, one in value.parts.items() if sql != sql_types.TIMESTAMP}
        return tree.first_of(
            [tree.function("to_json", time), _canonical(replace(value, parts=others))]
        )
    parts = {value.type.scalar: value.typed} if value.typed else value.parts
    if not parts:
        template = _CANONICAL_DECIMAL if value.type.decimals else _CANONICAL_JSON
        return fill_template(template, coercions.json(value))
    found = [
        tree.cast(text, "JSON")
        if (text := number_text(sql, one))
        else _compact(one)
        if sql == sql_types.JSON
        else tree.function("to_json", interval_text(one) if sql == sql_types.INTERVAL else one)
        for sql, one in parts.items()
    ]
    return tree.first_of(found)
