"""The loops that numba compiles. Only :mod:`leaf.compiled.loops` calls them.

They follow the rules of :mod:`alder_common.compiled.library`. Nothing checks their indexes, so a
loop tests each index that comes from the data, and returns -1 for a bad one. Tests also run these
functions as plain Python.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

import numpy as np

from leaf.compiled import (
    fetch_source,
    frame_source,
    group_source,
    hidden_source,
    index_source,
    page_source,
    search_source,
    string_source,
    value_source,
)

Pointer = Any
BLOCK_BYTES: Final = 64
_WITHOUT_CASE: Final = 0xDF
"""The bits that both cases of an ASCII letter share."""
_LEAD_BYTE_MIN: Final = 0xC0
"""From this value on, a byte of UTF-8 begins a character that is not ASCII."""
STRIPES: Final = 64
STRIPE_BYTES: Final = 64
WORD_BITS: Final = 6
"""A word sets this many bits in one stripe of a word filter."""
_WITH_CASE_BITS: Final = np.uint64(0x2020202020202020)
_HIGH_BITS: Final = np.uint64(0x8080808080808080)
_MIXER: Final = np.uint64(0x9E3779B97F4A7C15)
INDEXES: Final = ("uint8", "uint16", "int32")
INTEGERS: Final = ("int8", "int16", "int32", "int64")


def count(totals: Pointer, groups: Pointer, rows: int, size: int) -> int:
    """Counts the rows of each group."""
    for row in range(rows):
        group = groups[row]
        if not 0 <= group < size:
            return -1
        totals[group] += 1
    return 0


def mark(flags: Pointer, groups: Pointer, rows: int, size: int) -> int:
    """Sets the flag of each row's group."""
    for row in range(rows):
        group = groups[row]
        if not 0 <= group < size:
            return -1
        # Threads share the flags, and a write would take the cache line from the others.
        if size > 1 << 16 or not flags[group]:
            flags[group] = 1
    return 0


def add(totals: Pointer, groups: Pointer, values: Pointer, rows: int, size: int) -> int:
    """Adds each value to the total of its group."""
    for row in range(rows):
        group = groups[row]
        if not 0 <= group < size:
            return -1
        totals[group] += values[row]
    return 0


def minimum(totals: Pointer, groups: Pointer, values: Pointer, rows: int, size: int) -> int:
    """Keeps the smallest value of each group."""
    for row in range(rows):
        group = groups[row]
        if not 0 <= group < size:
            return -1
        totals[group] = min(totals[group], values[row])
    return 0


def maximum(totals: Pointer, groups: Pointer, values: Pointer, rows: int, size: int) -> int:
    """Keeps the largest value of each group."""
    for row in range(rows):
        group = groups[row]
        if not 0 <= group < size:
            return -1
        totals[group] = max(totals[group], values[row])
    return 0


def count_in_rows(totals: Pointer, flags: Pointer, rows: int, width: int) -> int:
    """Counts the flags that are set in each row of a matrix."""
    for row in range(rows):
        total = totals[row]
        for column in range(width):
            total += flags[row * width + column]
        totals[row] = total
    return 0


def take(taken: Pointer, values: Pointer, indexes: Pointer, rows: int, size: int) -> int:
    """Gathers the values at some indexes."""
    for row in range(rows):
        index = indexes[row]
        if not 0 <= index < size:
            return -1
        taken[row] = values[index]
    return 0


def look_up_flags(
    found: Pointer,
    flags: Pointer,
    keys: Pointer,
    rows: int,
    size: int,
    low: int,
    factor: int,
    shift: int,
) -> int:
    """Gathers the flag ``(key - low) * factor >> shift`` of each key, or the last of all flags."""
    for row in range(rows):
        slot = np.uint64(np.int64(keys[row]) - low) * np.uint64(factor)
        found[row] = flags[min(slot >> np.uint64(shift), np.uint64(size - 1))]
    return 0


