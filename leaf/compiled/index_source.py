"""The loops that search stored term and hash indexes, and hash the strings for the latter.

They follow the conventions of :mod:`leaf.compiled.page_source`.
"""

from collections.abc import Callable, Mapping
from typing import Final

import numpy as np

from leaf.compiled.page_source import (
    BLOCK_BITS,
    BLOCKS,
    COUNTS,
    DICTIONARY,
    FACTS,
    PAGE_BITS,
    ROW_BITS,
    ROW_MASK,
    Number,
    Pointer,
    are_integers,
    big_endian,
    bit_count,
    integer_at,
    page_header,
    range_sum,
    string_at,
)

_POSTINGS_PER_PAGE: Final = 8192
_TERMS_PER_PAGE: Final = 4096
HASH_MULTIPLIER: Final = np.uint64(0x9E3779B97F4A7C15)
HASH_SHIFT: Final = np.uint64(29)
HASHED_WORDS_MAX: Final = 64
"""Only this many words of eight bytes count in the hash of a string."""
_PAGED, _OF_STRINGS, _OF_INTEGERS = b"psi"


def _search(
    data: Pointer, size: Number, start: Number, sought: Pointer, text: Pointer, value: Number
) -> tuple[Number, Number, Number]:
    """Searches the terms of a block for one of the values. See :func:`find_terms`.

    Returns the number of smaller terms, whether the next is equal (-1: malformed), and all terms.
    """
    rows, count, at = page_header(data, size, start + 1)
    is_text, spare = sought[0] >= 0, sought[0]
    low, high, equal = np.int64(0), count, np.int64(0)
    if count != rows or data[start] != (_OF_STRINGS if is_text else _OF_INTEGERS):
        return low, np.int64(-1), count
    if count and not (is_text or are_integers(data, size, at, count)):
        return low, np.int64(-1), count
    last, total = np.int64(0), np.int64(0)
    while low < high:
        middle = low + high >> 1
        if is_text:
            begin = sought[value] if value else np.int64(0)
            own = sought[value + 1] - begin
            length, total = string_at(
                text, spare, spare + own, data, size, at, count, middle, last, total
            )
            if length < 0:
                return low, np.int64(-1), count
            term, wanted = length, own
            for byte in range(min(length, own)):
                if text[spare + byte] != text[begin + byte]:
                    term, wanted = np.int64(text[spare + byte]), np.int64(text[begin + byte])
                    break
        else:
            term, total = integer_at(data, at, count, middle, last, total)
            wanted = sought[value + 1]
        last = middle
        if term < wanted:
            low = middle + 1
        else:
            high, equal = middle, np.int64(term == wanted)
    return low, equal, count


def find_terms(
    addresses: Pointer,
    pages: Pointer,
    sizes: Pointer,
    sought: Pointer,
    text: Pointer,
    segments: int,
    values: int,
) -> int:
    """For each segment and value, the three blocks that :func:`count_terms` needs.

    ``pages`` has block 0 of each dictionary. ``sought`` has -1 and the integers, or the size of all
    strings and the end of each in ``text``, which has as many bytes again to spare.
    """
    for segment in range(segments):
        data, size, own = pages[segment], sizes[segment], segment << BLOCK_BITS
        for value in range(values):
            block, probe = np.int64(0), 3 * (segment * values + value)
            if size and data[0] == _PAGED:
                below, equal, _ = _search(data, size, np.int64(5), sought, text, np.int64(value))
                if equal < 0:
                    return -1
                block = max(below + equal, np.int64(1))
            addresses[probe] = own | DICTIONARY | block
            addresses[probe + 1] = own | COUNTS | block
            addresses[probe + 2] = own | COUNTS
    return 0


def _counts(data: Pointer, size: Number) -> Number:
    """The number of counts in a block; -1 if it is malformed."""
    if size < 5 or data[4] > 4 or size != 5 + big_endian(data, np.int64(0), 4) * np.int64(data[4]):
        return np.int64(-1)
    return big_endian(data, np.int64(0), 4)


