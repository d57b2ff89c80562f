"""Aggregates the rows that a search finds, in one hash table for all parts of all shards.

The rows are taken in batches. First each key and argument is read into a vector of words. A string
becomes the number that it has among the strings of this run. Only if no block was missed are the
vectors added to the groups, so a later call can resume with the same batch. See
:mod:`leaf.compiled.value_source` for runs, cursors and misses.
"""

from typing import Any, Final

import numpy as np

from alder_common.compiled.interpreter import bytes_at, words_at
from leaf.compiled.index_source import HASH_MULTIPLIER, hash_string
from leaf.compiled.page_source import ABSENT, CODES, FLOATS, Number, Pointer
from leaf.compiled.value_source import (
    BATCH_ROWS,
    CURSOR_WORDS,
    FORM,
    MISSED,
    PART,
    has_many_strings,
    open_column,
    read_numbers,
    sort_key,
    text_of,
)

HEAD_WORDS: Final = 7
KEYS, CALLS, MEMORY, GROUPS, STRINGS, ROWS_DONE, GROUP_WORDS = range(HEAD_WORDS)
"""A *grouping* is a range of the run: this head, an input for each key, and one for each call.

``MEMORY`` is the address of MEMORY_WORDS words. ``ROWS_DONE`` counts the rows of the current part
that have been added.
"""
INPUT_WORDS: Final = CURSOR_WORDS + 5
SOURCE, INTEGER_SOURCE, FUNCTION, STEP, ORIGIN = range(CURSOR_WORDS, INPUT_WORDS)
"""An input begins with a cursor. Integers in ``INTEGER_SOURCE`` stand in for missing floats."""
NUMBER, STRING, TRUNCATED, FLOORED = range(4)
"""The functions of keys. The last two count the steps from the origin to a number."""
COUNT_ROWS, COUNT_NUMBERS, COUNT_STRINGS, SUM_INTEGERS, SUM_FLOATS = range(4, 9)
MIN_INTEGER, MAX_INTEGER, MIN_FLOAT, MAX_FLOAT = range(9, 13)
STATE_WORDS: Final = 3
"""A group has its keys, a word with a bit for each key that is NULL, and a state for each call.

A state begins with a count. A sum of integers has that of their upper and of their lower halves.
"""
KEYS_MAX: Final = 6
CALLS_MAX: Final = 16
GROUPS_MAX: Final = 1 << 15
STRINGS_MAX: Final = 1 << 12
"""Each is copied and hashed here. The kernels group more of them faster, by their codes."""
_ROWS_OF_MANY_STRINGS_MAX: Final = 4 * STRINGS_MAX
"""If a column has many strings, more of its rows seldom stay within STRINGS_MAX."""
TEXT_BYTES_MAX: Final = 1 << 22
_SLOT_BITS: Final = 16
_SLOTS: Final = 1 << _SLOT_BITS
_MEMO_ENTRIES: Final = 1 << 12
GROUP_SLOTS: Final = 0
STRING_SLOTS: Final = GROUP_SLOTS + _SLOTS
_MEMO: Final = STRING_SLOTS + _SLOTS
STRING_OFFSETS: Final = _MEMO + 2 * _MEMO_ENTRIES
_VECTORS: Final = STRING_OFFSETS + STRINGS_MAX + 1
TEXT: Final = _VECTORS + (KEYS_MAX + 4 + 2 * CALLS_MAX) * BATCH_ROWS
TABLE: Final = TEXT + TEXT_BYTES_MAX // 8
MEMORY_WORDS: Final = TABLE + GROUPS_MAX * (KEYS_MAX + 1 + CALLS_MAX * STATE_WORDS)
"""The parts of the memory. The slots, the memo of codes and the first offset must begin as 0."""
_VALID, _SPARE, _SPARE_VALID, _FIRST_KEY = range(4)
_STEPPED_MAX: Final = 1 << 62
"""Larger times are infinite, or out of range."""
_LOWER_HALF: Final = (1 << 32) - 1


def _memory(run: Pointer, grouping: Number, word: Number) -> Pointer:
    return words_at(run[grouping + MEMORY] + 8 * word)


def _vector(run: Pointer, grouping: Number, number: Number) -> Pointer:
    return _memory(run, grouping, _VECTORS + number * BATCH_ROWS)


def _string_number(run: Pointer, grouping: Number, cursor: Number, row: Number) -> Number:
    """One more than the number of a row's string; 0 for NULL, and -1 if there is no room."""
    offsets, count = _memory(run, grouping, np.int64(STRING_OFFSETS)), run[grouping + STRINGS]
    address, begin = run[grouping + MEMORY] + 8 * TEXT, offsets[count]
    length = text_of(run, cursor, row, np.bool_(False), address + begin, TEXT_BYTES_MAX - begin)
    if length < 0 or begin + length > TEXT_BYTES_MAX:
        return np.int64(0 if length < 0 else -1)
    text, slots = bytes_at(address, TEXT_BYTES_MAX), _memory(run, grouping, np.int64(STRING_SLOTS))
    hashed = hash_string(text, begin, begin + length, np.int64(TEXT_BYTES_MAX))
    slot = np.int64(hashed >> np.uint64(64 - _SLOT_BITS))
    while slots[slot]:
        other, byte = offsets[slots[slot] - 1], 0
        if offsets[slots[slot]] - other == length:
            while byte < length and text[other + byte] == text[begin + byte]:
                byte += 1
            if byte == length:
                return slots[slot]
        slot = slot + 1 & _SLOTS - 1
    if count == STRINGS_MAX:
        return np.int64(-1)
    slots[slot] = run[grouping + STRINGS] = count + 1
    offsets[count + 1] = begin + length
    return count + 1


