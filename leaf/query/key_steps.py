"""Recognizes group keys that divide a number or a time into steps of one width."""

import re
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.syntax import tree
from alder_common.syntax.nodes import Cast, ColumnRef, Constant, Expression, Function
from alder_common.syntax.parsing import parse_expression
from alder_common.syntax.printing import to_sql
from leaf.scan.unsupported import Unsupported

_TIMESTAMP: Final = pa.timestamp("us")
_DAY_US: Final = 86_400_000_000
_UNITS_US: Final = {
    "second": 1_000_000,
    "minute": 60_000_000,
    "hour": 3_600_000_000,
    "day": _DAY_US,
    "week": 7 * _DAY_US,
}
_MONDAY_US: Final = 10_959 * _DAY_US
"""2000-01-03, from which DuckDB counts buckets."""
_FROM_INTEGERS_US: Final = {"epoch_ms": 1_000, "make_timestamp": 1}
_UNIT: Final = "|".join(_UNITS_US)
_WIDTHS: Final = (
    re.compile(rf"(?:CAST\()?'(?P<count>\d{{1,6}}) (?P<unit>{_UNIT})s?'(?: AS INTERVAL\))?"),
    re.compile(
        rf"to_(?P<unit>{_UNIT})s\((?:CAST\(trunc\()?CAST\((?P<count>\d{{1,6}}) AS DOUBLE\)"
        r"(?:\) AS (?:BIGINT|INTEGER)\))?\)"
    ),
)
_WIDTH_MAX: Final = 1 << 60
_TIME_MAX_US: Final = 1 << 59


class KeyStep(NamedTuple):
    """The key is ``(stored - origin) / width * factor + shift``, in the type ``kind``.

    The quotient is rounded down if ``is_floored``, and otherwise towards zero.
    """

    width: int
    origin: int
    is_floored: bool
    factor: int
    shift: int
    kind: pa.DataType

    def values_of(self, quotients: NDArray[np.int64]) -> NDArray[np.int64]:
        """Raises Unsupported for times near the limits of their type, where DuckDB may fail."""
        step_us = self.factor if self.kind == _TIMESTAMP else _DAY_US
        if self.is_floored and np.abs(quotients).max(initial=0) > _TIME_MAX_US // step_us:
            raise Unsupported
        return quotients * self.factor + self.shift


def find_key_step(sql: str, stored: pa.DataType, zone: str) -> KeyStep:
    """Describes an expression over one column of this type. Raises Unsupported for any other."""
    match node := parse_expression(sql):
        case Function("//", (ColumnRef(), width)) if stored == pa.int64():
            return KeyStep(_positive(width), 0, False, 1, 0, stored)
        case Function("*", (Function("//", (ColumnRef(), width)), factor)) if stored == pa.int64():
            if _positive(factor) <= _positive(width):
                return KeyStep(_positive(width), 0, False, _positive(factor), 0, stored)
        case Cast(time, target) if not zone and target.name.upper() == "DATE":
            return KeyStep(_DAY_US // _tick_us(time, stored), 0, True, 1, 0, pa.date32())
        case Function("date_trunc" | "time_bucket", (width, time)) if not zone:
            width_us, tick_us = _width_us(node.name, width), _tick_us(time, stored)
            origin = _MONDAY_US // tick_us
            return KeyStep(width_us // tick_us, origin, True, width_us, _MONDAY_US, _TIMESTAMP)
    raise Unsupported


def _positive(node: Expression) -> int:
    if isinstance(node, Constant) and node.kind == "INTEGER" and 0 < int(node.text) < _WIDTH_MAX:
        return int(node.text)
    raise Unsupported


def _tick_us(time: Expression, stored: pa.DataType) -> int:
    """The microseconds that one unit of the stored column stands for."""
    match time:
        case ColumnRef() if stored == _TIMESTAMP:
            return 1
        case Function(name, (ColumnRef(),)) if stored == pa.int64() and name in _FROM_INTEGERS_US:
            return _FROM_INTEGERS_US[name]
    raise Unsupported


def _width_us(function: str, width: Expression) -> int:
    if function == "date_trunc":
        if (unit := (tree.string_value(width) or "").lower()) in _UNITS_US:
            return _UNITS_US[unit]
        raise Unsupported
    for pattern in _WIDTHS:
        if (found := pattern.fullmatch(to_sql(width))) and int(found["count"]):
            return int(found["count"]) * _UNITS_US[found["unit"]]
    raise Unsupported
