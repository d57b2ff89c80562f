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
_BLOCK_ROWS: Final = 8192
"""Hashing passes over the strings once for each word, so they should fit into the CPU cache."""
_USED: Final = np.asarray([(1 << 8 * used) - 1 for used in range(_WORD_BYTES + 1)], np.uint64)
"""Entry ``n`` is a mask that keeps the first ``n`` bytes of a 64-bit word."""


def hash_values(values: pa.Array) -> NDArray[np.uint32]:
    """Computes a 32-bit hash of each value in a string or int64 array, which must have no nulls."""
    if pa.types.is_string(values.type):
        return hash_strings(values)
    state = np.asarray(values).astype(np.int64).view(np.uint64) * HASH_MULTIPLIER
    state = _mixed(state) * HASH_MULTIPLIER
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
    if page_loops.are_loaded():
        offsets, data = string_parts(values)
        hashes = np.empty(len(values), np.uint64)
        page_loops.run(hash_prefixes, hashes, offsets, data, len(values), len(data))
        return hashes
    if len(values) > _BLOCK_ROWS:
        blocks = (values.slice(at, _BLOCK_ROWS) for at in range(0, len(values), _BLOCK_ROWS))
        return np.concatenate(list(map(hash_strings_wide, blocks)))
    offsets, data = string_parts(values)
    data = data[offsets[0] : offsets[-1]]
    begins, lengths = offsets[:-1] - offsets[0], np.diff(offsets)
    state = lengths.astype(np.uint64) * HASH_MULTIPLIER
    padded = np.concatenate([data, np.zeros(_WORD_BYTES, dtype=np.uint8)])
    words_at = np.ndarray((len(data) + 1,), "<u8", padded.data, strides=(1,))
    longest = int(lengths.max(initial=0))
    shortest = int(lengths.min(initial=longest))
    for word in range(min(HASHED_WORDS_MAX, -(-longest // _WORD_BYTES))):
        done = word * _WORD_BYTES
        if done < shortest:
            words = words_at[begins + done]
            if shortest < done + _WORD_BYTES:
                words &= _USED[np.minimum(lengths - done, _WORD_BYTES)]
            state = _mixed((state ^ words) * HASH_MULTIPLIER)
            continue
        rows = np.flatnonzero(lengths > done)
        words = words_at[begins[rows] + done]
        words &= _USED[np.minimum(lengths[rows] - done, _WORD_BYTES)]
        state[rows] = _mixed((state[rows] ^ words) * HASH_MULTIPLIER)
    return _mixed(state * HASH_MULTIPLIER)


def _mixed(state: NDArray[np.uint64]) -> NDArray[np.uint64]:
    mixed: NDArray[np.uint64] = state ^ (state >> HASH_SHIFT)
    return mixed
