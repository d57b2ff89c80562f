"""The loops that read values from stored pages (:mod:`leaf.format`).

They follow the rules of :mod:`leaf.compiled.source`. ``pages`` points to decompressed blocks, and
``sizes`` has their lengths; an empty block stands for one that is not stored. A loop returns -1 for
a block that is malformed.

A *position* is the number of a segment, shifted by ROW_BITS, plus a row of it. An *address* is the
number of a segment's column, shifted by BLOCK_BITS, plus the kind and the number of a block.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

import numpy as np

Pointer = Any
Number = Any

ROW_BITS: Final = 32
ROW_MASK: Final = (1 << ROW_BITS) - 1
PAGE_BITS: Final = 26
BLOCK_BITS: Final = PAGE_BITS + 4
NO_BLOCK: Final = 15 << PAGE_BITS
DICTIONARY: Final = 1 << PAGE_BITS
COUNTS: Final = 2 << PAGE_BITS

FACTS: Final = 4
"""The facts of a column: its form, the rows of a page and of the segment, and those of a page of
its dictionary, or 0 if that is one block."""
ABSENT, INTEGERS, FLOATS, BOOLEANS, CODES, STRINGS = range(6)


def big_endian(data: Pointer, at: Number, width: int) -> Number:
    """Reads an integer of some bytes."""
    value = np.int64(0)
    for byte in range(width):
        value = value << 8 | np.int64(data[at + byte])
    return value


def bit_count(byte: Number) -> Number:
    """Counts the ones in a byte."""
    pairs = np.uint8(byte - (byte >> 1 & 0x55))
    halves = np.uint8((pairs & 0x33) + (pairs >> 2 & 0x33))
    return np.int64((halves + (halves >> 4)) & 0x0F)


def ones(data: Pointer, at: Number, bits: Number) -> Number:
    """Counts the ones among the first bits of a bitmap, lowest bit first."""
    total = np.int64(0)
    for byte in range(at, at + (bits >> 3)):
        total += bit_count(data[byte])
    if bits & 7:
        total += bit_count(np.uint8(data[at + (bits >> 3)] & (1 << (bits & 7)) - 1))
    return total


def _word_sum(data: Pointer, at: Number, width: Number, begin: Number, end: Number) -> Number:
    """Sums a range of little-endian numbers. A range that runs backwards counts as negative."""
    total, low, high = np.int64(0), min(begin, end), max(begin, end)
    if width == 1:
        for index in range(low, high):
            total += np.int64(data[at + index])
    elif width == 2:
        for index in range(low, high):
            total += np.int64(data[at + 2 * index]) | np.int64(data[at + 2 * index + 1]) << 8
    else:
        for byte in range(low * width, high * width):
            total += np.int64(data[at + byte]) << 8 * (byte & 3)
    return total if begin <= end else -total


def range_sum(
    data: Pointer, at: Number, count: Number, width: Number, begin: Number, end: Number
) -> Number:
    """Like :func:`_word_sum`, for ``count`` numbers that may be stored in byte planes."""
    if width <= 2:
        return _word_sum(data, at, width, begin, end)
    total = np.int64(0)
    for plane in range(width):
        total += _word_sum(data, at + plane * count, np.int64(1), begin, end) << 8 * plane
    return total


def page_header(data: Pointer, size: Number, at: Number) -> tuple[Number, Number, Number]:
    """The rows of a page, how many have a value (-1: malformed), and where the values begin."""
    if size < at + 5 or data[at] > 2:
        return np.int64(0), np.int64(-1), at
    rows = big_endian(data, at + 1, 4)
    if data[at] != 1:
        return rows, np.int64(0) if data[at] else rows, at + 5
    begin = at + 5 + (rows + 7 >> 3)
    return rows, ones(data, at + 5, rows) if begin <= size else np.int64(-1), begin


def _rank(data: Pointer, at: Number, row: Number) -> Number:
    """The index of a row's value among those of a page; -1 for NULL."""
    if data[at] == 0:
        return row
    if data[at] == 1 and data[at + 5 + (row >> 3)] >> (row & 7) & 1:
        return ones(data, at + 5, row)
    return np.int64(-1)


def are_integers(data: Pointer, size: Number, at: Number, count: Number) -> Number:
    """True if a block ends with so many well-formed integers."""
    if size < at + 18 or data[at] > 1 or data[at + 17] > 8:
        return False
    return size == at + 18 + (count - np.int64(data[at])) * np.int64(data[at + 17])


