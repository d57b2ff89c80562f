"""Operations on arrays that run as compiled loops.

A compiled loop runs without the interpreter's lock, and reads narrow integers without first
converting them. All functions raise IndexError for an index that is out of range.
"""

import secrets
from collections.abc import Callable, Sequence
from typing import Any, Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from leaf.compiled import source
from leaf.compiled.library import LIBRARY
from leaf.compiled.source import INDEXES, INTEGERS

Array = NDArray[Any]
_ENCODED_ROWS_MIN: Final = 1 << 12
"""For fewer rows, Arrow builds a dictionary faster."""
_SEED: Final = secrets.randbits(63) | 1
"""It is secret, so that nobody can write keys that all fall into one slot of a hash table."""
_IN_WORD: Final = np.asarray([code >= 0x80 or chr(code).isalnum() for code in range(256)], np.uint8)


def count_by_group(groups: Array, size: int) -> NDArray[np.int64]:
    """The number of rows in each of ``size`` groups."""
    totals = np.zeros(size, np.int64)
    _run(source.count, [totals, _as_one_of(INDEXES, groups)], len(groups), size)
    return totals


def reduce_by_group(operation: np.ufunc, totals: Array, groups: Array, values: Array) -> None:
    """Folds values into the totals of their groups, with ``add``, ``minimum`` or ``maximum``."""
    if len(values) != len(groups):
        raise AssertionError("each value must have a group")
    values = _as_one_of(INTEGERS if totals.dtype == np.int64 else ["float64"], values)
    arrays = [totals, _as_one_of(INDEXES[1:], groups), values]
    _run(getattr(source, operation.__name__), arrays, len(groups), len(totals))


def mark(flags: NDArray[np.bool_], groups: Array) -> None:
    """Sets the flags of some groups. Several threads may mark the same flags."""
    _run(source.mark, [flags.view(np.uint8), _as_one_of(INDEXES, groups)], len(groups), len(flags))


def count_in_rows(flags: NDArray[np.bool_]) -> NDArray[np.int64]:
    """The number of true values in each row of a matrix."""
    totals = np.zeros(len(flags), np.int64)
    _run(source.count_in_rows, [totals, flags.view(np.uint8)], *flags.shape)
    return totals


def take(codes: Array, indexes: Array) -> Array:
    """Like ``codes.take(indexes)``, for codes of up to 32 bits."""
    codes = _as_one_of(INDEXES, codes)
    taken = np.empty(len(indexes), codes.dtype)
    _run(source.take, [taken, codes, _as_one_of(INDEXES, indexes)], len(indexes), len(codes))
    return taken


def flag_slots(keys: Array, low: int, factor: int, shift: int) -> NDArray[np.uint64]:
    """Computes ``(key - low) * factor >> shift`` in unsigned numbers of 64 bits."""
    slots = keys.astype(np.int64).view(np.uint64)
    slots -= np.uint64(low % (1 << 64))
    slots *= np.uint64(factor)
    slots >>= np.uint64(shift)
    return slots


def look_up_flags(
    flags: NDArray[np.bool_], keys: Array, low: int, factor: int, shift: int
) -> NDArray[np.bool_]:
    """The flag in each key's slot (:func:`flag_slots`); the last flag for a slot beyond them."""
    if not len(flags):
        raise AssertionError("there must be a last flag")
    found = np.empty(len(keys), np.bool_)
    arrays = [found.view(np.uint8), flags.view(np.uint8), _as_one_of(INTEGERS, keys)]
    _run(source.look_up_flags, arrays, len(keys), len(flags), low, factor, shift)
    return found


def strings_with(texts: pa.Array, word: bytes, pairs: NDArray[np.bool_]) -> NDArray[np.int64]:
    """The indexes of at least the strings with an ASCII word in any case, or a marked character.

    ``pairs`` is a matrix that marks characters other than ASCII by their first two bytes. Only
    three bytes of the word are compared, in the bytes of all strings at once.
    """
    if texts.type != pa.string() or pairs.shape != (256, 256) or not word:
        raise AssertionError("a search needs strings, a word, and a flag for each pair of bytes")
    if texts.null_count == len(texts):
        return np.empty(0, np.int64)
    offsets, flags = _buffer(texts, "i4", 1), np.zeros(len(texts), np.bool_)
    data = np.frombuffer(texts.buffers()[2] or b"", np.uint8, int(offsets[-1]))
    places = 0, len(word) // 2, len(word) - 1

    def search(flags: Array, offsets: Array, data: Array, end: int) -> None:
        probe = np.asarray([*(word[at] for at in places), *places[1:], end], np.int64)
        arrays = [flags.view(np.uint8), offsets, probe, pairs.view(np.uint8), data]
        _run(source.find_bytes, arrays, len(flags))

    # The loop reads beyond the end of its search, so the last bytes are searched in a padded copy.
    margin = len(word) + source.BLOCK_BYTES
    end = max(int(offsets[0]), len(data) - margin)
    search(flags, offsets, data, end)
    row = int(offsets.searchsorted(np.int32(end), "right")) - 1
    rest = np.concatenate([data[end:], np.zeros(margin, np.uint8)])
    search(flags[row:], np.maximum(offsets[row:] - end, 0), rest, len(data) - end)
    return np.flatnonzero(flags)