def number(
    codes: Pointer, firsts: Pointer, slots: Pointer, keys: Pointer, rows: int, bits: int, seed: int
) -> int:
    """Numbers the distinct keys, notes the first row of each, and returns their count.

    ``slots`` is a hash table with linear probing, of more than ``rows`` zeros. An entry is one more
    than the first row of its key.
    """
    found, last = 0, (1 << bits) - 1
    for row in range(rows):
        key = keys[row]
        mixed = np.uint64(key) * np.uint64(seed)
        mixed = (mixed ^ (mixed >> np.uint64(32))) * _MIXER
        slot = np.int64(mixed >> np.uint64(64 - bits))
        while slots[slot] and keys[slots[slot] - 1] != key:
            slot = (slot + 1) & last
        if slots[slot]:
            codes[row] = codes[slots[slot] - 1]
        else:
            slots[slot], codes[row], firsts[found] = row + 1, found, row
            found += 1
    return found


def hash_strings(hashes: Pointer, data: Pointer, offsets: Pointer, rows: int, size: int) -> int:
    """Hashes strings, eight bytes at a time. ``size`` is the length of their data."""
    for row in range(rows):
        at, end = np.int64(offsets[row]), np.int64(offsets[row + 1])
        if not 0 <= at <= end <= size:
            return -1
        mixed = np.uint64(end - at) * _MIXER
        while at < end:
            word = np.uint64(0)
            if at + 8 <= end:
                for byte in range(8):  # LLVM turns this into one load.
                    word |= np.uint64(data[at + byte]) << np.uint64(8 * byte)
            else:
                for byte in range(end - at):
                    word |= np.uint64(data[at + byte]) << np.uint64(8 * byte)
            mixed = (mixed ^ word) * _MIXER
            mixed = (mixed ^ (mixed >> np.uint64(32))) * _MIXER
            at += 8
        hashes[row] = mixed
    return 0


def strings_differ(data: Pointer, offsets: Pointer, others: Pointer, rows: int) -> int:
    """1 if any string differs from the one in row ``others[row]``. Offsets must be valid."""
    differences = np.uint8(0)
    for row in range(rows):
        other = others[row]
        if not 0 <= other < rows:
            return -1
        length = offsets[row + 1] - offsets[row]
        if length != offsets[other + 1] - offsets[other]:
            return 1
        for byte in range(length if other != row else 0):
            differences = np.uint8(
                differences | data[offsets[row] + byte] ^ data[offsets[other] + byte]
            )
    return 1 if differences else 0


def find_bytes(
    flags: Pointer, offsets: Pointer, probe: Pointer, pairs: Pointer, data: Pointer, rows: int
) -> int:
    """Flags the strings in which a probe or a marked pair of bytes begins.

    ``probe`` has three bytes, the distances of the last two from the first, and the end of the
    search, which leaves a block and these distances before the end of ``data``.
    """
    first, second, third = np.uint8(probe[0]), np.uint8(probe[1]), np.uint8(probe[2])
    near, far, row = probe[3], probe[4], 0
    for block in range(offsets[0], probe[5], BLOCK_BYTES):
        lowest, highest = np.uint8(0xFF), np.uint8(0)
        # Without a branch, and with every result cast to a byte, this becomes vector instructions.
        for step in range(BLOCK_BYTES):
            at = block + step
            differs = np.uint8(data[at] ^ first) | np.uint8(data[at + near] ^ second)
            differs = np.uint8(differs | np.uint8(data[at + far] ^ third))
            lowest = min(lowest, np.uint8(differs & _WITHOUT_CASE))
            highest = max(highest, data[at])
        if lowest and highest < _LEAD_BYTE_MIN:
            continue
        for at in range(block, block + BLOCK_BYTES):
            if data[at] >= _LEAD_BYTE_MIN:
                found = pairs[np.int64(data[at]) << 8 | data[at + 1]] != 0
            elif lowest:
                continue
            else:
                others = (data[at + near] ^ second) | (data[at + far] ^ third)
                found = ((data[at] ^ first) | others) & _WITHOUT_CASE == 0
            if found:
                while row < rows - 1 and offsets[row + 1] <= at:
                    row += 1
                flags[row] = 1
    return 0


def find_words(
    edges: Pointer, firsts: Pointer, offsets: Pointer, in_word: Pointer, data: Pointer, rows: int
) -> int:
    """Notes where each word begins and ends, and the first word of each string. Counts the words.

    ``in_word`` is 1 for the bytes of words. ``edges`` has room for one number per byte and string.
    """
    found = np.uint64(0)
    for row in range(rows):
        firsts[row] = found >> np.uint64(1)
        before = np.uint8(0)
        # Unsigned indexes spare the loop a test for negative ones, and it has no other branch.
        for at in range(np.uint64(offsets[row]), np.uint64(offsets[row + 1])):
            now = in_word[data[at]]
            edges[found] = at
            found += np.uint64(now ^ before)
            before = now
        edges[found] = offsets[row + 1]
        found += np.uint64(before)
    firsts[rows] = found >> np.uint64(1)
    return int(firsts[rows])


