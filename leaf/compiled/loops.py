"""Operations on arrays that use a compiled loop if it is loaded, else numpy or Arrow.

A compiled loop runs without the interpreter's lock, and reads narrow integers without first
converting them. All functions raise IndexError for an index that is too large.
"""

import secrets
from collections.abc import Callable, Sequence
from functools import reduce
from typing import Any, Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from leaf.compiled import source
from leaf.compiled.library import LIBRARY

Array = NDArray[Any]
ROWS_MIN: Final = 1 << 12
"""For fewer rows, numpy is done before a compiled loop has started."""
_CACHED_BYTES: Final = 1 << 18
"""Several passes over this many bytes stay in the processor's cache."""
_SEED: Final = secrets.randbits(63) | 1
"""It is secret, so that nobody can write keys that all fall into one slot of a hash table."""
_IN_WORD: Final = np.asarray([code >= 0x80 or chr(code).isalnum() for code in range(256)], np.uint8)


def count_by_group(groups: Array, size: int) -> NDArray[np.int64]:
    """The number of rows in each of ``size`` groups."""
    totals = np.zeros(size, np.int64)
    if not _run(source.count, [totals, groups], len(groups), size):
        np.add.at(totals, groups, 1)
    return totals


def reduce_by_group(operation: np.ufunc, totals: Array, groups: Array, values: Array) -> None:
    """Folds values into the totals of their groups, with ``add``, ``minimum`` or ``maximum``."""
    if len(values) != len(groups):
        raise AssertionError("each value must have a group")
    loop = getattr(source, operation.__name__)
    if not _run(loop, [totals, groups, values], len(groups), len(totals)):
        operation.at(totals, groups, values.astype(totals.dtype, copy=False))


def mark(flags: NDArray[np.bool_], groups: Array) -> None:
    """Sets the flags of some groups. Several threads may mark the same flags."""
    if not _run(source.mark, [flags.view(np.uint8), groups], len(groups), len(flags)):
        flags[groups.astype(np.intp, copy=False)] = True


def count_in_rows(flags: NDArray[np.bool_]) -> NDArray[np.int64]:
    """The number of true values in each row of a matrix."""
    totals = np.zeros(len(flags), np.int64)
    if not _run(source.count_in_rows, [totals, flags.view(np.uint8)], *flags.shape):
        flags.sum(axis=1, out=totals)
    return totals


