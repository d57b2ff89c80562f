"""Sets of rows of one segment, in three representations.

- A sorted list of distinct row numbers, for values that few rows have.
- A bitmap with one bit per row, for values that many rows have.
- Ascending, disjoint ranges of rows, for the results of zone maps.

A small set is a short list, so it needs little memory even in a large segment. To intersect two
lists, each number of the shorter list is looked up in the longer list by vectorized binary search.
Unions, and intersections of long lists, go through Roaring bitmaps, which need no sort.
"""

from array import array
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property, reduce
from typing import Final

import numpy as np
from numpy.typing import NDArray
from pyroaring import BitMap

Numbers = NDArray[np.uint32]
Bounds = NDArray[np.int64]
Bits = NDArray[np.uint8]
_NONE: Final = np.empty(0, dtype=np.uint32)
_LONG_MIN: Final = 1 << 14
_BOUNDS: Final = np.empty(0, dtype=np.int64)


@dataclass(frozen=True)
class RowSet:
    """A set of rows of one segment, as a list of row numbers, a bitmap or ranges.

    If ``numbers`` is set, it lists the rows. If ``bits`` is set, it is a bitmap in which the lowest
    bit of the first byte stands for row 0. Otherwise the set consists of the ranges ``[begins[i],
    ends[i])``.
    """

    numbers: Numbers | None
    begins: Bounds
    ends: Bounds
    bits: Bits | None = None

    @cached_property
    def count(self) -> int:
        """The number of rows in the set."""
        if self.bits is not None:
            return int(np.bitwise_count(self.bits).sum())
        return int((self.ends - self.begins).sum()) if self.numbers is None else len(self.numbers)

    def rows(self) -> NDArray[np.int64]:
        """The row numbers in the set, ascending."""
        if self.numbers is not None:
            return self.numbers.astype(np.int64)
        if self.bits is not None:
            return np.flatnonzero(np.unpackbits(self.bits, bitorder="little").view(np.bool_))
        if len(self.begins) == 1:
            return np.arange(self.begins[0], self.ends[0])
        lengths = self.ends - self.begins
        firsts = np.cumsum(lengths) - lengths
        found: NDArray[np.int64] = np.arange(int(lengths.sum()))
        found += np.repeat(self.begins - firsts, lengths)
        return found

    @property
    def size_bytes(self) -> int:
        """The memory of the set's arrays."""
        arrays = self.numbers, self.begins, self.ends, self.bits
        return sum(one.nbytes for one in arrays if one is not None)

    def range_or_rows(self) -> NDArray[np.int64] | range:
        """Like :meth:`rows`, but a single range stays one."""
        return range(self.begins[0], self.ends[0]) if len(self.begins) == 1 else self.rows()

    def mask(self, rows: NDArray[np.int64] | range) -> NDArray[np.bool_]:
        """Like :meth:`holds` for at least one ascending row, and faster for many."""
        if not self.count:
            return np.zeros(len(rows), np.bool_)
        begin, end = int(rows[0]), int(rows[-1]) + 1
        found = np.zeros(end - begin, np.bool_)
        found[self.intersected(of_ranges(np.array([begin]), np.array([end]))).rows() - begin] = True
        return found if isinstance(rows, range) else found[rows - begin]

    def holds(self, rows: Numbers) -> NDArray[np.bool_]:
        """Tests whether each given row number is in the set. The numbers need not be sorted."""
        if self.bits is not None:
            places = np.minimum(rows >> 3, max(len(self.bits) - 1, 0))
            held: NDArray[np.bool_] = (self.bits[places] >> (rows & 7).astype(np.uint8) & 1) == 1
            return held & (rows < 8 * len(self.bits))
        if self.numbers is None:
            places = np.searchsorted(self.begins, rows, "right") - 1
            inside: NDArray[np.bool_] = places >= 0
            inside[inside] = rows[inside] < self.ends[places[inside]]
            return inside
        if not len(self.numbers):
            return np.zeros(len(rows), dtype=bool)
        places = np.searchsorted(self.numbers, rows)
        places[places == len(self.numbers)] = 0
        found: NDArray[np.bool_] = self.numbers[places] == rows
        return found

    def intersected(self, other: RowSet) -> RowSet:
        """The intersection of the two sets."""
        if self._ranged and not other._ranged:
            return other.intersected(self)
        if other._ranged and self.bits is not None and len(other.begins):
            begin, end = int(other.begins[0]) // 8, -(-int(other.ends[-1]) // 8)
            inside = of_bits(self.bits[begin:end]).rows() + 8 * begin
            return of_numbers(inside.astype(np.uint32)).intersected(other)
        if other._ranged and not self._ranged:
            numbers = self.rows().astype(np.uint32) if self.numbers is None else self.numbers
            begins, ends = (
                numbers.searchsorted(one.astype(np.uint32)) for one in (other.begins, other.ends)
            )
            if len(begins) == 1:
                return of_numbers(numbers[begins[0] : ends[0]])
            return of_numbers(numbers[RowSet(None, begins, ends).rows()])
        if (
            self.numbers is not None
            and other.numbers is not None
            and self.count >= _LONG_MIN <= other.count
        ):
            return _of_roaring(_roaring(self.numbers) & _roaring(other.numbers))
        if self.numbers is not None and (
            other.numbers is None or len(self.numbers) <= len(other.numbers)
        ):
            return of_numbers(self.numbers[other.holds(self.numbers)])
        if other.numbers is not None:
            return of_numbers(other.numbers[self.holds(other.numbers)])
        if self.bits is not None and other.bits is not None:
            return of_bits(self.bits & other.bits)
        return _by_steps(self, other, np.logical_and)

    def united(self, other: RowSet) -> RowSet:
        """The union of the two sets."""
        if self._ranged and other._ranged:
            return _by_steps(self, other, np.logical_or)
        if not other.count:
            return self
        if not self.count:
            return other
        return _of_roaring(_roaring(self.rows()) | _roaring(other.rows()))

    @property
    def _ranged(self) -> bool:
        return self.numbers is None and self.bits is None


