"""Constant folding: replaces a computed value that is compared with a column by a literal.

Only literals can be looked up in indexes and zone maps, and most queries over events have a
condition such as ``_time > now() - INTERVAL 1 HOUR``. The literal has the column's type. If the
value lies between two values of that type, it is rounded so that the same rows match.
"""

import re
from collections.abc import Callable
from fractions import Fraction
from math import ceil, floor, isfinite
from typing import Final

from aggregator.planning.clock_times import ClockTime, read_clock_time
from aggregator.reads.distribution import INTEGERS
from aggregator.statement.evaluator import Evaluator
from aggregator.statement.instants import Instant, TextTime
from aggregator.statement.names import Field
from aggregator.statement.parameters import timestamp_literal
from aggregator.statement.placeholders import Placeholder
from aggregator.statement.templates import fill_template
from alder.catalog import sql_types
from alder.catalog.sql_types import SqlType
from alder.errors import AlderError
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Between,
    Cast,
    ColumnRef,
    Comparison,
    Constant,
    Expression,
    Node,
    Query,
    TypeName,
)

FOLDED_MAX: Final = 32
"""Each value costs a call to DuckDB, so a statement's further distinct values stay as they are."""
_CHEAP: Final = re.compile(
    r"[-+*/%]|//|to_[a-z]+s|to_timestamp|epoch(_[mu]s)?|make_(date|timestamp(_ms|tz)?)|date_?trunc"
    r"|time_bucket|date_add|add|subtract|timezone|strptime|trunc|floor|ceil|round|least|greatest"
)
"""The functions that planning may evaluate, because it has no deadline."""
_Rounding = Callable[[Fraction], int]
_ROUNDING: Final[dict[str, tuple[_Rounding, _Rounding]]] = {
    "<": (ceil, floor),
    "<=": (floor, ceil),
    ">": (floor, ceil),
    ">=": (ceil, floor),
    "=": (round, round),
}
"""How to round a value on the right side of a comparison, and on its left side."""
_MICROSECONDS: Final = {"TIMESTAMP": 1, "DATE": 86_400_000_000}
_NUMBERS: Final = frozenset({"BIGINT", "INTEGER", "DOUBLE"})
_TIME_TYPE: Final = re.compile(r"DATE|TIMESTAMP(_S|_MS| WITH TIME ZONE)?")
_SCALE_MAX: Final = 19
_EXACT_IN_DOUBLE: Final = 1 << 53
_TYPED_TIME: Final = "typeof(a0) || ':' || epoch_us(a0)"
_TYPED_LOCAL_DAY: Final = (
    "typeof(a0) || ':' || CASE WHEN typeof(a0) LIKE '%ZONE' THEN epoch_us(a0::DATE) + "
    "sign(epoch_us(a0) - epoch_us(a0::DATE::TIMESTAMPTZ)) ELSE epoch_us(a0) END"
)
"""For dates it only matters whether an instant is at, before or after its local midnight."""
_TYPED_LOCAL_TIME: Final = (
    "typeof(a0) || ':' || CASE WHEN typeof(a0) NOT LIKE '%ZONE' THEN epoch_us(a0) WHEN "
    "(a0 + INTERVAL 48 HOUR)::TIMESTAMP = (a0 - INTERVAL 48 HOUR)::TIMESTAMP + INTERVAL 96 HOUR "
    "THEN epoch_us(a0::TIMESTAMP) END"
)
"""Local times are in the order of their instants, except around a change of the zone's offset."""
_TYPED_LOCAL: Final = {"DATE": _TYPED_LOCAL_DAY, "TIMESTAMP": _TYPED_LOCAL_TIME}
_TYPED_NUMBER: Final = "typeof(a0) || ':' || CAST(a0 AS VARCHAR)"
_MONTHS: Final = "CAST(12 * datepart('year', a0) + datepart('month', a0) AS INTEGER)"
_TYPED_INTERVAL: Final = (
    f"typeof(a0) || ':' || {_MONTHS} || ':' || datepart('day', a0) || ':' || "
    f"epoch_us(TIMESTAMP '1970-01-01' + (a0 - to_months({_MONTHS})))"
)


