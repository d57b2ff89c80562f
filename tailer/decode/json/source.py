"""The compiled loops that validate JSON documents and turn them into Arrow arrays.

:func:`scan` reads each document once, and appends a *cell* for each value. From the cells,
:func:`templates` hashes each document's template, :func:`group` counts the values of each column,
and :func:`fill` copies them into the arrays. A document that is invalid, or unusual in any way, is
left to the reference decoder, so the loops never decide on a rejection.

They follow the rules of :mod:`alder_common.compiled.library`. Tables are flat arrays of int64.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

import numpy as np

from tailer.decode.json import token_source
from tailer.decode.json.token_source import (
    BACKSLASH,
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
    is_shortest,
    minify,
    number,
    put_word,
    skip_space,
    string,
    word,
    word_at,
)

UNSPELT_JSON, EMPTY_LIST, LIST, KINDS = 7, 8, 8, 13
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
SEED, SERIAL, INDEXED, NODES, SLOTS, IS_FULL, DEPTH_MAX, KEYS_MAX, PATHS, DISTINCT, STATE = range(
    11
)
"""What lasts from scan to scan. SLOTS and PATHS are the sizes of hash tables, less one."""
DONE, INVALID, NEW_PATH, NO_SPACE = range(4)
"""How the scan of a document ends."""
KEY, VALUES, ELEMENTS, BYTES, COUNTS = range(5)
"""The counts of a column. Its key is ``node * KINDS + kind``."""
KIND, LENGTH, VALIDITY, BUFFER, DATA, APPENDED, ARRAY = range(7)
"""An array to fill, with the positions of its buffers. APPENDED is -1 if it has an entry per row.

