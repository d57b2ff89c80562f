"""Reads strings, numbers and words for the loops of :mod:`tailer.decode.json.source`.

A function reads ``data[at:end]`` and nothing else. It returns the position after its token first,
or -1 if the token is not valid. Strings are copied to ``text[used:]`` without their escapes. A copy
is never longer than the token, but the eight bytes after it may be overwritten.
"""

from typing import Any, Final

import numpy as np

Pointer = Any
Number = Any
NULL, BOOL, INT, FLOAT, STRING, DECIMAL, JSON = range(7)
"""The kinds of values. A DECIMAL is an integer beyond 64 bits, and is kept as text like JSON."""
POWER_MIN: Final = -342
POWER_MAX: Final = 308
QUOTE, BACKSLASH, MINUS, POINT, ZERO = b'"\\-.0'
_PLUS, _SLASH, _SPACE, _B, _E, _F, _N, _R, _T, _U = b"+/ befnrtu"
_TRUE, _FALS, _NULL = (int.from_bytes(word, "little") for word in (b"true", b"fals", b"null"))
_ONES: Final = np.uint64(0x0101010101010101)
_QUOTES, _BACKSLASHES, _SPACES, _HIGH_BITS = (_ONES * np.uint64(n) for n in b'"\\ \x80')
_BYTE_NUMBERS: Final = np.uint64(0x0001020304050607)
_LOW_HALF: Final = np.uint64(0xFFFFFFFF)
_INT_MAX: Final = np.uint64(2**63 - 1)
_ONE, _TEN = np.uint64(1), np.uint64(10)
_SIGN: Final = -(2**63)


def byte_at(data: Pointer, at: Number, end: Number) -> Number:
    """The byte at a position; 0, which is valid nowhere, from ``end`` on."""
    return np.int64(data[at]) if at < end else np.int64(0)


def word_at(data: Pointer, at: Number) -> Number:
    """Eight bytes as a little-endian number. LLVM turns this into one load."""
    word = np.uint64(0)
    for byte in range(8):
        word |= np.uint64(data[at + byte]) << np.uint64(8 * byte)
    return word


def put_word(text: Pointer, at: Number, word: Number) -> None:
    """The inverse of :func:`word_at`."""
    for byte in range(8):
        text[at + byte] = np.uint8(word >> np.uint64(8 * byte))


def skip_space(data: Pointer, at: Number, end: Number) -> Number:
    """The first position that has no whitespace."""
    while at < end and data[at] <= _SPACE and 1 << data[at] & 0x100002600:
        at += 1
    return at


def _hex(data: Pointer, at: Number, end: Number) -> Number:
    """The code unit of an escape that begins with a backslash and "u"; -1 if there is none."""
    if end < at + 6 or data[at] != BACKSLASH or data[at + 1] != _U:
        return np.int64(-1)
    unit = np.int64(0)
    for place in range(at + 2, at + 6):
        digit, letter = np.int64(data[place]) - ZERO, np.int64(data[place] | 32) - 87
        if not (0 <= digit < 10 or 10 <= letter < 16):
            return np.int64(-1)
        unit = unit << 4 | (digit if digit < 10 else letter)
    return unit


def escape(data: Pointer, at: Number, end: Number) -> tuple[Number, Number]:
    """Reads an escape, or the two of a surrogate pair. Also returns the code point."""
    byte = byte_at(data, at + 1, end)
    if byte != _U:
        code = 10 if byte == _N else 13 if byte == _R else 9 if byte == _T else byte
        code = 8 if byte == _B else 12 if byte == _F else code
        is_valid = code != byte or byte in (QUOTE, BACKSLASH, _SLASH)
        return at + 2 if is_valid else -1, code
    code = _hex(data, at, end)
    if code >> 11 != 0x1B:
        return at + 6 if code >= 0 else -1, code
    low = _hex(data, at + 6, end)
    is_pair = code >> 10 == 0x36 and low >> 10 == 0x37
    return at + 12 if is_pair else -1, 0x10000 + ((code & 1023) << 10 | low & 1023)


def put_character(text: Pointer, used: Number, code: Number) -> Number:
    """Writes a code point in UTF-8, and returns the position after it."""
    more = 0 if code < 0x80 else 1 if code < 0x800 else 2 if code < 0x10000 else 3
    text[used] = (code >> 6 * more | 0xFF80 >> more) & 255 if more else code
    for byte in range(1, more + 1):
        text[used + byte] = 0x80 | code >> 6 * (more - byte) & 63
    return used + more + 1


