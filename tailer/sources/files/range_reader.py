"""Presents a function that reads ranges of bytes as a file, which pyarrow and zipfile can open."""

import io
from collections.abc import Callable


class RangeReader(io.RawIOBase):
    """A file of ``size_bytes``. ``read_at`` takes a size and a position, as in pyarrow."""

    def __init__(self, size_bytes: int, read_at: Callable[[int, int], bytes]) -> None:
        self.failure: OSError | None = None
        """The last error of ``read_at``, for callers of libraries that mask it."""
        self._size_bytes = size_bytes
        self._read_at = read_at
        self._position = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET, /) -> int:
        self._position = (0, self._position, self._size_bytes)[whence] + offset
        return self._position

    def read(self, size: int = -1, /) -> bytes:
        left = max(self._size_bytes - self._position, 0)
        wanted = left if size < 0 else min(size, left)
        try:
            data = self._read_at(wanted, self._position) if wanted else b""
        except OSError as error:
            self.failure = error
            raise
        self._position += len(data)
        return data
