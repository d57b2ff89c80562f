"""The types, casts and functions whose results are certain to equal DuckDB's.

A timestamp is a number of microseconds and a date a number of days, both since 1970. For a value on
which DuckDB might differ or fail, a function raises ValueError or ArithmeticError.
"""

import operator
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from fnmatch import fnmatchcase
from itertools import accumulate
from typing import Any, Final

import pyarrow as pa

BOOLEAN, INTEGER, BIGINT, HUGEINT = pa.bool_(), pa.int32(), pa.int64(), pa.decimal128(38, 0)
DOUBLE, VARCHAR, JSON = pa.float64(), pa.string(), pa.json_()
DATE, TIMESTAMP, NULL = pa.date32(), pa.timestamp("us"), pa.null()
DECIMAL: Final = pa.decimal64(15, 1)
"""Stands for any short literal with a fraction. It can only be cast to DOUBLE."""
WIDE_DECIMAL: Final = pa.decimal256(38, 0)
"""Stands for DECIMAL(38, 0), as which DuckDB reads a sum of integers from Arrow."""


def list_of(element: pa.DataType) -> pa.DataType:
    """The type of a list as DuckDB exports it."""
    return pa.list_(pa.field("l", element))


_ELEMENTS: Final = {"BOOLEAN": BOOLEAN, "BIGINT": BIGINT, "DOUBLE": DOUBLE, "VARCHAR": VARCHAR}
TYPES: Final[Mapping[str, pa.DataType]] = {
    **_ELEMENTS,
    **{f"{name}[]": list_of(kind) for name, kind in _ELEMENTS.items()},
    "INTEGER": INTEGER,
    "HUGEINT": HUGEINT,
    "DATE": DATE,
    "TIMESTAMP": TIMESTAMP,
    "JSON": JSON,
}
NUMBERS: Final = (INTEGER, BIGINT, HUGEINT, DOUBLE)
"""Each is cast implicitly to those after it."""
ORDERED: Final = frozenset({*NUMBERS, BOOLEAN, VARCHAR, DATE, TIMESTAMP})
_HOUR_US, _DAY_US = 3_600_000_000, 86_400_000_000
_EPOCH, _MICROSECOND = datetime(1970, 1, 1), timedelta(microseconds=1)
RANGES: Final[Mapping[pa.DataType, tuple[float, float]]] = {
    INTEGER: (-(1 << 31), (1 << 31) - 1),
    BIGINT: (-(1 << 63), (1 << 63) - 1),
    HUGEINT: (-(1 << 120), 1 << 120),
    DOUBLE: (-sys.float_info.max, sys.float_info.max),
    DATE: (-700_000, 2_900_000),
    TIMESTAMP: (-700_000 * _DAY_US, 2_900_000 * _DAY_US),
}
"""The values that are evaluated. They exclude NaN, infinities, and years that Python lacks."""
SHORT_DECIMAL: Final = re.compile(r"-?(?=[\d.]{1,15}\Z)\d+(\.\d+)?", re.ASCII)
_TIME: Final = re.compile(
    r"\d{4}-\d\d-\d\d([T ]([01]\d|2[0-3]):\d\d:\d\d(\.\d{1,6})?Z?)?", re.ASCII
)
_INTEGER: Final = re.compile(r"-?\d{1,19}", re.ASCII)
_TO_GLOB: Final = str.maketrans({"%": "*", "_": "?", "*": "[*]", "?": "[?]", "[": "[[]"})
_TEXT_LENGTH_MAX: Final = 1 << 10


def require(is_supported: object) -> None:
    """Leaves the statement to DuckDB unless a condition holds."""
    if not is_supported:
        raise ValueError("the statement needs DuckDB")


def _matching(pattern: re.Pattern[str], text: str) -> str:
    require(pattern.fullmatch(text))
    return text


def _parse_time(text: str) -> int:
    moment = datetime.fromisoformat(_matching(_TIME, text).removesuffix("Z"))
    return (moment - _EPOCH) // _MICROSECOND


def _to_double(number: float) -> float:
    require(isinstance(number, float) or abs(number) <= 1 << 53)
    return float(number)


def _short(text: str) -> str:
    """Limits the memory that nested functions can fill."""
    require(len(text) <= _TEXT_LENGTH_MAX)
    return text


def _ascii(text: str) -> str:
    require(text.isascii())
    return _short(text)


def element(values: Sequence[Any], index: int) -> Any:
    """Counts from 1, or from the end if the index is negative."""
    require(abs(index) < 1 << 31)
    return values[index - 1 if index > 0 else index] if 0 < abs(index) <= len(values) else None


def _remainder(dividend: int, divisor: int) -> int:
    """Has the sign of the dividend. DuckDB reports an overflow for the smallest integer and -1."""
    require(divisor > 0)
    return dividend % divisor if dividend >= 0 else -(-dividend % divisor)