def hash_words(offsets: Array, data: Array) -> tuple[Array, Array, Array, Array]:
    """Splits strings at ASCII separators, and hashes the words. ``data`` has eight spare bytes.

    Returns where the words begin and end, alternately; the first word of each string, and of none;
    the hashes; and a flag for each word that is not ASCII.
    """
    rows, size = len(offsets) - 1, int(offsets[-1])
    if offsets[0] or size + 8 > len(data) or (offsets[1:] < offsets[:-1]).any():
        raise AssertionError("the offsets must lie inside the data")
    edges, firsts = np.empty(size + rows + 1, np.int32), np.empty(rows + 1, np.int64)
    words = _run(source.find_words, [edges, firsts, offsets, _IN_WORD, data], rows)
    hashes, flags = np.empty(words, np.uint64), np.empty(words, np.bool_)
    _run(source.hash_words, [hashes, flags.view(np.uint8), edges, data], words)
    return edges[: 2 * words], firsts, hashes, flags


def word_bits(hashes: Array) -> tuple[Array, Array]:
    """The stripe of each word in a word filter, and a matrix with a column of its bits there."""
    shifts = 9 * np.arange(source.WORD_BITS, dtype=np.uint64)[:, np.newaxis]
    bits = hashes >> shifts & np.uint64(8 * source.STRIPE_BYTES - 1)
    return (hashes >> np.uint64(58)).astype(np.intp), bits.astype(np.intp)


def set_word_bits(filters: Array, hashes: Array, blocks: Array) -> None:
    """Sets the bits of each word in the filter of its block."""
    if filters.shape[1:] != (source.STRIPES, source.STRIPE_BYTES) or len(blocks) != len(hashes):
        raise AssertionError("each word must have a block, and each block a whole filter")
    _run(source.set_word_bits, [filters, blocks, hashes], len(hashes), len(filters))


def dictionary_encode(values: pa.Array) -> pa.DictionaryArray:
    """Like Arrow's function, which is slow for many distinct values because its table grows."""
    is_string = values.type == pa.string()
    fits = (
        is_string or values.type in (pa.int64(), pa.int32()) or pa.types.is_timestamp(values.type)
    )
    if not (fits and _ENCODED_ROWS_MIN <= len(values) - values.null_count < 1 << 30):
        return values.dictionary_encode()
    present = values.drop_null() if values.null_count else values
    if is_string:
        numbered = _numbered_strings(present)
    else:
        numbered = _numbered(
            _buffer(present, f"u{values.type.byte_width}", 0).astype("u8", copy=False)
        )
    if numbered is None:
        return values.dictionary_encode()
    codes, firsts = numbered
    if values.null_count:
        nulls, spread = np.asarray(values.is_null()), np.zeros(len(values), np.int32)
        spread[~nulls] = codes
        codes = pa.array(spread, mask=nulls)
    return pa.DictionaryArray.from_arrays(codes, present.take(firsts), safe=False)


def _numbered(keys: Array) -> tuple[Array, Array]:
    """The number of each row's key, and the first row of each key."""
    rows, bits = len(keys), (len(keys) * 3 // 2).bit_length()
    codes, firsts = np.empty(rows, np.int32), np.empty(rows, np.int32)
    arrays = [codes, firsts, np.zeros(1 << bits, np.int32), keys]
    distinct = _run(source.number, arrays, rows, bits, _SEED)
    return codes, firsts[:distinct]


def _numbered_strings(values: pa.Array) -> tuple[Array, Array] | None:
    """Numbers strings by their hashes; None if different strings have the same hash."""
    rows, offsets = len(values), _buffer(values, "i4", 1)
    data, hashes = np.frombuffer(values.buffers()[2] or b"", np.uint8), np.empty(rows, np.uint64)
    _run(source.hash_strings, [hashes, data, offsets], rows, len(data))
    codes, firsts = _numbered(hashes)
    differ = _run(source.strings_differ, [data, offsets, take(firsts, codes)], rows)
    return None if differ else (codes, firsts)


def _buffer(values: pa.Array, kind: str, extra: int) -> Array:
    begin = values.offset * np.dtype(kind).itemsize
    numbers = np.frombuffer(values.buffers()[1], kind, len(values) + extra, begin)
    return numbers if numbers.flags.aligned else numbers.copy()


def _as_one_of(types: Sequence[str], array: Array) -> Array:
    """Converts an array to the last of a loop's types, unless the loop can read it as it is."""
    if array.dtype not in types:
        return array.astype(types[-1], casting="same_value")
    return array if _is_plain(array) else array.copy()


def _is_plain(array: Array) -> bool:
    return array.flags.c_contiguous and array.flags.aligned


def _run(loop: Callable[..., int], arrays: Sequence[Array], *integers: int) -> int:
    if not all(map(_is_plain, arrays)):
        raise AssertionError(f"the loop {loop.__name__} needs contiguous and aligned arrays")
    function = LIBRARY.functions[loop, *[array.dtype for array in arrays]]
    if (result := function(*map(_address, arrays), *integers)) < 0:
        raise IndexError(f"an index is out of range in the loop {loop.__name__}")
    return result


def _address(array: Array) -> int:
    return array.ctypes.data