class Folding:
    """Folds the constants of one bound statement."""

    def __init__(self, field_of: Callable[[str], Field | None], evaluator: Evaluator) -> None:
        self._field_of = field_of
        self._evaluator = evaluator
        self._values: dict[tuple[Expression, str], Fraction | None] = {}
        """Equal expressions must stay equal, or a select list would not match its GROUP BY."""

    def fold_constants(self, root: Query) -> Query:
        """The tree with literals in all comparisons that allow it."""
        return _replace_compared(root, self._literal)

    def take_clock_times(self, root: Query, first: int) -> tuple[Query, dict[int, ClockTime]]:
        """Puts placeholders, numbered from ``first``, for the compared times that follow now()."""
        times: dict[Expression, ClockTime | None] = {}

        def take(column: Expression, node: Expression, _: _Rounding) -> Expression:
            if self._type_of(column) != "TIMESTAMP":
                return node
            key = tree.identity(node)
            if key not in times and len(times) < FOLDED_MAX:
                time = read_clock_time(node, self._interval_of, bool(self._evaluator.zone))
                # DuckDB would compare a TIMESTAMPTZ with the column as a local time.
                times[key] = None if time and time.is_zoned else time
            return Placeholder(first + [*times].index(key), "TIMESTAMP") if times.get(key) else node

        root = _replace_compared(root, take)
        return root, {at: time for at, time in enumerate(times.values(), first) if time}

    def _interval_of(self, node: Expression) -> tuple[int, int, int] | None:
        if not _is_cheap(node):
            return None
        try:
            found = self._evaluator.constant_text(fill_template(_TYPED_INTERVAL, node))
        except AlderError:
            return None
        kind, *parts = (found or "").split(":")
        if kind != "INTERVAL":
            return None
        months, days, length_us = map(int, parts)
        return months, days, length_us - days * _MICROSECONDS["DATE"]

    def _literal(self, column: Expression, node: Expression, rounded: _Rounding) -> Expression:
        """The literal for a value that is compared with a column, or else the value itself."""
        if not self._can_evaluate(column, node):
            return node
        sql_type = self._type_of(column)
        key = tree.identity(node), sql_type
        try:
            if key not in self._values and len(self._values) < FOLDED_MAX:
                self._values[key] = None  # It stays so if the evaluation fails.
                self._values[key] = self._value(node, sql_type)
            value = self._values.get(key)
            is_exact = rounded is round or sql_type == sql_types.DOUBLE
            if value is None or (is_exact and value.denominator > 1):
                return node
            if sql_type in _NUMBERS:
                return tree.integer(rounded(value))
            return timestamp_literal(rounded(value) * _MICROSECONDS[sql_type], sql_type)
        except AlderError:
            return node  # The query fails only if it evaluates the expression.

    def _type_of(self, node: Expression) -> str:
        """The type of a column of numbers or times, or of times in strings; else ""."""
        if isinstance(node, ColumnRef):
            field = self._field_of(node.names[-1])
            sql_type = "" if field is None else field.sql_type
            return sql_type if sql_type in _NUMBERS or sql_type in _MICROSECONDS else ""
        return "TIMESTAMP" if isinstance(node, TextTime) else ""

    def _value(self, node: Expression, sql_type: str) -> Fraction | None:
        """The value in the units of the column; None if they can't be compared exactly."""
        is_time = sql_type in _MICROSECONDS
        typed_time = _TYPED_LOCAL[sql_type] if is_time and self._evaluator.zone else _TYPED_TIME
        found = self._evaluator.constant_text(
            fill_template(typed_time if is_time else _TYPED_NUMBER, node)
        )
        kind, _, text = (found or "").partition(":")
        if is_time:
            unit = _MICROSECONDS[sql_type]
            return Fraction(int(text), unit) if _TIME_TYPE.fullmatch(kind) else None
        sql = SqlType(kind)
        is_number = sql in INTEGERS or sql == sql_types.DOUBLE
        if not (is_number or (sql.precision and sql.scale <= _SCALE_MAX)) or not isfinite(
            float(text)
        ):
            return None
        value = Fraction(float(text) if kind == "DOUBLE" else text)
        return value if abs(value) < _EXACT_IN_DOUBLE else None

    def may_fold(self, node: Node) -> bool:
        """True if a node compares a column with a value that can be folded."""
        match node:
            case Comparison(_, left, right):
                return self._can_evaluate(left, right) or self._can_evaluate(right, left)
            case Between(column, low, high):
                return self._can_evaluate(column, low) or self._can_evaluate(column, high)
        return False

    def _can_evaluate(self, column: Expression, value: Expression) -> bool:
        sql_type = self._type_of(column)
        return bool(sql_type) and not _is_literal(value, sql_type) and _is_cheap(value)


def _replace_compared(
    root: Query, change: Callable[[Expression, Expression, _Rounding], Expression]
) -> Query:
    """Replaces each operand of a comparison. ``change`` first gets the other operand."""

    def visit(node: Expression) -> Expression:
        if isinstance(node, Comparison) and node.operator in _ROUNDING:
            on_right, on_left = _ROUNDING[node.operator]
            left = change(node.right, node.left, on_left)
            node = node.replace(left=left, right=change(node.left, node.right, on_right))
        elif isinstance(node, Between):
            low = change(node.value, node.low, ceil)
            node = node.replace(low=low, high=change(node.value, node.high, floor))
        return tree.map_operands(node, visit)

    return tree.map_operands(root, visit)


def _is_literal(node: Expression, sql_type: str) -> bool:
    """True if an index can use the value as it is, or if its type depends on the column."""
    match node:
        case Constant(kind):
            return kind != "NUMERIC" or sql_type not in _NUMBERS - {"DOUBLE"}
        case Cast(Constant(), TypeName(name)):
            return sql_type in _MICROSECONDS and name == sql_type
    return False


def _is_cheap(node: Expression) -> bool:
    """True for an expression of literals, casts and cheap functions."""
    return all(
        isinstance(part, Constant | Cast | TypeName | Instant)
        or _CHEAP.fullmatch(tree.function_name(part))
        for part in tree.find_all(Expression, node)
    )
