"""Arrow and numpy helpers for encoding columns in PostgreSQL's text and binary formats.

Some helpers return a column's raw data. In that data, null rows have arbitrary values.
"""

from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

INT64_MAX: Final = (1 << 63) - 1
"""DuckDB represents infinite timestamps as this value and its negative."""
INTERVAL: Final = np.dtype([("months", "i4"), ("days", "i4"), ("ns", "i8")])
NOTHING: Final = pa.scalar(b"")
_NULL_AS_NOTHING: Final = pc.JoinOptions("replace", "")
_US_PER_UNIT: Final = {"s": 1_000_000, "ms": 1_000, "us": 1}


def numbers(column: pa.Array, kind: str | np.dtype[Any]) -> NDArray[Any]:
    """Returns the data of a fixed-width column as a numpy array, without copying."""
    return np.frombuffer(column.buffers()[1], kind, column.offset + len(column))[column.offset :]


def offsets(column: pa.Array) -> NDArray[np.int32]:
    """Returns the start offset of each string in a column, plus the last string's end offset."""
    return np.frombuffer(column.buffers()[1], np.int32, len(column) + 1, column.offset * 4)


def content(column: pa.Array) -> memoryview:
    """Returns the concatenated bytes of all strings in a column, without copying."""
    bounds = offsets(column)
    return memoryview(column.buffers()[2] or b"").cast("B")[bounds[0] : bounds[-1]]


def cut(data: bytes | NDArray[Any], bounds: NDArray[Any]) -> pa.Array:
    """Builds a binary array by slicing ``data`` at the offsets in ``bounds``."""
    buffers = [None, pa.py_buffer(bounds.astype(np.int32, copy=False)), pa.py_buffer(data)]
    return pa.Array.from_buffers(pa.binary(), len(bounds) - 1, buffers)


def packed(values: NDArray[Any]) -> pa.Array:
    """Returns an Arrow binary array in which each value is the raw bytes of one numpy row."""
    return cut(
        values, np.arange(0, values.nbytes + 1, values.nbytes // len(values), dtype=np.int32)
    )


def joined(*parts: pa.Array | bytes, separator: pa.Scalar = NOTHING) -> pa.Array:
    """Concatenates binary columns row by row, treating null as empty."""
    return pc.call_function("binary_join_element_wise", [*parts, separator], _NULL_AS_NOTHING)


def lengths(values: pa.Array) -> NDArray[np.int32]:
    """The length of each byte string; -1 for null."""
    bounds = offsets(values)
    found = bounds[1:] - bounds[:-1]
    if values.null_count:
        found[values.is_null().to_numpy(zero_copy_only=False)] = -1
    return found


def with_nulls(values: pa.Array, column: pa.Array) -> pa.Array:
    """Returns ``values`` with null at every position where ``column`` is null."""
    return pc.if_else(column.is_valid(), values, None) if column.null_count else values


def regrouped(elements: pa.Array, lists: pa.Array) -> pa.Array:
    """Splits the flat array ``elements`` into lists, using the lengths of the column ``lists``.

    Where ``lists`` has a null, the result has an empty list.
    """
    counts = pc.list_value_length(lists).fill_null(0).to_numpy()
    return pa.ListArray.from_arrays(np.r_[0, np.cumsum(counts)].astype(np.int32), elements)


def microseconds(column: pa.Array) -> NDArray[np.int64]:
    """Converts timestamps to microseconds, PostgreSQL's precision, preserving infinities."""
    values, unit = numbers(column, "i8"), column.type.unit
    if unit == "us":
        return values
    scaled = values // 1_000 if unit == "ns" else values * _US_PER_UNIT[unit]
    return np.where(np.abs(values) == INT64_MAX, values, scaled)


def decimal_digits(column: pa.Array) -> tuple[pa.Array, pa.Array, int]:
    """Splits a decimal column into its signs, its digits and its scale.

    The signs are a boolean array that is true for negative values. The digits are one string per
    value, without the decimal point.
    """
    scale = getattr(column.type, "scale", 0)
    texts = column.cast(pa.decimal128(38, scale)).view(pa.decimal128(38, 0)).cast(pa.string())
    texts = texts.fill_null("0")
    return pc.starts_with(texts, "-"), pc.ascii_ltrim(texts, "-"), scale
