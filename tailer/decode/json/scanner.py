"""Runs the compiled loops (:mod:`tailer.decode.json.source`), and owns the memory that they use."""

import secrets
from collections.abc import Callable
from ctypes import addressof, c_char
from functools import cache
from typing import Any, Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.arrow_take import take_rows
from alder.catalog.field_types import EMPTY_LIST, arrow_type
from alder_common.compiled.library import Library
from alder_common.records.sparse_columns import RARE_COLUMNS_MIN, RARE_SHARE, Entries
from tailer.decode.engine import Engine
from tailer.decode.json import array_source, scan_source, source, template_source
from tailer.decode.json.array_source import COUNTS
from tailer.decode.json.columns import Columns
from tailer.decode.json.key_tree import KeyTree
from tailer.decode.json.scan_source import CELL, KINDS, LIST, NODE, RAW_JSON
from tailer.decode.json.stored_text import stored_texts
from tailer.decode.json.token_source import BOOL, DECIMAL, POWER_MAX, POWER_MIN, STRING
from tailer.decode.model import DecodeLimits, RowIndices

LIBRARY: Final = Library(source)
_SCALARS: Final = ("bool", "int", "float", "string")
_TAGS: Final = (
    *("", *_SCALARS, "decimal(38,0)", "json", "json"),
    *(EMPTY_LIST, *(f"list<{tag}>" for tag in _SCALARS)),
)
"""The type of each kind of values."""
_TYPES: Final = [pa.null(), *map(arrow_type, _TAGS[1:])]
_DEPTH_MAX: Final = 200
_KEYS_MAX: Final = 1 << 16
"""Beyond these, documents go to the reference decoder, whatever the limits allow."""
_OFFSETS: Final[dict[int, np.dtype[Any]]] = {
    pa.binary().id: np.dtype(np.int32),
    pa.large_binary().id: np.dtype(np.int64),
}
_SEED: Final = secrets.randbits(63) | 1
Array = NDArray[Any]


