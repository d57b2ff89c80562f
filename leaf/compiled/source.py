"""The loops that numba compiles. Only :mod:`leaf.compiled.loops` calls them.

A loop takes pointers and then integers. It must not allocate, raise or call a library, because it
is loaded without numba's runtime. Nothing checks its indexes, so a loop tests each index that comes
from the data, and returns -1 for a bad one. Tests also run these functions as plain Python.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

Pointer = Any
PREFIX: Final = "alder"
_INDEXES: Final = ("uint8", "uint16", "int32")
_VALUES: Final = ("int8", "int16", "int32", "int64", "float64")


def count(totals: Pointer, groups: Pointer, rows: int, size: int) -> int:
    """Counts the rows of each group."""
    for row in range(rows):
        group = groups[row]
        if not 0 <= group < size:
            return -1
        totals[group] += 1
    return 0


def mark(flags: Pointer, groups: Pointer, rows: int, size: int) -> int:
    """Sets the flag of each row's group."""
    for row in range(rows):
        group = groups[row]
        if not 0 <= group < size:
            return -1
        # Threads share the flags, and a write would take the cache line from the others.
        if size > 1 << 16 or not flags[group]:
            flags[group] = 1
    return 0


def add(totals: Pointer, groups: Pointer, values: Pointer, rows: int, size: int) -> int:
    """Adds each value to the total of its group."""
    for row in range(rows):
        group = groups[row]
        if not 0 <= group < size:
            return -1
        totals[group] += values[row]
    return 0


def minimum(totals: Pointer, groups: Pointer, values: Pointer, rows: int, size: int) -> int:
    """Keeps the smallest value of each group."""
    for row in range(rows):
        group = groups[row]
        if not 0 <= group < size:
            return -1
        totals[group] = min(totals[group], values[row])
    return 0


def maximum(totals: Pointer, groups: Pointer, values: Pointer, rows: int, size: int) -> int:
    """Keeps the largest value of each group."""
    for row in range(rows):
        group = groups[row]
        if not 0 <= group < size:
            return -1
        totals[group] = max(totals[group], values[row])
    return 0


def count_in_rows(totals: Pointer, flags: Pointer, rows: int, width: int) -> int:
    """Counts the flags that are set in each row of a matrix."""
    for row in range(rows):
        total = totals[row]
        for column in range(width):
            total += flags[row * width + column]
        totals[row] = total
    return 0


def take(taken: Pointer, values: Pointer, indexes: Pointer, rows: int, size: int) -> int:
    """Gathers the values at some indexes."""
    for row in range(rows):
        index = indexes[row]
        if not 0 <= index < size:
            return -1
        taken[row] = values[index]
    return 0


_REDUCED: Final = [
    ("float64" if value == "float64" else "int64", index, value)
    for index in _INDEXES[1:]
    for value in _VALUES
]
POINTER_TYPES: Final[Mapping[Callable[..., int], list[Any]]] = {
    count: [("int64", index) for index in _INDEXES],
    mark: [("uint8", index) for index in _INDEXES],
    add: _REDUCED,
    minimum: _REDUCED,
    maximum: _REDUCED,
    count_in_rows: [("int64", "uint8")],
    take: [(value, value, index) for value in _INDEXES for index in _INDEXES],
}
"""The element types of the pointers for which each loop is compiled."""


def symbol(loop: Callable[..., int], types: tuple[str, ...]) -> str:
    """The name of a compiled loop in the object file."""
    return "_".join([PREFIX, loop.__name__, *types])
