"""Comparisons with a ``real`` column of a followed table.

The column is stored as the DOUBLE of the digits that PostgreSQL prints, such as 0.1. PostgreSQL
compares the value itself, which is 0.10000000149…, so there it is greater than the number 0.1.
Only a string literal, or a constant in a list after IN, is first rounded to a ``real``.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np

from aggregator.statement.placeholders import Placeholder, ValuesNeeded
from aggregator.values import types
from aggregator.values.coercions import spelled_number
from aggregator.values.types import Kind, Type
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder_common.syntax import tree
from alder_common.syntax.nodes import And, Cast, Expression

_NEAR_LARGEST_REAL: Final = 3.4e38
_FLOAT: Final = types.named_type("FLOAT")


def exact_value(value: Value) -> Value:
    """The DOUBLE that PostgreSQL compares for a ``real``."""
    return Value(tree.cast(tree.cast(value.node, "FLOAT"), "DOUBLE"), types.DOUBLE)


def needs_exact_value(real: Type, other: Type) -> bool:
    """True if the first type is a ``real``, whose stored digits would compare wrongly.

    A number that is computed from a ``real`` is based on these digits too, as in ``r = abs(r)``.
    """
    is_unrelated = not (other.is_table_real or other.is_from_real)
    return real.is_table_real and other.kind is Kind.NUMBER and is_unrelated


def round_if_string(operand: Value) -> Value:
    """A numeral in a string literal as a ``real``. Any other operand is returned as it is."""
    if isinstance(operand.node, Placeholder):
        raise ValuesNeeded(operand.node)
    is_numeral = operand.literal is not None and spelled_number(operand.literal) is not None
    return _round(operand) if is_numeral else operand


def round_list(items: Sequence[Value]) -> Sequence[Value]:
    """The items of ``real IN (…)``. Several constants share a type, which is usually ``real``."""
    if any(isinstance(item.node, Placeholder) for item in items):
        raise ValuesNeeded(*(item.node for item in items))
    constants = [item for item in items if not tree.column_names(item.node)]
    if len(constants) < 2 or any(item.type.sql == sql_types.DOUBLE for item in constants):
        return items
    return [
        _round(item) if item.kind is Kind.NUMBER and not tree.column_names(item.node) else item
        for item in items
    ]


def compare_constant(operator: str, real: Value, operand: Value) -> Expression | None:
    """A comparison that indexes can serve, because it reads the stored DOUBLE without a cast.

    A stored value is closer to its ``real`` than to any other, so the midpoint between two
    neighboring reals also separates their stored values. Returns None for other comparisons.
    """
    number = _constant_number(operand)
    if number is None:
        return None
    nearest = float(np.float32(number))
    if nearest == number == float(f"{number:.6g}"):  # PostgreSQL prints all its digits.
        return tree.comparison(operator, real.node, _double(number))
    below = _midpoint(nearest, -np.inf)
    above = _midpoint(nearest, np.inf)
    if nearest != number:  # No real equals the number, and no stored value equals a midpoint.
        return tree.comparison(operator, real.node, below if number < nearest else above)
    if operator == "=":
        return And((tree.comparison(">", real.node, below), tree.comparison("<", real.node, above)))
    if operator in {"<", ">="}:
        return tree.comparison(operator, real.node, below)
    if operator in {">", "<="}:
        return tree.comparison(operator, real.node, above)
    return None


def _round(operand: Value) -> Value:
    return Value(tree.cast(operand.node, "FLOAT"), _FLOAT)


def _constant_number(operand: Value) -> float | None:
    """The value of a literal, or of its cast to a float, if it lies between two finite reals."""
    node = operand.node
    if operand.kind is not Kind.NUMBER:
        return None
    if isinstance(node, Cast) and operand.type.sql.is_float:
        node = node.child
    _, text = tree.literal(node) or ("", "")
    numeral = spelled_number(text)
    if numeral is None or abs(float(numeral)) > _NEAR_LARGEST_REAL:
        return None
    return float(np.float32(numeral)) if operand.type.sql == _FLOAT.sql else float(numeral)


def _midpoint(real: float, direction: float) -> Expression:
    neighbor = np.nextafter(np.float32(real), np.float32(direction))
    midpoint = (real + float(neighbor)) / 2
    # An index takes only a short literal. Rounding is safe unless it gives a value that may be
    # stored, which has at most 9 digits.
    rounded = float(f"{midpoint:.13g}")
    return _double(midpoint if rounded == float(f"{midpoint:.9g}") else rounded)


def _double(number: float) -> Expression:
    # Without an exponent, DuckDB would read the literal as a DECIMAL, and might round it twice.
    return tree.constant("NUMERIC", np.format_float_scientific(number, trim="0"))
