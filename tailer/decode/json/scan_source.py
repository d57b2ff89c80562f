"""The loop that validates JSON documents, and appends a *cell* for each value.

A document that is invalid, or unusual in any way, is left to the reference decoder. So this loop
never decides on a rejection. Its tables are flat arrays of int64.
"""

from typing import Any, Final

import numpy as np

from tailer.decode.json.token_source import (
    BOOL,
    DECIMAL,
    FLOAT,
    INT,
    JSON,
    MINUS,
    NULL,
    QUOTE,
    STRING,
    ZERO,
    Number,
    Pointer,
    byte_at,
    double,
    minify,
    number,
    skip_space,
    string,
    word,
    word_at,
)

RAW_JSON, EMPTY_LIST, LIST, KINDS = 7, 8, 8, 13
"""More kinds of values. ``LIST + INT`` is a list of integers, and so on up to STRING."""
PARENT, KEY_BEGIN, KEY_SIZE, STATUS, PATH_HASH, NODE = range(6)
"""A node of the key tree. Its key is in ``keys``, padded with zeros to whole words."""
NO_FIELD, UNSEEN_FIELD, SEEN_FIELD = range(3)
"""The status of a node."""
COLUMN, ROW, VALUE, SIZE, BEGIN, END, CELL = range(7)
"""A cell for the token ``data[BEGIN:END]``. Its text is ``text[VALUE:VALUE + SIZE]``.

A list is followed by its SIZE elements.
"""
NEXT_ROW, CELLS, USED, OVERFLOW, LEFT, PROGRESS = range(6)
"""The progress of a scan: how many rows, cells and bytes of text it has, and rows left."""
SEED, SERIAL, INDEXED, NODES, SLOTS, IS_FULL, DEPTH_MAX, KEYS_MAX, PATHS, STATE = range(10)
"""What lasts from scan to scan. SLOTS and PATHS are the sizes of hash tables, less one."""
DONE, INVALID, NEW_PATH, NO_SPACE = range(4)
"""How the scan of a document ends."""
CLOSER, OWNER, HASH, LEVEL = range(4)
"""An open object or list."""
_COMMA, _COLON, _LIST, _OBJECT, _END = b",:[{}"
_EXACT_MAX: Final = 2**53
_SIGN: Final = -(2**63)


def mixed(value: Number, seed: Number) -> Number:
    """Spreads the bits of a value."""
    bits = np.uint64(value) * np.uint64(seed)
    bits = (bits ^ bits >> np.uint64(32)) * np.uint64(seed)
    return np.int64(bits ^ bits >> np.uint64(29))


def _word_before(text: Pointer, at: Number, end: Number) -> Number:
    """Reads eight bytes, and clears those from ``end`` on."""
    word = np.int64(word_at(text, at))
    return word if at + 8 <= end else word & ~(-1 << 8 * (end - at))


def text_hash(value: Number, text: Pointer, at: Number, end: Number, seed: Number) -> Number:
    """Adds text to a hash. The seed is secret, so that nobody can write colliding texts."""
    while at + 8 <= end:
        value, at = mixed(value ^ np.int64(word_at(text, at)), seed), at + 8
    return mixed(value ^ _word_before(text, at, end) ^ end - at + 1 << 56, seed)


def _child(
    tree: Any, state: Pointer, parent: Number, path: Number, text: Pointer, at: Number, size: Number
) -> Number:
    """The node of the key ``text[at:at + size]``; -1 if there is none."""
    nodes, keys, slots = tree
    slot = path & state[SLOTS]
    while slots[slot]:
        own = NODE * slots[slot]
        if nodes[own + PATH_HASH] == path:
            is_equal = nodes[own + PARENT] == parent and nodes[own + KEY_SIZE] == size
            for byte in range(0, size if is_equal else 0, 8):
                known = np.int64(word_at(keys, nodes[own + KEY_BEGIN] + byte))
                is_equal &= known == _word_before(text, at + byte, at + size)
            if is_equal:
                return slots[slot]
        slot = slot + 1 & state[SLOTS]
    return np.int64(-1)


