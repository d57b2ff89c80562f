"""Times that follow from now(), such as ``now() - INTERVAL 1 DAY``, computed without DuckDB.

A cached plan has a placeholder for each such time. All of this is for statements in UTC.
"""

from calendar import monthrange
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from aggregator.statement import security
from alder_common.syntax import tree
from alder_common.syntax.nodes import Cast, Constant, Expression, Function, TypeName

NOW_US_MAX: Final = 1 << 57
"""With the limits below, no time leaves the years 2 to 9998."""
_STEPS_MAX: Final = 8
_MONTHS_MAX: Final = 1_200
_LENGTH_MAX: Final = timedelta(days=36_600)
_EPOCH: Final = datetime(1970, 1, 1)
_UNITS: Final = {unit: timedelta(**{f"{unit}s": 1}) for unit in ("second", "minute", "hour", "day")}
_DAY: Final = _UNITS["day"]

IntervalOf = Callable[[Expression], tuple[int, int] | None]
"""The months and the further microseconds of a constant INTERVAL; None for anything else."""


@dataclass(frozen=True, slots=True)
class _Step:
    """Adds months, then adds a length, and then rounds down to a multiple of ``unit``."""

    months: int = 0
    length: timedelta = timedelta()
    unit: timedelta | None = None


@dataclass(frozen=True, slots=True)
class ClockTime:
    """The steps that lead from now() to a TIMESTAMP, or to a DATE."""

    steps: tuple[_Step, ...] = ()
    is_date: bool = False

    def compute(self, now_us: int) -> datetime:
        """The time for a value of now() between 0 and ``NOW_US_MAX``."""
        moment = _EPOCH + timedelta(microseconds=now_us)
        for step in self.steps:
            if step.months:
                year, month = divmod(12 * moment.year + moment.month - 1 + step.months, 12)
                day = min(moment.day, monthrange(year, month + 1)[1])
                moment = moment.replace(year, month + 1, day)
            moment += step.length
            if step.unit:
                moment -= (moment - _EPOCH) % step.unit
        return moment


def read_clock_time(node: Expression, interval_of: IntervalOf) -> ClockTime | None:
    """Describes a bound expression; None unless it is one of the known forms."""

    def extend(inner: Expression, step: _Step | None, is_date: bool = False) -> ClockTime | None:
        time = step and read_clock_time(inner, interval_of)
        if not (step and time) or len(time.steps) >= _STEPS_MAX:
            return None
        return ClockTime((*time.steps, step), is_date)

    def add(interval: Expression, sign: int) -> _Step | None:
        if not (parts := interval_of(interval)):
            return None
        step = _Step(sign * parts[0], timedelta(microseconds=sign * parts[1]))
        return step if abs(step.months) <= _MONTHS_MAX and abs(step.length) <= _LENGTH_MAX else None

    match security.CLOCK.get(security.clock_call(node)):
        case "TIMESTAMP":
            return ClockTime()
        case "DATE":
            return ClockTime((_Step(unit=_DAY),), is_date=True)
    match node:
        case Function("ago", [interval]):
            return extend(tree.function("now"), add(interval, -1))
        case Function("+" | "-" as operator, [inner, amount]):
            sign, days = int(f"{operator}1"), tree.row_count(amount, _LENGTH_MAX.days)
            if days is None:
                return extend(inner, add(amount, sign))
            is_date = (time := read_clock_time(inner, interval_of)) and time.is_date
            return extend(inner, _Step(length=sign * days * _DAY), True) if is_date else None
        case Function("date_trunc", [Constant("STRING", unit), inner]) if unit.lower() in _UNITS:
            return extend(inner, _Step(unit=_UNITS[unit.lower()]))
        case Cast(inner, TypeName("DATE", ())):
            return extend(inner, _Step(unit=_DAY), is_date=True)
        case Cast(inner, TypeName("TIMESTAMP" | "TIMESTAMPTZ", ())) | Function(
            "timezone", [Constant("STRING", "UTC"), inner]
        ):
            time = read_clock_time(inner, interval_of)
            return time and ClockTime(time.steps)
    return None
