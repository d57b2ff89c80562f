"""Reads single values of a column, in a segment or in a chunk of the live tail.

These functions serve :mod:`leaf.compiled.search_source` and :mod:`leaf.compiled.fetch_source`. They
find blocks in the page cache by themselves. If one is not there, they note a *miss* and go on as if
its values were NULL. The caller loads all missed blocks at once, and calls the loop again.

All state is in one array, the *run*. A *cursor* is a range of it that describes one column of one
part, and remembers the last page, so that neighbouring rows are cheap.
"""

from typing import Any, Final

import numpy as np

from alder_common.compiled.interpreter import bytes_at, entry_of, words_at
from leaf.compiled.page_source import (
    ABSENT,
    BOOLEANS,
    CODES,
    DICTIONARY,
    FLOATS,
    INTEGERS,
    PAGE_BITS,
    Number,
    Pointer,
    are_integers,
    big_endian,
    decimal_scale,
    gather_integers,
    gather_planes,
    integer_at,
    ones,
    page_header,
    range_sum,
    string_at,
)

CURSOR: Final = 11
ADDRESS, SPARE, _, CACHE, HELD, PARTS, MISSES, MISSED, ODD_ROWS, HITS, READ_FLAGS = range(CURSOR)
"""A run begins with its own address and two spare words. ``CACHE`` and ``HELD`` are the dicts that
have blocks; the second keeps those that this run has loaded."""
READ_FLAGS_COUNT: Final = 524_287
"""A prime, so that all bits of a key choose the flag which tells the cache that it is in use."""
MISSES_MAX: Final = 1 << 11
MISS_WORDS: Final = 3
"""A miss is a part, the number of a column's name, and the address of a block or one of these:"""
COLUMN, HIDDEN, FAILED, FIRST_TEMPLATE = -1, -2, -3, -4
"""FAILED is for a malformed block, or a column that the loops can't read."""

PART_WORDS: Final = 5
PART_NUMBER, PART_COLUMNS, PART_ROWS, PART_HIDES, PART_BEST = range(PART_WORDS)
"""A chunk keeps the descriptions of its columns in its own dict, and a segment in the cache."""

COLUMN_WORDS: Final = 17
FORM, PAGE_ROWS, ROWS, TERMS_PAGE, KEY_HIGH, KEY_LOW, ZONE_ROWS, INDEX, INDEX_DETAIL = range(9)
VALID, FIRST, VALUES, TEXT, WIDTH, LISTS_VALID, LISTS_FIRST, LISTS = range(9, COLUMN_WORDS)
"""A column's description. The second line has Arrow's buffers, and is 0 for a segment.

``TERMS_PAGE`` is 0 until the cursor has read the head of the dictionary."""
PAGED: Final = ord("p")
TERMS_PER_PAGE: Final = 4096
"""As in :mod:`leaf.format.dictionary`."""
_NOT_PAGED, _HEAD_MISSED = -1, -2
UNREADABLE: Final = -1
_PAGE_WORDS: Final = 11
_BLOCK, _DATA, _SIZE, _START, _ROWS, _COUNT, _AT, _LAST, _TOTAL, _BYTE, _RANK = range(_PAGE_WORDS)
PART, NAME, OUTER = COLUMN_WORDS, COLUMN_WORDS + 1, COLUMN_WORDS + 2
INNER: Final = OUTER + _PAGE_WORDS
"""The second page of a cursor is that of the dictionary, or that of the elements of lists."""
CURSOR_WORDS: Final = INNER + _PAGE_WORDS
SLOT_CURSOR: Final = CURSOR + CURSOR_WORDS
RUN_WORDS: Final = SLOT_CURSOR + CURSOR_WORDS
"""Every run has two cursors. That of a search has more words."""
KEY_MAX: Final = (1 << 63) - 1
_INFINITY: Final = 0x7FF << 52
_LIST_HEAD_BYTES: Final = 4
BATCH_ROWS: Final = 1 << 10
"""The values of so many rows stay in the processor's cache."""


def note_miss(run: Pointer, part: Number, name: Number, address: Number) -> None:
    """Counts a miss, and lists it if there is room."""
    if run[MISSED] < MISSES_MAX:
        misses, at = words_at(run[MISSES]), run[MISSED] * MISS_WORDS
        misses[at], misses[at + 1], misses[at + 2] = part, name, address
    run[MISSED] += 1


