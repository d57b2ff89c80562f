"""Keeps DuckDB from rounding wide integers where they share a column or list with floats.

That is the case in CASE, COALESCE, VALUES and set operations, whose common type would be DOUBLE.
"""

from collections.abc import Sequence
from typing import Final

from aggregator.statement.templates import fill_template
from aggregator.values import coercions, types, wide_numbers
from aggregator.values.context import Context
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder_common.sql.integer_widths import WIDE_MIN

_UNLESS_ROUNDED: Final = (
    f"CASE WHEN abs(a0::DOUBLE) >= {WIDE_MIN} AND a0::DOUBLE::BIGNUM <> {wide_numbers.OF_DECIMAL} "
    "THEN CAST('Alder: a set operation would round the integer ' || a0::VARCHAR || ' to a DOUBLE; "
    "cast both inputs to one type' AS BOOLEAN)::INTEGER::{} ELSE a0 END"
)


def unrounded(context: Context, values: Sequence[Value]) -> Sequence[Value]:
    """The values, in which stored wide integers have become mixed values if they meet floats.

    So do wide constants among other constants. Beside a column, one is rather a sentinel.
    """
    present = [one for one in values if one.kind is not Kind.NULL]
    constants = [wide_numbers.constant(one.node) for one in present]
    if None not in constants:
        pairs = zip(present, constants, strict=True)
        wide = [one for one, own in pairs if own and abs(own) >= WIDE_MIN and own != float(own)]
    else:
        wide = [one for one in present if one.type.innermost.kind is Kind.NUMBER]
        wide = [one for one in wide if one.type.innermost.integers]
    if not (wide and any(wide_numbers.is_float(context, one) for one in present)):
        return values
    if None in constants:
        wide = [one for one in wide if wide_numbers.is_wide(context, one.type.innermost)]
    return [_as_mixed(context, one) if one in wide else one for one in values]


def _as_mixed(context: Context, value: Value) -> Value:
    if value.kind is Kind.LIST:
        return context.mapped(value, lambda one: _as_mixed(context, one))
    return Value(coercions.json(value), types.WIDE_NUMBERS)


def comparable(context: Context, values: Sequence[Value]) -> Sequence[Value]:
    """The inputs of a set operation that compares rows. It fails rather than round an integer."""
    values = unrounded(context, values)
    numbers = [one for one in values if one.kind is Kind.NUMBER]
    is_one_type = len({one.type.sql or id(one) for one in numbers}) < 2
    if is_one_type or any(one.type.is_dynamic for one in values):
        return values
    if not any(wide_numbers.is_float(context, one) for one in numbers):
        return values

    def checked(value: Value) -> Value:
        known = wide_numbers.size_numbers(context, value).type
        is_exact = bool(known.sql) and not wide_numbers.is_float(context, Value(value.node, known))
        if not is_exact or wide_numbers.is_narrow(context, known):
            return value
        return Value(fill_template(_UNLESS_ROUNDED.format(known.sql), value.node), known)

    return [checked(one) if one in numbers else one for one in values]
