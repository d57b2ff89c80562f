"""Remembers the rows of settled files that a later file may still take over. Does no I/O.

When a reopened range is compared again, most of its rows are deleted, for one of two reasons. If a
settlement has deleted a row, an equal row of a new file is real, and stays. If DELETE or UPDATE
has, the equal row must be deleted too. The shards don't tell the two apart, so the catalog stores
the locations of the second kind, and of the kept rows that a statement may delete later.
"""

from array import array
from collections.abc import Iterable
from typing import Final

import numpy as np
from numpy.typing import NDArray
from pyroaring import BitMap64

Locations = NDArray[np.int64]
"""The partitions of records in the high bits, and their offsets in the low ones."""
_BYTES_MAX: Final = 2 << 20
"""Beyond this size, earlier settlements are forgotten, because every snapshot has the bitmap.

It has room for about a million scattered rows. Adjacent rows take almost no space.
"""


def are_unmatched(stored: bytes, rows: Locations) -> NDArray[np.bool_]:
    """A mask of the rows that a stored bitmap has."""
    common = _decode(stored) & _bitmap_of(rows)
    return np.isin(rows, np.frombuffer(common.to_array(), np.int64))


def replace_unmatched(stored: bytes, spans: Iterable[tuple[int, int]], rows: Locations) -> bytes:
    """The bitmap in which ``rows`` are all that is left of some spans ``[begin, end)``."""
    earlier, latest = _decode(stored), _bitmap_of(rows)
    for begin, end in spans:
        earlier.remove_range(begin, end)
    encoded = _encode(earlier | latest)
    return encoded if len(encoded) <= _BYTES_MAX else _encode(latest)


def _bitmap_of(rows: Locations) -> BitMap64:
    return BitMap64(array("Q", rows.tobytes()))


def _decode(stored: bytes) -> BitMap64:
    return BitMap64.deserialize(stored) if stored else BitMap64()


def _encode(bitmap: BitMap64) -> bytes:
    bitmap.run_optimize()
    return bitmap.serialize() if bitmap else b""
