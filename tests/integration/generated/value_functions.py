"""SQL functions and aggregates, each with the model's computation on the coerced value."""

from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Final

import values
from values import Number, Value

ARITHMETIC: Final[dict[str, Callable]] = {
    "{} * 2": lambda number: number * 2,
    "{} + 1": lambda number: number + 1,
    "100 - {}": lambda number: 100 - number,
    "{} / 4": lambda number: number / 4,
    "abs({})": abs,
    "-{}": lambda number: -number,
}
OF_TEXTS: Final[dict[str, Callable]] = {
    "lower({})": str.lower,
    "substr({}, 1, 2)": lambda text: text[:2],
    "{} || '!'": lambda text: f"{text}!",
    "starts_with({}, '1')": lambda text: text.startswith("1"),
    "replace({}, '0', 'o')": lambda text: text.replace("0", "o"),
}
OF_TIMES: Final[dict[str, Callable]] = {
    "hour({})": lambda time: time.hour,
    "day({})": lambda time: time.day,
    "date_trunc('day', {})": lambda time: datetime(time.year, time.month, time.day),
    "date_trunc('hour', {})": lambda time: time.replace(minute=0, second=0, microsecond=0),
    "{} + INTERVAL 90 MINUTE": lambda time: time + timedelta(minutes=90),
    "date_diff('day', DATE '2026-02-28', {})": lambda time: (time - datetime(2026, 2, 28)).days,
}
SUMS: Final[dict[str, Callable]] = {"sum({})": values.total, "avg({})": values.average}
EXTREMES: Final[dict[str, Callable]] = {
    "min({})": lambda sent, kinds: values.extreme(min, sent, kinds),
    "max({})": lambda sent, kinds: values.extreme(max, sent, kinds),
}
MEDIANS: Final[dict[str, Callable]] = {
    "median({})": values.median,
    "quantile_cont({}, 0.5)": values.median,
}
COUNTS: Final[dict[str, Callable]] = {
    "count(DISTINCT {})": lambda sent, _: values.distinct(sent),
    "count({})": lambda sent, _: sum(value is not None for value in sent),
}
CHOICES: Final[dict[str, Callable]] = {
    "greatest({}, 20)": lambda value: max(_number_or(value, 20), 20),
    "least({}, 20)": lambda value: min(_number_or(value, 20), 20),
    "coalesce({}, 0)": lambda value: 0 if value is None else value,
    "nullif({}, 12)": lambda value: None if values.compare("=", value, 12) else value,
}
"""Functions that return one of their arguments."""


def _number_or(value: Value, other: int) -> Number:
    number = values.as_number(value)
    return other if number is None else number
