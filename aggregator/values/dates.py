"""Date arithmetic for dates in strings and among mixed values: ``due + 30`` and ``paid - due``."""

from dataclasses import replace
from typing import Final

from aggregator.statement.templates import fill_template
from aggregator.values import coercions, types
from aggregator.values.calls import Call, by_signature
from aggregator.values.context import Context
from aggregator.values.types import Kind, named_type
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder.catalog.sql_types import SqlType
from alder_common.sql import text_times
from alder_common.sql.spellings import layout_of
from alder_common.syntax import tree

_DATE: Final = named_type(sql_types.DATE)
_DATE_LENGTH: Final = len("2026-03-01")
_OF_TEXT: Final = (
    "CASE WHEN regexp_full_match(a0, '[0-9]{4}-[0-9][0-9]-[0-9][0-9]') "
    "THEN try_cast(a0 AS DATE) END"
)
_DAYS: Final = "CASE WHEN a0 = trunc(a0) THEN try_cast(a0 AS INTEGER) END"


def add_or_subtract(context: Context, call: Call) -> Value:
    """``+`` or ``-``. Days are added to the values that are dates, as in a column of dates."""
    if len(call.arguments) != 2:
        return by_signature(context, call)
    call = call.having(*(coercions.without_objects(context, one) for one in call.arguments))
    left, right = call.arguments
    has_left, has_right = (_has_dates(context, one) for one in call.arguments)
    if has_left and has_right and call.name == "-":
        return _difference(context, call)
    if has_left == has_right or (has_right and call.name == "-"):
        return by_signature(context, call)
    dated, other = (left, right) if has_left else (right, left)
    is_count = other.kind is Kind.NUMBER or (
        coercions.is_flexible(other) and not _has_times(context, other)
    )
    is_plain = not (coercions.is_flexible(dated) or coercions.is_flexible(other) or other.parts)
    if not is_count or (is_plain and not coercions.has_hidden_forms(other)):
        return by_signature(context, call)
    count = context.check(coercions.number(other), coercions.unreadable_number(context, other))
    days = Value(fill_template(_DAYS, count), named_type(sql_types.INTEGER))
    if not _has_numbers(context, dated):
        start = coercions.checked_time(context, dated, _as_date(dated))
        if dated.kind is Kind.TEXT and not _has_only_dates(context, dated):
            failure = coercions.check_for_times(
                context, dated, Value(coercions.null("DATE"), _DATE)
            )
            start = Value(tree.first_of([start.node, failure.node]), _DATE)
        return Value(call.build([start, days]), _DATE)
    with context.guarding(None):
        number = by_signature(context, call)
    date = call.build([_as_date(dated), days])
    node = tree.first_of([tree.function("to_json", date), coercions.json(number)])
    parts = {sql_types.DATE: date, **(number.parts or {sql_types.DOUBLE: number.node})}
    found = Value(node, types.JSON, {} if number.exact else parts)
    return coercions.guard(context, dated, found)


def _difference(context: Context, call: Call) -> Value:
    """Stored dates give days. Dates that are all strings give an interval, which counts as days."""
    if not any(map(coercions.is_flexible, call.arguments)):
        return by_signature(context, call)
    are_dates = all(_has_only_dates(context, one) for one in call.arguments)
    dates = (coercions.checked_time(context, one, _as_date(one)) for one in call.arguments)
    if are_dates and all(_has_numbers(context, one) for one in call.arguments):
        with context.guarding(None):
            numbers = [coercions.to(context, one, types.NUMBER) for one in call.arguments]
        each = call.build([*map(_as_date, call.arguments)]), call.build(numbers)
        return Value(tree.first_of(each), replace(types.DOUBLE, has_integers=True))
    if are_dates and any(sql_types.DATE in one.type.stored for one in call.arguments):
        return Value(call.build([*dates]), types.BIGINT)
    found = by_signature(context, call)
    if are_dates and found.kind is Kind.INTERVAL:
        return replace(found, as_days=call.build([*map(_as_date, call.arguments)]))
    return found


def _stored_types(value: Value) -> set[SqlType]:
    return {value.type.sql, *value.parts, *value.type.stored}


def _spellings(context: Context, value: Value) -> text_times.Spellings:
    has_strings = coercions.is_flexible(value) and (
        not value.parts or sql_types.VARCHAR in value.parts
    )
    return context.stored_spellings(value) if has_strings else frozenset()


def _has_times(context: Context, value: Value) -> bool:
    has_stored = any(named_type(one).kind is Kind.TIME for one in _stored_types(value))
    return has_stored or text_times.has_times(_spellings(context, value))


def _has_dates(context: Context, value: Value) -> bool:
    if sql_types.DATE in _stored_types(value):
        return True
    if value.type.wide and value.subtree and not value.parts:
        # A field with very long numbers is read from the documents, so anything is possible.
        return not value.subtree.extent().tags.isdisjoint({"date", "string"})
    spellings = _spellings(context, value)
    return text_times.has_times(spellings) and len(layout_of(spellings)) <= _DATE_LENGTH


def _has_only_dates(context: Context, value: Value) -> bool:
    """True if none of a value's times has a time of day."""
    if any(one.is_timestamp for one in _stored_types(value)):
        return False
    spellings = _spellings(context, value)
    return not text_times.has_times(spellings) or len(layout_of(spellings)) == _DATE_LENGTH


def _has_numbers(context: Context, value: Value) -> bool:
    is_sent = (
        coercions.parts_of(value, Kind.NUMBER) if value.parts else value.type.may_hold(Kind.NUMBER)
    )
    if value.kind is Kind.MIXED and is_sent:
        return True
    return text_times.has_numbers(_spellings(context, value))


def _as_date(value: Value) -> Value:
    if not coercions.is_flexible(value):
        return value
    string = value.parts.get(sql_types.VARCHAR) if value.parts else coercions.text(value)
    found = value.parts.get(sql_types.DATE), string and fill_template(_OF_TEXT, string)
    return Value(tree.first_of([*filter(None, found)]), _DATE)
