"""Pages: a few thousand values of one column, in a compact encoding for their type.

A page begins with its row count. If some but not all rows are null, a null bitmap comes next. The
non-null values follow. Integers, strings, floats and booleans each have their own format; times,
dates and dictionary codes are stored as integers. Lists are stored as their lengths, followed by
the elements of all lists. All other types are stored as an Arrow IPC stream.
:mod:`leaf.format.page_runs` decodes pages.
"""

import struct
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.common_errors import corrupt
from alder.conversion.arrow_ipc import to_bytes
from alder.errors import AlderError
from alder_common.arrays.buffers import (
    list_offsets,
    numbers_of,
    validity,
    without_nulls,
)
from leaf.format.floats import encode_floats
from leaf.format.frame import framed
from leaf.format.integers import encode_integers
from leaf.format.strings import encode_strings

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


def is_text(kind: pa.DataType) -> bool:
    """True for the variable-length types string and binary."""
    return bool(pa.types.is_string(kind) or pa.types.is_binary(kind))
