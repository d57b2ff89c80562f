"""Converts Arrow arrays to numpy arrays and back without copying their data."""

from array import array
from collections.abc import Sequence
from typing import Any, Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.arrow_take import take_rows

_WORD_BITS: Final = frozenset({8, 16, 32, 64})
_DECIMAL64_DIGITS: Final = 18
_INT64: Final = pa.int64()


def string_parts(values: pa.Array) -> tuple[NDArray[np.int64], NDArray[np.uint8]]:
    """Returns the offsets and the data bytes of a string or binary array.

    The value of row ``i`` is ``data[offsets[i]:offsets[i + 1]]``. The first offset need not be 0.
    The bytes of a null value are undefined.
    """
    buffers = values.buffers()
    offsets_buffer, data_buffer = buffers[-2], buffers[-1]
    data = np.frombuffer(data_buffer, dtype=np.uint8) if data_buffer else np.empty(0, np.uint8)
    return _offsets(values, offsets_buffer), data


def list_offsets(values: pa.Array) -> NDArray[np.int64]:
    """The start offset of each list in a list array, followed by the end of the last list."""
    return _offsets(values, values.buffers()[1])


def string_array(
    kind: pa.DataType, lengths: NDArray[np.int64], data: bytes | NDArray[np.uint8]
) -> pa.Array:
    """Builds a string or binary array without nulls from value lengths and concatenated bytes.

    Raises ValueError if the lengths do not add up to the size of ``data``.
    """
    return pa.Array.from_buffers(
        kind, len(lengths), [None, offsets_buffer(lengths, len(data)), pa.py_buffer(data)]
    )


def offsets_buffer(lengths: NDArray[np.integer], total: int) -> pa.Buffer:
    """Turns lengths into offsets. Raises ValueError if the sum of the lengths is not ``total``."""
    offsets = np.zeros(len(lengths) + 1, dtype=np.int64)
    np.cumsum(lengths, out=offsets[1:])
    if offsets[-1] != total or total >= 1 << 31 or (len(lengths) and lengths.min() < 0):
        raise ValueError("the stored lengths do not match the size of the data")
    return pa.py_buffer(offsets.astype(np.int32))


def single_array(column: pa.Array | pa.ChunkedArray) -> pa.Array:
    """Converts a chunked array to a single array, without copying if it has only one chunk."""
    if isinstance(column, pa.Array):
        return column
    if column.num_chunks == 1:
        return column.chunk(0)
    return pa.concat_arrays(column.chunks) if column.num_chunks else pa.array([], column.type)


def numbers_of(values: pa.Array) -> NDArray[Any]:
    """A view of an array of integers, times or floats. The entries for nulls are undefined."""
    kind = values.type
    letter = "f" if pa.types.is_floating(kind) else "i"
    data = values.buffers()[1] or b""
    return np.frombuffer(
        data, f"<{letter}{kind.byte_width}", len(values), values.offset * kind.byte_width
    )


def taken(values: pa.Array, places: NDArray[np.int64]) -> pa.Array:
    """The values at the given indexes. For numbers, numpy is twice as fast at this as Arrow."""
    if values.null_count or not _is_word(values.type):
        return take_rows(values, places)
    return _of_numbers(numbers_of(values).take(places), values.type)


def converted(values: pa.Array, kind: pa.DataType) -> pa.Array:
    """Casts values to a type that can hold all of them."""
    if values.type == kind:
        return values
    if values.null_count or not (pa.types.is_integer(values.type) and pa.types.is_integer(kind)):
        return values.cast(kind)
    return _of_numbers(numbers_of(values).astype(f"<i{kind.byte_width}"), kind)


def short_decimal(kind: pa.DataType) -> pa.DataType:
    """The type of 64 bits for decimals that fit into it; any other type stays as it is."""
    fits = pa.types.is_decimal128(kind) and kind.precision <= _DECIMAL64_DIGITS
    return pa.decimal64(kind.precision, kind.scale) if fits else kind


def integer_array(values: Sequence[int] | bytes) -> pa.Array:
    """An array of int64, from numbers or their bytes. ``pa.array`` takes ten times as long."""
    numbers = array("q", values)
    return pa.Array.from_buffers(_INT64, len(numbers), [None, pa.py_buffer(numbers)], 0)


def _is_word(kind: pa.DataType) -> bool:
    is_number = pa.types.is_primitive(kind) and not pa.types.is_null(kind)
    return bool(pa.types.is_decimal64(kind) or (is_number and kind.bit_width in _WORD_BITS))


def _of_numbers(numbers: NDArray[Any], kind: pa.DataType) -> pa.Array:
    return pa.Array.from_buffers(kind, len(numbers), [None, pa.py_buffer(numbers)], 0)


def validity(values: pa.Array) -> NDArray[np.bool_]:
    """Returns a mask that is True for each non-null value and False for each null."""
    if not values.null_count:
        return np.ones(len(values), np.bool_)
    return true_mask(values.is_valid())


def true_mask(flags: pa.Array) -> NDArray[np.bool_]:
    """Converts booleans to a mask, with False for NULL."""
    flags = flags.fill_null(False) if flags.null_count else flags
    # Arrow's own conversion is ten times slower.
    bits = np.frombuffer(flags.buffers()[1] or b"", np.uint8)[flags.offset // 8 :]
    skipped = flags.offset % 8
    return np.unpackbits(bits, count=skipped + len(flags), bitorder="little")[skipped:].view(bool)


def without_nulls(values: pa.Array) -> pa.Array:
    """Like ``drop_null``, but does not copy the bytes of strings if the nulls take none."""
    if not values.null_count or not pa.types.is_string(values.type):
        return values.drop_null()
    _, offsets_data, data = values.buffers()
    offsets = np.frombuffer(offsets_data, np.int32, len(values) + 1, 4 * values.offset)
    valid = validity(values)
    if ((offsets[1:] != offsets[:-1]) & ~valid).any():
        return values.drop_null()
    kept = offsets.take(np.append(np.flatnonzero(valid), len(values)))
    return pa.Array.from_buffers(values.type, len(kept) - 1, [None, pa.py_buffer(kept), data])


def valid_rows(values: pa.Array) -> NDArray[np.uint32]:
    """The positions of the non-null values."""
    if not values.null_count:
        return np.arange(len(values), dtype=np.uint32)
    return np.flatnonzero(validity(values)).astype(np.uint32)


def _offsets(values: pa.Array, buffer: pa.Buffer | None) -> NDArray[np.int64]:
    if len(values) == 0 or buffer is None:
        return np.zeros(1, dtype=np.int64)
    found = np.frombuffer(buffer, dtype=np.int32)
    return found[values.offset : values.offset + len(values) + 1].astype(np.int64)
