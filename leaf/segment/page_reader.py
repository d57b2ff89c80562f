"""Reads single values from stored pages, without decoding the rest of those pages.

One call of a compiled loop serves any number of columns and segments. A *position* is the index of
a segment, shifted by ROW_BITS, plus a row of that segment.
"""

from array import array
from collections.abc import Iterable, Sequence, Sized
from itertools import chain
from operator import attrgetter
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from leaf.compiled import page_source
from leaf.compiled.page_loops import Malformed, integers, run, zeros
from leaf.compiled.page_source import BLOCK_BITS, PAGE_BITS, ROW_BITS
from leaf.segment.raw_blocks import RawColumn, fetch

Positions = NDArray[np.int64]
Column = Sequence[RawColumn]
"""One column in each segment."""
type _Located = tuple[list[bytes], array[int], array[int], array[int]]
"""For each run of values its page, address and end, and the index of each value in its page."""

VALUES_MAX: Final = 1 << 19
_PAGES_MAX: Final = 1 << 11
_TEXT_BYTES_MAX: Final = 64 << 20
"""These bound the memory of one read."""
_STRING_BYTES: Final = 64
_ELEMENTS: Final = 8
"""First guesses at the size of a string and of a list."""
_FACTS: Final = attrgetter("facts")
_LIST_HEAD_BYTES: Final = 4
_PAGE_MASK: Final = (1 << PAGE_BITS) - 1
_STRING: Final = pa.string()
_BOOL: Final = pa.bool_()
_DATE: Final = pa.date32()


def read_values(columns: Iterable[Column], positions: Positions) -> dict[str, pa.Array]:
    """The values at one or more positions by name, of the columns that the loops can read.

    Raises Malformed, also for too many values, and AlderError(CORRUPT).
    """
    numbers, strings, found = list[Column](), list[Column](), {}
    for own in columns:
        if not all(map(_FACTS, own)):
            continue
        if type(kind := own[0].kind) is pa.ListType:
            found[own[0].name] = _read_lists(own, kind, positions)
        else:
            (strings if kind == _STRING else numbers).append(own)
    return found | _read(numbers, strings, positions) if numbers or strings else found


def _read(
    numbers: Sequence[Column], strings: Sequence[Column], positions: Positions
) -> dict[str, pa.Array]:
    """Reads numbers, and then strings. Raises Malformed, also for too many."""
    every, known = [*numbers, *strings], {}
    columns = [*chain(*every)]
    facts = integers(b"".join(map(_FACTS, columns)))
    count, width, first = len(positions), len(every), len(numbers)
    cells, segments = count * width, len(columns) // width
    addresses = zeros(cells)
    ends, places, values = addresses[:], addresses[:], addresses[:]
    valid = bytearray(cells)
    located = addresses, ends, places, facts, positions, values, valid, count, segments
    if first or page_source.CODES in facts[:: page_source.FACTS]:
        runs = run(page_source.locate, *located, 0, width, 0)
        arrays = _pages(columns, addresses[:runs]), addresses, ends, places
        run(page_source.pick_numbers, values, values, valid, *arrays, facts, runs)
    if strings:
        runs = run(page_source.locate, *located, first, width, 1)
        arrays = _pages(columns, addresses[:runs]), addresses, ends, places
        starts, text = _pick_strings(valid, arrays, first * count, cells)
    for at, column in enumerate(columns[::segments]):
        begin, end, kind = at * count, (at + 1) * count, column.kind
        bitmap = _packed(valid[begin:end]) if valid.find(0, begin, end) >= 0 else None
        if at < first:
            buffers = [_numbers(values[begin:end], kind)]
        else:
            buffers = [starts.slice(4 * (at - first) * count, 4 * count + 4), text]
        known[column.name] = pa.Array.from_buffers(kind, count, [bitmap, *buffers])
    return known


