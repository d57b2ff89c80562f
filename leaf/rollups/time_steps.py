"""Recognizes step functions of a time, such as ``date_trunc('day', t)`` or ``t >= '2030-01-01'``.

A monotonic function that has the same value for the first and the last time in a rollup's bucket
has that value for all rows of the bucket. DuckDB checks that for each bucket, so nothing here has
to know widths, calendars or time zones.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Between,
    Cast,
    Comparison,
    Constant,
    Expression,
    Function,
    Node,
    Operator,
)

_UNITS: Final = {
    part: unit
    for unit, parts in {
        "minute": "minute",
        "hour": "hour",
        "day": "day dayname dayofmonth dayofweek dayofyear dow doy isodow weekday",
        "week": "week weekofyear yearweek isoyear",
        "month": "month monthname",
        "quarter": "quarter",
        "year": "year",
    }.items()
    for part in parts.split()
}
"""For each part of a time, the unit within which it stays the same."""


@dataclass(frozen=True, slots=True)
class TimeStep:
    """A function of ``time``, which changes only with the ``monotonic`` ones or the ``unit``."""

    time: Expression
    monotonic: tuple[Expression, ...] = ()
    unit: str = ""

    def print_checks(self, print_sql: Callable[[Expression], str]) -> list[str]:
        """Prints the monotonic expressions that must not change within a bucket."""
        if self.unit:
            return [f"date_trunc('{self.unit}', {print_sql(self.time)})"]
        return [*map(print_sql, self.monotonic)]


def find_bucketed_time(node: Node) -> Expression | None:
    """The time that an expression rounds down to a bucket; None for any other expression."""
    match node:
        case Cast(time) if _get_cast_type(node) == "date":
            return time
        case Function("date_trunc" | "time_bucket", [width, time]) if _is_constant(width):
            return time
        case Function("time_bucket", [width, time, origin]) if _is_constant(width, origin):
            # With an offset in months instead of an origin, the function would not be monotonic.
            return time if _get_cast_type(origin) in {"date", "timestamp"} else None
    return None


def find_time_step(node: Node) -> TimeStep | None:
    """Describes an expression that is a step function, provided that its operand is a time."""
    match node:
        case Expression() if time := find_bucketed_time(node):
            return TimeStep(time, (node,))
        case Comparison("<" | "<=" | ">" | ">=", left, right):
            sides = [side for side in (left, right) if not _is_constant(side)]
            return TimeStep(sides[0], (node,)) if len(sides) == 1 else None
        case Between(time, low, high) if _is_constant(low, high):
            return TimeStep(time, (Comparison(">=", time, low), Comparison("<=", time, high)))
        case Operator("IS NULL" | "IS NOT NULL", [time]):
            return TimeStep(time)
        case Function("date_part", [Constant(_, part), time, *_]) | Function(part, [time, *_]):
            return TimeStep(time, unit=unit) if (unit := _UNITS.get(part.lower())) else None
    return None


def is_zoned(node: Expression, time: Expression) -> bool:
    """True for the conversion through which a query under a time zone reads a stored time."""
    match node:
        case Operator("COALESCE", [Function() as first, *others]):
            return is_zoned(first, time) and all(
                isinstance(other, Cast)
                and _get_cast_type(other).startswith("timestamp")
                and other.child == time
                for other in others
            )
        case Function("make_timestamptz", [Function("epoch_us", [stored])]):
            return stored == time
    return False


def _is_constant(*nodes: Expression) -> bool:
    return not tree.last_names(*nodes)


def _get_cast_type(node: Expression) -> str:
    return node.type.name.lower() if isinstance(node, Cast) and not node.is_try else ""