def of_numbers(numbers: Numbers) -> RowSet:
    """Builds a set from ascending row numbers."""
    return RowSet(numbers, _BOUNDS, _BOUNDS)


def of_unordered(numbers: Numbers) -> RowSet:
    """Builds a set from row numbers in any order, which may repeat."""
    return _of_roaring(_roaring(numbers))


def _roaring(numbers: NDArray[np.integer]) -> BitMap:
    # From any other sequence, pyroaring would read the numbers one by one in Python.
    return BitMap(array("I", numbers.astype(np.uint32, copy=False).tobytes()), optimize=False)


def _of_roaring(rows: BitMap) -> RowSet:
    return of_numbers(np.frombuffer(rows.to_array(), np.uint32))


def of_bits(bits: Bits) -> RowSet:
    """Builds a row set from a bitmap with one bit per row."""
    return RowSet(None, _BOUNDS, _BOUNDS, bits)


def of_ranges(begins: Bounds, ends: Bounds) -> RowSet:
    """Builds a set from non-empty, ascending ranges, which may touch but not overlap."""
    if len(begins) < 2:
        return RowSet(None, begins, ends)
    apart = begins[1:] > ends[:-1]
    return RowSet(
        None,
        begins[np.concatenate([[True], apart])],
        ends[np.concatenate([apart, [True]])],
    )


def all_rows(rows: int) -> RowSet:
    """The set of all rows of a segment that has ``rows`` rows."""
    end = np.full(min(rows, 1), rows, dtype=np.int64)
    return RowSet(None, np.zeros_like(end), end)


def no_rows() -> RowSet:
    """The empty set."""
    return of_numbers(_NONE)


def union(sets: Sequence[RowSet]) -> RowSet:
    """The rows that are in at least one of the sets."""
    return reduce(RowSet.united, sets, no_rows())


def _by_steps(one: RowSet, other: RowSet, join: np.ufunc) -> RowSet:
    """Combines two sets of row ranges. The argument ``join`` selects union or intersection.

    The start and end points of all ranges divide the rows into intervals. Each set contains an
    interval either completely or not at all, so only the first row of each interval is tested.
    """
    points = np.unique(np.concatenate([one.begins, one.ends, other.begins, other.ends]))
    begins, ends = points[:-1], points[1:]
    rows = begins.astype(np.uint32)
    kept = join(one.holds(rows), other.holds(rows))
    return of_ranges(begins[kept], ends[kept])