def _read_lists(columns: Sequence[RawColumn], kind: pa.ListType, positions: Positions) -> pa.Array:
    """Reads a column of lists. Raises Malformed, also if there are too many elements."""
    are_strings = kind.value_type == _STRING
    own, located = open_lists(columns, positions, are_strings)
    runs, total = len(located[0]), len(located[3])
    present = bytearray(total + 1)
    if not total:
        child = pa.nulls(0, kind.value_type)
        return pa.Array.from_buffers(kind, len(positions), own, children=[child])
    if are_strings:
        buffers = [*_pick_strings(present, located, 0, total)]
    else:
        values, facts = zeros(total), integers(b"".join(map(_FACTS, columns)))
        run(page_source.pick_numbers, values, values, present, *located, facts, runs)
        buffers = [_numbers(values, kind.value_type)]
    child = pa.Array.from_buffers(kind.value_type, total, [_bitmap(present[:total]), *buffers])
    return pa.Array.from_buffers(kind, len(positions), own, children=[child])


def open_lists(
    columns: Sequence[RawColumn], positions: Positions, are_strings: bool
) -> tuple[list[pa.Buffer | None], _Located]:
    """The buffers of some lists, and where their elements are. Raises Malformed.

    In a column of lists, these are in the same pages. A column of lengths gives their positions.
    """
    if not all(map(_FACTS, columns)):
        raise Malformed
    count, facts = len(positions), integers(b"".join(map(_FACTS, columns)))
    addresses, ends, places, valid = zeros(count), zeros(count), zeros(count), bytearray(count)
    located = addresses, ends, places, facts, positions, places, valid, count, len(columns)
    runs = run(page_source.locate, *located, 0, 1, int(are_strings))
    pages, offsets = _pages(columns, addresses[:runs]), bytearray(4 * count + 4)
    element_ends, elements, total = zeros(runs), zeros(0), _ELEMENTS * count
    head, firsts = _LIST_HEAD_BYTES * isinstance(columns[0].kind, pa.ListType), zeros(runs)
    for at, address in enumerate(() if head else addresses[:runs]):
        if before := columns[segment := address >> BLOCK_BITS].starts:
            firsts[at] = (segment << ROW_BITS) + before[address & _PAGE_MASK]
    while total > len(elements):
        if total > VALUES_MAX:
            raise Malformed
        elements, starts = zeros(total), firsts[:]
        opened = offsets, valid, starts, element_ends, elements, pages, ends, places
        total = run(page_source.open_lists, *opened, runs, total, head)
    pages = [page[start:] for page, start in zip(pages, starts, strict=True)]
    buffers = [_bitmap(valid), pa.py_buffer(offsets)]
    return buffers, (pages, addresses, element_ends, elements[:total])


def _pages(columns: Sequence[RawColumn], addresses: Sequence[int]) -> list[bytes]:
    if len(addresses) > _PAGES_MAX and len(set(addresses)) > _PAGES_MAX:
        raise Malformed
    return fetch(columns, addresses)


def _pick_strings(
    valid: bytearray, located: Sequence[Sized], first: int, end: int
) -> tuple[pa.Buffer, pa.Buffer]:
    """The offsets and the text of the values from ``first`` to ``end``."""
    offsets, text = bytearray(4 * (end - first + 1)), bytearray()
    size, runs = (end - first + 1) * _STRING_BYTES, len(located[0])
    while size > len(text):
        if size > _TEXT_BYTES_MAX:
            raise Malformed
        text = bytearray(size)
        size = run(page_source.pick_strings, text, offsets, valid, *located, first, runs, size)
    del text[size:]
    return pa.py_buffer(offsets), pa.py_buffer(text)


def _numbers(values: array[int], kind: pa.DataType) -> pa.Buffer:
    if kind == _BOOL:
        return _packed(np.asarray(values))
    return pa.py_buffer(np.asarray(values).astype(np.int32) if kind == _DATE else values)


def _bitmap(valid: bytearray) -> pa.Buffer | None:
    return _packed(valid) if 0 in valid else None


def _packed(flags: bytearray | Positions) -> pa.Buffer:
    return pa.py_buffer(np.packbits(np.asarray(flags), bitorder="little"))