def count_terms(
    counts: Pointer,
    begins: Pointer,
    bitmaps: Pointer,
    pages: Pointer,
    sizes: Pointer,
    addresses: Pointer,
    facts: Pointer,
    sought: Pointer,
    text: Pointer,
    probes: int,
    values: int,
) -> int:
    """For each segment and value: its rows, where its postings begin, and its bitmap or -1."""
    zero, five = np.int64(0), np.int64(5)
    for probe in range(probes):
        at = 3 * probe
        term, equal, terms = _search(
            pages[at], sizes[at], zero, sought, text, np.int64(probe % values)
        )
        data, block = pages[at + 1], addresses[at] & (1 << PAGE_BITS) - 1
        totals = _counts(pages[at + 2], sizes[at + 2])
        if equal < 0 or _counts(data, sizes[at + 1]) != terms or totals < block:
            return -1
        counts[probe], begins[probe], bitmaps[probe] = 0, 0, -1
        if not equal:
            continue
        width, top = np.int64(data[4]), pages[at + 2]
        counts[probe] = range_sum(data, five, terms, width, term, term + 1)
        begins[probe] = range_sum(data, five, terms, width, zero, term)
        if block:
            begins[probe] += range_sum(top, five, totals, np.int64(top[4]), zero, block - 1)
        dense = max(1024, facts[probe // values * FACTS + 2] + 31 >> 5)
        if counts[probe] >= dense:
            bitmaps[probe] = (block - 1) * _TERMS_PER_PAGE + term if block else 0
            for other in range(0 if block else term):
                bitmaps[probe] += range_sum(data, five, terms, width, other, other + 1) >= dense
    return 0


def read_postings(
    positions: Pointer,
    pages: Pointer,
    sizes: Pointer,
    counts: Pointer,
    begins: Pointer,
    facts: Pointer,
    probes: int,
    values: int,
) -> int:
    """Reads ranges of postings, whose pages follow each other."""
    found, page = 0, 0
    for probe in range(probes):
        at, end = begins[probe], begins[probe] + counts[probe]
        while at < end:
            data, size, first = pages[page], sizes[page], at % _POSTINGS_PER_PAGE
            if size < 1 or data[0] > 4:
                return -1
            width, row = np.int64(data[0]), np.int64(0)
            stored = (size - 1) // width if width else np.int64(_POSTINGS_PER_PAGE)
            last = min(first + end - at, _POSTINGS_PER_PAGE)
            if last > stored:
                return -1
            for index in range(first, last):
                row += range_sum(data, np.int64(1), stored, width, index, index + 1)
                positions[found] = probe // values << ROW_BITS | row
                found += 1
            if row >= facts[probe // values * FACTS + 2]:
                return -1
            at, page = at + last - first, page + 1
    return found


def read_hashes(
    positions: Pointer,
    counts: Pointer,
    pages: Pointer,
    sizes: Pointer,
    hashes: Pointer,
    facts: Pointer,
    probes: int,
    values: int,
    room: int,
) -> int:
    """Counts the rows with each hash, and lists the first ``room`` of them. Returns their number.

    Each hash has 32 bits, shifted so that those which have selected its page are gone.
    """
    found = 0
    for probe in range(probes):
        data, size = pages[probe], sizes[probe]
        counts[probe] = 0
        if not size:
            continue
        if size < 6 or not 8 <= data[4] <= 32 or not 0 < data[5] <= 8:
            return -1
        count, kept, halves = (
            big_endian(data, np.int64(0), 4),
            np.int64(data[4]),
            np.int64(data[5]),
        )
        lows, whole = 6 + (count + (1 << kept - 8) + 7 >> 3), halves >> 1
        if size != lows + count * (1 + whole) + (halves & 1) * (count + 1 >> 1):
            return -1
        # Entry i has bit i + h of the bitmap, so the entries with the high bits h follow h zeros.
        sought = hashes[probe] >> 32 - kept
        high, bit, zeros = sought >> 8, 48, np.int64(0)
        while bit < 8 * lows and zeros + 8 <= high:
            zeros += 8 - bit_count(data[bit >> 3])
            bit += 8
        while bit < 8 * lows and zeros <= high:
            entry = bit - 48 - zeros
            if not data[bit >> 3] >> 7 - (bit & 7) & 1:
                zeros += 1
            elif zeros == high and entry < count and data[lows + entry] == sought & 0xFF:
                row, at = np.int64(0), lows + count
                for plane in range(whole):
                    row |= np.int64(data[at + plane * count + entry]) << 8 * plane
                if halves & 1:
                    pair = np.int64(data[at + whole * count + (entry >> 1)])
                    row |= (pair >> 4 * (entry & 1) & 15) << 8 * whole
                if row >= facts[probe // values * FACTS + 2]:
                    return -1
                if found < room:
                    positions[found] = probe // values << ROW_BITS | row
                found, counts[probe] = found + 1, counts[probe] + 1
            bit += 1
    return found


def in_bitmaps(
    flags: Pointer, pages: Pointer, sizes: Pointer, positions: Pointer, count: int, segments: int
) -> int:
    """Flags the rows that are in the bitmap of their segment."""
    for at in range(count):
        segment, row = positions[at] >> ROW_BITS, positions[at] & ROW_MASK
        if not 0 <= segment < segments or 0 < sizes[segment] <= row >> 3:
            return -1
        flags[at] = sizes[segment] and pages[segment][row >> 3] >> (row & 7) & 1
    return 0


def hash_prefixes(hashes: Pointer, offsets: Pointer, data: Pointer, rows: int, size: int) -> int:
    """Computes :func:`leaf.format.hashing.hash_strings_wide`. ``data`` has ``size`` bytes."""
    for row in range(rows):
        begin, end = offsets[row], offsets[row + 1]
        if not 0 <= begin <= end <= size:
            return -1
        state = np.uint64(end - begin) * HASH_MULTIPLIER
        for at in range(begin, min(end, begin + 8 * HASHED_WORDS_MAX), 8):
            word = np.uint64(0)
            if at + 8 <= size:
                for byte in range(8):  # LLVM turns this into one load.
                    word |= np.uint64(data[np.uint64(at) + np.uint64(byte)]) << np.uint64(8 * byte)
            else:
                for byte in range(size - at):
                    word |= np.uint64(data[at + byte]) << np.uint64(8 * byte)
            beyond = np.uint64(8 * max(0, at + 8 - end))
            state = (state ^ (word << beyond >> beyond)) * HASH_MULTIPLIER
            state ^= state >> HASH_SHIFT
        state *= HASH_MULTIPLIER
        hashes[row] = state ^ (state >> HASH_SHIFT)
    return 0


HELPERS: Final = _search, _counts
"""The functions that loops call."""
POINTER_TYPES: Final[Mapping[Callable[..., int], tuple[str, ...]]] = {
    find_terms: ("int64", *BLOCKS, "int64", "uint8"),
    count_terms: (*["int64"] * 3, *BLOCKS, *["int64"] * 3, "uint8"),
    read_postings: ("int64", *BLOCKS, *["int64"] * 3),
    read_hashes: ("int64", "int64", *BLOCKS, "int64", "int64"),
    in_bitmaps: ("uint8", *BLOCKS, "int64"),
    hash_prefixes: ("uint64", "int64", "uint8"),
}
