"""The loop that finds the *doubtful* documents of an append; see :mod:`tailer.rows.screening`.

It accepts no document that the decoder rejects. An acknowledgement waits for it, so unlike ``scan``
it copies no string, converts no number and hashes no key, which makes it about twice as fast.
"""

from typing import Any, Final

import numpy as np

from tailer.decode.json.token_source import (
    BACKSLASH,
    MINUS,
    NULL,
    POINT,
    QUOTE,
    ZERO,
    Number,
    Pointer,
    byte_at,
    character_size,
    escape,
    first_flagged,
    skip_space,
    special_bytes,
    word,
    word_at,
)

SIZE_MAX, DEPTH_MAX, KEYS_MAX, REQUIRED, NODES, FIRST_NODE = range(6)
"""The rules: limits, a bit for each node that must have a value, the number of nodes, the nodes."""
PARENT, KEY_BEGIN, KEY_SIZE, IS_VERSION, NODE = range(5)
"""A node is a key on a required path. Node 0 is the document. The key's bytes are in ``keys``."""
NODES_MAX: Final = 62
CLOSER, OWNER, LEVEL = range(3)
"""An open object or list, and the node that it is the value of; -1 for none."""
_COMMA, _COLON, _OBJECT, _END, _PLUS, _SPACE, _E, _T, _Z = b",:{}+ eTZ"
_DIGITS_MAX: Final = 19


def _skip_string(data: Pointer, at: Number, end: Number) -> Any:
    """The position after a string; -1 if it is not valid. Also returns whether it has escapes."""
    at, has_escapes = at + 1, False
    while True:
        while at + 8 <= end:
            special = special_bytes(word_at(data, at))
            if special:
                at += first_flagged(special)
                break
            at += 8
        byte = byte_at(data, at, end)
        if byte == QUOTE:
            return at + 1, has_escapes
        if byte == BACKSLASH:
            at, has_escapes = escape(data, at, end)[0], True
        else:
            size = 0 if byte < _SPACE else 1 if byte < 0x80 else character_size(data, at, end)
            at = at + size if size else -1
        if at < 0:
            return at, has_escapes


def _skip_digits(data: Pointer, at: Number, end: Number) -> Number:
    """The position after one or more digits; -1 if there is none."""
    begin = at
    while at < end and ZERO <= data[at] < ZERO + 10:
        at += 1
    return at if at > begin else -1


def _skip_number(data: Pointer, at: Number, end: Number) -> Number:
    """The position after a number; -1 if it is not valid."""
    at += np.int64(data[at] == MINUS)
    at = at + 1 if byte_at(data, at, end) == ZERO else _skip_digits(data, at, end)
    if at >= 0 and byte_at(data, at, end) == POINT:
        at = _skip_digits(data, at + 1, end)
    if at >= 0 and byte_at(data, at, end) | 32 == _E:
        sign = byte_at(data, at + 1, end)
        at = _skip_digits(data, at + (2 if sign in (MINUS, _PLUS) else 1), end)
    return at


def _two_digits(data: Pointer, at: Number) -> Number:
    """The value of two digits; 100 for other bytes."""
    tens, ones = np.int64(data[at]) - ZERO, np.int64(data[at + 1]) - ZERO
    return 10 * tens + ones if 0 <= tens < 10 and 0 <= ones < 10 else 100


def _is_clock(data: Pointer, at: Number) -> bool:
    """True for hours and minutes, as in 23:59."""
    is_in_range = _two_digits(data, at) < 24 and _two_digits(data, at + 3) < 60
    return bool(is_in_range and data[at + 2] == _COLON)


def _is_time(data: Pointer, at: Number, end: Number) -> bool:
    """True for a time such as 2026-03-01T10:00:00.5+01:00. February 29 is left to the decoder."""
    if end < at + 19 or data[at + 4] != MINUS or data[at + 7] != MINUS or data[at + 16] != _COLON:
        return False
    month, day = _two_digits(data, at + 5), _two_digits(data, at + 8)
    days = 28 if month == 2 else 30 + (month + (month >> 3) & 1)
    is_valid = 10 <= _two_digits(data, at) < 30 and _two_digits(data, at + 2) < 100
    is_valid &= 1 <= month <= 12 and 1 <= day <= days
    is_valid &= data[at + 10] == _T or data[at + 10] == _SPACE
    is_valid &= _is_clock(data, at + 11) and _two_digits(data, at + 17) < 60
    zone = _skip_digits(data, at + 20, end) if byte_at(data, at + 19, end) == POINT else at + 19
    if not is_valid or not 0 <= zone <= at + 29:
        return False
    sign = byte_at(data, zone, end)
    if zone + 6 == end and sign in (MINUS, _PLUS):
        return _is_clock(data, zone + 1)
    return bool(zone + np.int64(sign == _Z) == end)