def fail(run: Pointer, cursor: Number) -> None:
    """Notes that a column can't be read."""
    note_miss(run, run[cursor + PART], run[cursor + NAME], np.int64(FAILED))


def part_word(run: Pointer, part: Number, word: Number) -> Number:
    """A fact about a part."""
    return words_at(run[PARTS])[part * PART_WORDS + word]


def entry(run: Pointer, entries: Number, high: Number, low: Number) -> tuple[Number, Number]:
    """The address and size of some bytes in a dict, or among those that the run holds."""
    spare = run[ADDRESS] + 8 * SPARE
    address, size = entry_of(entries, high, low, spare)
    if size < 0:
        return entry_of(run[HELD], high, low, spare)
    bytes_at(run[READ_FLAGS], READ_FLAGS_COUNT)[((high ^ low) & KEY_MAX) % READ_FLAGS_COUNT] = 1
    return address, size


def described(run: Pointer, part: Number, name: Number, what: Number) -> tuple[Number, Number]:
    """What the caller has made for a name in a part; a miss if it has not."""
    own, number = part_word(run, part, PART_COLUMNS), part_word(run, part, PART_NUMBER)
    high = -(name << 1 | np.int64(own != 0))
    address, size = entry(run, own if own else run[CACHE], high, number << 24 | -what)
    if size < 0:
        note_miss(run, part, name, what)
    return address, size


def open_column(run: Pointer, cursor: Number, part: Number, name: Number) -> None:
    """Points a cursor at a column. A missed or unreadable column is read as absent."""
    address, size = described(run, part, name, np.int64(COLUMN))
    for word in range(COLUMN_WORDS):
        run[cursor + word] = words_at(address)[word] if size >= 0 else 0
    run[cursor + PART], run[cursor + NAME] = part, name
    run[cursor + OUTER + _BLOCK] = run[cursor + INNER + _BLOCK] = -1
    if run[cursor + FORM] == UNREADABLE:
        fail(run, cursor)
        run[cursor + FORM] = ABSENT


def block_of(run: Pointer, cursor: Number, block: Number) -> tuple[Number, Number]:
    """The address and size of a block of the cursor's column. The size is -1 after a miss."""
    address, size = entry(run, run[CACHE], run[cursor + KEY_HIGH], run[cursor + KEY_LOW] ^ block)
    if size < 0:
        note_miss(run, run[cursor + PART], run[cursor + NAME], block)
    else:
        run[HITS] += 1
    return address, size


def _open_page(
    run: Pointer, cursor: Number, page: Number, address: Number, size: Number, start: Number
) -> None:
    rows, count, at = np.int64(0), np.int64(0), np.int64(0)
    if size > 0:
        rows, count, at = page_header(bytes_at(address, size), size, start)
    if count < 0:
        fail(run, cursor)
    run[page + _DATA], run[page + _SIZE], run[page + _START] = address, max(size, 0), start
    run[page + _ROWS], run[page + _COUNT], run[page + _AT] = rows, max(count, 0), at
    run[page + _LAST] = run[page + _TOTAL] = run[page + _BYTE] = run[page + _RANK] = 0


def _turn(run: Pointer, cursor: Number, page: Number, block: Number) -> None:
    if run[page + _BLOCK] != block:
        address, size = block_of(run, cursor, block)
        # The block of a dictionary begins with its type.
        _open_page(run, cursor, page, address, size, block >> PAGE_BITS & 1)
        run[page + _BLOCK] = block


def _index_of(run: Pointer, cursor: Number, page: Number, place: Number) -> Number:
    """The index of a place's value among those of a page; -1 for NULL."""
    if run[page + _COUNT] and not 0 <= place < run[page + _ROWS]:
        fail(run, cursor)
    elif run[page + _COUNT]:
        data, start = bytes_at(run[page + _DATA], run[page + _SIZE]), run[page + _START]
        if not data[start]:
            return place
        if data[start + 5 + (place >> 3)] >> (place & 7) & 1:
            if place >> 3 < run[page + _BYTE]:
                run[page + _BYTE] = run[page + _RANK] = 0
            skipped = (place >> 3) - run[page + _BYTE]
            run[page + _RANK] += ones(data, start + 5 + run[page + _BYTE], skipped << 3)
            run[page + _BYTE] = place >> 3
            return run[page + _RANK] + ones(data, start + 5 + (place >> 3), place & 7)
    return np.int64(-1)


