"""Times that follow from now(), such as ``now() - INTERVAL 1 DAY``, computed without DuckDB.

A cached plan has a placeholder for each such time. Under a time zone, days and months depend on the
zone's rules, which only DuckDB applies. So a TIMESTAMPTZ may then only move by hours or less.
"""

from calendar import monthrange
from collections.abc import Callable
from dataclasses import dataclass, replace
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

IntervalOf = Callable[[Expression], tuple[int, int, int] | None]
"""The months, days and microseconds of a constant INTERVAL; None for anything else."""


@dataclass(frozen=True, slots=True)
class _Step:
    """Adds months, then adds a length, and then rounds down to a multiple of ``unit``."""

    months: int = 0
    length: timedelta = timedelta()
    unit: timedelta | None = None


@dataclass(frozen=True, slots=True)
class ClockTime:
    """The steps that lead from now() to a TIMESTAMP, a DATE, or a TIMESTAMPTZ in a time zone."""

    steps: tuple[_Step, ...] = ()
    is_date: bool = False
    is_zoned: bool = False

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


def read_clock_time(node: Expression, interval_of: IntervalOf, has_zone: bool) -> ClockTime | None:
    """Describes a bound expression; None unless it is one of the known forms."""

    def read(inner: Expression) -> ClockTime | None:
        return read_clock_time(inner, interval_of, has_zone)

    def extend(time: ClockTime | None, step: _Step, is_date: bool = False) -> ClockTime | None:
        if not time or len(time.steps) >= _STEPS_MAX or (time.is_zoned and step.unit):
            return None
        return ClockTime((*time.steps, step), is_date, time.is_zoned)

    def add(time: ClockTime | None, interval: Expression, sign: int) -> ClockTime | None:
        if not (time and (parts := interval_of(interval))):
            return None
        months, days, microseconds = parts
        length = timedelta(days, microseconds=microseconds)
        if abs(months) > _MONTHS_MAX or abs(length) > _LENGTH_MAX:
            return None
        is_local = time.is_zoned and (months or days)
        return None if is_local else extend(time, _Step(sign * months, sign * length))

    match security.CLOCK.get(call := security.clock_call(node)):
        case "TIMESTAMP" if not (has_zone and "local" in call):
            return ClockTime(is_zoned=has_zone)
        case "DATE" if not has_zone:
            return ClockTime((_Step(unit=_DAY),), is_date=True)
    match node:
        case Function("ago", [interval]):
            return add(read(tree.function("now")), interval, -1)
        case Function("+" | "-" as operator, [inner, amount]):
            sign, days = int(f"{operator}1"), tree.row_count(amount, _LENGTH_MAX.days)
            time = read(inner)
            if days is None:
                return add(time, amount, sign)
            return (
                extend(time, _Step(length=sign * days * _DAY), True)
                if time and time.is_date
                else None
            )
        case Function("date_trunc", [Constant("STRING", unit), inner]) if unit.lower() in _UNITS:
            return extend(read(inner), _Step(unit=_UNITS[unit.lower()]))
        case Cast(inner, TypeName("DATE", ())):
            return extend(read(inner), _Step(unit=_DAY), is_date=True)
        case Cast(inner, TypeName("TIMESTAMP" | "TIMESTAMPTZ" as name, ())):
            time, is_zoned = read(inner), has_zone and name == "TIMESTAMPTZ"
            return replace(time, is_date=False) if time and time.is_zoned == is_zoned else None
        case Function("timezone", [Constant("STRING", "UTC"), inner]):
            time = read(inner)
            return ClockTime(time.steps) if time and time.is_zoned == has_zone else None
    return None
