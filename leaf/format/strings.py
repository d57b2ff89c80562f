"""Compact encoding of strings: first the lengths, then the concatenated bytes of all strings.

If all strings have the same length, the individual lengths are not stored. In that case, bytes that
are the same in every string (the prefix of an address, the dashes of a UUID, the year of a time)
are stored only once.
"""

import re
import struct
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.arrays.buffers import string_parts

FIXED_BYTES_MAX: Final = 256
_HEADER: Final = struct.Struct(">BH")
_FIXED: Final = 0
_SAMPLE_ROWS: Final = 8
_WIDTHS: Final = (1, 2, 4)
_VARYING: Final = re.compile(b"\x01+")
Bytes = NDArray[np.uint8]


def encode_strings(values: pa.Array) -> bytes:
    """Serializes a non-empty string or binary array without nulls."""
    offsets, data = string_parts(values)
    data = data[offsets[0] : offsets[-1]]
    lengths = offsets[1:] - offsets[:-1]
    longest = int(lengths.max())
    if longest <= FIXED_BYTES_MAX and longest == int(lengths.min()):
        return _encode_fixed(data.reshape(len(values), longest))
    width = next(width for width in _WIDTHS if longest < 1 << 8 * width)
    return _HEADER.pack(width, 0) + lengths.astype(f"<u{width}").tobytes() + data.tobytes()


def decode_parts(body: memoryview, count: int) -> tuple[NDArray[np.int64], Bytes]:
    """Decodes stored strings into their lengths and their concatenated bytes. Raises ValueError."""
    if len(body) < _HEADER.size:
        raise ValueError("the string header is truncated")
    width, length = _HEADER.unpack_from(body)
    body = body[_HEADER.size :]
    if width == _FIXED:
        return np.full(count, length, dtype=np.int64), _decode_fixed(body, count, length)
    if width not in _WIDTHS or len(body) < count * width:
        raise ValueError("the string lengths are missing or invalid")
    lengths = np.frombuffer(body, f"<u{width}", count).astype(np.int64)
    return lengths, np.frombuffer(body, np.uint8, offset=count * width)


def _encode_fixed(rows: Bytes) -> bytes:
    # The first rows reveal most varying bytes, so that only the others are compared in all rows.
    varies = (rows[:_SAMPLE_ROWS] != rows[0]).any(axis=0)
    if len(unknown := np.flatnonzero(~varies)):
        others = np.ascontiguousarray(rows.T[unknown])
        varies[unknown] = (others != others[:, :1]).any(axis=1)
    head = _HEADER.pack(_FIXED, rows.shape[1]) + np.packbits(varies).tobytes()
    if not varies.all():
        head += rows[0][~varies].tobytes()
        first = int(varies.argmax())
        rows = rows[:, first:] if varies[first:].all() else rows.compress(varies, axis=1)
    return head + np.ascontiguousarray(rows).tobytes()


def _decode_fixed(body: memoryview, count: int, length: int) -> Bytes:
    mask_bytes = (length + 7) // 8
    mask = np.frombuffer(body[:mask_bytes], np.uint8)
    varies = np.unpackbits(mask)[:length].astype(bool)
    varying = int(np.count_nonzero(varies))
    constants = length - varying
    if len(varies) != length or len(body) != mask_bytes + constants + count * varying:
        raise ValueError("the string data has the wrong length")
    stored = np.frombuffer(body, np.uint8, count * varying, mask_bytes + constants)
    matrix = stored.reshape(count, varying)
    if not constants:
        return matrix.reshape(-1)
    rows = np.empty((count, length), dtype=np.uint8)
    shared = np.zeros(length, dtype=np.uint8)
    shared[~varies] = np.frombuffer(body, np.uint8, constants, mask_bytes)
    rows[:] = shared
    begin = 0
    for run in _VARYING.finditer(varies.tobytes()):
        left, right = run.span()
        rows[:, left:right] = matrix[:, begin : begin + right - left]
        begin += right - left
    return rows.reshape(-1)