def _is_repeated(paths: Pointer, state: Pointer, path: Number) -> bool:
    """Adds a path to those of the current document. Entries of earlier documents count as free."""
    slot = path & state[PATHS]
    while paths[2 * slot] == state[SERIAL]:
        if paths[2 * slot + 1] == path:
            return True
        slot = slot + 1 & state[PATHS]
    paths[2 * slot], paths[2 * slot + 1] = state[SERIAL], path
    return False


def _list_kind(cells: Pointer, first: Number, end: Number, kinds: Number, powers: Pointer) -> Any:
    """The kind of a list, given a bit for each kind among its elements; -1 for a rare case."""
    kinds &= ~(1 << NULL)
    if kinds == 1 << INT | 1 << FLOAT:
        for cell in range(first, end, CELL):
            value = cells[cell + VALUE]
            if cells[cell + COLUMN] == INT:
                if not -_EXACT_MAX <= value <= _EXACT_MAX:
                    return np.int64(-1)
                bits = double(np.uint64(abs(value)), np.int64(0), powers)
                cells[cell + VALUE] = bits | _SIGN if value < 0 else bits
        return np.int64(LIST + FLOAT)
    for kind in range(BOOL, STRING + 1):
        if kinds == 1 << kind:
            return np.int64(LIST + kind)
    if kinds & ~(1 << INT) == 1 << FLOAT | 1 << DECIMAL:
        return np.int64(-1)  # Whether it is a list of floats depends on each integer's last bits.
    return np.int64(JSON if kinds else EMPTY_LIST)


def _document(data: Pointer, at: Number, end: Number, tree: Any, work: Any, room: Number) -> Any:
    """Appends the cells of the next document, and commits them if the result is DONE."""
    state, progress, paths, stack, powers, cells, text = work
    none: Number = np.int64(0)  # A literal 0 would make numba compile each helper twice.
    cell, used = CELL * progress[CELLS], progress[USED]
    node, path, top, keys, overflow, is_new = none, state[SEED], none - LEVEL, none, none, False
    # The outermost open list: its place on the stack, and where its text, cell and copy begin.
    list_top, list_at, list_cell, list_used, kinds = none, none, none, none, none
    at = skip_space(data, at, end)
    if byte_at(data, at, end) != _OBJECT:
        return INVALID
    while True:
        byte, begin = byte_at(data, at, end), at
        kind, value, size, is_open = none - 1, used, none, False
        if byte | 32 == _OBJECT:
            top += LEVEL
            if top >= LEVEL * state[DEPTH_MAX]:
                return INVALID
            stack[top + CLOSER], stack[top + OWNER] = byte + 2, node
            stack[top + HASH] = path if byte == _OBJECT else mixed(~path, state[SEED])
            at = skip_space(data, at + 1, end)
            is_open = byte_at(data, at, end) != byte + 2
            if list_top:
                kinds |= 1 << JSON
            elif byte == _LIST:
                list_top, list_at, list_cell, list_used, kinds = top, begin, cell, used, none
                cell += CELL
            elif top and not is_open:
                kind, size = none + JSON, none + 2
                text[used], text[used + 1] = _OBJECT, _END
        else:
            if byte == QUOTE:
                at, size = string(data, at, end, text, used)
                kind, size = none + STRING, size - used
            elif byte == MINUS or ZERO <= byte < ZERO + 10:
                at, kind, value = number(data, at, end, powers)
                if kind >= DECIMAL:
                    value, size = used, at - begin
                    for place in range(size):
                        text[used + place] = data[begin + place]
            else:
                at, kind, value = word(data, at, end)
            if at < 0:
                return INVALID
        while True:  # Stores the value, and then each list that ends after it.
            if cell + 2 * CELL > room:
                return NO_SPACE
            column = none - 1
            if kind >= 0 and list_top:
                kinds |= 1 << min(kind, DECIMAL) if top == list_top else 0
                column = none - 1 if kinds >> JSON else kind
            elif kind >= 0:
                status = tree[0][NODE * node + STATUS] if node >= 0 else NO_FIELD
                if status == SEEN_FIELD:
                    column = node * KINDS + kind if kind != NULL else none - 1
                elif status == NO_FIELD and state[IS_FULL]:
                    overflow = none + 1
                else:
                    is_new = True
            if column >= 0:
                cells[cell + COLUMN], cells[cell + ROW] = column, progress[NEXT_ROW]
                cells[cell + VALUE], cells[cell + SIZE] = value, size
                # The brace that ends an empty object has not been read yet.
                cells[cell + BEGIN], cells[cell + END] = begin, at + (data[begin] == _OBJECT)
                if kind > LIST:
                    cell, used = cell + CELL * (size + 1), value
                else:
                    cell, used = cell + CELL, used + size
            at = skip_space(data, at, end)
            if is_open or byte_at(data, at, end) != stack[top + CLOSER]:
                break
            at, kind = at + 1, none - 1
            if not top:
                if skip_space(data, at, end) < end:
                    return INVALID
                if is_new:
                    return NEW_PATH
                progress[CELLS], progress[USED] = cell // CELL, used
                progress[OVERFLOW] |= overflow
                return DONE
            if top == list_top:
                kind = _list_kind(cells, list_cell + CELL, cell, kinds, powers)
                if kind < 0:
                    return INVALID
                begin, value, size = list_at, used, (cell - list_cell) // CELL - 1
                node, list_top, cell, used = stack[top + OWNER], none, list_cell, list_used
                if kind <= LIST:
                    size, is_normalized = minify(data, begin, at, text, used)
                    kind, value, size = kind if is_normalized else RAW_JSON, used, size - used
            top -= LEVEL
        if not is_open:
            if byte_at(data, at, end) != _COMMA:
                return INVALID
            at = skip_space(data, at + 1, end)
        path = stack[top + HASH]
        if stack[top + CLOSER] != _END:
            continue
        if byte_at(data, at, end) != QUOTE:
            return INVALID
        at, size = string(data, at, end, text, used)
        at = skip_space(data, at, end) if at >= 0 else end
        if byte_at(data, at, end) != _COLON:
            return INVALID
        at = skip_space(data, at + 1, end)
        path = text_hash(path, text, used, size, state[SEED])
        is_repeated = _is_repeated(paths, state, path)
        keys += 0 if is_repeated else 1
        if keys > state[KEYS_MAX] or (is_repeated and not list_top):
            return INVALID
        if not list_top:
            node = _child(tree, state, stack[top + OWNER], path, text, used, size - used)


