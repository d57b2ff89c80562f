"""Rules for date and time functions whose signatures don't say enough about their arguments."""

import re
from dataclasses import replace
from typing import Final

from aggregator.statement.templates import fill_template
from aggregator.values import coercions, time_zones, types
from aggregator.values.calls import Call, by_signature
from aggregator.values.context import Context
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder_common.sql import text_times
from alder_common.sql.spellings import may_begin_with_digit
from alder_common.syntax import tree

_WITH_PART: Final = re.compile("date_?(part|diff|sub)")
_CLOCK_PART: Final = re.compile(
    r"h|hrs?|hours?|m|mins?|minutes?|(micro|milli|m|u)?(s|secs?|seconds?)", re.IGNORECASE
)
_CLOCK: Final = r"\d\d?:\d\d(:\d\d(\.\d+)?)?"
_TIME_OF_DAY: Final = f"CASE WHEN regexp_full_match(a0, '{_CLOCK}') THEN try_cast(a0 AS TIME) END"


def coerce_call(context: Context, call: Call) -> Value:
    """The call with coerced arguments, and its type. Other functions go by their signatures."""
    match call.name, call.arguments:
        case "timezone", [zone, value] if coercions.is_flexible(value):
            # A time in a string is an instant, so AT TIME ZONE gives the local time there.
            time = coercions.time(context, value)
            is_stored = any(one.is_timestamp for one in value.type.stored)
            is_local = is_stored and not text_times.has_times(context.stored_spellings(value))
            call = call.having(
                zone, time if context.zone or is_local else time_zones.as_timestamptz(time)
            )
        case "timezone", [zone, value] if value.type.is_instant and not context.zone:
            call = call.having(zone, time_zones.as_timestamptz(value))
        case "strftime", [pattern, time] if context.zone and _has_format_first(pattern, time):
            # In this order, DuckDB 2.0 ignores the zone.
            call = call.having(time, pattern)
        case "time_bucket", [width, value, third] if _has_known_times(context, third):
            # Otherwise a string is the name of a zone.
            call = call.having(width, value, coercions.time(context, third))
        case "epoch_ms", [_] if context.zone:
            return time_zones.from_utc(by_signature(context, call))
        case name, [part, *_] if _WITH_PART.fullmatch(name) and _is_clock_part(part.literal):
            return _of_clock(context, call, 1)
        case name, [_] if _is_clock_part(name):
            return _of_clock(context, call, 0)
    return by_signature(context, call)


def _has_format_first(first: Value, second: Value) -> bool:
    is_time = second.kind is Kind.TIME
    return is_time or (
        first.literal is not None and coercions.is_flexible(second) and "%" in first.literal
    )


def _has_known_times(context: Context, value: Value) -> bool:
    if not coercions.is_flexible(value):
        return False
    if coercions.parts_of(value, Kind.TIME):
        return True
    spellings = context.spellings(value.type.origins)
    return text_times.has_times(spellings) and spellings != text_times.ANY


def _is_clock_part(name: str | None) -> bool:
    return _CLOCK_PART.fullmatch(name or "") is not None


def _of_clock(context: Context, call: Call, first: int) -> Value:
    """A call that needs only hours or smaller parts of its arguments from position ``first`` on.

    So strings such as ``13:15:00`` count too.
    """
    times = call.arguments[first:]
    strings = [one for one in times if coercions.is_flexible(one)]
    others = [one for one in times if one not in strings]
    if not strings or not all(map(_is_time_of_day, others)):
        return by_signature(context, call)
    if not others and not all(_may_be_time_of_day(context, one) for one in strings):
        return by_signature(context, call)
    clocks = call.having(*call.arguments[:first], *map(_time_of_day, times))
    of_clocks = by_signature(context, clocks)
    if others:
        return of_clocks
    found = by_signature(context, call)
    return replace(found, node=tree.first_of([found.node, of_clocks.node]))


def _is_time_of_day(value: Value) -> bool:
    return value.kind is Kind.TIME_OF_DAY or re.fullmatch(_CLOCK, value.literal or "") is not None


def _may_be_time_of_day(context: Context, value: Value) -> bool:
    return may_begin_with_digit(context.spellings(value.type.string_origins))


def _time_of_day(value: Value) -> Value:
    if value.kind is Kind.TIME_OF_DAY:
        return value
    return Value(fill_template(_TIME_OF_DAY, coercions.text(value)), types.named_type("TIME"))