def _is_version(data: Pointer, at: Number, end: Number) -> bool:
    """True for a token that is an integer well within 64 bits, or a string of one or of a time."""
    if data[at] == QUOTE:
        at, end = at + 1, end - 1
    if _skip_digits(data, at, end) != end:
        return _is_time(data, at, end)
    return bool(end - at < _DIGITS_MAX + np.int64(data[at] < ZERO + 9))


def _node_of(
    rules: Pointer, keys: Pointer, parent: Number, data: Pointer, at: Number, size: Number
) -> Number:
    """The node of the key ``data[at:at + size]``; -1 if there is none."""
    for node in range(1, rules[NODES]):
        own = FIRST_NODE + NODE * node
        if rules[own + KEY_SIZE] == size and rules[own + PARENT] == parent:
            equal = 0
            while equal < size and keys[rules[own + KEY_BEGIN] + equal] == data[at + equal]:
                equal += 1
            if equal == size:
                return np.int64(node)
    return np.int64(-1)


def _is_accepted(
    data: Pointer, at: Number, end: Number, rules: Pointer, keys: Pointer, stack: Pointer
) -> bool:
    none: Number = np.int64(0)  # A literal 0 would make numba compile each helper twice.
    top, key_count, seen, has_value = none - LEVEL, none, none, none
    node = none if rules[NODES] > 1 else none - 1
    at = skip_space(data, at, end)
    if byte_at(data, at, end) != _OBJECT:
        return False
    while True:
        byte, begin, kind, is_open = byte_at(data, at, end), at, none - 1, False
        if byte == QUOTE:
            at = _skip_string(data, at, end)[0]
        elif byte == MINUS or ZERO <= byte < ZERO + 10:
            at = _skip_number(data, at, end)
        elif byte | 32 == _OBJECT:
            top += LEVEL
            if top >= LEVEL * rules[DEPTH_MAX]:
                return False
            stack[top + CLOSER], stack[top + OWNER] = byte + 2, node
            at = skip_space(data, at + 1, end)
            is_open = byte_at(data, at, end) != byte + 2
        else:
            at, kind, _ = word(data, at, end)
        if at < 0:
            return False
        if node > 0 and kind != NULL:
            has_value |= 1 << node
            if rules[FIRST_NODE + NODE * node + IS_VERSION] and not _is_version(data, begin, at):
                return False
        if not is_open:
            at = skip_space(data, at, end)
            while byte_at(data, at, end) == stack[top + CLOSER]:
                at, top = skip_space(data, at + 1, end), top - LEVEL
                if top < 0:
                    return bool(at == end and has_value & rules[REQUIRED] == rules[REQUIRED])
            if byte_at(data, at, end) != _COMMA:
                return False
            at = skip_space(data, at + 1, end)
        node = none - 1
        if stack[top + CLOSER] != _END:
            continue
        begin, key_count = at + 1, key_count + 1
        if byte_at(data, at, end) != QUOTE or key_count > rules[KEYS_MAX]:
            return False
        at, has_escapes = _skip_string(data, at, end)
        if at < 0:
            return False
        if stack[top + OWNER] >= 0:
            node = _node_of(rules, keys, stack[top + OWNER], data, begin, at - 1 - begin)
            # The last value of a repeated key counts, and an escape could hide a repetition.
            if has_escapes or (node > 0 and seen >> node & 1):
                return False
            seen |= 1 << max(node, none)
        at = skip_space(data, at, end)
        if byte_at(data, at, end) != _COLON:
            return False
        at = skip_space(data, at + 1, end)


def screen(
    data: Pointer,
    offsets: Pointer,
    rules: Pointer,
    keys: Pointer,
    stack: Pointer,
    doubtful: Pointer,
    rows: int,
) -> int:
    """Writes the doubtful rows to ``doubtful``, and returns their number."""
    count = 0
    for row in range(rows):
        begin, end = np.int64(offsets[row]), np.int64(offsets[row + 1])
        if end - begin > rules[SIZE_MAX] or not _is_accepted(data, begin, end, rules, keys, stack):
            doubtful[count] = row
            count += 1
    return count


HELPERS: Final = (
    *(_skip_string, _skip_digits, _skip_number, _two_digits, _is_clock, _is_time, _is_version),
    *(_node_of, _is_accepted),
)
