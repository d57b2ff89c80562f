"""Pages: a few thousand values of one column, in a compact encoding for their type.

A page begins with its row count. If some but not all rows are null, a null bitmap comes next. The
non-null values follow. Integers, strings, floats and booleans each have their own format; times,
dates and dictionary codes are stored as integers. Lists are stored as their lengths, followed by
the elements of all lists. All other types are stored as an Arrow IPC stream.
"""

import struct
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.arrow_take import take_rows
from alder.common_errors import corrupt
from alder.conversion.arrow_ipc import from_bytes, to_bytes
from alder.errors import AlderError
from alder_common.arrays.buffers import (
    list_offsets,
    numbers_of,
    offsets_buffer,
    string_array,
    validity,
    without_nulls,
)
from leaf.format.floats import decode_floats, encode_floats
from leaf.format.frame import framed, unframed
from leaf.format.integers import decode_integers, encode_integers
from leaf.format.strings import decode_parts, encode_strings, placed

PAGE_ROWS: Final = 8192
PAGE_BYTES_TARGET: Final = 24 << 10
"""Pages of long values have fewer rows, so that they are no larger than this on average."""
VALUES_MAX: Final = 1 << 24
"""The limit on list elements per page, so that a damaged page can't exhaust memory."""
HEADER: Final = struct.Struct(">BI")
"""The page header: whether all, some or none of the rows have a value, and the row count."""
UNDECODABLE: Final = (ValueError, IndexError, OverflowError, struct.error, pa.ArrowException)
"""The exceptions that decoding a damaged page can raise."""
ALL: Final = 0
SOME: Final = 1
NONE: Final = 2


def encode_page(values: pa.Array, may_scale: bool = False) -> bytes:
    """Encodes values as one page that is ready to store, with compression and a checksum."""
    return framed(encode_values(values, may_scale))


def encode_pages(values: pa.Array, page_rows: int, may_scale: bool = False) -> list[bytes]:
    """Encodes values as pages of ``page_rows`` rows each; the last page may have fewer.

    ``may_scale`` allows the scaled form of floats (:mod:`leaf.format.floats`).
    """
    if not values.null_count or len(values) <= page_rows:
        begins = range(0, len(values), page_rows)
        return [encode_page(values.slice(begin, page_rows), may_scale) for begin in begins]
    valid, present = validity(values), without_nulls(values)
    pages, first = [], 0
    for begin in range(0, len(values), page_rows):
        mask = valid[begin : begin + page_rows]
        count = int(np.count_nonzero(mask))
        pages.append(framed(_encode(mask, present.slice(first, count), may_scale)))
        first += count
    return pages


def decode_page(data: bytes, kind: pa.DataType, what: str) -> pa.Array:
    """Verifies, decompresses and decodes a stored page into an Arrow array.

    ``what`` names the page in error messages. Raises AlderError: CORRUPT if the page is damaged,
    UNSUPPORTED if it has an unknown format version.
    """
    payload = memoryview(unframed(data, what))
    with decoding(what):
        return decode_values(payload, kind, PAGE_ROWS)


@contextmanager
def decoding(what: str) -> Iterator[None]:
    """Converts decoding errors to AlderError(CORRUPT); ``what`` names the block in the message."""
    try:
        yield
    except UNDECODABLE as error:
        raise undecodable(what, error) from error


def undecodable(what: str, error: Exception) -> AlderError:
    """Builds the AlderError(CORRUPT) for an exception that was raised while decoding a block."""
    return corrupt(f"{what} can't be decoded: {error}")


def encode_values(values: pa.Array, may_scale: bool = False) -> bytes:
    """Encodes the values of a page, without compression and without a checksum."""
    if values.null_count:
        return _encode(validity(values), values.drop_null(), may_scale)
    if not len(values):
        return HEADER.pack(NONE, 0)
    return HEADER.pack(ALL, len(values)) + _encode_present(values, may_scale)


def decode_values(payload: memoryview, kind: pa.DataType, rows_max: int) -> pa.Array:
    """Decodes the values of a page that is already verified and decompressed.

    Malformed data raises ValueError, IndexError, struct.error or ArrowException.
    """
    rows, present, body = presence_of(payload, rows_max)
    if present is None:
        return decode_present(body, kind, rows, None)
    count = int(np.count_nonzero(present))
    return decode_present(body, kind, count, present) if count else pa.nulls(rows, kind)


