"""Calls over instants whose results depend on the connection's time zone.

Each gives what DuckDB gives for TIMESTAMPTZ. See :mod:`aggregator.values.time_zones`.
"""

import re
from collections.abc import Callable, Sequence
from typing import Final

from aggregator.statement import tree
from aggregator.statement.templates import filled
from aggregator.values import time_zones
from aggregator.values.context import Context
from aggregator.values.time_zones import local, local_sql, utc_sql
from aggregator.values.types import Kind, Type
from aggregator.values.value import Value
from alder.common_errors import unsupported
from alder.errors import AlderError

Build = Callable[[Sequence[Value]], tree.Node]
_OF_WALL_TIME: Final = re.compile(
    r"century|day(name|of.*)?|decade|era|hour|iso(dow|year)|julian|last_day|millennium|minute"
    r"|month(name)?|quarter|week(day|ofyear)?|year(week)?"
)
_BELOW_HOUR: Final = re.compile(r"epoch|m|mins?|minutes?|(micro|milli|m|u)?(s|secs?|seconds?)")
_HOUR: Final = re.compile(r"h|hrs?|hours?")
_EXACT_INTERVAL: Final = re.compile(r"to_(hours|minutes|(milli|micro)?seconds)")
_ZERO: Final = "INTERVAL 0 DAY"
_OFFSETS: Final = {
    "timezone": "{}",
    "timezone_hour": "{} // 3600",
    "timezone_minute": "{} // 60 % 60",
}


def called(
    context: Context, name: str, values: Sequence[Value], build: Build, result: Type
) -> Value:
    """The call with these coerced arguments. Raises AlderError(UNSUPPORTED)."""
    name = name.removeprefix("table ")
    if result.kind is Kind.TIME and not (result.sql or result.wall):
        exact = context.engine_type(build(values))
        result = exact if exact.kind is Kind.TIME else result
    if name == "make_timestamptz" and len(values) == 6:
        zone = tree.constant("STRING", context.zone)
        return Value(tree.function(name, *(one.node for one in values), zone), result)
    if name == "age" and len(values) == 1:
        raise _refusal(context, "age with one argument", "pass current_date as the first argument")
    if not any(one.type.is_instant for one in values):
        is_wall = "strptime" in name or (name == "make_timestamp" and len(values) > 1)
        is_wall = is_wall or any(one.type.has_wall for one in values)
        return Value(build(values), result.as_wall() if is_wall else result)
    if name == "timezone" and len(values) == 2:
        moment = filled("timezone('UTC', CAST(a0 AS TIMESTAMP))", values[1].node)
        return Value(tree.function(name, values[0].node, moment), time_zones.WALL)
    node = _node(context, name, values, build) or build(values)
    return Value(time_zones.folded(context, node) if result.sql == "TIMESTAMP" else node, result)