def integer_at(
    data: Pointer, at: Number, count: Number, index: Number, last: Number, total: Number
) -> tuple[Number, Number]:
    """An integer, and the sum of the deltas before it. ``total`` is that before index ``last``."""
    base, width = big_endian(data, at + 1, 8), np.int64(data[at + 17])
    if not data[at]:
        return base + range_sum(data, at + 18, count, width, index, index + 1), total
    total += range_sum(data, at + 18, count - 1, width, last, index)
    return big_endian(data, at + 9, 8) + base * index + total, total


def decimal_scale(digits: Number) -> float:
    """The divisor of decimals with so many digits; 0 for more than a page can have."""
    scale = 1.0 if digits < 10 else 0.0
    for _ in range(digits):
        scale *= 10.0
    return scale


def string_at(
    text: Pointer,
    begin: Number,
    end: Number,
    data: Pointer,
    size: Number,
    at: Number,
    count: Number,
    index: Number,
    last: Number,
    total: Number,
) -> tuple[Number, Number]:
    """Copies as much of a string as fits into ``text[begin:end]``.

    Returns its length (-1: malformed), and the bytes before it; see :func:`integer_at`.
    """
    if size < at + 3:
        return np.int64(-1), total
    width, length = np.int64(data[at]), big_endian(data, at + 1, 2)
    at += 3
    if width:
        if width > 4 or width == 3 or size < at + count * width:
            return np.int64(-1), total
        total += _word_sum(data, at, width, last, index)
        length, own = _word_sum(data, at, width, index, index + 1), at + count * width + total
        if own + length > size:
            return np.int64(-1), total
        for byte in range(min(length, end - begin)):
            text[begin + byte] = data[own + byte]
        return length, total
    shared = at + (length + 7 >> 3)
    if size < shared:
        return np.int64(-1), total
    varying = np.int64(0)
    for byte in range(length):
        varying += np.int64(data[at + (byte >> 3)] >> 7 - (byte & 7) & 1)
    own = shared + length - varying + index * varying
    if size != own + (count - index) * varying:
        return np.int64(-1), total
    for byte in range(min(length, end - begin)):
        if data[at + (byte >> 3)] >> 7 - (byte & 7) & 1:
            text[begin + byte] = data[own]
            own += 1
        else:
            text[begin + byte] = data[shared]
            shared += 1
    return length, total