def character_size(data: Pointer, at: Number, end: Number) -> Number:
    """The length of a character that is not ASCII; 0 if it is not valid UTF-8."""
    lead, second = byte_at(data, at, end), byte_at(data, at + 1, end)
    size = 2 if lead < 0xE0 else 3 if lead < 0xF0 else 4
    low = 0xA0 if lead == 0xE0 else 0x90 if lead == 0xF0 else 0x80
    high = 0x9F if lead == 0xED else 0x8F if lead == 0xF4 else 0xBF
    is_valid = 0xC2 <= lead <= 0xF4 and low <= second <= high
    for byte in range(2, size):
        is_valid &= byte_at(data, at + byte, end) >> 6 == 2
    return size if is_valid else 0


def special_bytes(word: Number) -> Number:
    """Flags the quotes, backslashes, control characters and bytes beyond ASCII in a word.

    Borrows can flag later bytes, but the first flag is always right.
    """
    odd = (word ^ _QUOTES) - _ONES | (word ^ _BACKSLASHES) - _ONES | word - _SPACES | word
    return odd & _HIGH_BITS


def first_flagged(flags: Number) -> Number:
    """The index of the first byte that :func:`special_bytes` has flagged."""
    return np.int64(((flags & ~flags + _ONE) >> np.uint64(7)) * _BYTE_NUMBERS) >> 56


def string(data: Pointer, at: Number, end: Number, text: Pointer, used: Number) -> Any:
    """Reads a string, whose opening quote is at ``at``. Also returns the end of its copy."""
    at += 1
    while True:
        while at + 8 <= end:
            word = word_at(data, at)
            put_word(text, used, word)
            special = special_bytes(word)
            if special:
                plain = first_flagged(special)
                at, used = at + plain, used + plain
                break
            at, used = at + 8, used + 8
        byte = byte_at(data, at, end)
        if byte == QUOTE:
            return at + 1, used
        if byte == BACKSLASH:
            at, code = escape(data, at, end)
            if at < 0:
                return at, used
            used = put_character(text, used, code)
            continue
        size = 0 if byte < _SPACE else 1 if byte < 0x80 else character_size(data, at, end)
        if not size:
            return np.int64(-1), used
        text[used] = byte
        if size > 1:
            text[used + 1], text[used + size - 2] = data[at + 1], data[at + size - 2]
            text[used + size - 1] = data[at + size - 1]
        at, used = at + size, used + size


def _product(left: Number, right: Number) -> tuple[Number, Number]:
    """The high and the low 64 bits of a product."""
    half = np.uint64(32)
    a, b, c, d = left >> half, left & _LOW_HALF, right >> half, right & _LOW_HALF
    middle = a * d + (b * d >> half)
    return a * c + (middle >> half) + ((middle & _LOW_HALF) + b * c >> half), left * right


def double(digits: Number, power: Number, powers: Pointer) -> Number:
    """The bits of the double nearest to ``digits * 10**power``; -1 if that is not a normal one.

    This is the method of Lemire's "Number Parsing at a Gigabyte per Second" (2021). ``powers`` has
    the leading 128 bits of each power of five.
    """
    if not digits or not POWER_MIN <= power <= POWER_MAX:
        return np.int64(-1 if digits else 0)
    zeros = np.int64(0)
    for step in range(6):
        if not digits >> np.uint64(64 - (32 >> step)):
            digits, zeros = digits << np.uint64(32 >> step), zeros + (32 >> step)
    high, low = _product(digits, powers[2 * (power - POWER_MIN)])
    if np.int64(high) & 0x1FF == 0x1FF:
        more = _product(digits, powers[2 * (power - POWER_MIN) + 1])[0]
        low += more
        high += np.uint64(low < more)
    top = np.int64(high >> np.uint64(63))
    bits = np.int64(high >> np.uint64(top + 9))
    exponent = (217_706 * power >> 16) + 1_086 + top - zeros
    is_exact = low <= _ONE and -4 <= power <= 23 and np.uint64(bits) << np.uint64(top + 9) == high
    if not (is_exact and bits & 3 == 1):  # A tie is rounded to the even neighbour.
        bits += bits & 1
    if exponent <= 0 or exponent + (bits >> 54) >= 2047:
        return np.int64(-1)
    return (exponent - 1 << 52) + (bits >> 1)


