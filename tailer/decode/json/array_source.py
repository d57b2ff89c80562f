"""The loops that turn the cells of a scan into Arrow arrays."""

from tailer.decode.json.scan_source import (
    CELL,
    COLUMN,
    KINDS,
    LIST,
    ROW,
    SIZE,
    VALUE,
)
from tailer.decode.json.token_source import (
    BOOL,
    NULL,
    STRING,
    Pointer,
    put_word,
    word_at,
)

KEY, VALUES, ELEMENTS, BYTES, COUNTS = range(5)
"""The counts of a column. Its key is ``node * KINDS + kind``."""
KIND, LENGTH, VALIDITY, BUFFER, DATA, APPENDED, ARRAY = range(7)
"""An array to fill, with the positions of its buffers. APPENDED is -1 if it has an entry per row.

The array of a list's elements follows that of the list.
"""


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
