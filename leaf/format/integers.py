"""Compact encoding of integer arrays.

Each integer is stored either as its difference from the minimum, or as a delta, which is its
difference from the previous integer. Deltas suit values that ascend evenly, such as times and row
ids; if all deltas are equal, they take no space. Differences that need more than two bytes are
stored in byte planes: first the lowest byte of every number, then the second byte of every number,
and so on. The planes of the high bytes compress well.
"""

import struct
from itertools import pairwise
from typing import Final

import numpy as np
from numpy.typing import NDArray

HEADER: Final = struct.Struct(">?qqB")


def encode_integers(values: NDArray[np.signedinteger]) -> bytes:
    """Serializes a non-empty array of integers."""
    low, high = int(values.min()), int(values.max())
    width = _width(high - low)
    if width and high - low < 1 << 62 and _first_steps_width(values) < width:
        steps = np.subtract(values[1:], values[:-1], dtype=np.int64)
        step_low, step_high = int(steps.min()), int(steps.max())
        step_width = _width(step_high - step_low)
        if step_width < width:
            head = HEADER.pack(True, step_low, int(values[0]), step_width)
            return head + _planes(steps - step_low, step_width)
    return HEADER.pack(False, low, 0, width) + _planes(values - low if low else values, width)


def _first_steps_width(values: NDArray[np.signedinteger]) -> int:
    """A lower bound on the width of the deltas, which rules them out for most columns."""
    steps = [after - before for before, after in pairwise(values[:16].tolist())]
    return _width(max(steps) - min(steps))


def planes_of(values: NDArray[np.unsignedinteger]) -> tuple[int, bytes]:
    """Serializes integers as byte planes: all lowest bytes, then all second bytes, and so on.

    Returns the number of bytes per value, and the serialized data. Values of one or two bytes are
    not split into planes.
    """
    width = _width(int(values.max(initial=0)))
    return width, _planes(values, width)


def from_planes(body: memoryview, count: int, width: int) -> NDArray[np.uint64]:
    """Decodes the integers that :func:`planes_of` serialized. Raises ValueError if malformed."""
    if width > 8 or len(body) != count * width:
        raise ValueError("the byte planes have the wrong length")
    return _stored(body, count, width).astype(np.uint64, copy=False)


def _stored(body: memoryview, count: int, width: int) -> NDArray[np.unsignedinteger]:
    """Decodes ``count`` unsigned integers of ``width`` bytes each, as written by ``_planes``.

    The caller must have checked that ``body`` has the right length.
    """
    if width == 0:
        return np.zeros(count, dtype=np.uint8)
    if width in {1, 2}:
        return np.frombuffer(body, f"<u{width}")
    kind: type[np.unsignedinteger] = np.uint32 if width <= 4 else np.uint64
    values = np.zeros(count, dtype=kind)
    for plane in reversed(range(width)):
        np.left_shift(values, 8, out=values)
        np.bitwise_or(values, np.frombuffer(body, np.uint8, count, plane * count), out=values)
    return values


def _planes(values: NDArray[np.integer], width: int) -> bytes:
    """Serializes the lowest ``width`` bytes of each value."""
    if width == 0:
        return b""
    if width in {1, 2}:
        return values.astype(f"<u{width}").tobytes()
    parts = np.ascontiguousarray(values).view(np.uint8).reshape(len(values), -1)
    return np.ascontiguousarray(parts[:, :width].T).tobytes()


def _width(largest: int) -> int:
    return (largest.bit_length() + 7) // 8
