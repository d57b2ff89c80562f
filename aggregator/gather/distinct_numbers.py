"""Represents distinct values as 64-bit hashes, so that sets can be merged by an integer sort.

The results are exact, not approximate. An integer is its own hash. A string is split into words of
eight bytes. The string's hash starts from the string's length, and each word is mixed in by
invertible steps (XOR, multiplication by an odd number, xorshift). So if two strings have equal
hashes, equal lengths and equal words except for the last one, their last words are equal as well.
Comparing the hashes, lengths and other words therefore compares the whole strings, and a collision
is always detected.

Source of the steps: the finaliser of SplitMix64 (Steele, Lea, Flood, "Fast Splittable Pseudorandom
Number Generators", OOPSLA 2014), with other constants.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

TEXT_BYTES_MAX: Final = 64
_WORD_BYTES: Final = 8
_MULTIPLIER: Final = np.uint64(0x9E3779B97F4A7C15)
_SHIFT: Final = np.uint64(29)
_USED: Final = np.asarray([(1 << 8 * used) - 1 for used in range(_WORD_BYTES + 1)], np.uint64)
"""Masks for the first n bytes of a word."""

Column = NDArray[np.uint8 | np.uint64]


class NotHashableError(Exception):
    """Hashing can't be used: a type or string length is unsupported, or two values collided."""


@dataclass(frozen=True, slots=True)
class HashedValues:
    """A set of distinct values, stored as sorted hashes plus the data to detect collisions.

    Two values are equal only if their hashes and all ``columns`` are equal. For strings, the
    columns hold the length and every 8-byte word except the last. A set of shorter strings has
    fewer columns; its missing columns are treated as zeros.
    """

    hashes: NDArray[np.uint64]
    columns: tuple[Column, ...]

    def __len__(self) -> int:
        """The number of values."""
        return len(self.hashes)

    @property
    def size_bytes(self) -> int:
        """Bytes in memory."""
        return self.hashes.nbytes + sum(column.nbytes for column in self.columns)


NOTHING: Final = HashedValues(np.empty(0, dtype=np.uint64), ())


def hashed(values: pa.Array) -> HashedValues:
    """Hashes the distinct non-NULL values of an array. Raises NotHashableError."""
    values = values.drop_null()
    if pa.types.is_string(values.type):
        hashes, columns = _of_texts(values)
    else:
        hashes, columns = _of_numbers(values), ()
    return _distinct(hashes, columns, np.argsort(hashes))


def union_of(sets: Sequence[HashedValues]) -> HashedValues:
    """The union of some sets. Raises NotHashableError."""
    if not sets:
        return NOTHING
    if len(sets) == 1:
        return sets[0]
    width = max(len(one.columns) for one in sets)
    hashes = np.concatenate([one.hashes for one in sets])
    columns = tuple(
        np.concatenate([_column(one, number) for one in sets]) for number in range(width)
    )
    # The sets are sorted already, and a stable sort merges sorted runs quickly.
    return _distinct(hashes, columns, np.argsort(hashes, kind="stable"))


def count_new(known: HashedValues, others: HashedValues) -> int:
    """Counts the values in ``others`` that are not in ``known``. Raises NotHashableError."""
    if not len(known) or not len(others):
        return len(others)
    places = np.searchsorted(known.hashes, others.hashes)
    places[places == len(known)] = 0
    found = np.flatnonzero(known.hashes[places] == others.hashes)
    for number in range(max(len(known.columns), len(others.columns))):
        if (_column(known, number)[places[found]] != _column(others, number)[found]).any():
            raise NotHashableError
    return len(others) - len(found)


def _distinct(
    hashes: NDArray[np.uint64], columns: tuple[Column, ...], order: NDArray[np.intp]
) -> HashedValues:
    """Drops duplicates. Raises NotHashableError if different values have equal hashes."""
    ordered = hashes[order]
    again = ordered[1:] == ordered[:-1]
    first = np.append(True, ~again)[: len(ordered)]
    kept = []
    for column in columns:
        own = column[order]
        if (again & (own[1:] != own[:-1])).any():
            raise NotHashableError
        kept.append(own[first])
    return HashedValues(ordered[first], tuple(kept))


def _column(one: HashedValues, number: int) -> Column:
    if number < len(one.columns):
        return one.columns[number]
    return np.zeros(len(one), dtype=np.uint64)


def _of_numbers(values: pa.Array) -> NDArray[np.uint64]:
    if pa.types.is_boolean(values.type):
        values = values.cast(pa.int8())
    elif pa.types.is_date32(values.type):
        values = values.cast(pa.int32())
    elif pa.types.is_timestamp(values.type):
        values = values.cast(pa.int64())
    if not pa.types.is_signed_integer(values.type):
        raise NotHashableError
    return np.asarray(values.cast(pa.int64())).view(np.uint64)


def _of_texts(values: pa.Array) -> tuple[NDArray[np.uint64], tuple[Column, ...]]:
    """Hashes strings, and also returns the columns with which hash collisions are detected.

    These columns hold each string's length, and all of its 8-byte words except the last.
    """
    if not len(values):
        return np.empty(0, dtype=np.uint64), ()
    _, offsets_buffer, data_buffer = values.buffers()
    offsets = np.frombuffer(offsets_buffer, dtype=np.int32)[values.offset :][: len(values) + 1]
    begins, lengths = offsets[:-1].astype(np.int64), np.diff(offsets)
    shortest, longest = int(lengths.min()), int(lengths.max())
    if longest > TEXT_BYTES_MAX:
        raise NotHashableError
    data = np.frombuffer(data_buffer or b"", dtype=np.uint8)
    padded = np.append(data, np.zeros(_WORD_BYTES, dtype=np.uint8))
    words_at = np.ndarray((len(data) + 1,), "<u8", padded.data, strides=(1,))
    hashes = lengths.astype(np.uint64) * _MULTIPLIER
    columns: list[Column] = [lengths.astype(np.uint8)]
    for done in range(0, longest, _WORD_BYTES):
        rows = np.flatnonzero(lengths > done) if shortest <= done else slice(None)
        left = lengths[rows] - done
        words = words_at[begins[rows] + done] & _USED[np.minimum(left, _WORD_BYTES)]
        hashes[rows] = _mixed((hashes[rows] ^ words) * _MULTIPLIER)
        if longest > done + _WORD_BYTES:
            column = np.zeros(len(values), dtype=np.uint64)
            column[rows] = np.where(left > _WORD_BYTES, words, np.uint64(0))
            columns.append(column)
    return hashes, tuple(columns)


def _mixed(state: NDArray[np.uint64]) -> NDArray[np.uint64]:
    mixed: NDArray[np.uint64] = state ^ (state >> _SHIFT)
    return mixed
