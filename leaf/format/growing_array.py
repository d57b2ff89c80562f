"""A growable Arrow array that does not copy its existing values on every append.

Its buffers have spare capacity at the end. An append writes only to that spare capacity, so arrays
that were returned earlier never change.
"""

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.arrays.buffers import string_parts


class GrowingArray:
    """An append-only array of strings or fixed-width values, without nulls. Not thread-safe.

    ``array`` holds all values appended so far.
    """

    def __init__(self, kind: pa.DataType) -> None:
        self.array = pa.array([], kind)
        self._data = _GrowingBuffer()
        self._offsets = _GrowingBuffer()
        self._offsets.extend(np.zeros(1, dtype=np.int32))

    def extend(self, values: pa.Array) -> None:
        """Appends values. Raises ArrowCapacityError if the array's strings would exceed 2 GiB."""
        kind = self.array.type
        if pa.types.is_boolean(kind):
            self.array = pa.concat_arrays([self.array, values])
            return
        if pa.types.is_string(kind):
            offsets, data = string_parts(values)
            ends = offsets + (self._data.size_bytes - offsets[0])
            if ends[-1] >= 1 << 31:
                raise pa.ArrowCapacityError("the strings exceed the 2 GiB limit of one array")
            buffers = [
                self._offsets.extend(ends[1:].astype(np.int32)),
                self._data.extend(data[offsets[0] : offsets[-1]]),
            ]
        else:
            integers = values.view(pa.type_for_alias(f"int{kind.bit_width}"))
            buffers = [self._data.extend(integers.to_numpy())]
        self.array = pa.Array.from_buffers(kind, len(self.array) + len(values), [None, *buffers])


class _GrowingBuffer:
    def __init__(self) -> None:
        self.size_bytes = 0
        self._memory = np.empty(0, dtype=np.uint8)

    def extend(self, numbers: NDArray[np.integer]) -> pa.Buffer:
        """Appends a numpy array as raw bytes, and returns a buffer with all bytes so far."""
        begin, end = self.size_bytes, self.size_bytes + numbers.nbytes
        if end > len(self._memory):
            memory = np.empty(end + end // 8, dtype=np.uint8)
            memory[:begin] = self._memory[:begin]
            self._memory = memory
        self._memory[begin:end] = numbers.view(np.uint8)
        self.size_bytes = end
        return pa.py_buffer(self._memory[:end])
