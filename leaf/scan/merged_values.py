"""What a condition on a field of several stored types means for each of its columns.

See :mod:`alder_common.fragments.merged_paths`. The values may find more rows than match.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import date, timedelta
from math import isfinite
from typing import Final

from alder.catalog import sql_types
from alder.catalog.sql_types import SqlType
from alder_common.fragments.merged_paths import MergedPath
from alder_common.sql.declared_types import INTEGER_ENDINGS

Scalar = str | int | float | bool
Values = tuple[str | int | float, ...]
_EXACT_INT_MAX: Final = 1 << 53
_EQUAL: Final = frozenset({"=", "in"})
_SIGNS: Final = {"<": 1, "<=": 1, ">": -1, ">=": -1}
_NOISE: Final = 1e-14
"""A float within this share of a decimal may be converted to it."""
_DATE_LENGTH: Final = len("2026-03-01")


def as_lookups(
    merged: MergedPath, operator: str, values: Sequence[Scalar]
) -> list[tuple[str, Sequence[Scalar]]]:
    """The operators and values that stand for a term.

    Equal times and decimals may be stored in different forms, so they are looked up as ranges.
    """
    target = SqlType(merged.sql_type)
    if operator in _EQUAL and (target.is_decimal or _is_time(target)):
        return [(">=", [min(values)]), ("<=", [max(values)])]
    is_listed = operator in _EQUAL and target != sql_types.UUID
    return [("in", values)] if is_listed else [(operator, values)] * (operator in _SIGNS)


def convert_values(
    merged: MergedPath,
    operator: str,
    values: Sequence[Scalar],
    tag: str,
    in_own_type: Callable[[], Values | None],
) -> Values | None:
    """The values of a lookup for the column ``tag``; None if any of its values may match.

    ``in_own_type`` converts them as for a column that is compared directly.
    """
    target, first = SqlType(merged.sql_type), values[0]
    if target == sql_types.UUID:
        return None
    if target == sql_types.VARCHAR and tag in {"int", "float"}:
        return _as_numbers(values, tag) if operator in _EQUAL else None
    if target.is_decimal and tag in {"int", "float"}:
        margin = 10.0**-target.scale + abs(float(first)) * _NOISE  # Numbers are rounded.
        return (float(first) + _SIGNS[operator] * margin,)
    if tag == "string" and target == sql_types.BIGINT and operator in _EQUAL:
        return tuple(f"{one}{end}" for one in values for end in INTEGER_ENDINGS)
    if tag == "string" and merged.is_declared and _is_time(target):
        # The planner has checked that all times begin with their date. An offset is below a day.
        with suppress(ValueError, OverflowError):
            day = date.fromisoformat(str(first)[:_DATE_LENGTH])
            return (str(day + timedelta(2 * _SIGNS[operator])),)
    is_number = tag in {"int", "float"} and (target.is_integer or target.is_float)
    is_own = tag == {sql_types.VARCHAR: "string"}.get(target, target.lower())
    return in_own_type() if is_number or is_own else None


def _is_time(target: SqlType) -> bool:
    return target.is_timestamp or target == sql_types.DATE


def _as_numbers(texts: Sequence[Scalar], tag: str) -> Values | None:
    """The numbers that are written as some strings, or that these parse as."""
    numbers = []
    for text in texts:
        with suppress(ValueError):
            numbers.append(float(text))
    if not all(isfinite(one) and abs(one) < _EXACT_INT_MAX for one in numbers):
        return None
    return tuple(numbers if tag == "float" else (int(one) for one in numbers if one.is_integer()))
