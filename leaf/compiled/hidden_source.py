"""Drops the rows that a Roaring bitmap hides. It is in the portable format, and never stored."""

from typing import Any, Final

import numpy as np

from alder_common.compiled.interpreter import bytes_at
from leaf.compiled.page_source import Number, Pointer
from leaf.compiled.value_source import first_from, little_endian

_RUNS_COOKIE: Final = 12347
_ARRAY_ROWS_MAX: Final = 4096
_BITSET_BYTES: Final = 8192
_SEARCHED_ROWS_MAX: Final = 48
"""For more rows of a container, expanding it to a bitset costs less than a search for each."""


def _u16(address: Number, index: Number) -> Number:
    return little_endian(address, index, np.int64(2))


def _has_row(entries: Number, count: Number, are_runs: Any, low: Number) -> Any:
    """True if some sorted rows, or pairs of a first row and an extent, have a row's low bits."""
    stride, begin, end = 2 if are_runs else 1, np.int64(0), count
    while begin < end:
        middle = begin + end >> 1
        if _u16(entries, middle * stride) <= low:
            begin = middle + 1
        else:
            end = middle
    extent = _u16(entries, 2 * begin - 1) if begin and are_runs else 0
    return begin > 0 and low <= _u16(entries, (begin - 1) * stride) + extent


def _expand(entries: Number, count: Number, are_runs: Any, target: Number) -> None:
    bits = bytes_at(target, _BITSET_BYTES)
    for byte in range(_BITSET_BYTES):
        bits[byte] = 0
    for entry in range(count):
        first = _u16(entries, 2 * entry if are_runs else entry)
        for row in range(first, first + 1 + (_u16(entries, 2 * entry + 1) if are_runs else 0)):
            bits[row >> 3] |= np.uint8(1 << (row & 7))


def drop_hidden(
    address: Number, size: Number, rows: Pointer, count: Number, spare: Number
) -> Number:
    """Narrows some ascending rows. ``spare`` is the address of room for a bitset."""
    with_runs = _u16(address, np.int64(0)) == _RUNS_COOKIE
    containers = _u16(address, np.int64(1)) + 1
    if not with_runs:
        containers = little_endian(address, np.int64(1), np.int64(4))
    if not containers:
        return count
    heads = address + (4 + (containers + 7 >> 3) if with_runs else 8)
    container = heads + 4 * containers * (2 if containers >= 4 or not with_runs else 1)
    kept, at = np.int64(0), np.int64(0)
    for own in range(containers):
        high, cardinality = _u16(heads, 2 * own), _u16(heads, 2 * own + 1) + 1
        are_runs = with_runs and bytes_at(address, size)[4 + (own >> 3)] >> (own & 7) & 1 != 0
        entries, entry_count = container, cardinality
        if are_runs:
            entries, entry_count = container + 2, _u16(container, np.int64(0))
        container = entries + (
            4 * entry_count if are_runs else 2 * min(cardinality, _ARRAY_ROWS_MAX)
        )
        while at < count and rows[at] >> 16 < high:
            rows[kept] = rows[at]
            kept, at = kept + 1, at + 1
        is_bitset = not are_runs and cardinality > _ARRAY_ROWS_MAX
        end = first_from(rows, at, count, high + 1 << 16)
        if not is_bitset and end - at > _SEARCHED_ROWS_MAX + (cardinality >> 5):
            _expand(entries, entry_count, are_runs, spare)
            entries, is_bitset = spare, True
        bits = bytes_at(entries, _BITSET_BYTES if is_bitset else 0)
        for place in range(at, end):
            rows[kept], low = rows[place], rows[place] & 0xFFFF
            if is_bitset:
                kept += 1 - np.int64(bits[low >> 3] >> (low & 7) & 1)
            else:
                kept += not _has_row(entries, entry_count, are_runs, low)
        at = end
    for rest in range(at, count if kept < at else at):
        rows[kept + rest - at] = rows[rest]
    return kept + count - at


HELPERS: Final = _u16, _has_row, _expand, drop_hidden
"""The functions that loops call."""
