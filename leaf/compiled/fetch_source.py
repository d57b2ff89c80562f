"""Writes the values of some rows of any parts, as the buffers of Arrow arrays.

A document, or an object in it, is filled in from its template. After a miss, the caller supplies
the text of a value that needs more than copying, or that of a row whose template can't be used. See
:mod:`leaf.compiled.value_source` for runs, cursors and misses.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

import numpy as np

from alder_common.compiled.interpreter import FLOAT_BYTES_MAX, bytes_at, words_at, write_float
from leaf.compiled.page_source import BOOLEANS, ROW_BITS, ROW_MASK, Number, Pointer
from leaf.compiled.value_source import (
    CURSOR,
    FIRST_TEMPLATE,
    FORM,
    HELD,
    MISSED,
    ODD_ROWS,
    PART,
    SLOT_CURSOR,
    described,
    elements_of,
    entry,
    list_of,
    note_miss,
    number_of,
    open_column,
    text_of,
)

OUTPUT_WORDS: Final = 12
SOURCE, KIND, ARE_LISTS, TEMPLATES = range(4)
NULLS, BITMAP, DATA, STRINGS, END, CELLS, LIST_BITMAP, LIST_OFFSETS = range(4, OUTPUT_WORDS)
"""An output names its source and, for JSON, the column of templates. The loop notes where its
buffers are. ``NULLS`` is not 0 if a row or an element is NULL."""
WIDE, ELEMENTS, NARROW, BITS, TEXT, JSON = range(6)
"""ELEMENTS has the place of each list's first element, shifted by ROW_BITS, plus its length."""
PIECE_WORDS: Final = 4
LITERAL, PLAIN, ESCAPED, INTEGER, FLOAT, OTHER = range(6)
"""A template has the number of its pieces, or ODD, and then the pieces. A literal has the offset
and size of its text. A slot has its column, the size of the separator if that has lists, and the
name under which the caller supplies its text, or 0."""
ODD: Final = -2
_PENDING: Final = -1
SUPPLIED: Final = 1 << 62
"""With a position, the key of a text that the caller has supplied, after one spare byte. It is
empty for a row that is NULL, and for a slot whose whole row must be supplied."""
_CODES_MAX: Final = 1 << 23
_FLOAT_MIN: Final = 1e-4
_FLOAT_MAX: Final = 1e9
"""Between these, neither Python nor Arrow writes an exponent."""
_TRUE, _FALSE, _SEPARATOR = (int.from_bytes(one, "little") for one in (b"true", b"false", b", "))
_QUOTE, _BACKSLASH, _MINUS, _ZERO, _OPEN, _CLOSE, _SPACE = b'"\\-0[] '


def _put(target: Number, at: Number, room: Number, letters: Number, count: Number) -> Number:
    """Writes some low bytes of a word, as far as they fit. Returns the end."""
    text = bytes_at(target, room)
    for byte in range(min(count, room - at)):
        text[at + byte] = letters >> 8 * byte & 0xFF
    return at + count


def _copy(target: Number, at: Number, room: Number, source: Number, size: Number) -> Number:
    text, own = bytes_at(target, room), bytes_at(source, size)
    for byte in range(min(size, room - at)):
        text[at + byte] = own[byte]
    return at + size


def _put_integer(target: Number, at: Number, room: Number, value: Number) -> Number:
    one, ten = np.int64(1), np.uint64(10)
    rest = np.uint64(~value) + np.uint64(1) if value < 0 else np.uint64(value)
    at, digits, left = _put(target, at, room, np.int64(_MINUS), np.int64(value < 0)), 1, rest // ten
    while left:
        digits, left = digits + 1, left // ten
    for digit in range(digits - 1, -1, -1):
        _put(target, at + digit, room, _ZERO + np.int64(rest % ten), one)
        rest //= ten
    return at + digits


def _put_value(
    run: Pointer,
    style: Number,
    place: Number,
    in_list: Any,
    target: Number,
    at: Number,
    room: Number,
) -> Number:
    """Writes a value of the slot's column as JSON. Returns the end, or ODD."""
    cursor = np.int64(SLOT_CURSOR)
    if style <= ESCAPED:
        length = text_of(run, cursor, place, in_list, target + at, max(room - at, 0))
        text = bytes_at(target, room)
        for byte in range(at, min(at + length, room) if style == ESCAPED else at):
            if (text[byte] < _SPACE) | (text[byte] == _QUOTE) | (text[byte] == _BACKSLASH):
                return np.int64(ODD)
        return at + length if length >= 0 else np.int64(ODD)
    is_valid, bits = number_of(run, cursor, place, in_list)
    if not is_valid:
        return np.int64(ODD)
    if run[cursor + FORM] == BOOLEANS:
        return _put(target, at, room, np.int64(_TRUE if bits else _FALSE), 5 - bits)
    if style == INTEGER:
        return _put_integer(target, at, room, bits)
    value = np.int64(bits).view(np.float64)
    if value and not _FLOAT_MIN <= abs(value) < _FLOAT_MAX:
        return np.int64(ODD)
    fits = at + FLOAT_BYTES_MAX <= room
    return at + (write_float(value, target + at) if fits else FLOAT_BYTES_MAX)


