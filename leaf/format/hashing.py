"""A 32-bit hash of strings and integers, computed for a whole column at once.

For a string, only its length and its first 512 bytes are hashed. The resulting collisions are
harmless, because a query also checks the actual value of every row that it finds by hash. Hash
indexes store the hashes on disk, so the hash function must never change.
"""

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.arrays.buffers import string_parts
from leaf.compiled import page_loops
from leaf.compiled.index_source import HASH_MULTIPLIER, HASH_SHIFT, hash_prefixes


def hash_values(values: pa.Array) -> NDArray[np.uint32]:
    """Computes a 32-bit hash of each value in a string or int64 array, which must have no nulls."""
    if pa.types.is_string(values.type):
        return hash_strings(values)
    state = np.asarray(values).astype(np.int64).view(np.uint64) * HASH_MULTIPLIER
    state = (state ^ (state >> HASH_SHIFT)) * HASH_MULTIPLIER
    hashes: NDArray[np.uint32] = (state >> np.uint64(32)).astype(np.uint32)
    return hashes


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
