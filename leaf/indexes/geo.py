"""Geo index: finds the points that lie in a bounding box.

A point is a list ``[longitude, latitude]``. A grid divides the Earth into cells, and the index maps
each cell to the rows whose point is in that cell. The supported condition is ``within`` a box. The
result may include false positives, because cells at the edge of a box are only partly inside.

Cells are numbered in Z-order, by interleaving the bits of their x and y grid coordinates (Morton,
"A Computer Oriented Geodetic Data Base", 1966). In this order, every square of a quadtree is one
contiguous range of cell numbers. A lookup covers the box with a few such squares, by repeatedly
dividing the largest square that is only partly inside the box.

The index is stored as (cell, row) pairs, sorted by cell, in the format of
`leaf/indexes/sorted_values.py`. Lists that are not points, and points with coordinates out of
range, are not indexed, because no box contains them.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.arrays.buffers import list_offsets
from alder_common.sql.geo_points import (
    LATITUDE_MAX,
    LATITUDE_PLACE,
    LONGITUDE_MAX,
    LONGITUDE_PLACE,
    OPERATOR,
    Box,
)
from leaf.format.segment_meta import Index
from leaf.indexes.base import Built, Candidates, Column, ColumnBlocks, ColumnIndex, Part, Scalar
from leaf.indexes.entries import CONTRADICTING, Checked, Entries, compared
from leaf.indexes.row_sets import RowSet, no_rows, of_numbers
from leaf.indexes.sorted_values import PAGES, SortedPairs, blocks_needed, built

PATH: Final = "geo cells"
CELL_BITS: Final = 20
"""Bits per grid coordinate. A cell is 38 m wide at the equator and 19 m high."""
RANGES_MAX: Final = 64
"""The maximum number of cell ranges per box. More ranges would fit the box more tightly."""
_SPREADS: Final = (
    (16, 0x0000FFFF0000FFFF),
    (8, 0x00FF00FF00FF00FF),
    (4, 0x0F0F0F0F0F0F0F0F),
    (2, 0x3333333333333333),
    (1, 0x5555555555555555),
)
Degrees = NDArray[np.float64]
Cells = NDArray[np.int64]
Square = tuple[int, int, int]
"""A quadtree square: its lowest x and y grid coordinates, and ``n`` for ``2 ** n`` cells a side."""


class Geo:
    """Builds and opens geo indexes. A column can be indexed one range of rows at a time."""

    index: Final = Index.GEO
    tags: Final = frozenset({"list<float>", "list<int>"})

    def build(self, column: Column, options: Mapping[str, str]) -> Built | None:
        """Builds the geo index of a column; None if the column does not hold lists of numbers."""
        if column.tag not in self.tags:
            return None
        return self.joined(column.number, [self.part(column.values, 0)])

    def part(self, values: pa.Array, first_row: int) -> Part:
        """Computes the grid cell and the row number of each point in a range of rows."""
        cells, rows = _points(values)
        return cells, rows + np.uint32(first_row)

    def joined(self, number: int, parts: Sequence[Part]) -> Built:
        """Builds a column's geo index from the (cell, row) pairs of each of its row ranges."""
        cells = np.concatenate([part[0] for part in parts]).astype(np.int64)
        rows = np.concatenate([part[1] for part in parts]).astype(np.uint32)
        order = np.argsort(cells, kind="stable")
        return built(number, self.index, cells[order], rows[order])

    def needed(self, number: int, details: Mapping[str, int]) -> set[bytes]:
        """Returns the key suffixes of all blocks that a column's geo index requires."""
        return blocks_needed(number, details)

    def open(self, blocks: ColumnBlocks, details: Mapping[str, int]) -> ColumnIndex:
        """Opens a stored geo index. The index reads its blocks lazily, when a lookup needs them."""
        return GeoIndex(blocks, details[PAGES])


class GeoIndex:
    """An opened geo index of one column."""

    kind: Final = Index.GEO.value
    path: Final = PATH

    def __init__(self, blocks: ColumnBlocks, pages: int) -> None:
        self._pairs = SortedPairs(blocks, pages)

    def find(self, operator: str, values: Sequence[Scalar]) -> Candidates | None:
        """Looks up the rows whose point may be in a bounding box; None for any other condition.

        ``values`` are the edges of the box: south, west, north and east.
        """
        if operator != OPERATOR or len(values) != len(Box.__slots__):
            return None
        ranges = cells_of_box(Box(*map(float, values)))
        places = [self._pairs.between(low, high) for low, high in ranges]
        count = sum(end - begin for begin, end in places)
        return Candidates(PATH, count, not count, count, lambda: self._rows(places))

    def check(self, column: pa.Array) -> Checked:
        """Verifies every index entry against the column's values. Raises AlderError(CORRUPT)."""
        pairs = self._pairs.all()
        if pairs is None:
            return CONTRADICTING
        cells, rows = _points(column)
        return compared(Entries(pa.array(pairs[0]), pairs[1]), Entries(pa.array(cells), rows))

    def _rows(self, places: Sequence[tuple[int, int]]) -> RowSet:
        found = [self._pairs.rows(begin, end) for begin, end in places if begin < end]
        return of_numbers(np.sort(np.concatenate(found))) if found else no_rows()