def hash_words(
    hashes: Pointer, is_foreign: Pointer, edges: Pointer, data: Pointer, words: int
) -> int:
    """Hashes the words that :func:`find_words` has found, and flags those that are not ASCII.

    ``data`` has eight spare bytes.
    """
    for word in range(words):
        begin, end = np.int64(edges[2 * word]), np.int64(edges[2 * word + 1])
        first = last = np.uint64(0)
        later = max(begin, end - 8)
        for byte in range(8):  # LLVM turns these into two loads.
            first |= np.uint64(data[begin + byte]) << np.uint64(8 * byte)
            last |= np.uint64(data[later + byte]) << np.uint64(8 * byte)
        beyond = np.uint64(64 - 8 * min(int(end - begin), 8))
        first, last = (first | _WITH_CASE_BITS) << beyond, (last | _WITH_CASE_BITS) << beyond
        every = first | last
        for at in range(begin + 8, later):
            every |= np.uint64(data[at])
        is_foreign[word] = every & _HIGH_BITS != 0
        mixed = (first ^ (first >> np.uint64(32)) ^ np.uint64(end - begin)) * _MIXER + last
        mixed = (mixed ^ (mixed >> np.uint64(32))) * _MIXER
        hashes[word] = mixed ^ (mixed >> np.uint64(32))
    return 0


def set_word_bits(filters: Pointer, blocks: Pointer, hashes: Pointer, words: int, size: int) -> int:
    """Sets the bits of each word in the filter of its block. There are ``size`` filters."""
    for word in range(words):
        block, bits = blocks[word], hashes[word]
        if not 0 <= block < size:
            return -1
        first = np.uint64(block * STRIPES * STRIPE_BYTES)
        first += (bits >> np.uint64(58)) * np.uint64(STRIPE_BYTES)
        for _ in range(WORD_BITS):
            bit = bits & np.uint64(8 * STRIPE_BYTES - 1)
            filters[first + (bit >> np.uint64(3))] |= np.uint8(1 << (bit & np.uint64(7)))
            bits >>= np.uint64(9)
    return 0


_REDUCED: Final = [
    ("float64" if value == "float64" else "int64", index, value)
    for index in INDEXES[1:]
    for value in (*INTEGERS, "float64")
]
USES_VECTORS: Final = True
_MODULES: Final = (
    fetch_source,
    frame_source,
    index_source,
    page_source,
    search_source,
    string_source,
)
_ONLY_HELPERS: Final = group_source, hidden_source, value_source
HELPERS: Final = [helper for module in (*_MODULES, *_ONLY_HELPERS) for helper in module.HELPERS]
"""The functions that loops call."""
WITH_LOCK: Final = search_source.search, fetch_source.fetch
"""The loops that keep the interpreter's lock, because they read Python's objects."""
PAGE_LOOPS: Final = {loop: types for one in _MODULES for loop, types in one.POINTER_TYPES.items()}
"""The loops over stored blocks, each of which is compiled for one set of types."""
POINTER_TYPES: Final[Mapping[Callable[..., int], list[Any]]] = {
    count: [("int64", index) for index in INDEXES],
    mark: [("uint8", index) for index in INDEXES],
    add: _REDUCED,
    minimum: _REDUCED,
    maximum: _REDUCED,
    count_in_rows: [("int64", "uint8")],
    look_up_flags: [("uint8", "uint8", value) for value in INTEGERS],
    number: [("int32", "int32", "int32", "uint64")],
    hash_strings: [("uint64", "uint8", "int32")],
    strings_differ: [("uint8", "int32", "int32")],
    find_bytes: [("uint8", "int32", "int64", "uint8", "uint8")],
    find_words: [("int32", "int64", "int64", "uint8", "uint8")],
    hash_words: [("uint64", "uint8", "int32", "uint8")],
    set_word_bits: [("uint8", "int32", "uint64")],
    take: [(value, value, index) for value in INDEXES for index in INDEXES],
    **{loop: [types] for loop, types in PAGE_LOOPS.items()},
}
"""The element types of the pointers for which each loop is compiled."""