def scan(
    data: Pointer,
    offsets: Pointer,
    nodes: Pointer,
    keys: Pointer,
    slots: Pointer,
    state: Pointer,
    progress: Pointer,
    paths: Pointer,
    stack: Pointer,
    powers: Pointer,
    cells: Pointer,
    text: Pointer,
    left: Pointer,
    rows: int,
    size_max: int,
    room: int,
) -> int:
    """Scans documents until they end, one has a new path, or ``cells`` has no room for one.

    The rows that are left to the reference decoder are appended to ``left``. ``text`` must have 16
    bytes more than the documents of up to ``size_max`` bytes.
    """
    nodes[PATH_HASH] = state[SEED]
    for node in range(state[INDEXED] + 1, state[NODES]):
        own = NODE * node
        parent, begin = nodes[NODE * nodes[own + PARENT] + PATH_HASH], nodes[own + KEY_BEGIN]
        slot = text_hash(parent, keys, begin, begin + nodes[own + KEY_SIZE], state[SEED])
        nodes[own + PATH_HASH] = slot
        while slots[slot & state[SLOTS]]:
            slot = (slot & state[SLOTS]) + 1
        slots[slot & state[SLOTS]], state[INDEXED] = node, node
    tree, work = (nodes, keys, slots), (state, progress, paths, stack, powers, cells, text)
    for row in range(progress[NEXT_ROW], rows):
        begin, end = offsets[row], offsets[row + 1]
        state[SERIAL] += 1
        result = (
            _document(data, begin, end, tree, work, room) if end - begin <= size_max else INVALID
        )
        if result == NO_SPACE:
            return NO_SPACE
        progress[NEXT_ROW] = row + 1
        if result != DONE:
            left[progress[LEFT]] = row
            progress[LEFT] += 1
        if result == NEW_PATH:
            return NEW_PATH
    return DONE


HELPERS: Final = (mixed, _word_before, text_hash, _child, _is_repeated, _list_kind, _document)