class Scanner:
    """Decodes the documents whose paths are in a key tree, one piece of input at a time."""

    def __init__(self, tree: KeyTree, limits: DecodeLimits) -> None:
        self._tree = tree
        self._size_max = limits.document_size_bytes_max
        self._state = state = np.zeros(scan_source.STATE, np.int64)
        state[scan_source.SEED] = _SEED
        state[scan_source.DEPTH_MAX] = min(limits.depth_max, _DEPTH_MAX)
        state[scan_source.KEYS_MAX] = keys_max = max(0, min(limits.document_fields_max, _KEYS_MAX))
        state[scan_source.PATHS] = (1 << (3 * (keys_max + 2) // 2).bit_length()) - 1
        self._paths = np.zeros(2 * state[scan_source.PATHS] + 2, np.int64)
        self._stack = np.zeros(scan_source.LEVEL * _DEPTH_MAX, np.int64)
        self._nodes = self._slots = np.zeros(0, np.int64)
        self._numbers = np.zeros(0, np.int32)
        self._keys, self._key_bytes = np.zeros(0, np.uint8), 0

    def scan(
        self, documents: pa.Array, decode: Callable[[list[int]], None], templates: Array | None
    ) -> Cells:
        """Scans a binary column without nulls.

        ``decode`` gets the rows that the loops leave, in order, and adds their paths to the tree.
        The hashes of templates are written to ``templates``, if that is given.
        """
        rows, (_, ends, data) = len(documents), documents.buffers()
        width = _OFFSETS[documents.type.id]
        offsets = np.frombuffer(ends, width, rows + 1, width.itemsize * documents.offset)
        size = min(int(offsets[-1] - offsets[0]), rows * self._size_max)
        text, cells = np.empty(size + 16, np.uint8), np.empty(CELL * (size // 16 + 8), np.int64)
        given = np.frombuffer(data or b" ", np.uint8), offsets.astype(np.int64)
        progress, left = np.zeros(scan_source.PROGRESS, np.int64), np.empty(rows, np.int64)
        while True:
            self._copy_tree()
            tree = self._nodes, self._keys, self._slots, self._state
            work = progress, self._paths, self._stack, _powers(), cells, text, left
            result = run(scan_source.scan, (*given, *tree, *work), rows, self._size_max, len(cells))
            _, count, _, overflow, left_count = progress.tolist()
            if left_count:
                decode(left[:left_count].tolist())
                progress[scan_source.LEFT] = 0
            if result == scan_source.DONE:
                break
            if result == scan_source.NO_SPACE:
                cells, done = np.empty(2 * len(cells), np.int64), cells[: CELL * count]
                cells[: len(done)] = done
        self._tree.overflow |= bool(overflow)
        if templates is not None:
            run(template_source.templates, (*given, cells, templates), count, _SEED)
        counts = np.empty(COUNTS * (1 + min(count, len(self._numbers))), np.int64)
        found = run(array_source.group, (cells, self._numbers, counts), count)
        return Cells(self._tree, cells, count, text, counts[: COUNTS * found].reshape(-1, COUNTS))

    def _copy_tree(self) -> None:
        """Brings the loops' copy of the key tree up to date."""
        tree, state = self._tree, self._state
        if NODE * len(tree.nodes) > len(self._nodes):
            room = 2 << len(tree.nodes).bit_length()
            # One assignment, because a MemoryError must not leave arrays of different sizes.
            self._nodes, self._slots, self._numbers = (
                np.resize(self._nodes, NODE * room),
                np.zeros(2 * room, np.int64),
                np.zeros(KINDS * room, np.int32),
            )
            state[scan_source.INDEXED], state[scan_source.SLOTS] = 0, 2 * room - 1
        for node in tree.changed:
            own = NODE * node.number
            if node.number >= state[scan_source.NODES]:
                key, begin = node.key.encode(errors="surrogatepass"), self._key_bytes
                self._key_bytes = end = begin + len(key) + 8
                if end > len(self._keys):
                    self._keys = np.resize(self._keys, 2 * end)
                self._keys[begin:end] = np.frombuffer(key + bytes(8), np.uint8)
                self._nodes[own : own + scan_source.STATUS] = node.parent, begin, len(key)
            self._nodes[own + scan_source.STATUS] = node.is_field + node.is_seen
        state[scan_source.NODES], state[scan_source.IS_FULL] = len(tree.nodes), tree.is_full
        tree.changed.clear()


class Cells:
    """The values that a scan found, and their ``counts`` by column."""

    def __init__(self, tree: KeyTree, cells: Array, count: int, text: Array, counts: Array) -> None:
        self._nodes = tree.nodes
        self._cells = cells
        self._count = count
        self._text = text
        self._counts = counts

    def add_to(self, columns: Columns, places: RowIndices, engine: Engine) -> None:
        """Builds the arrays. ``places`` has the row in ``columns`` of each document."""
        if not self._count:
            return
        counts, layout = self._counts, _Layout()
        targets, packed, ordinary = np.empty(len(counts), np.int64), {}, [*range(len(counts))]
        if columns.packs and len(counts) >= RARE_COLUMNS_MIN:
            rare = counts[:, array_source.VALUES] * RARE_SHARE < columns.rows
            if np.count_nonzero(rare) >= RARE_COLUMNS_MIN:
                ordinary, kinds = (
                    np.flatnonzero(~rare).tolist(),
                    counts[:, array_source.KEY] % KINDS * rare,
                )
                for kind in np.unique(kinds[rare]).tolist():
                    _, *sizes = counts[kinds == kind].sum(axis=0).tolist()
                    targets[kinds == kind] = packed[kind] = layout.add(kind, sizes[0], 0, *sizes)
        named, listed = [], counts.tolist()
        for column in ordinary:
            key, values, elements, size = listed[column]
            node, kind = divmod(key, KINDS)
            targets[column] = target = layout.add(kind, columns.rows, -1, values, elements, size)
            named.append((f"{_TAGS[kind]}:{self._nodes[node].path}", target))
        layout.fill((self._cells, self._text, places, targets), self._count)
        columns.add([(name, layout.array(target, engine)) for name, target in named])
        if packed:
            cells = self._cells[: CELL * self._count].reshape(-1, CELL)
            numbers = cells[:, scan_source.COLUMN]
            cell_kinds = np.append(kinds, [0, 0]).astype(np.uint8).take(numbers)
            paths = pa.array([self._nodes[key // KINDS].path for key, *_ in listed])
            for kind, target in packed.items():
                own = np.flatnonzero(cell_kinds == kind)
                where = take_rows(paths, numbers[own]), places[cells[own, scan_source.ROW]]
                columns.packed[_TAGS[kind]].append(Entries(*where, layout.array(target, engine)))


class _Layout:
    """Places the buffers of many arrays in one allocation."""

    def __init__(self) -> None:
        self._arrays: list[int] = []
        self._parts: list[tuple[int, ...]] = []
        self._end = 0

    def add(self, kind: int, length: int, first: int, values: int, elements: int, size: int) -> int:
        """Adds an array and returns its number. ``first`` is its initial APPENDED."""
        number, bits, validity = len(self._parts), (length + 7) // 8, self._end
        width = bits if kind == BOOL else 8 * length if kind < STRING else 4 * length + 4
        buffer = validity + (bits + 15 & -16)
        data = buffer + (width + 15 & -16)
        nulls = length - values if values >= 0 else -1
        self._arrays += kind, length, validity, buffer, data, first
        self._parts.append((kind, length, nulls, validity, buffer, width, data, size))
        self._end = data + (size + 23 & -16) * (kind <= LIST)
        if kind > LIST:
            self.add(kind - LIST, elements, 0, -1, 0, size)
        return number

    def fill(self, given: tuple[Array, ...], count: int) -> None:
        """Copies the cells into the buffers."""
        buffer = pa.allocate_buffer(self._end)
        out, self._cut = np.frombuffer(buffer, np.uint8), buffer.slice
        out.fill(0)
        made = np.array(self._arrays, np.int64), out, out.view(np.int32), out.view(np.int64)
        run(array_source.fill, (*given, *made), count, len(self._parts))

    def array(self, number: int, engine: Engine) -> pa.Array:
        """An array that has been filled."""
        (kind, length, nulls, validity, buffer, width, data, size), cut = (
            self._parts[number],
            self._cut,
        )
        buffers = [cut(validity, (length + 7) // 8) if nulls else None, cut(buffer, width)]
        if kind > LIST:
            elements = [self.array(number + 1, engine)]
            return pa.Array.from_buffers(_TYPES[kind], length, buffers, nulls, 0, elements)
        if kind < STRING:
            return pa.Array.from_buffers(_TYPES[kind], length, buffers, nulls)
        texts = pa.Array.from_buffers(_TYPES[STRING], length, [*buffers, cut(data, size)], nulls)
        if kind == RAW_JSON:
            return stored_texts(texts, engine)
        return texts.cast(_TYPES[kind]) if kind == DECIMAL else texts


def run(loop: Callable[..., int], arrays: tuple[Any, ...], *integers: int) -> int:
    """Runs a loop without the interpreter's lock. No array may be empty."""
    # Only the first array may be read-only. The quicker way to an address needs a writable one.
    others = map(addressof, map(c_char.from_buffer, arrays[1:]))
    return LIBRARY.functions[loop,](arrays[0].ctypes.data, *others, *integers)


@cache
def _powers() -> Array:
    """The leading 128 bits of each power of five, rounded as Lemire's method needs them."""
    halves: list[int] = []
    for power in range(POWER_MIN, POWER_MAX + 1):
        five = 5 ** abs(power)
        size = five.bit_length()
        value = five << 128
        if power < 0:
            value = (1 << (size + 127 if power >= -27 else 2 * size + 128)) // five + 1
        halves += divmod(value >> value.bit_length() - 128, 1 << 64)
    return np.array(halves, np.uint64)
