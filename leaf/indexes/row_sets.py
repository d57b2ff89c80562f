"""Sets of rows of one segment, in the smallest of three forms.

- Row numbers, ascending and distinct: for values that few rows have.
- One bit per row: for values that many rows have.
- Ranges of rows, ascending and disjoint: from zone maps.

So a small set needs little memory, even in a large segment. Two lists of numbers are intersected by
binary search for each number of the shorter one in the longer one. (Galloping search would visit
the same rows, but one by one in Python.)
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import reduce
from typing import Final

import numpy as np
from numpy.typing import NDArray

Numbers = NDArray[np.uint32]
Bounds = NDArray[np.int64]
Bits = NDArray[np.uint8]
_NONE: Final = np.empty(0, dtype=np.uint32)
_BOUNDS: Final = np.empty(0, dtype=np.int64)


@dataclass(frozen=True, slots=True)
class RowSet:
    """A set of rows, given by ``numbers`` or ``bits``, or by ranges if both are None.

    The lowest bit of the first byte stands for row 0. The ranges are ``[begins[i], ends[i])``.
    """

    numbers: Numbers | None
    begins: Bounds
    ends: Bounds
    bits: Bits | None = None

    @property
    def count(self) -> int:
        """The number of rows in the set."""
        if self.bits is not None:
            return int(np.bitwise_count(self.bits).sum())
        return int((self.ends - self.begins).sum()) if self.numbers is None else len(self.numbers)

    def rows(self) -> NDArray[np.int64]:
        """The numbers of all rows, ascending."""
        if self.numbers is not None:
            return self.numbers.astype(np.int64)
        if self.bits is not None:
            return np.flatnonzero(np.unpackbits(self.bits, bitorder="little"))
        lengths = self.ends - self.begins
        firsts = np.cumsum(lengths) - lengths
        found: NDArray[np.int64] = np.arange(int(lengths.sum()))
        found += np.repeat(self.begins - firsts, lengths)
        return found

    def holds(self, rows: Numbers) -> NDArray[np.bool_]:
        """For each of these rows, in any order, whether it is in the set."""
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

    def intersected(self, other: "RowSet") -> "RowSet":
        """The intersection of the two sets."""
        if self.numbers is not None and (
            other.numbers is None or len(self.numbers) <= len(other.numbers)
        ):
            return of_numbers(self.numbers[other.holds(self.numbers)])
        if other.numbers is not None:
            return of_numbers(other.numbers[self.holds(other.numbers)])
        if self.bits is not None and other.bits is not None:
            return of_bits(self.bits & other.bits)
        if self.bits is not None or other.bits is not None:
            return of_numbers(self.rows().astype(np.uint32)).intersected(other)
        return _by_steps(self, other, np.logical_and)

    def united(self, other: "RowSet") -> "RowSet":
        """The union of the two sets."""
        if self._ranged and other._ranged:
            return _by_steps(self, other, np.logical_or)
        if not other.count:
            return self
        if not self.count:
            return other
        return of_numbers(np.union1d(self.rows(), other.rows()).astype(np.uint32))

    @property
    def _ranged(self) -> bool:
        return self.numbers is None and self.bits is None


def of_numbers(numbers: Numbers) -> RowSet:
    """Builds a set from ascending row numbers."""
    return RowSet(numbers, _BOUNDS, _BOUNDS)


def of_bits(bits: Bits) -> RowSet:
    """The set of the rows whose bit is set."""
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
    """Combines two sets of ranges with the logical operation ``join``.

    The bounds of both sets divide the rows into pieces. Each set contains a piece either completely
    or not at all, so one row of each piece is enough to decide.
    """
    points = np.unique(np.concatenate([one.begins, one.ends, other.begins, other.ends]))
    begins, ends = points[:-1], points[1:]
    rows = begins.astype(np.uint32)
    kept = join(one.holds(rows), other.holds(rows))
    return of_ranges(begins[kept], ends[kept])
