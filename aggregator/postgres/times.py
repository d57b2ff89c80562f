"""Dates, times and intervals.

DuckDB's calendar for time zones is slow. So in UTC, these rules compute with plain timestamps.
"""

import re
from dataclasses import replace
from typing import Final

from aggregator.postgres import numbers
from aggregator.postgres.calls import Call, Rules, constant_of, string, unless
from aggregator.statement.instants import Instant
from aggregator.values import time_zones, types
from aggregator.values.value import Value
from alder.common_errors import invalid, unsupported
from alder_common.syntax.nodes import Function

RULES: Final = Rules()
_INSTANT: Final = types.TIMESTAMPTZ.sql
_FRACTIONS: Final = {r"s|secs?|seconds?": 6, r"ms|msecs?|mseconds?|millisecond?s?": 3}
_BELOW_A_DAY: Final = re.compile(r"[hsu]|m($|s|in|icro|illi)", re.IGNORECASE)
_ZONE: Final = re.compile(r"\w+/[\w/+-]+|utc|gmt", re.IGNORECASE)
_POSIX_ZONE: Final = re.compile(r"(?:utc|gmt)?([+-]?)(\d\d?)(:\d\d)?", re.IGNORECASE)
_INTERVAL_PARTS: Final = {
    "years": "to_years(a0::INTEGER)", "months": "to_months(a0::INTEGER)",
    "weeks": "to_weeks(a0::INTEGER)", "days": "to_days(a0::INTEGER)",
    "hours": "to_hours(a0::BIGINT)", "mins": "to_minutes(a0::BIGINT)", "secs": "to_seconds(a0)",
}  # fmt: skip
_STRIDE: Final = unless(
    "year(a0) <> 0 OR month(a0) <> 0 OR epoch_us(a0) <= 0",
    "the stride of date_bin must be positive, and have no months or years",
    "a0",
)


def _in_utc(call: Call, value: Value) -> Value:
    """An instant as a plain timestamp in UTC."""
    if isinstance(value.node, Instant):
        return call.cast(time_zones.strip_conversion(value), "TIMESTAMP")
    return Value(time_zones.in_utc(value.node), types.TIMESTAMP)


def local(call: Call, value: Value) -> Value:
    """An instant as a local time in the connection's zone; any other value as it is."""
    if call.type_of(value) != "timestamptz":
        return value
    return call.cast(value, "TIMESTAMP") if call.context.evaluator.zone else _in_utc(call, value)


def _of_instant(call: Call, template: str, instant: Value, other: Value) -> Value:
    """Computes one instant from another in the connection's zone."""
    if call.context.evaluator.zone:
        return call.sql(template, call.cast(instant, _INSTANT), other)
    return time_zones.from_utc(call.sql(template, _in_utc(call, instant), other))


@RULES.of("now transaction_timestamp()")
def _now(call: Call) -> Value:
    # Without a time zone, the planner replaces the call by a plain timestamp.
    return call.sql("now()::TIMESTAMPTZ")


@RULES.of("extract date_part(TEXT, interval|time)", "extract date_part(TEXT, DATETIME)")
def _extract(call: Call, field: Value, value: Value) -> Value:
    name, given = call.constant(field, "field").lower(), call.type_of(value)
    scale = next((n for names, n in _FRACTIONS.items() if re.fullmatch(names, name)), 0)
    if name == "julian":
        raise unsupported("the field julian is not supported; subtract two dates instead")
    if name == "epoch" and given != "date":
        # Only here, a year of an interval has 365.25 days instead of 360.
        template = "epoch_us(a0)" + " + year(a0) * 453600000000" * (given == "interval")
        units, scale = call.sql(template, time_zones.strip_conversion(value)), 6
    else:
        source = value if name.startswith("timezone") else local(call, value)
        units = call.sql("date_part(a0, a1)", string("microseconds" if scale else name), source)
    if call.name == "date_part":
        return call.sql(f"a0 / 1e{scale}" if scale else "a0::DOUBLE", units)
    if not scale:
        return numbers.of_integer(call, call.cast(units, "BIGINT"))
    unit = f"0.{1:0{scale}}"
    exact = call.sql(f"(a0::DECIMAL(18,0) * {unit})::DECIMAL(18,{scale})", units)
    return replace(exact, ratio=(units, 10**scale))


@RULES.of("date_trunc(TEXT, DATETIME)", "date_trunc(TEXT, DATETIME, TEXT)")
def _truncated(call: Call, field: Value, value: Value, zone: Value | None = None) -> Value:
    if (constant_of(field) or "").lower().startswith(("c", "mille")):
        raise unsupported("date_trunc to a century or millennium is not supported; use extract")
    if zone is None and call.type_of(value) == "timestamp":
        return call.sql("date_trunc(a1, a0)", value, field)
    if zone or call.context.evaluator.zone:
        instant = call.cast(value, _INSTANT)
        there = _at_zone(call, zone, instant) if zone else local(call, instant)
        if _BELOW_A_DAY.match(call.constant(field, "field")):
            # The offset is kept. DuckDB would merge the hour that occurs twice in autumn.
            template = "a0 - (a1 - date_trunc(a2, a1))"
            return time_zones.from_utc(call.sql(template, _in_utc(call, instant), there, field))
        if zone:
            return _at_zone(call, zone, _truncated(call, field, there))
    return _of_instant(call, "date_trunc(a1, a0)", value, field)