def _node(context: Context, name: str, values: Sequence[Value], build: Build) -> tree.Node | None:
    """The call over at least one instant; None if the zone makes no difference."""

    def over_wall_times() -> tree.Node:
        return build([local(context, one) for one in values])

    if name in _OFFSETS:
        return filled(_OFFSETS[name].format(time_zones.offset_sql(context)), values[-1].node)
    if _OF_WALL_TIME.fullmatch(name) or name == "age":
        return over_wall_times()
    match name.replace("date_", "date"):
        case "strftime":
            if any(re.search("%[zZ]", (one.literal or "").replace("%%", "")) for one in values):
                raise _refusal(context, "strftime with %z or %Z", "cast the time to VARCHAR")
            return over_wall_times()
        case "time_bucket" if len(values) == 3 and values[2].kind is Kind.TEXT:
            moment = tree.cast(values[1].node, "TIMESTAMPTZ")
            return tree.function(name, values[0].node, moment, values[2].node)
        case "concat" | "concat_ws" | "||":
            return build([time_zones.text(context, one) for one in values])
        case "+" | "-" | "add" | "subtract" if len(values) == 2:
            return _arithmetic(context, name in {"+", "add"}, *values)
        case "range" | "generate_series" if not _is_exact(values[-1]):
            advice = "cast the bounds to TIMESTAMP or DATE, or write the step as INTERVAL 1 HOUR"
            raise _refusal(context, f"{name} over instants with this step", advice)
        case "datepart" | "datetrunc" | "datediff" | "datesub" as kind:
            if values[0].literal is None:
                raise _refusal(context, f"{name} with a computed part", "write it as a string")
            part = values[0].literal.lower()
            if part in _OFFSETS and kind == "datepart":
                return _node(context, part, values, build)
            if _BELOW_HOUR.fullmatch(part) or (kind == "datesub" and _HOUR.fullmatch(part)):
                return None
            if kind == "datetrunc":
                return filled(utc_sql(context, "a0"), over_wall_times())
            if kind == "datediff" and _HOUR.fullmatch(part):
                hour = utc_sql(context, f"date_trunc('hour', {local_sql(context, 'a0')})")
                hours = (filled(hour, one.node) for one in values[1:])
                return tree.function("date_sub", values[0].node, *hours)
            return over_wall_times()
    return None


def _is_exact(interval: Value) -> bool:
    return bool(_EXACT_INTERVAL.fullmatch(tree.function_name(interval.node) or ""))


def _arithmetic(context: Context, adds: bool, left: Value, right: Value) -> tree.Node | None:
    """Months and days follow the calendar, while hours and less are elapsed time."""
    if left.kind is right.kind is Kind.TIME:
        later, earlier = _difference(context, "a0", "a1"), _difference(context, "a1", "a0")
        return filled(
            f"CASE WHEN a0 >= a1 THEN {later} ELSE -({earlier}) END", left.node, right.node
        )
    time, interval = (left, right) if left.kind is Kind.TIME else (right, left)
    if _is_exact(interval):
        return None
    step = "CAST(a1 AS INTERVAL)" if adds else "(-CAST(a1 AS INTERVAL))"
    if tree.function_name(interval.node) in {"to_days", "to_weeks"}:
        return filled(_days_later(context, "a0", step), time.node, interval.node)
    months = f"to_months(CAST(year({step}) * 12 + month({step}) AS INTEGER))"
    days = f"to_days(CAST(day({step}) AS INTEGER))"
    rest = f"({step} - {months} - {days})"
    # DuckDB adds the hours first if any part is negative, and else last.
    first = f"CASE WHEN least({months}, {days}, {rest}) < {_ZERO} THEN {rest} ELSE {_ZERO} END"
    moved = utc_sql(context, f"{local_sql(context, 'a0')} + {months}")
    node = time.node
    for sql in (
        f"a0 + {first}",
        f"CASE WHEN {months} = {_ZERO} THEN a0 ELSE {moved} END",
        f"{_days_later(context, 'a0', days)} + ({rest} - {first})",
    ):
        node = filled(sql, node, interval.node)
    return node


def _days_later(context: Context, start: str, days: str) -> str:
    """In an hour that occurs twice, the result keeps the offset of ``start``."""
    wall, plain = f"{local_sql(context, start)} + {days}", f"{start} + {days}"
    is_right = f"{local_sql(context, plain)} = {wall}"
    return f"CASE WHEN {is_right} THEN {plain} ELSE {utc_sql(context, wall)} END"


def _difference(context: Context, end: str, start: str) -> str:
    days = f"day({local_sql(context, end)} - {local_sql(context, start)})"
    whole = f"to_days(CAST({days} AS INTEGER))"
    reached = _days_later(context, start, whole)
    return f"{whole} + to_microseconds(epoch_us({end}) - epoch_us({reached}))"


def _refusal(context: Context, what: str, advice: str) -> AlderError:
    return unsupported(f"{what} is not supported in the time zone {context.zone}; {advice}")