def take(values: Array, indexes: Array) -> Array:
    """Like ``values.take(indexes)``, for indexes that are not negative."""
    taken = np.empty(len(indexes), values.dtype)
    is_done = _run(source.take, [taken, values, indexes], len(indexes), len(values))
    return taken if is_done else values.take(indexes)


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
    found = np.empty(len(keys), np.bool_)
    arrays = [found.view(np.uint8), flags.view(np.uint8), keys]
    if len(flags) and _run(source.look_up_flags, arrays, len(keys), len(flags), low, factor, shift):
        return found
    slots = np.minimum(flag_slots(keys, low, factor, shift), len(flags) - 1)
    return flags.take(slots.view(np.int64))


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
    begin, places = int(offsets[0]), (0, len(word) // 2, len(word) - 1)
    end = max(begin, len(data) - len(word) - source.BLOCK_BYTES)
    probe = np.asarray([*(word[at] for at in places), *places[1:], end], np.int64)
    arrays = [flags.view(np.uint8), offsets, probe, pairs.view(np.uint8), data]
    if _run(source.find_bytes, arrays, len(texts)):
        begin = end
    for start in range(begin, len(data), _CACHED_BYTES):
        own = data[start : start + _CACHED_BYTES + len(word)]
        upper, size = own & source.WITHOUT_CASE, max(len(own) - places[-1], 0)
        equal = (upper[at : at + size] == word[at] & source.WITHOUT_CASE for at in places)
        leads = np.flatnonzero(own[:-1] >= source.LEAD_BYTE_MIN)
        marked = leads[pairs[own[leads], own[leads + 1]]]
        found = np.concatenate([np.flatnonzero(reduce(np.logical_and, equal)), marked]) + start
        flags[offsets.searchsorted(found.astype(np.int32), "right") - 1] = True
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
    if _run(source.find_words, [edges, firsts, offsets, _IN_WORD, data], rows):
        hashes, flags = np.empty(firsts[-1], np.uint64), np.empty(firsts[-1], np.bool_)
        if _call(source.hash_words, [hashes, flags.view(np.uint8), edges, data], len(hashes)) == 0:
            return edges[: 2 * len(hashes)], firsts, hashes, flags
    in_word = np.zeros(size + 2, np.bool_)
    in_word[1:-1] = _IN_WORD.view(np.bool_).take(data[:size])
    continues = in_word[1:] & in_word[:-1]
    continues[offsets] = False
    begins, ends = (np.flatnonzero(own & ~continues) for own in (in_word[1:], in_word[:-1]))
    word_at = np.ndarray(size + 1, "<u8", data.data, strides=(1,))
    lengths = (ends - begins).astype(np.uint64)
    beyond, half = 64 - 8 * np.minimum(lengths, 8), np.uint64(32)
    first, last = (
        (word_at[at] | source.WITH_CASE_BITS) << beyond
        for at in (begins, np.maximum(begins, ends - 8))
    )
    mixed = (first ^ (first >> half) ^ lengths) * source.MIXER + last
    mixed = (mixed ^ (mixed >> half)) * source.MIXER
    flags = np.zeros(len(begins), np.bool_)
    flags[begins.searchsorted(np.flatnonzero(data[:size] >= 0x80), "right") - 1] = True
    edges = np.stack([begins, ends], 1).ravel().astype(np.int32)
    return edges, begins.searchsorted(offsets), mixed ^ (mixed >> half), flags


def word_bits(hashes: Array) -> tuple[Array, Array]:
    """The stripe of each word in a word filter, and a matrix with a column of its bits there."""
    shifts = 9 * np.arange(source.WORD_BITS, dtype=np.uint64)[:, np.newaxis]
    bits = hashes >> shifts & np.uint64(8 * source.STRIPE_BYTES - 1)
    return (hashes >> np.uint64(58)).astype(np.intp), bits.astype(np.intp)


def set_word_bits(filters: Array, hashes: Array, blocks: Array) -> None:
    """Sets the bits of each word in the filter of its block."""
    if filters.shape[1:] != (source.STRIPES, source.STRIPE_BYTES) or len(blocks) != len(hashes):
        raise AssertionError("each word must have a block, and each block a whole filter")
    if not _run(source.set_word_bits, [filters, blocks, hashes], len(hashes), len(filters)):
        stripes, bits = word_bits(hashes)
        flags = np.zeros((len(filters), source.STRIPES, 8 * source.STRIPE_BYTES), np.bool_)
        bits += (blocks.astype(np.intp) * source.STRIPES + stripes) * flags.shape[2]
        flags.ravel()[bits] = True
        filters |= np.packbits(flags, axis=2, bitorder="little")


def dictionary_encode(values: pa.Array) -> pa.DictionaryArray:
    """Like Arrow's function, which is slow for many distinct values because its table grows."""
    is_string = values.type == pa.string()
    fits = (
        is_string or values.type in (pa.int64(), pa.int32()) or pa.types.is_timestamp(values.type)
    )
    if not (fits and ROWS_MIN <= len(values) - values.null_count < 1 << 30):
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


def _numbered(keys: Array) -> tuple[Array, Array] | None:
    """The number of each row's key, and the first row of each key."""
    rows, bits = len(keys), (len(keys) * 3 // 2).bit_length()
    codes, firsts = np.empty(rows, np.int32), np.empty(rows, np.int32)
    arrays = [codes, firsts, np.zeros(1 << bits, np.int32), keys]
    found = _call(source.number, arrays, rows, bits, _SEED)
    return None if found is None else (codes, firsts[:found])


def _numbered_strings(values: pa.Array) -> tuple[Array, Array] | None:
    """Numbers strings by their hashes; None if different strings have the same hash."""
    rows, offsets = len(values), _buffer(values, "i4", 1)
    data, hashes = np.frombuffer(values.buffers()[2] or b"", np.uint8), np.empty(rows, np.uint64)
    is_hashed = _run(source.hash_strings, [hashes, data, offsets], rows, len(data))
    if not is_hashed or (numbered := _numbered(hashes)) is None:
        return None
    codes, firsts = numbered
    differ = _call(source.strings_differ, [data, offsets, take(firsts, codes)], rows)
    return numbered if differ == 0 else None


def _buffer(values: pa.Array, kind: str, extra: int) -> Array:
    begin = values.offset * np.dtype(kind).itemsize
    return np.frombuffer(values.buffers()[1], kind, len(values) + extra, begin)


def _run(loop: Callable[..., int], arrays: Sequence[Array], *integers: int) -> bool:
    return arrays[-1].size >= ROWS_MIN and _call(loop, arrays, *integers) is not None


def _call(loop: Callable[..., int], arrays: Sequence[Array], *integers: int) -> int | None:
    """The result of a compiled loop; None if there is none for such arrays."""
    function = LIBRARY.functions.get((loop, *[array.dtype for array in arrays]))
    if function is None or not all(one.flags.c_contiguous and one.flags.aligned for one in arrays):
        return None
    if (result := function(*map(_address, arrays), *integers)) < 0:
        raise IndexError(f"an index is out of range in the loop {loop.__name__}")
    return result


def _address(array: Array) -> int:
    return array.ctypes.data