@RULES.of("date_bin(INTERVAL, timestamp, timestamp|date|unknown)")
def _local_bin(call: Call, stride: Value, value: Value, origin: Value) -> Value:
    checked = call.sql(_STRIDE, stride)
    return call.sql("time_bucket(a0, a1, a2::TIMESTAMP)", checked, value, origin)


@RULES.of("date_bin(INTERVAL, DATETIME, DATETIME)")
def _bin(call: Call, stride: Value, *values: Value) -> Value:
    found = _local_bin(call, stride, *(_in_utc(call, one) for one in values))
    return time_zones.from_utc(found) if call.context.zone else found


@RULES.of("timezone(unknown|text|interval, DATETIME)")
def _at_zone(call: Call, zone: Value, value: Value) -> Value:
    name = constant_of(zone)
    if name and (found := _POSIX_ZONE.fullmatch(name)):
        # As in POSIX, a positive offset is west of Greenwich.
        offset = f"{'' if found[1] == '-' else '-'}{found[2]}{found[3] or ':00'}:00"
        zone = call.cast(string(offset), "INTERVAL")
    elif name and not _ZONE.fullmatch(name):
        raise unsupported(
            f"the time zone {name[:80]!r} is ambiguous; write it like 'Europe/Berlin'"
        )
    is_local = call.type_of(value) == "timestamp"
    if zone.kind is types.Kind.INTERVAL:
        if is_local:
            return time_zones.from_utc(call.sql("a0 - a1", value, zone))
        return call.sql("a0 + a1", _in_utc(call, value), zone)
    if name and name.upper() == "UTC":
        return (
            time_zones.from_utc(call.cast(value, "TIMESTAMP")) if is_local else _in_utc(call, value)
        )
    return call.sql("timezone(a0, a1)", zone, value if is_local else call.cast(value, _INSTANT))


@RULES.of("+ -(timestamptz, interval)", "+(timestamptz, unknown)")
def _shifted(call: Call, value: Value, interval: Value) -> Value:
    interval = call.cast(interval, "INTERVAL")
    if not call.context.evaluator.zone:
        return _of_instant(call, f"a0 {call.name} a1", value, interval)
    # Across a change of the offset, the order matters. DuckDB subtracts the hours first.
    months, days = (call.sql(f"date_trunc('{unit}', a0)", interval) for unit in ("month", "day"))
    template = "a0 ± a1 ± (a2 - a3) ± (a4 - a5)".replace("±", call.name)
    return call.sql(template, call.cast(value, _INSTANT), months, days, months, interval, days)


@RULES.of("-(timestamptz, DATETIME)", "-(DATETIME, timestamptz)")
def _difference(call: Call, *values: Value) -> Value:
    return call.sql("a0 - a1", *(_in_utc(call, one) for one in values))


@RULES.of("age(DATETIME, DATETIME)")
def _age(call: Call, *values: Value) -> Value:
    if "timestamptz" in map(call.type_of, values):
        values = tuple(call.cast(one, _INSTANT) for one in values)
    return call.sql("age(a0::TIMESTAMP, a1::TIMESTAMP)", *(local(call, one) for one in values))


@RULES.of("make_interval(NUMBER, ...)")
def _make_interval(call: Call, *values: Value) -> Value:
    written = call.node.labels if isinstance(call.node, Function) else ()
    labels = [*map(str.lower, written)] or [""] * len(values)
    if len(labels) > len(_INTERVAL_PARTS) or not {"", *_INTERVAL_PARTS}.issuperset(labels):
        raise invalid(f"the arguments of make_interval are {', '.join(_INTERVAL_PARTS)}")
    total = call.sql("to_days(0)")
    for label, default, value in zip(labels, _INTERVAL_PARTS, values, strict=False):
        total = call.sql(f"a1 + {_INTERVAL_PARTS[label or default]}", value, total)
    return total


RULES.add(
    {
        "-(date, date|unknown)": "(a0 - a1::DATE)::INTEGER",
        "+(date, int)": "a0 + a1::INTEGER",
        "-(date, int)": "a0 - a1::INTEGER",
        "+(timestamp|time|interval, unknown)": "a0 + a1::INTERVAL",
        "-(time, time)": "to_microseconds(epoch_us(a0) - epoch_us(a1))",
        "*(interval, NUMBER)": "a0 * a1::DOUBLE",
        "*(NUMBER, interval)": "a1 * a0::DOUBLE",
        "/(interval, NUMBER)": unless("a1 = 0", "division by zero", "a0 / a1::DOUBLE"),
    }
)
