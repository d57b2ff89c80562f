"""Converts Arrow columns to Python values.

A ``HUGEINT``, such as a sum of integers, is a ``decimal(38,0)`` in Arrow and becomes an int. If a
field has values of several types, its column has the type JSON. In such a column, numbers, strings
and booleans become Python values, while lists and objects stay JSON text.

Nanoseconds are truncated, because Python's times have only microseconds. Times that Python can't
represent become strings (:mod:`alder.conversion.times`). To get times unchanged, fetch the
result as Arrow.
"""

import json
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from decimal import Decimal
from typing import Any, Final, cast

import numpy as np
import pyarrow as pa

from alder.conversion.json_type import is_json
from alder.conversion.times import has_other_times, in_microseconds, innermost, python_value

Row = tuple[Any, ...]
HUGEINT: Final = pa.decimal128(38, 0)
TIMESTAMP: Final = pa.timestamp("us")
_PLAIN_TYPES: Final = {one.id for one in (pa.string(), pa.int64(), pa.float64(), pa.bool_())}


def rows(batch: pa.RecordBatch) -> Iterator[Row]:
    """The rows of a batch as tuples of Python values."""
    if batch.num_columns == 0:
        return iter([()] * batch.num_rows)
    return zip(*map(_values, batch.columns), strict=True)


def plain_type(data_type: pa.DataType) -> pa.DataType:
    """The storage type of an extension type such as JSON; other types are returned unchanged."""
    return data_type.storage_type if isinstance(data_type, pa.BaseExtensionType) else data_type


def is_hugeint(data_type: pa.DataType) -> bool:
    """True for integers of 128 bits."""
    return bool(data_type.equals(HUGEINT))


def unique_names(names: Iterable[str]) -> list[str]:
    """Makes column names unique by adding a suffix ``_1``, ``_2``, ... to repeated names."""
    given = list(names)
    taken = set(given)
    seen: set[str] = set()
    result = []
    for name in given:
        unique, number = name, 0
        while unique in seen or (number and unique in taken):
            number += 1
            unique = f"{name}_{number}"
        seen.add(unique)
        result.append(unique)
    return result


def _values(column: pa.Array) -> list[Any]:
    data_type = column.type
    if data_type.id in _PLAIN_TYPES:
        return cast(list[Any], column.to_pylist())
    if data_type == TIMESTAMP and len(column) and not column.null_count:
        # numpy is much faster here. Arrow's own conversion to numpy would import pandas.
        own = np.frombuffer(column.buffers()[1], "datetime64[us]", len(column), 8 * column.offset)
        if {*map(type, times := own.tolist())} == {datetime}:
            return cast(list[Any], times)
    nested = data_type.num_fields > 0
    values: list[Any]
    if has_other_times(column) or (
        nested and any(in_microseconds(one.type) is not None for one in innermost(column))
    ):
        values = list(map(python_value, column))
    else:
        coarse = in_microseconds(data_type)
        values = (column if coarse is None else column.cast(coarse, safe=False)).to_pylist()
    convert = json_value if is_json(data_type) else _converter(data_type)
    return values if convert is None else [None if v is None else convert(v) for v in values]


def _converter(data_type: pa.DataType) -> Callable[[Any], Any] | None:
    """Returns a function that converts HUGEINT values to int, also inside lists and structs.

    Returns None if ``data_type`` contains no HUGEINT.
    """
    if is_hugeint(data_type):
        return int
    if pa.types.is_list(data_type) or pa.types.is_large_list(data_type):
        inner = _converter(data_type.value_type)
        return None if inner is None else lambda items: [_apply(inner, item) for item in items]
    if pa.types.is_struct(data_type):
        fields = {field.name: _converter(field.type) for field in data_type}
        if any(fields.values()):
            return lambda struct: {k: _apply(fields[k], value) for k, value in struct.items()}
    return None


def json_value(text: str) -> Any:
    """Parses JSON text that holds a scalar. The text of a list or object is returned unparsed.

    A fraction that a float would round becomes a Decimal.
    """
    if text[:1] in {"{", "["}:
        return text
    value = json.loads(text)
    is_rounded = type(value) is float and len(text) > 16 and Decimal(repr(value)) != Decimal(text)
    return Decimal(text) if is_rounded else value


def _apply(convert: Callable[[Any], Any] | None, value: Any) -> Any:
    return value if convert is None or value is None else convert(value)
