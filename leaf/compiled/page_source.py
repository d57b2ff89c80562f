"""The loops that read values from stored pages (:mod:`leaf.format`).

They follow the rules of :mod:`leaf.compiled.source`. A loop returns -1 for a malformed block.

A *position* is the index of a part, shifted by ROW_BITS, plus a row of it. The *address* of a block
in its column is its kind, shifted by PAGE_BITS, plus its number.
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
DICTIONARY: Final = 1 << PAGE_BITS
COUNTS: Final = 2 << PAGE_BITS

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


def gather_planes(
    data: Pointer,
    at: Number,
    count: Number,
    width: Number,
    base: Number,
    rows: Pointer,
    begin: Number,
    end: Number,
    values: Pointer,
) -> None:
    """Reads the numbers of ``rows[begin:end]`` from byte planes. That of row 0 would be ``at``."""
    for place in range(begin, end):
        values[place] = base
    for plane in range(0, width, 2):
        low, shift = at + plane * count, 8 * plane
        high, factor = (low + count, 256) if plane + 1 < width else (low, 0)
        for place in range(begin, end):
            pair = np.int64(data[low + rows[place]]) | np.int64(data[high + rows[place]]) * factor
            values[place] += pair << shift


def gather_integers(
    data: Pointer,
    at: Number,
    count: Number,
    first: Number,
    rows: Pointer,
    begin: Number,
    end: Number,
    values: Pointer,
    last: Number,
    total: Number,
) -> Number:
    """Like :func:`integer_at` for ``rows[begin:end]``, in a page that begins with row ``first``."""
    base, width, stored = big_endian(data, at + 1, 8), np.int64(data[at + 17]), at + 18
    if data[at]:
        start = big_endian(data, at + 9, 8)
        for place in range(begin, end):
            index = rows[place] - first
            if width > 2 and index == last + 1:  # The general sum has a high cost for each plane.
                for plane in range(width):
                    total += np.int64(data[stored + plane * (count - 1) + last]) << 8 * plane
            elif width:
                total += range_sum(data, stored, count - 1, width, last, index)
            values[place], last = start + base * index + total, index
    elif width == 2:
        for place in range(begin, end):
            low = stored + 2 * (rows[place] - first)
            values[place] = base + (np.int64(data[low]) | np.int64(data[low + 1]) << 8)
    else:
        gather_planes(data, stored - first, count, width, base, rows, begin, end, values)
    return total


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
    *(big_endian, bit_count, ones, _word_sum, range_sum, page_header),
    *(are_integers, integer_at, gather_planes, gather_integers, string_at),
    *(decimal_scale, _all_integers, _from_planes),
)
"""The functions that loops call."""
POINTER_TYPES: Final[Mapping[Callable[..., int], tuple[str, ...]]] = {
    decode_numbers: (
        *("int64", "int32", "int16", "int8", "uint8"),
        *("int64", "float64", "uint8", "int64", "int64"),
    ),
}
