"""A table of log offsets in memory that the forked query processes of a server share.

Each process writes only its own part, so no lock is needed, and a process that crashes leaves
nothing half done. Its successor has the same number and continues with the same part.
"""

import mmap
from collections.abc import Callable, Container
from typing import Final

SLOTS: Final = 1 << 13
"""The number of entries of one process. Each has two cells: a key and an offset."""
_PROBES: Final = 16
_FREE: Final = 0


class SharedOffsets:
    """Maps positive 63-bit hashes to offsets, which only grow. Create it before the fork."""

    def __init__(self, processes: int) -> None:
        self._cells = memoryview(mmap.mmap(-1, 16 * SLOTS * processes)).cast("q")
        self._in_use = mmap.mmap(-1, processes)
        self._changes = memoryview(mmap.mmap(-1, 8 * processes)).cast("q")

    def begin(self, process: int) -> bool:
        """Marks the part of a process as in use. False if a predecessor has done so."""
        is_first = not self._in_use[process]
        self._in_use[process] = 1
        return is_first

    def raise_to(
        self, process: int, key: int, offset: int, live_keys: Callable[[], Container[int]]
    ) -> bool:
        """Raises the offset of a key. False if there is no free entry for a new key.

        An entry is reused if its key is not among ``live_keys``.
        """
        cells, at = self._cells, self._find(process, key)
        if at is None:
            live = live_keys()
            at = next((one for one in _probes(process, key) if cells[one] not in live), None)
            if at is None:
                return False
        self._in_use[process] = 1
        if cells[at] != key:
            cells[at + 1] = 0  # First, so that no reader sees the old offset under the new key.
            cells[at] = key
        cells[at + 1] = max(cells[at + 1], offset)
        self._changes[process] += 1
        return True

    def stamp(self) -> bytes:
        """A value that changes after an offset does. Read it before the offsets."""
        return self._changes.tobytes()

    def get(self, key: int) -> int:
        """The highest offset that any process has for a key; 0 if there is none."""
        cells, offset, process = self._cells, 0, -1
        while (process := self._in_use.find(b"\1", process + 1)) >= 0:
            at = self._find(process, key)
            if at is not None and cells[at] == key:
                offset = max(offset, cells[at + 1])
        return offset

    def _find(self, process: int, key: int) -> int | None:
        """The first cell of the key's entry, or else of the free entry that it would get."""
        for at in _probes(process, key):
            if self._cells[at] in (key, _FREE):
                return at
        return None


def _probes(process: int, key: int) -> range:
    first = 2 * (process * SLOTS + key % (SLOTS - _PROBES))
    return range(first, first + 2 * _PROBES, 2)
