"""Times in a `search`: date math, and numbers that count from 1970."""

import re
from datetime import UTC, datetime
from typing import Final

from aggregator.functions.date_math import DateMath
from aggregator.statement.security import UTC_NOW
from aggregator.statement.templates import fill_template
from aggregator.values import coercions, comparisons, time_zones, types
from aggregator.values.context import Context
from aggregator.values.value import Value
from alder_common.sql import text_times
from alder_common.syntax import tree
from alder_common.syntax.nodes import And, Expression

_EPOCH: Final = re.compile(r"([1-9]\d{8,18})(?:\.(\d+))?", re.ASCII)
_SECONDS_DIGITS_MAX: Final = 11
"""Up to this many digits count seconds. Each three more stand for the next finer unit."""
_EPOCH_TIME: Final = (
    "make_timestamp(try_cast(CASE WHEN a0 < 1e8 THEN NULL WHEN a0 < 1e11 THEN a0 * 1e6 "
    "WHEN a0 < 1e14 THEN a0 * 1e3 WHEN a0 < 1e17 THEN a0 * 1e0 WHEN a0 < 1e19 THEN a0 / 1e3 END "
    "AS BIGINT))"
)
_NANOSECONDS_YEARS: Final = 200
"""Timestamps with nanoseconds reach at least this far from now."""


def epoch_text(text: str) -> str | None:
    """The ISO form of a number of seconds, or of a finer unit, since 1970; else None."""
    if not (found := _EPOCH.fullmatch(text)) or text_times.key_of(text):
        return None
    digits = found[1]
    end = len(digits) - max(0, (len(digits) - _SECONDS_DIGITS_MAX + 2) // 3) * 3
    fraction = (digits[end:] + (found[2] or "")).ljust(9, "0")[:9]
    return f"{datetime.fromtimestamp(int(digits[:end]), UTC):%Y-%m-%dT%H:%M:%S}.{fraction}Z"


def of_numbers(context: Context, value: Value) -> Value:
    """The times for numbers since 1970. The size of each tells its unit."""
    found = Value(fill_template(_EPOCH_TIME, value.node), types.TIMESTAMP)
    return time_zones.from_utc(found) if context.zone else found


def of_strings(context: Context, value: Value) -> Value | None:
    """The times in strings; None if there can't be any."""
    if not text_times.has_times(context.spellings(value.type.string_origins)):
        return None
    return coercions.to(context, value, _time_type(context))


def compare(context: Context, value: Value, operator: str, time: DateMath) -> Expression:
    """Compares a time, or a string that is one, with date math.

    A rounded time stands for its whole period: ``<= now/d`` includes all of today.
    """
    if operator == "=" and time.is_rounded:
        return And(tuple(compare(context, value, sign, time) for sign in (">=", "<=")))
    rounds_up = time.is_rounded and operator in {">", "<="}
    node = _anchor(context, time.anchor)
    for step in time.steps:
        if step.count is not None:
            node = _plus(node, step.count, step.unit)
            continue
        node = _rounded(context, node, step.unit)
        if rounds_up:
            node = _plus(_plus(node, 1, step.unit), -1, "microsecond")
    if rounds_up:
        node, operator = _plus(node, 1, "microsecond"), ">=" if operator == ">" else "<"
    if value.type.sql.has_nanoseconds and (time.anchor or time.years > _NANOSECONDS_YEARS):
        value = Value(tree.cast(value.node, _time_type(context).sql), _time_type(context))
    return comparisons.compare_values(context, operator, value, Value(node, _time_type(context)))


def _time_type(context: Context) -> types.Type:
    return types.TIMESTAMPTZ if context.zone else types.TIMESTAMP


def _anchor(context: Context, text: str) -> Expression:
    if not (moment := text_times.key_of(text)):
        return UTC_NOW if context.overrides_zone else tree.function("now")
    is_local = not (context.zone and text_times.has_offset(text))
    return tree.cast(tree.string(moment[:-1] if is_local else moment), _time_type(context).sql)


def _rounded(context: Context, time: Expression, unit: str) -> Expression:
    if not (context.zone and unit == "hour"):
        return tree.function("date_trunc", tree.string(unit), time)
    # Where the clocks go back, date_trunc() would give the second of two equal hours.
    minutes = tree.function("to_minutes", tree.function("minute", time))
    return tree.operator("-", _rounded(context, time, "minute"), minutes)


def _plus(time: Expression, count: int, unit: str) -> Expression:
    return tree.operator("+", time, tree.function(f"to_{unit}s", tree.integer(count)))
