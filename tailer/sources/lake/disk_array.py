"""Arrays in temporary files, because one commit may concern all rows of a table."""

import tempfile
from collections.abc import Iterable, Iterator
from typing import Any, Final

import numpy as np
from numpy.typing import DTypeLike, NDArray

CHUNK_ROWS: Final = 1 << 20


class DiskArray:
    """Collects the parts of an array. Methods raise OSError."""

    def __init__(self, kind: DTypeLike, parts: Iterable[NDArray[Any]] = ()) -> None:
        self._kind = np.dtype(kind)
        self._file = tempfile.TemporaryFile()  # noqa: SIM115 - closed with this object
        for part in parts:
            self.add(part)

    def __del__(self) -> None:
        if hasattr(self, "_file"):
            self._file.close()

    def add(self, part: NDArray[Any]) -> None:
        """Appends elements."""
        self._file.write(part.astype(self._kind, copy=False).tobytes())

    def mapped(self) -> NDArray[Any]:
        """All elements, in a writable array that outlives this object."""
        self._file.flush()
        if not self._file.tell():
            return np.empty(0, self._kind)
        return np.asarray(np.memmap(self._file, self._kind, "r+"))

    def sorted(self) -> NDArray[Any]:
        """Like :meth:`mapped`, in the order of the elements' bytes."""
        elements = self.mapped()
        as_bytes(elements).sort()
        return elements


def as_bytes(elements: NDArray[Any]) -> NDArray[np.bytes_]:
    """A view as strings, which numpy sorts and searches much faster than records."""
    return elements.view(f"S{elements.itemsize}")


def chunks(count: int) -> Iterator[slice]:
    """Divides an array of this length into parts that fit into memory."""
    return (slice(begin, min(begin + CHUNK_ROWS, count)) for begin in range(0, count, CHUNK_ROWS))


def zeros(count: int, kind: DTypeLike) -> NDArray[Any]:
    """The zeros are written to the file, since a full disk would crash a sparse mapping."""
    return DiskArray(kind, (np.zeros(one.stop - one.start, kind) for one in chunks(count))).mapped()
