"""Sorts (key, row) pairs, which is most of the work of building an index.

A key and its position are packed into one integer, because numpy sorts plain integers with vector
instructions, several times faster than it computes a stable order.
"""

from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

_BLOCK_MIN: Final = 256


def sorted_pairs(keys: NDArray[Any]) -> tuple[NDArray[Any], NDArray[np.uint32]]:
    """Sorts signed integers. Also returns their former positions, ascending among equal keys."""
    positions = np.arange(len(keys), dtype=np.uint32)
    if not len(keys):
        return keys, positions
    low, position_bits = keys.min(), (len(keys) - 1).bit_length()
    bits = (int(keys.max()) - int(low)).bit_length() + position_bits
    packed: NDArray[Any] = np.empty(len(keys), np.uint32 if bits <= 32 else np.uint64)
    np.subtract(keys, low, out=packed, dtype=packed.dtype, casting="unsafe")
    if bits > 64:
        packed >>= bits - 64
    packed <<= position_bits
    packed |= positions
    packed.sort()
    np.bitwise_and(packed, (1 << position_bits) - 1, out=positions, casting="unsafe")
    if bits <= 64:
        packed >>= position_bits
        return np.add(packed, low, dtype=keys.dtype, casting="unsafe"), positions
    # The lowest bits of the keys did not fit, so close keys may still be out of order.
    keys = keys.take(positions)
    if (keys[1:] < keys[:-1]).any():
        order = np.argsort(keys, kind="stable")
        return keys[order], positions[order]
    return keys, positions


def nth_value(values: NDArray[Any], count: int, descending: bool) -> Any:
    """The last of the ``count`` smallest or largest numbers, which must exist and not be NaN.

    Each of ``count`` blocks has a number as good as the worst of their extremes. Few others are
    better, so only these are partitioned, which is slow for many equal numbers.
    """
    if (size := len(values) // count) >= _BLOCK_MIN:
        blocks = values[: size * count].reshape(count, size)
        bound = blocks.max(axis=1).min() if descending else blocks.min(axis=1).max()
        values = values[values > bound if descending else values < bound]
        if len(values) < count:
            return bound
    place = len(values) - count if descending else count - 1
    return np.partition(values, place)[place]


def run_starts(values: NDArray[Any]) -> NDArray[np.int64]:
    """The position at which each run of equal values starts."""
    is_first = np.ones(len(values), np.bool_)
    np.not_equal(values[1:], values[:-1], out=is_first[1:])
    return np.flatnonzero(is_first)
