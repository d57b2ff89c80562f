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

from aggregator.statement import instants, tree
from aggregator.statement.names import Field
from aggregator.statement.parameters import timestamp_literal
from aggregator.statement.syntax import Parser
from aggregator.statement.templates import filled
from alder.errors import AlderError

FOLDED_MAX: Final = 32
"""Each value costs a call to DuckDB, so a statement's further distinct values stay as they are."""
_CHEAP: Final = re.compile(
    r"[-+*/%]|//|to_[a-z]+s|to_timestamp|epoch(_[mu]s)?|make_(date|timestamp(_ms|tz)?)|date_?trunc"
    r"|time_bucket|date_add|add|subtract|timezone|strptime|trunc|floor|ceil|round|least|greatest"
)
"""The functions that planning may evaluate, because it has no deadline."""
_ROUNDING: Final[dict[str, tuple[Callable[[Fraction], int], Callable[[Fraction], int]]]] = {
    "COMPARE_LESSTHAN": (ceil, floor),
    "COMPARE_LESSTHANOREQUALTO": (floor, ceil),
    "COMPARE_GREATERTHAN": (floor, ceil),
    "COMPARE_GREATERTHANOREQUALTO": (ceil, floor),
    "COMPARE_EQUAL": (round, round),
}
"""How to round a value on the right side of a comparison, and on its left side."""
_MICROSECONDS: Final = {"TIMESTAMP": 1, "DATE": 86_400_000_000}
_NUMBERS: Final = frozenset({"BIGINT", "INTEGER", "DOUBLE"})
_TIME_TYPE: Final = re.compile(r"DATE|TIMESTAMP(_S|_MS| WITH TIME ZONE)?")
_NUMBER_TYPE: Final = re.compile(r"(TINY|SMALL|BIG)INT|INTEGER|DOUBLE|DECIMAL\(\d+,1?\d\)")
_EXACT_IN_DOUBLE: Final = 1 << 53
_TYPED_TIME: Final = "typeof(a0) || ':' || epoch_us(a0)"
_TYPED_LOCAL_DAY: Final = (
    "typeof(a0) || ':' || CASE WHEN typeof(a0) LIKE '%ZONE' THEN epoch_us(a0::DATE) + "
    "sign(epoch_us(a0) - epoch_us(a0::DATE::TIMESTAMPTZ)) ELSE epoch_us(a0) END"
)
"""Under a time zone, only dates are compared with an instant as they are stored.

For them it only matters whether the instant is at, before or after the midnight of its local date.
"""
_TYPED_NUMBER: Final = "typeof(a0) || ':' || CAST(a0 AS VARCHAR)"


class Folding:
    """Folds the constants of one bound statement."""

    def __init__(self, field_of: Callable[[str], Field | None], parser: Parser) -> None:
        self._field_of = field_of
        self._parser = parser
        self._values: dict[tuple[str, str], Fraction | None] = {}
        """Equal expressions must stay equal, or a select list would not match its GROUP BY."""

    def folded(self, node: tree.Node) -> tree.Node:
        """The tree with literals in all comparisons that allow it."""
        kind = str(node.get("type"))
        if kind in _ROUNDING:
            on_right, on_left = _ROUNDING[kind]
            left, right = node["left"], node["right"]
            node = node | {
                "left": self._literal(right, left, on_left),
                "right": self._literal(left, right, on_right),
            }
        elif kind == "COMPARE_BETWEEN":
            node = node | {
                "lower": self._literal(node["input"], node["lower"], ceil),
                "upper": self._literal(node["input"], node["upper"], floor),
            }
        return tree.mapped(node, self.folded)

    def _literal(
        self, column: tree.Node, node: tree.Node, rounded: Callable[[Fraction], int]
    ) -> tree.Node:
        """The literal for a value that is compared with a column, or else the value itself."""
        sql_type = self._type_of(column)
        if not sql_type or _is_literal(node, sql_type) or not _is_cheap(node):
            return node
        key = tree.identity(node), sql_type
        try:
            if key not in self._values and len(self._values) < FOLDED_MAX:
                self._values[key] = None  # It stays so if the evaluation fails.
                self._values[key] = self._value(node, sql_type)
            value = self._values.get(key)
            is_exact = rounded is round or sql_type == "DOUBLE"
            if value is None or (is_exact and value.denominator > 1):
                return node
            if sql_type in _NUMBERS:
                return tree.constant("INTEGER", str(rounded(value)))
            return timestamp_literal(rounded(value) * _MICROSECONDS[sql_type], sql_type)
        except AlderError:
            return node  # The query fails only if it evaluates the expression.

    def _type_of(self, node: tree.Node) -> str:
        """The type of a column of numbers or times, or of times in strings; else ""."""
        if node.get("type") == "COLUMN_REF":
            field = self._field_of(node["column_names"][-1])
            sql_type = "" if field is None else field.sql_type
            return sql_type if sql_type in _NUMBERS or sql_type in _MICROSECONDS else ""
        return "TIMESTAMP" if node.get("is_time") else ""

    def _value(self, node: tree.Node, sql_type: str) -> Fraction | None:
        """The value in the units of the column; None if they can't be compared exactly."""
        is_time = sql_type in _MICROSECONDS
        typed_time = _TYPED_LOCAL_DAY if self._parser.zone else _TYPED_TIME
        found = self._parser.constant_text(filled(typed_time if is_time else _TYPED_NUMBER, node))
        kind, _, text = (found or "").partition(":")
        if is_time:
            unit = _MICROSECONDS[sql_type]
            return Fraction(int(text), unit) if _TIME_TYPE.fullmatch(kind) else None
        if not _NUMBER_TYPE.fullmatch(kind) or not isfinite(float(text)):
            return None
        value = Fraction(float(text) if kind == "DOUBLE" else text)
        return value if abs(value) < _EXACT_IN_DOUBLE else None


def _is_literal(node: tree.Node, sql_type: str) -> bool:
    """True if an index can use the value as it is, or if its type depends on the column."""
    if found := tree.literal(node):
        return found[0] != "NUMERIC" or sql_type not in _NUMBERS - {"DOUBLE"}
    is_cast = node.get("type") == "OPERATOR_CAST" and tree.literal(node["child"]) is not None
    return is_cast and sql_type in _MICROSECONDS and node["type_expr"].get("type_name") == sql_type


def _is_cheap(node: tree.Node) -> bool:
    """True for an expression of literals, casts and cheap functions."""
    return all(
        part["class"] in {"CONSTANT", "CAST", "TYPE"} or _CHEAP.fullmatch(tree.function_name(part))
        for part in tree.walk(node)
        if "class" in part and not instants.is_conversion(part)
    )
