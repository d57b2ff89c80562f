"""Formats a few rows of common types as JSON, without DuckDB.

DuckDB needs milliseconds to start a statement, and subscriptions send hundreds of tiny batches a
second. The values must equal those from ``row_text.lines``, because a row may be added in a large
batch and removed in a small one.
"""

import math
from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final, NoReturn

import orjson
import pyarrow as pa

from alder.conversion.json_type import JSON, is_json, marked
from alder.conversion.plain_rows import Convert, PlainRows, PlainSchema, date_of, datetime_of
from alder.conversion.values import TIMESTAMP, unique_names

VALUES_MAX: Final = 1_000
_UNCHANGED: Final = (pa.bool_(), pa.string(), pa.date32())


def json_rows(rows: pa.Table, schema: pa.Schema) -> list[dict[str, object]] | None:
    """The rows as input for orjson; None if DuckDB must format them. ``schema`` marks JSON."""
    if not rows.num_rows:
        return []
    if rows.num_rows * rows.num_columns > VALUES_MAX:
        return None
    columns = []
    for column, kind in zip(rows.columns, schema.types, strict=True):
        try:
            values = _values(column, kind)
        except OverflowError:  # NaN, infinity, or a year that Python lacks
            return None
        if values is None:
            return None
        columns.append(values)
    names = unique_names(schema.names)
    return [dict(zip(names, row, strict=True)) for row in zip(*columns, strict=True)]


def plain_lines(rows: PlainRows) -> list[bytes] | None:
    """The same bytes as from ``row_text.lines``; None if DuckDB must format these rows."""
    names, converters = _plain_format(rows.schema)
    try:
        lines = [
            orjson.dumps(dict(zip(names, row, strict=True))) for row in rows.convert(converters)
        ]
    except OverflowError:
        return None
    # DuckDB writes the escapes of control characters in upper case.
    return None if b"\\u00" in b"".join(lines) else lines


@lru_cache(maxsize=256)
def _plain_format(schema: PlainSchema) -> tuple[list[str], dict[int, Convert]]:
    by_type: dict[pa.DataType, Convert] = {
        JSON: _json,
        TIMESTAMP: _time,
        pa.date32(): date_of,
        pa.float64(): _without_exponent,
        pa.float32(): _refuse,
    }
    kinds = enumerate(marked(field).type for field in schema.arrow)
    converters = {index: by_type[kind] for index, kind in kinds if kind in by_type}
    return unique_names(schema.arrow.names), converters


def _without_exponent(number: float) -> float:
    return number if not number or 1e-5 <= abs(number) < 1e16 else _refuse(number)


def _refuse(number: float) -> NoReturn:
    raise OverflowError


def _values(column: pa.ChunkedArray, kind: pa.DataType) -> list[object] | None:
    if is_json(kind):
        return _each(column, _json)
    if kind == pa.float64():
        return _each(column, _finite)
    if pa.types.is_decimal(kind):
        return _each(column, lambda one: orjson.Fragment(f"{one:f}"))
    if pa.types.is_timestamp(kind) and kind.unit == "us":
        zone = "Z" if kind.tz else ""
        return _each(column.cast(pa.int64()), lambda one: _time(one) + zone)
    return list(column.to_pylist()) if pa.types.is_integer(kind) or kind in _UNCHANGED else None


def _each(column: pa.ChunkedArray, convert: Callable[[Any], object]) -> list[object]:
    return [None if one is None else convert(one) for one in column.to_pylist()]


def _finite(number: float) -> float:
    if not math.isfinite(number):
        raise OverflowError
    return number


def _json(text: str) -> orjson.Fragment:
    if "NaN" in text or "Infinity" in text:
        raise OverflowError
    return orjson.Fragment(text.replace("\n", " ").replace("\r", " "))


def _time(microseconds: int) -> str:
    time = datetime_of(microseconds)
    return time.isoformat().rstrip("0") if time.microsecond else time.isoformat()