def _put_list(
    run: Pointer, style: Number, gap: Number, row: Number, target: Number, at: Number, room: Number
) -> Number:
    first, length = list_of(run, np.int64(SLOT_CURSOR), row)
    one, quote, quotes = np.int64(1), np.int64(_QUOTE), np.int64(style == PLAIN)
    at = _put(target, at, room, np.int64(_OPEN), one)
    for place in range(first, first + length):
        at = _put(target, at, room, np.int64(_SEPARATOR), gap * (place > first))
        at = _put(target, at, room, quote, quotes)
        at = _put_value(run, style, place, np.bool_(True), target, at, room)
        if at < 0:
            return at
        at = _put(target, at, room, quote, quotes)
    return _put(target, at, room, np.int64(_CLOSE), one) if length >= 0 else np.int64(ODD)


def _supplied(run: Pointer, name: Number, position: Number) -> tuple[Number, Number]:
    return entry(run, run[HELD], -(name << 1), SUPPLIED | position)


def _ask_for(run: Pointer, name: Number, position: Number) -> None:
    if run[MISSED] == run[ODD_ROWS]:  # After another miss, any value seems odd.
        note_miss(run, position >> ROW_BITS, name, position & ROW_MASK)
        run[ODD_ROWS] += 1


def _put_slot(
    run: Pointer, slot: Pointer, position: Number, target: Number, at: Number, room: Number
) -> Number:
    """Returns the end of the slot's text, _PENDING or ODD."""
    style, gap, name, row, end = slot[0], slot[2], slot[3], position & ROW_MASK, np.int64(ODD)
    if style != OTHER:
        open_column(run, np.int64(SLOT_CURSOR), position >> ROW_BITS, slot[1])
        if gap:
            end = _put_list(run, style, gap, row, target, at, room)
        else:
            end = _put_value(run, style, row, np.bool_(False), target, at, room)
    if end >= 0 or not name:
        return end
    address, size = _supplied(run, name, position)
    if size < 0:
        _ask_for(run, name, position)
        return np.int64(_PENDING)
    return _copy(target, at, room, address + 1, size - 1) if size else end


def _fill(run: Pointer, address: Number, position: Number, target: Number, room: Number) -> Number:
    """Fills in a template. Returns the size of the text, which is 0 for NULL, _PENDING or ODD."""
    template, at = words_at(address), np.int64(0)
    worst = min(template[0], 0)
    for number in range(template[0]):  # No page is read while it is sure that a text is missing.
        piece = words_at(address + 8 * (1 + number * PIECE_WORDS))
        if piece[0] == OTHER:
            worst = min(worst, _put_slot(run, piece, position, target, at, at))
    for number in range(template[0] if worst == 0 else 0):
        piece = words_at(address + 8 * (1 + number * PIECE_WORDS))
        if piece[0] == LITERAL:
            at = _copy(target, at, room, address + piece[1], piece[2])
        else:
            end = _put_slot(run, piece, position, target, at, room)
            at, worst = max(at, end), min(worst, end)  # The other slots still list their misses.
    return worst if worst < 0 else at


def _json_of(run: Pointer, name: Number, position: Number, target: Number, room: Number) -> Number:
    """Like ``text_of``, for the JSON at a path. The cursor has the column of templates."""
    address, size = _supplied(run, name, position)
    if size >= 0:
        return _copy(target, np.int64(0), room, address + 1, size - 1)
    is_valid, code = number_of(run, np.int64(CURSOR), position & ROW_MASK, np.bool_(False))
    size = np.int64(ODD)
    if 0 <= code < _CODES_MAX:
        what = FIRST_TEMPLATE - (code + 1 if is_valid else 0)
        address, size = described(run, position >> ROW_BITS, name, what)
        size = _fill(run, address, position, target, room) if size >= 0 else size
    if size == ODD:
        _ask_for(run, name, position)
    return size if size > 0 else np.int64(-1)


