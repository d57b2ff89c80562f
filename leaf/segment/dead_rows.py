"""The deleted and replaced rows of a segment, as a Roaring bitmap of their positions."""

import weakref
from array import array
from collections.abc import Callable, Iterable
from functools import cached_property
from typing import Final

import numpy as np
import xxhash
from numpy.typing import NDArray
from pyroaring import BitMap, FrozenBitMap

from leaf.rows.row_ids import RowIds
from leaf.segment.descriptions import Chunk
from leaf.segment.reader import Segment
from leaf.segment.row_lookup import rows_with_ids

Rows = NDArray[np.int64]

NO_ROWS: Final = FrozenBitMap()
_OTHERS_KEY: Final = b"alive"


class DeadRows:
    """The rows of a segment, or of a chunk of the live tail, that are deleted at some cut."""

    def __init__(self, bitmap: FrozenBitMap) -> None:
        self.bitmap: Final = bitmap
        self._others: Callable[[], Rows | None] = lambda: None

    @cached_property
    def digest(self) -> bytes:
        """A hash of the rows, for cache keys."""
        return xxhash.xxh3_128_digest(self.bitmap.serialize())

    def subtracted_from(self, rows: Rows) -> Rows:
        """Those of some ascending rows that are not dead."""
        return rows_of(bitmap_of(rows) - self.bitmap)

    def others(self, part: Segment | Chunk) -> Rows:
        """All other rows of the part.

        Only the page cache keeps a segment's array, so a scan does not hold those of all segments.
        """
        if (known := self._others()) is not None:
            return known
        rows = rows_of(self.bitmap.flip(0, part.rows))
        if isinstance(part, Segment):
            self._others = weakref.ref(rows)
            part.blocks.replace_cached(_OTHERS_KEY, rows, rows.nbytes)
        else:
            self._others = lambda: rows
        return rows


def bitmap_of(rows: NDArray[np.integer]) -> FrozenBitMap:
    """Converts row positions to a bitmap."""
    # From any other sequence, pyroaring would read the numbers one by one in Python.
    return FrozenBitMap(array("I", rows.astype(np.uint32, copy=False).tobytes()))


def rows_of(bitmap: FrozenBitMap) -> Rows:
    """The ascending row positions in a bitmap."""
    return np.frombuffer(bitmap.to_array(), np.uint32).astype(np.int64)


def united(bitmaps: Iterable[FrozenBitMap]) -> FrozenBitMap:
    """The union of some bitmaps, in its smallest form."""
    found = BitMap()
    for bitmap in bitmaps:
        found |= bitmap
    found.run_optimize()
    return FrozenBitMap(found)


def bitmap_of_ids(segment: Segment, row_ids: RowIds) -> FrozenBitMap:
    """The rows of a segment that have one of these sorted, distinct ids. Raises CORRUPT."""
    found = rows_with_ids(segment, row_ids)
    return bitmap_of(found.rows()) if found.count else NO_ROWS