def _read_strings(
    run: Pointer, grouping: Number, cursor: Number, rows: Pointer, count: Number, values: Pointer
) -> Any:
    """Reads string numbers. Most codes of a dictionary are translated once for each segment."""
    valid, memo = _vector(run, grouping, np.int64(_VALID)), _memory(run, grouping, np.int64(_MEMO))
    is_coded = run[cursor + FORM] == CODES
    if is_coded:
        read_numbers(run, cursor, rows, count, values, valid)
    for at in range(count):
        if is_coded and not valid[at]:
            continue
        tag = values[at] << 36 ^ run[cursor + PART] << 16 ^ cursor if is_coded else np.int64(0)
        entry = 2 * (values[at] + 31 * cursor & _MEMO_ENTRIES - 1)
        if is_coded and memo[entry] == tag:
            number = memo[entry + 1]
        else:
            number = _string_number(run, grouping, cursor, rows[at])
            if number < 0:
                return False
            if is_coded and number:
                memo[entry], memo[entry + 1] = tag, number
        values[at], valid[at] = max(number - 1, 0), min(number, 1)
    return True


def _count_steps(run: Pointer, cursor: Number, values: Pointer, count: Number) -> Any:
    """Divides the values. Neighbours are mostly in the same step, which saves the division."""
    step, origin, steps = run[cursor + STEP], run[cursor + ORIGIN], np.int64(0)
    for at in range(count):
        if not -_STEPPED_MAX < values[at] < _STEPPED_MAX:
            return False
        value = values[at] - origin
        if run[cursor + FUNCTION] == TRUNCATED and value < 0:
            value += step - 1
        if not steps * step <= value < steps * step + step:
            steps = value // step
        values[at] = steps
    return True


def _read_keys(run: Pointer, grouping: Number, rows: Pointer, count: Number) -> Any:
    """Fills a vector for each key, and one with the bits of NULL keys. False if that fails."""
    keys, valid = run[grouping + KEYS], _vector(run, grouping, np.int64(_VALID))
    nulls = _vector(run, grouping, _FIRST_KEY + keys)
    for at in range(count):
        nulls[at] = 0
    for key in range(keys):
        cursor = grouping + HEAD_WORDS + key * INPUT_WORDS
        values = _vector(run, grouping, _FIRST_KEY + key)
        if run[cursor + FUNCTION] != STRING:
            read_numbers(run, cursor, rows, count, values, valid)
        elif not _read_strings(run, grouping, cursor, rows, count, values):
            return False
        if run[cursor + STEP] and not _count_steps(run, cursor, values, count):
            return False
        for at in range(count):
            nulls[at] |= (1 - valid[at]) << key
    return True


def _read_argument(
    run: Pointer, grouping: Number, call: Number, rows: Pointer, count: Number
) -> None:
    cursor = grouping + HEAD_WORDS + (run[grouping + KEYS] + call) * INPUT_WORDS
    vector = _FIRST_KEY + run[grouping + KEYS] + 1 + 2 * call
    values, valid = _vector(run, grouping, vector), _vector(run, grouping, vector + 1)
    if run[cursor + FUNCTION] == COUNT_STRINGS:
        for at in range(count):
            length = text_of(run, cursor, rows[at], np.bool_(False), cursor, np.int64(0))
            valid[at] = np.int64(length >= 0)
    elif run[cursor + FUNCTION] != COUNT_ROWS:
        read_numbers(run, cursor, rows, count, values, valid)
    if run[cursor + INTEGER_SOURCE]:
        integers = _vector(run, grouping, np.int64(_SPARE))
        has_integer = _vector(run, grouping, np.int64(_SPARE_VALID))
        open_column(run, cursor, run[cursor + PART], run[cursor + INTEGER_SOURCE])
        read_numbers(run, cursor, rows, count, integers, has_integer)
        for at in range(count if run[cursor + FORM] != ABSENT else 0):
            if has_integer[at]:
                values[at], valid[at] = np.float64(integers[at]).view(np.int64), 1
        open_column(run, cursor, run[cursor + PART], run[cursor + SOURCE])


