"""A 32-bit hash of strings and integers, computed for a whole column at once.

For a string, only its length and its first 512 bytes are hashed. The resulting collisions are
harmless, because a query also checks the actual value of every row that it finds by hash. Hash
indexes store the hashes on disk, so the hash function must never change.
"""

from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.arrays.buffers import string_parts
from leaf.compiled import page_loops
from leaf.compiled.index_source import HASH_MULTIPLIER, HASH_SHIFT, HASHED_WORDS_MAX, hash_prefixes

_WORD_BYTES: Final = 8


def hash_values(values: pa.Array) -> NDArray[np.uint32]:
    """Computes a 32-bit hash of each value in a string or int64 array, which must have no nulls."""
    if pa.types.is_string(values.type):
        return hash_strings(values)
    state = np.asarray(values).astype(np.int64).view(np.uint64) * HASH_MULTIPLIER
    state = (state ^ (state >> HASH_SHIFT)) * HASH_MULTIPLIER
    hashes: NDArray[np.uint32] = (state >> np.uint64(32)).astype(np.uint32)
    return hashes


def hash_value(value: str | int) -> int:
    """Like :func:`hash_values` for one value, for which numpy would take ten times as long."""
    factor, every = int(HASH_MULTIPLIER), (1 << 64) - 1
    if isinstance(value, int):
        state = value * factor & every
        return ((state ^ state >> 29) * factor & every) >> 32
    data = value.encode()
    state = len(data) * factor & every
    for at in range(0, min(len(data), HASHED_WORDS_MAX * _WORD_BYTES), _WORD_BYTES):
        state = (state ^ int.from_bytes(data[at : at + _WORD_BYTES], "little")) * factor & every
        state ^= state >> 29
    state = state * factor & every
    return (state ^ state >> 29) >> 32


def hash_strings(values: pa.Array) -> NDArray[np.uint32]:
    """Computes a 32-bit hash of each string in an array, which must have no nulls."""
    hashes: NDArray[np.uint32] = (hash_strings_wide(values) >> np.uint64(32)).astype(np.uint32)
    return hashes


def hash_strings_wide(values: pa.Array) -> NDArray[np.uint64]:
    """Computes a 64-bit hash of each string, for use in memory only.

    The upper 32 bits are the hash that :func:`hash_strings` returns.
    """
    offsets, data = string_parts(values)
    hashes = np.empty(len(values), np.uint64)
    page_loops.run(hash_prefixes, hashes, offsets, data, len(values), len(data))
    return hashes