def _bit(bitmap: Number, index: Number) -> Number:
    """A bit of one of Arrow's bitmaps. Without the bitmap, all bits are set."""
    if not bitmap:
        return np.int64(1)
    return np.int64(bytes_at(bitmap, (index >> 3) + 1)[index >> 3] >> (index & 7) & 1)


def little_endian(address: Number, index: Number, width: Number) -> Number:
    """An unsigned integer of an array."""
    data, value = bytes_at(address + index * width, width), np.int64(0)
    for byte in range(width):
        value |= np.int64(data[byte]) << 8 * byte
    return value


def _int32(address: Number, index: Number) -> Number:
    return little_endian(address, index, np.int64(4)) << 32 >> 32


def _place_of(run: Pointer, cursor: Number, row: Number) -> Number:
    """Turns to the page of a row, and returns the row's place in it."""
    if not 0 <= row < run[cursor + ROWS]:
        fail(run, cursor)
        row = np.int64(0)
    _turn(run, cursor, cursor + OUTER, row // run[cursor + PAGE_ROWS])
    return row - run[cursor + OUTER + _BLOCK] * run[cursor + PAGE_ROWS]


def number_of(run: Pointer, cursor: Number, place: Number, in_list: Any) -> tuple[Any, Number]:
    """Whether a row, or an element of :func:`list_of`, has a number or a code, and its bits."""
    form, page = run[cursor + FORM], cursor + (INNER if in_list else OUTER)
    if not run[cursor + PAGE_ROWS]:
        place += run[cursor + FIRST]
        if form == ABSENT or not _bit(run[cursor + VALID], place):
            return False, np.int64(0)
        if form == BOOLEANS:
            return True, _bit(run[cursor + VALUES], place)
        if run[cursor + WIDTH] == 4:
            return True, _int32(run[cursor + VALUES], place)
        return True, little_endian(run[cursor + VALUES], place, np.int64(8))
    index = _index_of(run, cursor, page, place if in_list else _place_of(run, cursor, place))
    if index < 0:
        return False, np.int64(0)
    size, count, at = run[page + _SIZE], run[page + _COUNT], run[page + _AT]
    data, scale = bytes_at(run[page + _DATA], size), 1.0
    if form == BOOLEANS and size == at + (count + 7 >> 3):
        return True, np.int64(data[at + (index >> 3)] >> (index & 7) & 1)
    if form == FLOATS and size == at + 8 * count:
        return True, range_sum(data, at, count, np.int64(8), index, index + 1)
    if form == FLOATS and size > at:
        scale, at = decimal_scale(data[at]), at + 1
    if form == BOOLEANS or scale == 0 or not are_integers(data, size, at, count):
        fail(run, cursor)
        return False, np.int64(0)
    value, total = integer_at(data, at, count, index, run[page + _LAST], run[page + _TOTAL])
    run[page + _LAST], run[page + _TOTAL] = index, total
    return True, np.float64(value / scale).view(np.int64) if form == FLOATS else value


def first_from(rows: Pointer, begin: Number, end: Number, row: Number) -> Number:
    """The place of the first of some ascending rows that is at least ``row``."""
    while begin < end:
        middle = begin + end >> 1
        if rows[middle] < row:
            begin = middle + 1
        else:
            end = middle
    return begin


def read_numbers(
    run: Pointer, cursor: Number, rows: Pointer, count: Number, values: Pointer, valid: Pointer
) -> None:
    """Like :func:`number_of` for ascending rows, and much faster in pages without NULL."""
    at, step = np.int64(0), run[cursor + PAGE_ROWS]
    while at < count:
        first = rows[at] // step * step if step else np.int64(0)
        end = first_from(rows, at + 1, count, first + step) if step else count
        is_valid, values[at] = number_of(run, cursor, rows[at], np.bool_(False))
        valid[at] = np.int64(is_valid)
        if is_valid and end > at + 1 and _gather(run, cursor, first, rows, at + 1, end, values):
            for place in range(at + 1, end):
                valid[place] = 1
        else:
            for place in range(at + 1, end):
                is_valid, values[place] = number_of(run, cursor, rows[place], np.bool_(False))
                valid[place] = np.int64(is_valid)
        at = end


def _gather(
    run: Pointer,
    cursor: Number,
    first: Number,
    rows: Pointer,
    begin: Number,
    end: Number,
    values: Pointer,
) -> Any:
    """Reads some rows of the page that :func:`number_of` has just checked, unless it has NULL."""
    form, page = run[cursor + FORM], cursor + OUTER
    if not run[cursor + PAGE_ROWS]:
        if run[cursor + VALID] or form == BOOLEANS or run[cursor + WIDTH] != 8:
            return False
        words = words_at(run[cursor + VALUES] + 8 * run[cursor + FIRST])
        for place in range(begin, end):
            values[place] = words[rows[place]]
        return True
    size, count, at = run[page + _SIZE], run[page + _COUNT], run[page + _AT]
    outside = np.int64(0)
    for place in range(begin, end):
        outside |= rows[place] - first | first + count - 1 - rows[place]
    if form == BOOLEANS or count != run[page + _ROWS] or outside < 0:
        return False
    data = bytes_at(run[page + _DATA], size)
    if form == FLOATS and size == at + 8 * count:
        gather_planes(data, at - first, count, np.int64(8), np.int64(0), rows, begin, end, values)
        return True
    last, total, start = run[page + _LAST], run[page + _TOTAL], at + np.int64(form == FLOATS)
    total = gather_integers(data, start, count, first, rows, begin, end, values, last, total)
    run[page + _LAST], run[page + _TOTAL] = rows[end - 1] - first, total
    if form == FLOATS:
        scale = decimal_scale(data[at])
        for place in range(begin, end):
            values[place] = np.float64(values[place] / scale).view(np.int64)
    return True


def is_ascending(run: Pointer, cursor: Number, first: Number, end: Number) -> Any:
    """True if the rows of one stored page of integers are known to ascend, and have no NULL."""
    is_valid, low = number_of(run, cursor, first, np.bool_(False))
    page = cursor + OUTER
    if not (is_valid and run[cursor + FORM] == INTEGERS and run[page + _COUNT] == end - first):
        return False
    data, at = bytes_at(run[page + _DATA], run[page + _SIZE]), run[page + _AT]
    # Small positive deltas add up to less than an overflow, which the last value would show.
    are_steps = data[at] == 1 and 0 <= big_endian(data, at + 1, 8) < 1 << 48 and data[at + 17] <= 6
    return are_steps and low <= number_of(run, cursor, end - 1, np.bool_(False))[1]


def sort_key(form: Number, bits: Number) -> Number:
    """An integer that sorts as a number does in SQL, where NaN is the largest."""
    if form != FLOATS:
        return bits
    if bits & KEY_MAX > _INFINITY:
        return np.int64(_INFINITY + 1)
    return -(bits & KEY_MAX) if bits < 0 else bits


def _terms_page(run: Pointer, cursor: Number) -> Number:
    """The number of terms in a page of the column's dictionary, _NOT_PAGED or _HEAD_MISSED."""
    if not run[cursor + TERMS_PAGE]:
        address, size = block_of(run, cursor, np.int64(DICTIONARY))
        is_paged = size > 0 and bytes_at(address, size)[0] == PAGED
        unpaged = _NOT_PAGED if size >= 0 else _HEAD_MISSED
        run[cursor + TERMS_PAGE] = TERMS_PER_PAGE if is_paged else unpaged
    return run[cursor + TERMS_PAGE]


def has_many_strings(run: Pointer, cursor: Number) -> Any:
    """True if a segment's column has more different strings than a page of a dictionary."""
    if run[cursor + FORM] == CODES:
        return _terms_page(run, cursor) > 0
    return run[cursor + PAGE_ROWS] > 0 and run[cursor + ROWS] > TERMS_PER_PAGE


def text_of(
    run: Pointer, cursor: Number, place: Number, in_list: Any, target: Number, room: Number
) -> Number:
    """Copies up to ``room`` bytes of a string. Returns its length; -1 for NULL."""
    text = bytes_at(target, room)
    if not run[cursor + PAGE_ROWS]:
        place += run[cursor + FIRST]
        if run[cursor + FORM] == ABSENT or not _bit(run[cursor + VALID], place):
            return np.int64(-1)
        begin = _int32(run[cursor + VALUES], place)
        length = _int32(run[cursor + VALUES], place + 1) - begin
        own = bytes_at(run[cursor + TEXT] + begin, length)
        for byte in range(min(length, room)):
            text[byte] = own[byte]
        return length
    page = cursor + INNER
    if run[cursor + FORM] == CODES:
        (is_valid, code), terms = number_of(run, cursor, place, in_list), _terms_page(run, cursor)
        if terms == _HEAD_MISSED:
            return np.int64(-1)
        if not (is_valid and 0 <= code < 1 << PAGE_BITS):
            if is_valid:
                fail(run, cursor)
            return np.int64(-1)
        _turn(run, cursor, page, DICTIONARY + (1 + code // terms if terms > 0 else 0))
        place = code % terms if terms > 0 else code
    elif not in_list:
        page, place = cursor + OUTER, _place_of(run, cursor, place)
    index = _index_of(run, cursor, page, place)
    if index < 0:
        return index
    size, at, count = run[page + _SIZE], run[page + _AT], run[page + _COUNT]
    data, last, total = bytes_at(run[page + _DATA], size), run[page + _LAST], run[page + _TOTAL]
    length, total = string_at(text, np.int64(0), room, data, size, at, count, index, last, total)
    run[page + _LAST], run[page + _TOTAL] = index, total
    if length < 0:
        fail(run, cursor)
    return length


def list_of(run: Pointer, cursor: Number, row: Number) -> tuple[Number, Number]:
    """The place of a list's first element in the page INNER, and its length; -1 for NULL."""
    if not run[cursor + PAGE_ROWS]:
        row += run[cursor + LISTS_FIRST]
        if run[cursor + FORM] == ABSENT or not _bit(run[cursor + LISTS_VALID], row):
            return np.int64(0), np.int64(-1)
        first = _int32(run[cursor + LISTS], row)
        return first, _int32(run[cursor + LISTS], row + 1) - first
    page = cursor + OUTER
    index = _index_of(run, cursor, page, _place_of(run, cursor, row))
    if index < 0:
        return np.int64(0), index
    size, at = run[page + _SIZE], run[page + _AT] + _LIST_HEAD_BYTES
    data = bytes_at(run[page + _DATA], size)
    end = at + big_endian(data, at - _LIST_HEAD_BYTES, _LIST_HEAD_BYTES) if size >= at else size + 1
    if end > size:
        fail(run, cursor)
        return np.int64(0), np.int64(-1)
    if run[cursor + INNER + _BLOCK] != run[page + _BLOCK]:
        _open_page(run, cursor, cursor + INNER, run[page + _DATA] + end, size - end, np.int64(0))
        run[cursor + INNER + _BLOCK] = run[page + _BLOCK]
    return _span(run, cursor, index, at, end)


def elements_of(run: Pointer, cursor: Number, row: Number) -> tuple[Number, Number]:
    """Like :func:`list_of`, for a column of lengths. Places count from the start of its page."""
    page, index = cursor + OUTER, np.int64(-1)
    if run[cursor + PAGE_ROWS]:
        index = _index_of(run, cursor, page, _place_of(run, cursor, row))
    if index < 0:
        return np.int64(0), index
    return _span(run, cursor, index, run[page + _AT], run[page + _SIZE])


def _span(
    run: Pointer, cursor: Number, index: Number, at: Number, end: Number
) -> tuple[Number, Number]:
    """The sum of the lengths before an index, and the length there. They lie from ``at`` on."""
    page, first, length = cursor + OUTER, np.int64(0), np.int64(-1)
    data, count = bytes_at(run[page + _DATA], end), run[page + _COUNT]
    if are_integers(data, end, at, count):
        total, last = np.int64(0), np.int64(0)
        if data[at]:  # The lengths are stored as deltas.
            for before in range(index):
                length, total = integer_at(data, at, count, before, last, total)
                first, last = first + length, np.int64(before)
        else:
            width, last = np.int64(data[at + 17]), run[page + _LAST]
            run[page + _TOTAL] += range_sum(data, at + 18, count, width, last, index)
            run[page + _LAST] = index
            first = big_endian(data, at + 1, 8) * index + run[page + _TOTAL]
        length, total = integer_at(data, at, count, index, last, total)
    if not (0 <= first < 1 << 31 and 0 <= length <= 1 << PAGE_BITS):
        fail(run, cursor)
        return np.int64(0), np.int64(-1)
    return first, length


HELPERS: Final = (
    *(note_miss, fail, part_word, entry, described, open_column, block_of, _open_page, _turn),
    *(_index_of, _bit, little_endian, _int32, _place_of, number_of, is_ascending, sort_key),
    *(first_from, read_numbers, _gather, _terms_page, has_many_strings, text_of, list_of),
    *(elements_of, _span),
)
"""The functions that loops call."""