def _set_bit(address: Number, index: Number, is_set: Any) -> None:
    """Appends a bit to a bitmap."""
    byte = bytes_at(address + (index >> 3), 1)
    byte[0] = (np.int64(byte[0]) if index & 7 else 0) | np.int64(is_set) << (index & 7)


def _set_int32(address: Number, index: Number, value: Number) -> None:
    _put(address + 4 * index, np.int64(0), np.int64(4), value, np.int64(4))


def _cells_of(
    run: Pointer, output: Pointer, positions: Pointer, at: Number
) -> tuple[Number, Number]:
    """Turns the cursor to a row. Returns its first cell and their number, as for a list."""
    position, cursor = positions[at], np.int64(CURSOR)
    if not at or run[cursor + PART] != position >> ROW_BITS:
        name = output[TEMPLATES] if output[KIND] == JSON else output[SOURCE]
        open_column(run, cursor, position >> ROW_BITS, name)
    if output[ARE_LISTS]:
        return list_of(run, cursor, position & ROW_MASK)
    return position & ROW_MASK, np.int64(1)


def _write(
    run: Pointer,
    output: Pointer,
    positions: Pointer,
    count: Number,
    target: Number,
    used: Number,
    room: Number,
) -> Number:
    """Writes the buffers of an output from ``used`` on. Returns their end, even beyond the room."""
    kind, cursor = output[KIND], np.int64(CURSOR)
    cells, in_list, output[NULLS] = count, output[ARE_LISTS] != 0, 0
    if in_list:
        output[LIST_BITMAP], output[LIST_OFFSETS] = used, used + 8 * (count + 63 >> 6)
        used, cells = output[LIST_OFFSETS] + 8 * (count + 2 >> 1), np.int64(0)
        for at in range(count if used <= room else 0):
            length = _cells_of(run, output, positions, at)[1]
            _set_bit(target + output[LIST_BITMAP], at, length >= 0)
            _set_int32(target + output[LIST_OFFSETS], at, cells)
            cells, output[NULLS] = cells + max(length, 0), output[NULLS] | (length < 0)
            _set_int32(target + output[LIST_OFFSETS], at + 1, cells)
    output[CELLS], output[BITMAP], output[DATA] = cells, used, used + 8 * (cells + 63 >> 6)
    data, cell, size = target + output[DATA], np.int64(0), np.int64(0)
    used = output[STRINGS] = output[DATA] + 8 * (cells if kind <= ELEMENTS else cells + 2 >> 1)
    if used > room:
        return used
    _set_int32(data, cell, size)
    for at in range(count):
        first, length = _cells_of(run, output, positions, at)
        for place in range(first, first + length):
            if kind >= TEXT:
                own, left = target + used + size, max(room - used - size, 0)
                if kind == JSON:
                    bits = _json_of(run, output[SOURCE], positions[at], own, left)
                else:
                    bits = text_of(run, cursor, place, in_list, own, left)
                is_valid, size = bits >= 0, size + max(bits, 0)
                _set_int32(data, cell + 1, size)
            elif kind == ELEMENTS:
                start, bits = elements_of(run, cursor, place)
                is_valid, words_at(data)[cell] = bits >= 0, start << ROW_BITS | max(bits, 0)
            else:
                is_valid, bits = number_of(run, cursor, place, in_list)
                if kind == WIDE:
                    words_at(data)[cell] = bits
                elif kind == NARROW:
                    _set_int32(data, cell, bits)
                else:
                    _set_bit(data, cell, bits != 0)
            _set_bit(target + output[BITMAP], cell, is_valid)
            cell, output[NULLS] = cell + 1, output[NULLS] | (not is_valid)
    output[END] = used + size
    return used + (size + 15 >> 3 << 3)


def fetch(
    run: Pointer, outputs: int, count: int, positions: int, rows: int, target: int, room: int
) -> int:
    """Writes all outputs. Returns the size that they need; beyond ``room``, they are incomplete."""
    used, run[MISSED], run[ODD_ROWS] = np.int64(0), 0, 0
    for at in range(count):
        output = words_at(outputs + 8 * OUTPUT_WORDS * at)
        used = _write(run, output, words_at(positions), rows, target, used, room - 8)
    return int(used) + 8


HELPERS: Final = (
    *(_put, _copy, _put_integer, _put_value, _put_list, _supplied, _ask_for, _put_slot, _fill),
    *(_json_of, _set_bit, _set_int32, _cells_of, _write),
)
"""The functions that loops call."""
POINTER_TYPES: Final[Mapping[Callable[..., int], tuple[str, ...]]] = {fetch: ("int64",)}
