"""The loop that hashes documents' templates (:mod:`alder_common.records.template_hashes`).

It must agree with the styles in which a leaf writes values (``leaf/format/document_templates.py``).
"""

from typing import Final

import numpy as np

from tailer.decode.json.scan_source import (
    BEGIN,
    CELL,
    COLUMN,
    END,
    KINDS,
    LIST,
    RAW_JSON,
    ROW,
    SIZE,
    VALUE,
    mixed,
    text_hash,
)
from tailer.decode.json.token_source import (
    BACKSLASH,
    BOOL,
    FLOAT,
    INT,
    NULL,
    STRING,
    ZERO,
    Number,
    Pointer,
    is_shortest,
)

_SPACE, _SLASH, _U = b" /u"
_BILLION_BITS: Final = 0x41CDCD6500000000
_SIGN: Final = -(2**63)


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
    return bool(kind == BOOL or (kind not in (NULL, RAW_JSON) and end - begin == size))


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
        return text_hash(value, data, at, end, seed)
    for place in range(at, end):
        value = mixed(value ^ np.int64(data[place]), seed)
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
                is_exact &= bool(style >= 0) and (
                    kind > LIST or _is_written_back(data, cells, cell, kind)
                )
                begin, end = cells[cell + BEGIN], cells[cell + END]
                has_escapes |= bool(kind == STRING and end - begin > size + 2)
                value, at = _with_bytes(value, data, at, begin, stop, seed), end
                value = mixed(value ^ kind ^ style << 4, seed)
            cell += CELL * (size + 1 if kind > LIST else 1)
        value = _with_bytes(value, data, at, stop, stop, seed)
        hashes[row] = value ^ np.int64(has_escapes) if is_exact else 0
    return 0


HELPERS: Final = (_is_written_back, _list_style, _with_bytes)