def _digits(data: Pointer, at: Number, end: Number, value: Number, count: Number) -> Any:
    """Appends digits to ``value``, up to 19 in all. ``count`` leaves out leading zeros."""
    while at < end and ZERO <= data[at] < ZERO + 10:
        if count < 19:
            value = value * _TEN + np.uint64(data[at] - ZERO)
        at, count = at + 1, count + (1 if value else 0)
    return at, value, count


def number(data: Pointer, at: Number, end: Number, powers: Pointer) -> Any:
    """Reads a number. Also returns its kind, and the value of an INT or the bits of a FLOAT.

    Floats beyond the normal range, and those that need over 19 digits to be rounded, count as not
    valid.
    """
    sign, none = np.int64(data[at] == MINUS), np.int64(0)
    whole, digits, count = _digits(data, at + sign, end, np.uint64(0), none)
    if whole == at + sign or (data[at + sign] == ZERO and whole > at + sign + 1):
        return none - 1, none, none
    at, power = whole, none
    if byte_at(data, at, end) == POINT:
        at, digits, count = _digits(data, at + 1, end, digits, count)
        power = whole + 1 - at
        if not power:
            return none - 1, none, none
    if byte_at(data, at, end) | 32 == _E:
        mark = byte_at(data, at + 1, end)
        first = at + (2 if mark in (MINUS, _PLUS) else 1)
        at, exponent, length = _digits(data, first, end, np.uint64(0), none)
        if at == first or length > 9:
            return none - 1, none, none
        power += -np.int64(exponent) if mark == MINUS else np.int64(exponent)
    if at == whole:
        if count <= 19 and digits <= _INT_MAX + np.uint64(sign):
            return at, none + INT, np.int64(~digits + _ONE if sign else digits)
        return at, none + (DECIMAL if count <= 38 else JSON), none
    power += max(0, count - 19)
    bits = double(digits, power, powers)
    if bits < 0 or (count > 19 and bits != double(digits + _ONE, power, powers)):
        return none - 1, none, none
    return at, none + FLOAT, bits | _SIGN if sign else bits


def word(data: Pointer, at: Number, end: Number) -> Any:
    """Reads true, false or null. Also returns the kind and the value."""
    first = np.int64(0)
    for byte in range(4):
        first |= byte_at(data, at + byte, end) << 8 * byte
    is_false = first == _FALS and byte_at(data, at + 4, end) == _E
    after = at + 5 if is_false else at + 4 if first in (_TRUE, _NULL) else -1
    return after, np.int64(NULL if first == _NULL else BOOL), np.int64(first == _TRUE)


def is_shortest(data: Pointer, at: Number, end: Number) -> bool:
    """True if a number is sure to be written as in stored JSON. That needs at most 15 digits."""
    if end - at == 2 and data[at] == MINUS and data[at + 1] == ZERO:
        return False
    at += np.int64(data[at] == MINUS)
    point, _, count = _digits(data, at, end, np.uint64(0), np.int64(0))
    if point == end or data[point] != POINT:
        return bool(point == end)
    after, _, more = _digits(data, point + 1, end, np.uint64(count), count)
    is_padded = end > point + 2 and data[end - 1] == ZERO
    return bool(after == end and more <= 15 and end - point - more <= 6 and not is_padded)


def minify(data: Pointer, at: Number, end: Number, text: Pointer, used: Number) -> Any:
    """Copies valid JSON without whitespace and needless escapes.

    Returns the end of the copy, and whether its numbers and escapes are already normalized.
    """
    is_normalized, in_string = True, False
    while at < end:
        byte, after = data[at], at + 1
        if byte == BACKSLASH:
            after, code = escape(data, at, end)
            if code >= _SPACE and code not in (QUOTE, BACKSLASH):
                at, used = after, put_character(text, used, code)
                continue
            is_normalized &= after == at + 2
        elif byte == QUOTE:
            in_string = not in_string
        elif not in_string and byte <= _SPACE:
            at = after
        elif not in_string and (byte == MINUS or ZERO <= byte < ZERO + 10):
            # A valid number ends at whitespace, a comma or a closing bracket.
            while data[after] > _SPACE and data[after] != 44 and data[after] | 32 != 125:
                after += 1
            is_normalized &= is_shortest(data, at, after)
        while at < after:
            text[used] = data[at]
            at, used = at + 1, used + 1
    return used, is_normalized


HELPERS: Final = (
    *(byte_at, word_at, put_word, skip_space, _hex, escape, put_character, character_size),
    *(
        special_bytes,
        first_flagged,
        string,
        _product,
        double,
        _digits,
        number,
        word,
        is_shortest,
        minify,
    ),
)