def _like(text: str, pattern: str) -> bool:
    return fnmatchcase(_short(text), pattern.translate(_TO_GLOB))


def _time_part(name: str) -> Callable[[int], int]:
    return lambda time_us: getattr(_EPOCH + time_us * _MICROSECOND, name)


def _truncate_time(unit: str, time_us: int) -> int:
    require(unit in ("hour", "day"))
    return time_us - time_us % (_HOUR_US if unit == "hour" else _DAY_US)


CASTS: Final[Mapping[tuple[pa.DataType, pa.DataType], Callable[[Any], Any]]] = {
    **{(source, target): int for source in NUMBERS[:3] for target in NUMBERS[:3]},
    **{(source, DOUBLE): _to_double for source in (*NUMBERS[:3], DECIMAL)},
    **{(source, VARCHAR): str for source in NUMBERS[:3]},
    (WIDE_DECIMAL, HUGEINT): int,
    (VARCHAR, BIGINT): lambda text: int(_matching(_INTEGER, text)),
    (VARCHAR, DOUBLE): lambda text: float(_matching(SHORT_DECIMAL, text)),
    (VARCHAR, TIMESTAMP): _parse_time,
    (VARCHAR, DATE): lambda text: _parse_time(text) // _DAY_US,
    (TIMESTAMP, DATE): lambda time_us: time_us // _DAY_US,
    (DATE, TIMESTAMP): lambda days: days * _DAY_US,
}
COMPARISONS: Final[Mapping[str, Callable[[Any, Any], bool]]] = {
    "=": operator.eq,
    "<>": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_Overload = tuple[tuple[pa.DataType, ...], pa.DataType, Callable[..., Any]]
"""The types of the arguments and of the result, and the function of values other than NULL."""
_LISTS: Final = [(list_of(kind), kind) for kind in _ELEMENTS.values()]


def _arithmetic(function: Callable[..., Any], arguments: int = 2) -> list[_Overload]:
    return [((kind,) * arguments, kind, function) for kind in NUMBERS]


FUNCTIONS: Final[Mapping[str, Sequence[_Overload]]] = {
    "+": _arithmetic(operator.add),
    "-": _arithmetic(operator.sub) + _arithmetic(operator.neg, 1),
    "*": _arithmetic(operator.mul),
    "/": [((DOUBLE, DOUBLE), DOUBLE, operator.truediv)],
    "%": _arithmetic(_remainder)[:3],
    "abs": _arithmetic(abs, 1),
    "||": [((VARCHAR, VARCHAR), VARCHAR, lambda left, right: _short(left + right))],
    "~~": [((VARCHAR, VARCHAR), BOOLEAN, _like)],
    "!~~": [((VARCHAR, VARCHAR), BOOLEAN, lambda text, pattern: not _like(text, pattern))],
    "upper": [((VARCHAR,), VARCHAR, lambda text: _ascii(text).upper())],
    "lower": [((VARCHAR,), VARCHAR, lambda text: _ascii(text).lower())],
    "starts_with": [((VARCHAR, VARCHAR), BOOLEAN, str.startswith)],
    "string_split": [
        (
            (VARCHAR, VARCHAR),
            list_of(VARCHAR),
            lambda text, separator: _short(text).split(separator),
        )
    ],
    "list_contains": [
        ((lists, kind), BOOLEAN, operator.contains) for lists, kind in _LISTS if kind != DOUBLE
    ],
    "date_trunc": [((VARCHAR, TIMESTAMP), TIMESTAMP, _truncate_time)],
    **{
        name: [((kind,), BIGINT, len) for kind in (VARCHAR, *dict(_LISTS))]
        for name in ("len", "length")
    },
    **{
        name: [((TIMESTAMP,), BIGINT, _time_part(name))]
        for name in ("year", "month", "day", "hour", "minute")
    },
}
"""The first overload applies to which the arguments can be cast implicitly."""


def _averages(values: Sequence[float]) -> list[float | None]:
    # DuckDB rounds the quotient of integers twice, which can matter for a larger divisor.
    require(len(values) <= 1 << 10)
    totals = enumerate(accumulate(values, initial=0))
    return [_to_double(total) / count if count else None for count, total in totals]


AGGREGATES: Final[Mapping[str, Callable[[Sequence[Any]], Sequence[Any]]]] = {
    "count": lambda values: range(len(values) + 1),
    "sum": lambda values: [None, *[*accumulate(values, initial=0)][1:]],
    "avg": _averages,
    "min": lambda values: [None, *accumulate(values, min)],
    "max": lambda values: [None, *accumulate(values, max)],
}
"""Each returns its result for every prefix of some values without NULL, the empty one first."""
