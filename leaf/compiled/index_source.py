"""Looks up one value in the index of a column, and hashes strings for the hash index.

The results are those of :mod:`leaf.indexes`, which search a segment for any comparison. A *probe*
returns the number of rows that the index has for the value. It lists them in ``rows`` from
``found`` on, unless they would pass ``room``. See :mod:`leaf.compiled.value_source` for cursors.

``sought`` has -1 and then integers, or the size of some strings and then the end of each. The
strings are at the address ``text``, which has as many bytes again to spare, and one more.
"""

from collections.abc import Callable, Mapping
from typing import Final

import numpy as np

from alder_common.compiled.interpreter import bytes_at, words_at
from leaf.compiled.page_source import (
    COUNTS,
    DICTIONARY,
    PAGE_BITS,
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
from leaf.compiled.value_source import (
    INDEX,
    INDEX_DETAIL,
    PAGED,
    ROWS,
    TERMS_PER_PAGE,
    block_of,
    fail,
    little_endian,
)

NO_INDEX, TERMS, HASHES, SORTED, FINGERPRINTS = range(5)
"""The live tail has fingerprints: an array with one byte of each row's hash."""
HASH_MULTIPLIER: Final = np.uint64(0x9E3779B97F4A7C15)
HASH_SHIFT: Final = np.uint64(29)
HASHED_WORDS_MAX: Final = 64
"""Only this many words of eight bytes count in the hash of a string."""
_HASH_PAGE, _SORTED_TOP, _SORTED_PAGE, _POSTINGS, TERM_BITS = (
    kind << PAGE_BITS for kind in (3, 4, 5, 8, 9)
)
"""The kinds of block, as in :mod:`leaf.format.segment_meta`."""
_POSTINGS_PER_PAGE: Final = 8192
_SORTED_HEAD_BYTES: Final = 13
_STRIDE: Final = 64
_OF_STRINGS, _OF_INTEGERS = b"si"


def _search(
    address: Number, size: Number, start: Number, sought: Pointer, text: Number, value: Number
) -> tuple[Number, Number, Number]:
    """Searches the terms of a block for one of the values.

    Returns the number of smaller terms, whether the next is equal (-1: malformed), and all terms.
    """
    data, is_text, spare = bytes_at(address, size), sought[0] >= 0, sought[0]
    rows, count, at = page_header(data, size, start + 1)
    low, high, equal = np.int64(0), count, np.int64(0)
    if count != rows or data[start] != (_OF_STRINGS if is_text else _OF_INTEGERS):
        return low, np.int64(-1), count
    if count and not (is_text or are_integers(data, size, at, count)):
        return low, np.int64(-1), count
    last, total, both = np.int64(0), np.int64(0), bytes_at(text, max(2 * spare, 0))
    while low < high:
        middle = low + high >> 1
        if is_text:
            begin = sought[value] if value else np.int64(0)
            own = sought[value + 1] - begin
            length, total = string_at(
                both, spare, spare + own, data, size, at, count, middle, last, total
            )
            if length < 0:
                return low, np.int64(-1), count
            term, wanted = length, own
            for byte in range(min(length, own)):
                if both[spare + byte] != both[begin + byte]:
                    term, wanted = np.int64(both[spare + byte]), np.int64(both[begin + byte])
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


def _counts(data: Pointer, size: Number) -> Number:
    """The number of counts in a block; -1 if it is malformed."""
    if size < 5 or data[4] > 4 or size != 5 + big_endian(data, np.int64(0), 4) * np.int64(data[4]):
        return np.int64(-1)
    return big_endian(data, np.int64(0), 4)


def find_term(
    run: Pointer, cursor: Number, sought: Pointer, text: Number, value: Number
) -> tuple[Number, Number, Number]:
    """The rows of a term, where its postings begin, and the number of its bitmap or -1."""
    zero, five, block, equal = np.int64(0), np.int64(5), np.int64(0), np.int64(0)
    address, size = block_of(run, cursor, np.int64(DICTIONARY))
    top_address, top_size = block_of(run, cursor, np.int64(COUNTS))
    own_address, own_size = top_address, top_size
    if size > 0 and bytes_at(address, size)[0] == PAGED:
        below, equal, _ = _search(address, size, five, sought, text, value)
        if equal >= 0:
            block = max(below + equal, np.int64(1))
            address, size = block_of(run, cursor, DICTIONARY | block)
            own_address, own_size = block_of(run, cursor, COUNTS | block)
    if min(size, top_size, own_size) < 0:
        return zero, zero, np.int64(-1)
    term, terms = zero, zero
    if equal >= 0:
        term, equal, terms = _search(address, size, zero, sought, text, value)
    data, top = bytes_at(own_address, own_size), bytes_at(top_address, top_size)
    totals = _counts(top, top_size)
    if equal < 0 or _counts(data, own_size) != terms or totals < block:
        fail(run, cursor)
        equal = zero
    if not equal:
        return zero, zero, np.int64(-1)
    width, bitmap = np.int64(data[4]), np.int64(-1)
    count = range_sum(data, five, terms, width, term, term + 1)
    begin = range_sum(data, five, terms, width, zero, term)
    if block:
        begin += range_sum(top, five, totals, np.int64(top[4]), zero, block - 1)
    dense = max(1024, run[cursor + ROWS] + 31 >> 5)
    if count >= dense:
        bitmap = (block - 1) * TERMS_PER_PAGE + term if block else zero
        for other in range(0 if block else term):
            bitmap += range_sum(data, five, terms, width, other, other + 1) >= dense
    return count, begin, bitmap


def _read_postings(
    run: Pointer, cursor: Number, at: Number, count: Number, rows: Pointer, found: Number
) -> None:
    end = at + count
    while at < end:
        address, size = block_of(run, cursor, _POSTINGS | at // _POSTINGS_PER_PAGE)
        first, data = at % _POSTINGS_PER_PAGE, bytes_at(address, max(size, 0))
        last, row = min(first + end - at, _POSTINGS_PER_PAGE), np.int64(0)
        width = np.int64(data[0]) if size > 0 else np.int64(1)
        stored = (size - 1) // width if width else np.int64(_POSTINGS_PER_PAGE)
        is_whole = width <= 4 and last <= stored
        for index in range(first, last if is_whole else first):
            row += range_sum(data, np.int64(1), stored, width, index, index + 1)
            rows[found + index - first] = row
        if size >= 0 and not (is_whole and row < run[cursor + ROWS]):
            fail(run, cursor)
        at, found = at + last - first, found + last - first


def _probe_hashes(
    run: Pointer, cursor: Number, hashed: Number, rows: Pointer, found: Number, room: Number
) -> Number:
    bits, counted = run[cursor + INDEX_DETAIL], np.int64(0)
    address, size = block_of(run, cursor, _HASH_PAGE | hashed >> 32 - bits)
    if size <= 0:
        return counted
    data = bytes_at(address, size)
    if size < 6 or not 8 <= data[4] <= 32 or not 0 < data[5] <= 8:
        fail(run, cursor)
        return counted
    count, kept, halves = big_endian(data, np.int64(0), 4), np.int64(data[4]), np.int64(data[5])
    lows, whole = 6 + (count + (1 << kept - 8) + 7 >> 3), halves >> 1
    if size != lows + count * (1 + whole) + (halves & 1) * (count + 1 >> 1):
        fail(run, cursor)
        return counted
    # Entry i has bit i + h of the bitmap, so the entries with the high bits h follow h zeros.
    sought = (hashed << bits & 0xFFFFFFFF) >> 32 - kept
    high, bit, zeros = sought >> 8, 48, np.int64(0)
    while bit < 8 * lows and zeros + 8 <= high:
        zeros += 8 - bit_count(data[bit >> 3])
        bit += 8
    while bit < 8 * lows and zeros <= high:
        number = bit - 48 - zeros
        if not data[bit >> 3] >> 7 - (bit & 7) & 1:
            zeros += 1
        elif zeros == high and number < count and data[lows + number] == sought & 0xFF:
            row, at = np.int64(0), lows + count
            for plane in range(whole):
                row |= np.int64(data[at + plane * count + number]) << 8 * plane
            if halves & 1:
                pair = np.int64(data[at + whole * count + (number >> 1)])
                row |= (pair >> 4 * (number & 1) & 15) << 8 * whole
            if row >= run[cursor + ROWS]:
                fail(run, cursor)
            if found + counted < room:
                rows[found + counted] = row
            counted += 1
        bit += 1
    return counted


def _before(address: Number, count: Number, width: Number, base: Number, value: Number) -> Number:
    """How many of some ascending integers, which count from ``base``, are below a value."""
    low, high = np.int64(0), count
    while low < high:
        middle = low + high >> 1
        if base + little_endian(address, middle, width) < value:
            low = middle + 1
        else:
            high = middle
    return low


def _probe_sorted(
    run: Pointer, cursor: Number, value: Number, rows: Pointer, found: Number, room: Number
) -> Number:
    (firsts, size), counted = block_of(run, cursor, np.int64(_SORTED_TOP)), np.int64(0)
    pages, four, eight = max(size, 0) >> 3, np.int64(4), np.int64(8)
    page = max(_before(firsts, pages, eight, counted, value), 1) - 1
    while page < pages and words_at(firsts)[page] <= value:
        address, size = block_of(run, cursor, _SORTED_PAGE | page)
        page += 1
        if size < 0:
            continue
        count = little_endian(address, np.int64(0), four) if size >= _SORTED_HEAD_BYTES else -1
        width = np.int64(bytes_at(address, size)[_SORTED_HEAD_BYTES - 1]) if count > 0 else eight
        if width > 8 or count <= 0 or size != _SORTED_HEAD_BYTES + count * (width + 4):
            fail(run, cursor)
            break
        base, keys = little_endian(address + 4, np.int64(0), eight), address + _SORTED_HEAD_BYTES
        for at in range(_before(keys, count, width, base, value), count):
            if base + little_endian(keys, at, width) != value:
                break
            row = little_endian(keys + count * width, at, four)
            if row >= run[cursor + ROWS]:
                fail(run, cursor)
            if found + counted < room:
                rows[found + counted] = row
            counted += 1
    return counted


def _probe_fingerprints(
    run: Pointer, cursor: Number, hashed: Number, rows: Pointer, found: Number, room: Number
) -> Number:
    size, counted, wanted = run[cursor + ROWS], np.int64(0), np.uint8(hashed & 0xFF)
    prints = bytes_at(run[cursor + INDEX_DETAIL], size)
    for first in range(0, size, _STRIDE):
        matches = np.uint8(first + _STRIDE > size)
        if not matches:
            for row in range(_STRIDE):  # LLVM turns this into two comparisons of vectors.
                matches |= np.uint8(prints[np.uint64(first + row)] == wanted)
        for row in range(first, min(first + _STRIDE, size) if matches else first):
            if prints[row] == wanted:
                if found + counted < room:
                    rows[found + counted] = row
                counted += 1
    return counted


def probe(
    run: Pointer,
    cursor: Number,
    sought: Pointer,
    text: Number,
    value: Number,
    rows: Pointer,
    found: Number,
    room: Number,
) -> Number:
    """Looks up one of the values in the cursor's index. Hashes also give rows of other values."""
    if run[cursor + INDEX] == TERMS:
        count, begin, _ = find_term(run, cursor, sought, text, value)
        if found + count <= room:
            _read_postings(run, cursor, begin, count, rows, found)
        return count
    if run[cursor + INDEX] == SORTED:
        return _probe_sorted(run, cursor, sought[value + 1], rows, found, room)
    if sought[0] >= 0:
        begin = sought[value] if value else np.int64(0)
        state = hash_string(bytes_at(text, sought[0]), begin, sought[value + 1], sought[0])
    else:
        state = np.uint64(np.int64(sought[value + 1])) * HASH_MULTIPLIER
        state = (state ^ state >> HASH_SHIFT) * HASH_MULTIPLIER
    hashed = np.int64(state >> np.uint64(32))
    if run[cursor + INDEX] == HASHES:
        return _probe_hashes(run, cursor, hashed, rows, found, room)
    return _probe_fingerprints(run, cursor, hashed, rows, found, room)


def hash_string(data: Pointer, begin: Number, end: Number, size: Number) -> Number:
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
    return state ^ (state >> HASH_SHIFT)


def hash_prefixes(hashes: Pointer, offsets: Pointer, data: Pointer, rows: int, size: int) -> int:
    """Computes :func:`leaf.format.hashing.hash_strings_wide`. ``data`` has ``size`` bytes."""
    for row in range(rows):
        begin, end = offsets[row], offsets[row + 1]
        if not 0 <= begin <= end <= size:
            return -1
        hashes[row] = hash_string(data, begin, end, size)
    return 0


HELPERS: Final = (
    *(_search, _counts, find_term, _read_postings, _probe_hashes, _before, _probe_sorted),
    *(_probe_fingerprints, probe, hash_string),
)
"""The functions that loops call."""
POINTER_TYPES: Final[Mapping[Callable[..., int], tuple[str, ...]]] = {
    hash_prefixes: ("uint64", "int64", "uint8"),
}
