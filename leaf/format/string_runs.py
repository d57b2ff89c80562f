"""Strings that stay where they are: in decompressed pages, or in the buffers of an Arrow array.

Only the compiled loops read them, so that a search or a selection builds no string that it does
not return.
"""

from array import array
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.arrays.buffers import validity
from leaf.compiled.page_loops import Malformed, integers, run
from leaf.compiled.string_source import copy_strings, locate_strings

_BYTES_MAX: Final = (1 << 31) - 1
_STRING: Final = pa.string()


class Strings(NamedTuple):
    """Strings that each lie between two offsets of ``data``, in ascending order."""

    data: NDArray[np.uint8]
    begins: NDArray[np.int32]
    ends: NDArray[np.int32]
    valid: NDArray[np.bool_]

    @classmethod
    def of_array(cls, values: pa.Array) -> Strings:
        """The strings of a string or binary array that is not empty."""
        _, offsets_data, data = values.buffers()
        offsets = np.frombuffer(offsets_data, np.int32, len(values) + 1, 4 * values.offset)
        text = np.frombuffer(data or b"", np.uint8)
        return cls(text, offsets[:-1], offsets[1:], validity(values))

    @classmethod
    def of_pages(
        cls, data: NDArray[np.uint8], page_ends: array[int], rows: Sequence[int], head: int = 0
    ) -> Strings:
        """The strings of decompressed pages with these row counts. Raises Malformed.

        Each page begins after ``head`` bytes.
        """
        if len(data) > _BYTES_MAX:
            raise Malformed
        begins, ends = np.empty((2, sum(rows)), np.int32)
        valid = np.empty(len(ends), np.bool_)
        run(locate_strings, begins, ends, valid, data, page_ends, integers(rows), len(rows), head)
        return cls(data, begins, ends, valid)

    def taken(self, rows: NDArray[np.int64]) -> Strings:
        """The strings in some ascending rows."""
        return Strings(self.data, self.begins[rows], self.ends[rows], self.valid[rows])

    def array(self) -> pa.Array:
        """Builds the strings. Raises like :func:`copied`."""
        return copied([self], len(self.valid), 0, _STRING)


def copied(runs: Iterable[Strings], rows: int, size_bytes: int, kind: pa.DataType) -> pa.Array:
    """Builds one array of ``rows`` strings. ``size_bytes`` is a guess at their size.

    Raises ValueError if they are too large for that, or if text is not UTF-8.
    """
    text, offsets = np.empty(min(size_bytes, _BYTES_MAX), np.uint8), np.zeros(rows + 1, np.int32)
    valid, first, used, is_ascii = np.empty(rows, np.bool_), 0, 0, True
    for data, begins, ends, own in runs:
        end, needed = first + len(own), used + int((ends - begins).sum())
        if end > rows or needed > _BYTES_MAX:
            raise ValueError("the strings don't fit into one array")
        if needed > len(text):
            larger = np.empty(min(needed * rows // end, _BYTES_MAX), np.uint8)
            larger[:used], text = text[:used], larger
        arrays = text, offsets[first:], data, begins, ends
        is_ascii &= not run(copy_strings, *arrays, len(own), len(data), len(text))
        valid[first:end], first, used = own, end, needed
    if first < rows:
        raise AssertionError("each row must have a string")
    # The lengths of short strings are much of their pages, and would waste room in the cache.
    text = text[:used].copy() if 8 * used < 7 * len(text) else text
    bitmap = None if valid.all() else pa.py_buffer(np.packbits(valid, bitorder="little"))
    values = pa.Array.from_buffers(kind, rows, [bitmap, pa.py_buffer(offsets), pa.py_buffer(text)])
    if not is_ascii:
        values.validate(full=True)
    return values