def _find_groups(run: Pointer, grouping: Number, count: Number, starts: Pointer) -> Any:
    """Writes where each row's group starts in the table. False if there are too many groups."""
    words, size = run[grouping + KEYS] + 1, run[grouping + GROUP_WORDS]
    keys, groups = _vector(run, grouping, np.int64(_FIRST_KEY)), run[grouping + GROUPS]
    slots, table = _memory(run, grouping, np.int64(0)), _memory(run, grouping, np.int64(TABLE))
    for at in range(count):
        starts[at] = keys[(words - 1) * BATCH_ROWS + at] << 56
    for word in range(words - 1):
        for at in range(count):
            bits = np.int64(starts[at] ^ keys[word * BATCH_ROWS + at]).view(np.uint64)
            mixed = bits * HASH_MULTIPLIER
            starts[at] = np.uint64(mixed ^ mixed >> np.uint64(32)).view(np.int64)
    for at in range(count):
        slot = starts[at] >> 64 - _SLOT_BITS & _SLOTS - 1
        while True:
            start, word = slots[slot] - 1, 0
            if start < 0:
                if groups == GROUPS_MAX:
                    return False
                start, groups = groups * size, groups + 1
                slots[slot] = start + 1
                for own in range(size):
                    table[start + own] = keys[own * BATCH_ROWS + at] if own < words else 0
            while word < words and table[start + word] == keys[word * BATCH_ROWS + at]:
                word += 1
            if word == words:
                break
            slot = slot + 1 & _SLOTS - 1
        starts[at] = start
    run[grouping + GROUPS] = groups
    return True


def _accumulate(
    run: Pointer, grouping: Number, call: Number, count: Number, starts: Pointer
) -> None:
    keys = run[grouping + KEYS]
    function = run[grouping + HEAD_WORDS + (keys + call) * INPUT_WORDS + FUNCTION]
    values = _vector(run, grouping, _FIRST_KEY + keys + 1 + 2 * call)
    valid = _vector(run, grouping, _FIRST_KEY + keys + 2 + 2 * call)
    states = _memory(run, grouping, TABLE + keys + 1 + call * STATE_WORDS)
    if function <= COUNT_STRINGS:
        for at in range(count):
            states[starts[at]] += 1 if function == COUNT_ROWS else valid[at]
    elif function == SUM_INTEGERS:
        for at in range(count):
            start, value = starts[at], values[at]
            states[start] += valid[at]
            states[start + 1] += value >> 32
            states[start + 2] += value & _LOWER_HALF
    elif function == SUM_FLOATS:
        for at in range(count):
            start = starts[at]
            total = np.int64(states[start + 1]).view(np.float64)
            total += np.int64(values[at]).view(np.float64)
            states[start] += valid[at]
            states[start + 1] = np.float64(total).view(np.int64)
    else:
        form = np.int64(FLOATS if function >= MIN_FLOAT else ABSENT)
        inverted = -np.int64((function == MAX_INTEGER) | (function == MAX_FLOAT))
        for at in range(count):
            start, key = starts[at], sort_key(form, values[at]) ^ inverted
            if valid[at] and (not states[start] or key < states[start + 2]):
                states[start + 1], states[start + 2] = values[at], key
            states[start] += valid[at]


def expects_many_strings(run: Pointer, grouping: Number, part: Number, rows: Number) -> Any:
    """True if so many rows would probably exceed STRINGS_MAX. Reads no page of them."""
    for key in range(run[grouping + KEYS] if rows > _ROWS_OF_MANY_STRINGS_MAX else 0):
        cursor = grouping + HEAD_WORDS + key * INPUT_WORDS
        if run[cursor + FUNCTION] == STRING:
            open_column(run, cursor, part, run[cursor + SOURCE])
            if has_many_strings(run, cursor):
                return True
    return False


def add_to_groups(
    run: Pointer, grouping: Number, part: Number, rows_address: Number, count: Number
) -> Any:
    """Aggregates ascending rows of a part. False if the groups or their keys exceed a limit."""
    calls, starts = run[grouping + CALLS], _vector(run, grouping, np.int64(_SPARE))
    for number in range(run[grouping + KEYS] + calls):
        cursor = grouping + HEAD_WORDS + number * INPUT_WORDS
        if run[cursor + FUNCTION] != COUNT_ROWS:
            open_column(run, cursor, part, run[cursor + SOURCE])
    # After a miss, the other batches are still read, to list the blocks that they lack.
    for first in range(0 if run[MISSED] else run[grouping + ROWS_DONE], count, BATCH_ROWS):
        rows, size = words_at(rows_address + 8 * first), min(BATCH_ROWS, count - first)
        if not _read_keys(run, grouping, rows, size):
            return False
        for call in range(calls):
            _read_argument(run, grouping, call, rows, size)
        if not run[MISSED]:
            if not _find_groups(run, grouping, size, starts):
                return False
            for call in range(calls):
                _accumulate(run, grouping, call, size, starts)
            run[grouping + ROWS_DONE] = first + size
    if not run[MISSED]:
        run[grouping + ROWS_DONE] = 0
    return True


HELPERS: Final = (
    *(_memory, _vector, _string_number, _read_strings, _count_steps, _read_keys),
    *(_read_argument, _find_groups, _accumulate, expects_many_strings, add_to_groups),
)
"""The functions that loops call."""