def locate(
    addresses: Pointer,
    ends: Pointer,
    places: Pointer,
    facts: Pointer,
    positions: Pointer,
    codes: Pointer,
    valid: Pointer,
    count: int,
    segments: int,
    first: int,
    columns: int,
    for_strings: int,
) -> int:
    """Finds the block of each row in each column from ``first`` on, and the row's index there.

    Neighbouring values in one block are a run. Notes each run's address and end, and counts them.
    ``for_strings``: finds the strings of ``codes``, and those that have no code; else all others.
    """
    runs = 0
    for column in range(first, columns):
        for at in range(count):
            cell, row = column * count + at, positions[at] & ROW_MASK
            if not 0 <= positions[at] >> ROW_BITS < segments:
                return -1
            own = column * segments + (positions[at] >> ROW_BITS)
            form, size = facts[own * FACTS], facts[own * FACTS + 3]
            block, place = NO_BLOCK, -1
            if for_strings and form == CODES and valid[cell]:
                if not 0 <= codes[cell] < 1 << PAGE_BITS:
                    return -1
                block = DICTIONARY + (1 + codes[cell] // size if size else 0)
                place = codes[cell] % size if size else codes[cell]
            elif form != ABSENT and (form == STRINGS) == (for_strings != 0):
                if row >= facts[own * FACTS + 2]:
                    return -1
                block, place = row // facts[own * FACTS + 1], row % facts[own * FACTS + 1]
            places[cell] = place
            if not runs or (place >= 0 and addresses[runs - 1] != own << BLOCK_BITS | block):
                addresses[runs] = own << BLOCK_BITS | block
                runs += 1
            ends[runs - 1] = cell + 1
    return runs


def pick_numbers(
    values: Pointer,
    floats: Pointer,
    valid: Pointer,
    pages: Pointer,
    sizes: Pointer,
    addresses: Pointer,
    ends: Pointer,
    places: Pointer,
    facts: Pointer,
    runs: int,
) -> int:
    """Reads the numbers that :func:`locate` has found. ``floats`` is the memory of ``values``."""
    begin = 0
    for run in range(runs):
        data, size, form = pages[run], sizes[run], facts[(addresses[run] >> BLOCK_BITS) * FACTS]
        rows, count, at = page_header(data, size, np.int64(0))
        scale, last, total = 0.0, np.int64(0), np.int64(0)
        if form == FLOATS and count > 0 and size > at and size != at + 8 * count:
            scale, at = decimal_scale(data[at]), at + 1
        if form == BOOLEANS:
            fits = size == at + (count + 7 >> 3)
        elif form == FLOATS and not scale:
            fits = size == at + 8 * count
        else:
            fits = are_integers(data, size, at, count)
        if size and count and (count < 0 or not fits):
            return -1
        for cell in range(begin, ends[run]):
            if size and places[cell] >= rows:
                return -1
            index = _rank(data, np.int64(0), places[cell]) if size and places[cell] >= 0 else -1
            valid[cell] = index >= 0
            if index < 0:
                values[cell] = 0
            elif form == BOOLEANS:
                values[cell] = data[at + (index >> 3)] >> (index & 7) & 1
            elif form == FLOATS and not scale:
                values[cell] = range_sum(data, at, count, np.int64(8), index, index + 1)
            else:
                value, total = integer_at(data, at, count, index, last, total)
                values[cell], last = value, np.int64(index)
                if scale:
                    floats[cell] = value / scale
        begin = ends[run]
    return 0


def pick_strings(
    text: Pointer,
    offsets: Pointer,
    valid: Pointer,
    pages: Pointer,
    sizes: Pointer,
    addresses: Pointer,
    ends: Pointer,
    places: Pointer,
    first: int,
    runs: int,
    room: int,
) -> int:
    """Copies the strings that :func:`locate` has found, from value ``first`` on.

    Returns their size. If that is more than ``room``, the text is incomplete.
    """
    begin, used = first, np.int64(0)
    offsets[0] = 0
    for run in range(runs):
        data, size = pages[run], sizes[run]
        start = addresses[run] >> PAGE_BITS & 1  # The block of a dictionary begins with its type.
        rows, count, at = page_header(data, size, start)
        last, total = np.int64(0), np.int64(0)
        for cell in range(begin, ends[run]):
            is_stored = size > 0 and places[cell] >= 0
            if is_stored and (count < 0 or places[cell] >= rows):
                return -1
            index = _rank(data, start, places[cell]) if is_stored else np.int64(-1)
            valid[cell] = index >= 0
            if index >= 0:
                length, total = string_at(
                    text, used, room, data, size, at, count, index, last, total
                )
                if length < 0:
                    return -1
                used, last = used + length, index
            offsets[cell - first + 1] = min(used, room)
        begin = ends[run]
    return int(used)


def open_lists(
    offsets: Pointer,
    valid: Pointer,
    starts: Pointer,
    element_ends: Pointer,
    elements: Pointer,
    pages: Pointer,
    sizes: Pointer,
    ends: Pointer,
    places: Pointer,
    runs: int,
    room: int,
    head: int,
) -> int:
    """Counts the elements of the lists that :func:`locate` has found, and notes ``room`` indexes.

    Each run's indexes count from its entry in ``starts``. That is replaced by where the page of its
    elements begins, according to the ``head`` bytes before the lengths, if there are such bytes.
    """
    begin, used = 0, np.int64(0)
    for run in range(runs):
        data, size, base = pages[run], sizes[run], starts[run]
        rows, count, at = page_header(data, size, np.int64(0))
        starts[run] = at + 4 + big_endian(data, at, 4) if head and size >= at + 4 else size
        at, last, first, total = at + head, np.int64(0), np.int64(0), np.int64(0)
        is_whole = count > 0 and starts[run] <= size and are_integers(data, starts[run], at, count)
        for cell in range(begin, ends[run]):
            is_stored = size > 0 and count != 0 and places[cell] >= 0
            if is_stored and (not is_whole or places[cell] >= rows):
                return -1
            index = _rank(data, np.int64(0), places[cell]) if is_stored else np.int64(-1)
            valid[cell] = index >= 0
            if index >= 0:
                if data[at]:  # The lengths are stored as deltas.
                    first, total, last = np.int64(0), np.int64(0), np.int64(0)
                    for before in range(index):
                        length, total = integer_at(data, at, count, before, last, total)
                        first, last = first + length, np.int64(before)
                else:
                    first += big_endian(data, at + 1, 8) * (index - last)
                    first += range_sum(data, at + 18, count, np.int64(data[at + 17]), last, index)
                length, total = integer_at(data, at, count, index, last, total)
                if first < 0 or not 0 <= length <= 1 << PAGE_BITS:
                    return -1
                for element in range(min(length, room - used)):
                    elements[used + element] = base + first + element
                used, last = used + length, index
            offsets[cell + 1] = min(used, room)
        begin, element_ends[run] = ends[run], used
    return int(used)


def _all_integers(numbers: Pointer, data: Pointer, at: Number, count: Number) -> None:
    stepped, width = np.int64(data[at]), np.int64(data[at + 17])
    base, stored, begin = big_endian(data, at + 1, 8), count - stepped, at + 18
    if width == 2:
        for index in range(stored):
            low, high = np.int64(data[begin + 2 * index]), np.int64(data[begin + 2 * index + 1])
            numbers[stepped + index] = base + (low | high << 8)
    else:
        _from_planes(numbers, stepped, base, data, begin, stored, width)
    if stepped:
        total = numbers[0] = big_endian(data, at + 9, 8)
        for index in range(1, count):
            total += numbers[index]
            numbers[index] = total


def _from_planes(
    numbers: Pointer,
    first: Number,
    base: Number,
    data: Pointer,
    at: Number,
    count: Number,
    width: Number,
) -> None:
    if width:
        for index in range(count):
            numbers[first + index] = base + np.int64(data[at + index])
    else:
        for index in range(count):
            numbers[first + index] = base
    for plane in range(1, width, 2):
        low, shift = at + plane * count, 8 * plane
        # The last plane may have no partner.
        high, factor = (low + count, 256) if plane + 1 < width else (low, 0)
        for index in range(count):
            pair = np.int64(data[low + index]) | np.int64(data[high + index]) * factor
            numbers[first + index] += pair << shift


def decode_numbers(
    words: Pointer,
    halves: Pointer,
    quarters: Pointer,
    eighths: Pointer,
    bitmap: Pointer,
    numbers: Pointer,
    floats: Pointer,
    data: Pointer,
    ends: Pointer,
    counts: Pointer,
    pages: int,
    first: int,
    form: int,
    item_bytes: int,
) -> int:
    """Decodes pages that follow each other in ``data``, from row ``first`` on. Counts the nulls.

    The first four arrays are the same memory, and so are ``numbers`` and ``floats``, which have
    room for one page. ``counts`` has the rows of each page. ``bitmap`` has a spare byte.
    """
    begin, nulls = np.int64(0), np.int64(0)
    for page in range(pages):
        size, rows, count, at = ends[page], counts[page], np.int64(0), begin
        if size > begin:
            stored, count, at = page_header(data, size, begin)
            if count < 0 or stored != rows:
                return -1
        if count and form == FLOATS and size == at + 8 * count:
            _from_planes(numbers, np.int64(0), np.int64(0), data, at, count, np.int64(8))
        elif count:
            scale = 1.0
            if form == FLOATS and size > at:
                scale, at = decimal_scale(data[at]), at + 1
            if scale == 0 or not are_integers(data, size, at, count):
                return -1
            _all_integers(numbers, data, at, count)
            if form == FLOATS:
                for index in range(count):
                    floats[index] = numbers[index] / scale
        # A page may begin within a byte of the bitmap, whose lower bits belong to the last page.
        shift = first & 7
        bits = np.int64(bitmap[first >> 3]) & (1 << shift) - 1
        for byte in range(rows + 7 >> 3):
            own = 255 if count == rows else data[begin + 5 + byte] if count else 0
            bits |= np.int64(own) << shift
            bitmap[(first >> 3) + byte] = bits & 255
            bits >>= 8
        bitmap[(first >> 3) + (rows + 7 >> 3)] = bits
        nulls += rows - count
        for row in range(rows - 1 if count < rows else -1, -1, -1):
            bit = np.int64(bitmap[(first + row) >> 3] >> ((first + row) & 7) & 1)
            count -= bit
            numbers[row] = numbers[count] * bit
        if item_bytes == 8:
            for row in range(rows):
                words[first + row] = numbers[row]
        elif item_bytes == 4:
            for row in range(rows):
                halves[first + row] = np.int32(numbers[row])
        elif item_bytes == 2:
            for row in range(rows):
                quarters[first + row] = np.int16(numbers[row])
        else:
            for row in range(rows):
                eighths[first + row] = np.int8(numbers[row])
        begin, first = size, first + rows
    return int(nulls)


HELPERS: Final = (
    *(big_endian, bit_count, ones, _word_sum, range_sum, page_header, _rank),
    *(are_integers, integer_at, string_at),
    *(decimal_scale, _all_integers, _from_planes),
)
"""The functions that loops call."""
PAGES: Final = "pages"
"""In place of an element type: a pointer to bytes."""
BLOCKS: Final = (PAGES, "int64")
POINTER_TYPES: Final[Mapping[Callable[..., int], tuple[str, ...]]] = {
    locate: (*["int64"] * 6, "uint8"),
    pick_numbers: ("int64", "float64", "uint8", *BLOCKS, *["int64"] * 4),
    pick_strings: ("uint8", "int32", "uint8", *BLOCKS, *["int64"] * 3),
    open_lists: ("int32", "uint8", *["int64"] * 3, *BLOCKS, "int64", "int64"),
    decode_numbers: (
        *("int64", "int32", "int16", "int8", "uint8"),
        *("int64", "float64", "uint8", "int64", "int64"),
    ),
}