def _points(values: pa.Array) -> tuple[Cells, NDArray[np.uint32]]:
    """Computes the grid cell and the row number of each valid ``[longitude, latitude]`` list."""
    offsets = list_offsets(values)
    lengths = np.diff(offsets) * np.asarray(values.is_valid())
    rows = np.flatnonzero(lengths >= LATITUDE_PLACE)
    elements = values.values.cast(pa.float64(), safe=False)

    def at(place: int) -> Degrees:
        found = elements.take(pa.array(offsets[rows] + place - 1))
        return np.asarray(found.fill_null(np.nan))

    lons, lats = at(LONGITUDE_PLACE), at(LATITUDE_PLACE)
    there = (np.abs(lons) <= LONGITUDE_MAX) & (np.abs(lats) <= LATITUDE_MAX)
    lines = _placed(lats[there], LATITUDE_MAX)
    return cells_of(_placed(lons[there], LONGITUDE_MAX), lines), rows[there].astype(np.uint32)


def _placed(degrees: Degrees, most: float) -> Cells:
    """Converts longitudes or latitudes to grid coordinates, preserving their order."""
    share = (degrees + most) / (2 * most)
    return np.minimum((share * (1 << CELL_BITS)).astype(np.int64), (1 << CELL_BITS) - 1)


def cells_of(columns: Cells, lines: Cells) -> Cells:
    """Computes Z-order cell numbers by interleaving the bits of x and y grid coordinates."""
    spread = []
    for numbers in (columns, lines):
        for shift, mask in _SPREADS:
            numbers = (numbers | numbers << shift) & mask
        spread.append(numbers)
    return spread[0] | spread[1] << 1


@lru_cache(maxsize=256)
def cells_of_box(box: Box) -> tuple[tuple[int, int], ...]:
    """Covers a bounding box with a few ranges of grid cell numbers, ascending and disjoint."""
    halves = [_bounds(half) for half in box.halves]
    whole: list[Square] = []
    partly: list[Square] = [(0, 0, CELL_BITS)]
    while partly and len(whole) + len(partly) < RANGES_MAX:
        column, line, bits = partly.pop(0)
        if not bits:
            continue
        half = 1 << bits >> 1
        quarters = [
            (column + right * half, line + up * half, bits - 1) for up in (0, 1) for right in (0, 1)
        ]
        for square in quarters:
            if any(_holds(bound, square) for bound in halves):
                whole.append(square)
            elif any(_touches(bound, square) for bound in halves):
                partly.append(square)
    return _joined([_range(square) for square in whole + partly])


def _bounds(box: Box) -> tuple[int, int, int, int]:
    """Converts the edges of a bounding box to grid coordinates: west, east, south and north."""
    west, east = _placed(np.asarray([box.west, box.east]), LONGITUDE_MAX).tolist()
    south, north = _placed(np.asarray([box.south, box.north]), LATITUDE_MAX).tolist()
    return west, east, south, north


def _holds(bound: tuple[int, int, int, int], square: Square) -> bool:
    west, east, south, north = bound
    column, line, bits = square
    last = (1 << bits) - 1
    return west <= column and column + last <= east and south <= line and line + last <= north


def _touches(bound: tuple[int, int, int, int], square: Square) -> bool:
    west, east, south, north = bound
    column, line, bits = square
    last = (1 << bits) - 1
    return column <= east and west <= column + last and line <= north and south <= line + last


def _range(square: Square) -> tuple[int, int]:
    column, line, bits = square
    first = int(cells_of(np.asarray([column], np.int64), np.asarray([line], np.int64))[0])
    return first, first + (1 << 2 * bits) - 1


def _joined(ranges: Sequence[tuple[int, int]]) -> tuple[tuple[int, int], ...]:
    found: list[tuple[int, int]] = []
    for low, high in sorted(ranges):
        if found and found[-1][1] + 1 == low:
            found[-1] = found[-1][0], high
        else:
            found.append((low, high))
    return tuple(found)
