"""A list of values to which the processes of one node append, and which each of them reads."""

import fcntl
import mmap
import os
import pickle
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from io import BytesIO
from typing import Final

COMPACT_BYTES: Final = 1 << 20


class SharedJournal[T]:
    """The values are in a file without a name. Create it before forking, and use it on one thread.

    A reader that is up to date makes no system call. Once the journal is long, a summary replaces
    it, so it must be harmless to take a value twice.
    """

    def __init__(self) -> None:
        self._file = tempfile.TemporaryFile()  # noqa: SIM115 - it lives as long as the process
        self._bounds = memoryview(mmap.mmap(-1, 16)).cast("q")
        """Where the values in the file begin and end. Both offsets only grow."""
        self._read_to = 0
        self._summary_bytes = 0

    def read(self, take: Callable[[T], None]) -> None:
        """Calls ``take`` with each value that this process has not seen."""
        if self._read_to != self._bounds[1]:
            with self._locked():
                self._read(take)

    def append(self, value: T, take: Callable[[T], None], summary: Callable[[], T]) -> None:
        """Reads, and then adds a value. ``summary`` covers all values that the process has seen."""
        with self._locked():
            self._read(take)
            begin, end = self._bounds
            is_long = end - begin > COMPACT_BYTES + 2 * self._summary_bytes
            data = pickle.dumps(summary() if is_long else value)
            if is_long:
                self._bounds[0], self._summary_bytes = end, len(data)
                os.ftruncate(self._file.fileno(), 0)
            written = 0
            while written < len(data):
                written += os.pwrite(self._file.fileno(), data[written:], end + written)
            self._bounds[1] = self._read_to = end + len(data)

    def _read(self, take: Callable[[T], None]) -> None:
        begin, end = max(self._read_to, self._bounds[0]), self._bounds[1]
        if begin < end:
            values = BytesIO(os.pread(self._file.fileno(), end - begin, begin))
            while values.tell() < end - begin:
                take(pickle.load(values))
        self._read_to = end

    @contextmanager
    def _locked(self) -> Iterator[None]:
        # The system releases this kind of lock when its process is killed.
        fcntl.lockf(self._file, fcntl.LOCK_EX)
        try:
            yield
        finally:
            fcntl.lockf(self._file, fcntl.LOCK_UN)
