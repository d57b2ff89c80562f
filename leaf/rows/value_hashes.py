"""Hashes typed rows by their values, so that their digests need no JSON text.

Digests are stored, so these hashes must never change. A null hashes to 0, which makes a missing
column equal to a column of nulls.
"""

from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import xxhash
from numpy.typing import NDArray

Hashes = NDArray[np.uint64]
SPREAD: Final = np.uint64(0x9E37_79B9_7F4A_7C15)
"""An odd multiplier, so that different numbers have different products."""
_SHORT_BYTES_MAX: Final = 32
"""Longer strings are hashed one by one, which is faster than many passes over the column."""
_FIRST_BYTES: Final = np.asarray([(1 << 8 * count) - 1 for count in range(9)], np.uint64)


def value_hashes(rows: pa.Table) -> Hashes:
    """A 64-bit hash of each row's values and their column names, in any order of the columns."""
    total = np.zeros(len(rows), np.uint64)
    for name, column in zip(rows.column_names, rows.columns, strict=True):
        seed, begin = np.uint64(xxhash.xxh3_64_intdigest(name.encode())), 0
        for values in column.chunks:
            total[begin : begin + len(values)] += _hashes(values, seed)
            begin += len(values)
    return total


def mixed(values: Hashes) -> Hashes:
    """The finalizer of SplitMix64.

    See G. Steele, D. Lea, C. Flood, "Fast Splittable Pseudorandom Number Generators", 2014.
    """
    values = values ^ (values >> np.uint64(30))
    values *= np.uint64(0xBF58_476D_1CE4_E5B9)
    values ^= values >> np.uint64(27)
    values *= np.uint64(0x94D0_49BB_1331_11EB)
    values ^= values >> np.uint64(31)
    return values


def _hashes(values: pa.Array, seed: np.uint64) -> Hashes:
    if values.null_count == len(values):
        return np.zeros(len(values), np.uint64)
    hashes = mixed(_words(values) ^ seed)
    if values.null_count:
        hashes *= np.asarray(values.is_valid())
    return hashes


def _words(values: pa.Array) -> Hashes:
    """Reduces each value to 64 bits. The entries for nulls are undefined."""
    kind = values.type
    if pa.types.is_string(kind) or pa.types.is_binary(kind):
        return _string_words(values)
    if pa.types.is_dictionary(kind):
        return _words(values.dictionary).take(np.asarray(values.indices.fill_null(0)))
    if pa.types.is_list(kind):
        return _list_words(values)
    if kind.bit_width < 64:
        values = values.cast(pa.int32()).cast(pa.int64())
    width = values.type.byte_width
    words = np.frombuffer(
        values.buffers()[1], "<u8", len(values) * width // 8, values.offset * width
    )
    return words if width == 8 else words[::2] ^ mixed(words[1::2])


def _list_words(lists: pa.Array) -> Hashes:
    lengths = np.asarray(pc.list_value_length(lists).fill_null(0), np.int64)
    ends = np.cumsum(lengths)
    positions = np.arange(1, ends[-1] + 1) - np.repeat(ends - lengths, lengths)
    sums = np.zeros(ends[-1] + 1, np.uint64)
    np.cumsum(mixed(_hashes(lists.flatten(), SPREAD) + positions.view(np.uint64)), out=sums[1:])
    words: Hashes = sums[ends] - sums[ends - lengths]
    return words


def _string_words(strings: pa.Array) -> Hashes:
    _, offsets_data, data = strings.buffers()
    offsets = np.frombuffer(offsets_data, np.int32, len(strings) + 1, 4 * strings.offset)
    lengths = np.diff(offsets)
    words: Hashes = lengths.astype(np.uint64) * SPREAD
    is_long = lengths > _SHORT_BYTES_MAX
    if is_long.any():
        long = strings.view(pa.binary()).filter(is_long).fill_null(b"")
        texts = long.to_numpy(zero_copy_only=False)
        words[is_long] = np.fromiter(map(xxhash.xxh3_64_intdigest, texts), np.uint64, len(texts))
    rows = np.flatnonzero(~is_long & (lengths > 0))
    if not len(rows):
        return words
    padded = b"".join([memoryview(data)[offsets[0] : offsets[-1]], bytes(8)])
    word_at = np.ndarray(len(padded) - 7, "<u8", padded, strides=(1,))
    begins, left = (offsets[rows] - offsets[0]).astype(np.intp), lengths[rows]
    while len(rows):
        words[rows] = mixed(words[rows] ^ (word_at[begins] & _FIRST_BYTES.take(left, mode="clip")))
        more = np.flatnonzero(left > 8)
        rows, begins, left = rows[more], begins[more] + 8, left[more] - 8
    return words
