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

from aggregator.statement import tree
from aggregator.statement.names import Field
from aggregator.statement.parameters import timestamp_literal
from aggregator.statement.syntax import Parser
from aggregator.statement.templates import filled
from alder.errors import AlderError

FOLDED_MAX: Final = 32
"""Each value costs a call to DuckDB, so a statement's further values stay as they are."""
_CHEAP: Final = re.compile(
    r"[-+*/%]|//|to_[a-z]+s|to_timestamp|epoch(_[mu]s)?|make_(date|timestamp(_ms)?)|date_?trunc"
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
_TYPED_NUMBER: Final = "typeof(a0) || ':' || CAST(a0 AS VARCHAR)"


class Folding:
    """Folds the constants of one bound statement."""

    def __init__(self, field_of: Callable[[str], Field | None], parser: Parser) -> None:
        self._field_of = field_of
        self._parser = parser
        self._left = FOLDED_MAX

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
        if not (sql_type and self._left) or _is_literal(node, sql_type) or not _is_cheap(node):
            return node
        self._left -= 1
        try:
            value = self._value(node, sql_type)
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
        found = self._parser.constant_text(filled(_TYPED_TIME if is_time else _TYPED_NUMBER, node))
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
        if "class" in part
    )
