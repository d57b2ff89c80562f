"""Compares results by their values, whatever types carry them."""

import math
import re
from datetime import UTC, date, datetime
from decimal import Decimal

import pyarrow as pa

_NUMBER = re.compile(r"-?\d+(\.\d+)?")
_TIME = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d(:\d\d)?)?")
_DAY_NS = 86_400 * 10**9


def same_rows(expected, actual, is_ordered):
    """True if two results have the same rows, and in the same order if that is defined."""
    expected, actual = _plain(expected), _plain(actual)
    if len(expected) != len(actual) or is_ordered:
        return _same(expected, actual)
    for row in expected:
        place = next((at for at, other in enumerate(actual) if _same(row, other)), None)
        if place is None:
            return False
        del actual[place]
    return True


def shown(rows):
    """A result in short, for a report."""
    text = str(_plain(rows))
    return f"{len(rows)} rows {text[:400]}"


def _plain(value):
    """A value without its representation. A missing member is the same as a null one."""
    match value:
        case pa.MonthDayNano():
            return f"{value.months} months {(value.days * _DAY_NS + value.nanoseconds) / 1e9} s"
        case list() | tuple():
            return [_plain(one) for one in value]
        case dict():
            return {key: _plain(one) for key, one in value.items() if one is not None}
        case str() if _NUMBER.fullmatch(value):
            return float(value)
        case str() if _TIME.fullmatch(value):
            return _plain(datetime.fromisoformat(value))
        case datetime():
            in_utc = value.astimezone(UTC).replace(tzinfo=None) if value.tzinfo else value
            return in_utc.isoformat(" ")
        case date():
            return f"{value} 00:00:00"
        case Decimal():
            return float(value)
    return value


def _same(one, other):
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(map(_same, one, other, strict=True))
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(_same(one[key], other[key]) for key in one)
    if {type(one), type(other)} in ({float}, {float, int}):
        both_nan = math.isnan(one) and math.isnan(other)
        return both_nan or math.isclose(one, other, rel_tol=1e-10, abs_tol=1e-7)
    return type(one) is type(other) and one == other