def presence_of(
    payload: memoryview, rows_max: int
) -> tuple[int, NDArray[np.bool_] | None, memoryview]:
    """Splits a page into its row count, its mask of non-null rows, and its encoded values.

    The mask is None if the page has no nulls.
    """
    presence, rows = HEADER.unpack_from(payload)
    if rows > rows_max or presence > NONE:
        raise ValueError(f"invalid page header: too many rows ({rows}) or an unknown encoding")
    body = payload[HEADER.size :]
    if presence == ALL:
        return rows, None, body
    if presence == NONE:
        return rows, np.zeros(rows, dtype=bool), body
    bitmap = np.frombuffer(body[: (rows + 7) // 8], np.uint8)
    present = np.unpackbits(bitmap, bitorder="little")[:rows].view(np.bool_)
    if len(present) != rows:
        raise ValueError("the null bitmap is truncated")
    return rows, present, body[(rows + 7) // 8 :]


def is_integral(kind: pa.DataType) -> bool:
    """True for types that are stored as integers: signed integers, timestamps, dates and times."""
    return bool(
        pa.types.is_signed_integer(kind)
        or pa.types.is_timestamp(kind)
        or pa.types.is_date32(kind)
        or pa.types.is_time64(kind)
    )


def integers_of(values: pa.Array) -> NDArray[np.int64]:
    """The values of an integer or time array as int64. The entries for nulls are undefined."""
    raw = values.view(pa.int32() if values.type.bit_width == 32 else pa.int64())
    filled = raw.fill_null(0) if raw.null_count else raw
    return np.asarray(filled).astype(np.int64)


def _encode(mask: NDArray[np.bool_], present: pa.Array, may_scale: bool) -> bytes:
    """Encodes a page, given the mask of its non-null rows and the values of these rows."""
    if not len(present):
        return HEADER.pack(NONE, len(mask))
    if len(present) == len(mask):
        return HEADER.pack(ALL, len(mask)) + _encode_present(present, may_scale)
    bitmap = np.packbits(mask, bitorder="little").tobytes()
    return HEADER.pack(SOME, len(mask)) + bitmap + _encode_present(present, may_scale)


def _encode_present(values: pa.Array, may_scale: bool) -> bytes:
    kind = values.type
    if is_text(kind):
        return encode_strings(values)
    if is_integral(kind):
        return encode_integers(numbers_of(values))
    if pa.types.is_float64(kind):
        return encode_floats(np.asarray(values), may_scale)
    if pa.types.is_boolean(kind):
        return np.packbits(values.to_numpy(zero_copy_only=False), bitorder="little").tobytes()
    if pa.types.is_list(kind):
        lengths = encode_integers(np.diff(list_offsets(values)))
        return len(lengths).to_bytes(4, "big") + lengths + encode_values(values.flatten())
    return to_bytes(pa.table({"values": values}))


def decode_present(
    body: memoryview, kind: pa.DataType, count: int, present: NDArray[np.bool_] | None
) -> pa.Array:
    """Decodes ``count`` stored values and inserts nulls where ``present`` is False."""
    if is_text(kind):
        lengths, data = decode_parts(body, count)
        if present is None:
            values = string_array(kind, lengths, data)
        else:
            values = placed(kind, lengths, data, present)
        values.validate(full=True)
        return values
    if pa.types.is_list(kind):
        return _decode_lists(body, kind, count, present)
    if is_integral(kind):
        integers = decode_integers(body, count)
        narrow = integers.astype(f"<i{kind.bit_width // 8}", copy=False)
        moments = _fixed(narrow, kind, present)
        if pa.types.is_time64(kind):
            moments.validate(full=True)
        return moments
    if pa.types.is_float64(kind):
        return _fixed(decode_floats(body, count), kind, present)
    if pa.types.is_boolean(kind):
        bits = np.unpackbits(np.frombuffer(body, np.uint8), bitorder="little")
        if not count <= len(bits) < count + 8:
            raise ValueError("the boolean data has the wrong length")
        return _spread(pa.array(bits[:count].astype(bool)), present)
    try:
        column = from_bytes(body).column("values").combine_chunks()
    except (AlderError, KeyError) as error:
        raise ValueError(str(error)) from error
    values = column.chunk(0) if isinstance(column, pa.ChunkedArray) else column
    if values.type != kind or len(values) != count:
        raise ValueError("the page's values have the wrong type or count")
    return _spread(values, present)


def _decode_lists(
    body: memoryview, kind: pa.ListType, count: int, present: NDArray[np.bool_] | None
) -> pa.Array:
    begin = 4 + int.from_bytes(body[:4], "big")
    lengths = decode_integers(body[4:begin], count)
    child = decode_values(body[begin:], kind.value_type, VALUES_MAX)
    bitmap = None
    if present is not None:
        spread = np.zeros(len(present), dtype=np.int64)
        spread[present] = lengths
        lengths, bitmap = spread, pa.py_buffer(np.packbits(present, bitorder="little"))
    buffers = [bitmap, offsets_buffer(lengths, len(child))]
    return pa.Array.from_buffers(kind, len(lengths), buffers, children=[child])


def _fixed(
    values: NDArray[np.generic], kind: pa.DataType, present: NDArray[np.bool_] | None
) -> pa.Array:
    if present is None:
        return pa.Array.from_buffers(kind, len(values), [None, pa.py_buffer(values)])
    spread = np.zeros(len(present), dtype=values.dtype)
    spread[present] = values
    bitmap = pa.py_buffer(np.packbits(present, bitorder="little"))
    return pa.Array.from_buffers(kind, len(present), [bitmap, pa.py_buffer(spread)])


def _spread(values: pa.Array, present: NDArray[np.bool_] | None) -> pa.Array:
    """Expands non-null values to one entry per row, with a null wherever ``present`` is False."""
    if present is None:
        return values
    places = np.cumsum(present) - 1
    return take_rows(values, pa.array(places, mask=~present))


def is_text(kind: pa.DataType) -> bool:
    """True for the variable-length types string and binary."""
    return bool(pa.types.is_string(kind) or pa.types.is_binary(kind))