The array of a list's elements follows that of the list.
"""
CLOSER, OWNER, HASH, LEVEL = range(4)
"""An open object or list."""
_COMMA, _COLON, _LIST, _OBJECT, _END, _SPACE, _SLASH, _U = b",:[{} /u"
_BILLION_BITS: Final = 0x41CDCD6500000000
_EXACT_MAX: Final = 2**53
_SIGN: Final = -(2**63)


def _mixed(value: Number, seed: Number) -> Number:
    mixed = np.uint64(value) * np.uint64(seed)
    mixed = (mixed ^ mixed >> np.uint64(32)) * np.uint64(seed)
    return np.int64(mixed ^ mixed >> np.uint64(29))


def _word_before(text: Pointer, at: Number, end: Number) -> Number:
    """Reads eight bytes, and clears those from ``end`` on."""
    word = np.int64(word_at(text, at))
    return word if at + 8 <= end else word & ~(-1 << 8 * (end - at))


def _hash(value: Number, text: Pointer, at: Number, end: Number, seed: Number) -> Number:
    """Adds text to a hash. The seed is secret, so that nobody can write colliding texts."""
    while at + 8 <= end:
        value, at = _mixed(value ^ np.int64(word_at(text, at)), seed), at + 8
    return _mixed(value ^ _word_before(text, at, end) ^ end - at + 1 << 56, seed)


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
            stack[top + HASH] = path if byte == _OBJECT else _mixed(~path, state[SEED])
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
                    size, is_spelt = minify(data, begin, at, text, used)
                    kind, value, size = kind if is_spelt else UNSPELT_JSON, used, size - used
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
        path = _hash(path, text, used, size, state[SEED])
        is_repeated = _is_repeated(paths, state, path)
        keys += 0 if is_repeated and state[DISTINCT] else 1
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
        slot = _hash(parent, keys, begin, begin + nodes[own + KEY_SIZE], state[SEED])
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


def _is_written_back(data: Pointer, cells: Pointer, cell: Number, kind: Number) -> bool:
    """True if a leaf is sure to write the value of a cell exactly like its token."""
    begin, end, size = cells[cell + BEGIN], cells[cell + END], cells[cell + SIZE]
    if kind == STRING:
        for at in range(begin, end - 1 if end - begin > size + 2 else begin):
            if data[at] == BACKSLASH and (data[at + 1] == _U or data[at + 1] == _SLASH):
                return False
        return True
    if kind == FLOAT:  # From ten digits before the point on, Arrow may write an exponent.
        return is_shortest(data, begin, end) and cells[cell + VALUE] & ~_SIGN < _BILLION_BITS
    if kind == INT:
        return bool(cells[cell + VALUE] or data[begin] == ZERO)
    return bool(kind == BOOL or (kind not in (NULL, UNSPELT_JSON) and end - begin == size))


def _list_style(data: Pointer, cells: Pointer, cell: Number, kind: Number) -> Number:
    """The bytes between the elements of a list; -1 if a leaf may not write it like its token."""
    at, gap = cells[cell + BEGIN] + 1, np.int64(0)
    for element in range(cell + CELL, cell + CELL * (cells[cell + SIZE] + 1), CELL):
        begin, end = cells[element + BEGIN], cells[element + END]
        gap = begin - at if element == cell + 2 * CELL else gap
        is_even = begin - at == gap and (gap < 2 or (gap == 2 and data[at + 1] == _SPACE))
        is_escaped = kind == STRING and end - begin > cells[element + SIZE] + 2
        own = cells[element + COLUMN]
        if not is_even or is_escaped or not _is_written_back(data, cells, element, own):
            return np.int64(-1)
        at = end
    return gap if at + 1 == cells[cell + END] else np.int64(-1)


def _with_bytes(
    value: Number, data: Pointer, at: Number, end: Number, stop: Number, seed: Number
) -> Number:
    """Adds a part of a document to a hash. It reads no byte from ``stop`` on."""
    if end + 8 <= stop:
        return _hash(value, data, at, end, seed)
    for place in range(at, end):
        value = _mixed(value ^ np.int64(data[place]), seed)
    return value


def templates(
    data: Pointer, offsets: Pointer, cells: Pointer, hashes: Pointer, count: int, seed: int
) -> int:
    """Sets the hash of each document's template, unless a leaf may write a value differently.

    The hash covers the text between the values, and how each value is written.
    """
    cell = np.int64(0)
    while cell < CELL * count:
        row = cells[cell + ROW]
        stop = offsets[row + 1]
        at, value, is_exact, has_escapes = offsets[row], np.int64(seed), True, False
        while cell < CELL * count and cells[cell + ROW] == row:
            kind, size, style = cells[cell + COLUMN] % KINDS, cells[cell + SIZE], np.int64(0)
            if kind != LIST + FLOAT:  # Templates have no placeholder for these.
                if kind > LIST:
                    style = _list_style(data, cells, cell, kind - LIST)
                is_exact &= style >= 0 and (
                    kind > LIST or _is_written_back(data, cells, cell, kind)
                )
                begin, end = cells[cell + BEGIN], cells[cell + END]
                has_escapes |= kind == STRING and end - begin > size + 2
                value, at = _with_bytes(value, data, at, begin, stop, seed), end
                value = _mixed(value ^ kind ^ style << 4, seed)
            cell += CELL * (size + 1 if kind > LIST else 1)
        value = _with_bytes(value, data, at, stop, stop, seed)
        hashes[row] = value ^ np.int64(has_escapes) if is_exact else 0
    return 0


def group(cells: Pointer, numbers: Pointer, columns: Pointer, count: int) -> int:
    """Counts the cells of each column, and returns the number of columns.

    A cell's COLUMN becomes an index into ``columns``, and -1 or -2 (null) for an element.
    ``numbers`` has a zero for each key of a column, before and after.
    """
    cell = found = 0
    while cell < CELL * count:
        key, size = cells[cell + COLUMN], cells[cell + SIZE]
        if not numbers[key]:
            for field in range(COUNTS):
                columns[COUNTS * found + field] = key if field == KEY else 0
            found += 1
            numbers[key] = found
        own = COUNTS * (numbers[key] - 1)
        cells[cell + COLUMN] = numbers[key] - 1
        columns[own + VALUES] += 1
        columns[own + (ELEMENTS if key % KINDS > LIST else BYTES)] += size
        cell += CELL
        for _ in range(size if key % KINDS > LIST else 0):
            cells[cell + COLUMN] = -2 if cells[cell + COLUMN] == NULL else -1
            columns[own + BYTES] += cells[cell + SIZE]
            cell += CELL
    for column in range(found):
        numbers[columns[COUNTS * column + KEY]] = 0
    return found


def fill(
    cells: Pointer,
    text: Pointer,
    places: Pointer,
    targets: Pointer,
    arrays: Pointer,
    out: Pointer,
    offsets: Pointer,
    numbers: Pointer,
    count: int,
    array_count: int,
) -> int:
    """Copies cells into arrays, whose buffers are zeroed parts of ``out``.

    ``offsets`` and ``numbers`` are the same memory as int32 and int64. Text needs eight spare
    bytes. ``targets`` has the array of each column, and ``places`` the index of each row.
    """
    elements = 0
    for cell in range(0, CELL * count, CELL):
        column, value, size = cells[cell + COLUMN], cells[cell + VALUE], cells[cell + SIZE]
        own = elements
        if column >= 0:
            own = ARRAY * targets[column]
            elements = own + ARRAY
        index, kind, buffer = arrays[own + APPENDED], arrays[own + KIND], arrays[own + BUFFER]
        if index < 0:
            index = places[cells[cell + ROW]]
        else:
            arrays[own + APPENDED] += 1
        if column == -2:
            continue
        out[arrays[own + VALIDITY] + (index >> 3)] |= 1 << (index & 7)
        if kind == BOOL:
            out[buffer + (index >> 3)] |= value << (index & 7)
        elif kind < STRING:
            numbers[(buffer >> 3) + index] = value
        else:
            offsets[(buffer >> 2) + index + 1] = size
            if kind <= LIST:
                to = arrays[own + DATA]
                arrays[own + DATA] += size
                for byte in range(0, size, 8):
                    put_word(out, to + byte, word_at(text, value + byte))
    for own in range(0, ARRAY * array_count, ARRAY):
        first = arrays[own + BUFFER] >> 2
        for index in range(first, first + arrays[own + LENGTH] * (arrays[own + KIND] >= STRING)):
            offsets[index + 1] += offsets[index]
    return 0


USES_VECTORS: Final = False
HELPERS: Final = (
    *token_source.HELPERS,
    *(_mixed, _word_before, _hash, _child, _is_repeated, _list_kind, _document),
    *(_is_written_back, _list_style, _with_bytes),
)
_I, _B = "int64", "uint8"
POINTER_TYPES: Final[Mapping[Callable[..., int], list[tuple[str, ...]]]] = {
    scan: [(_B, _I, _I, _B, _I, _I, _I, _I, _I, "uint64", _I, _B, _I)],
    templates: [(_B, _I, _I, _I)],
    group: [(_I, "int32", _I)],
    fill: [(_I, _B, _I, _I, _I, _B, "int32", _I)],
}
