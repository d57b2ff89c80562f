"""The newest edition of which any client may have been told, in memory that processes share.

A query begins only when its process has that edition. So answers never go back from one connection
to another (I8), and what a call has changed or reported holds for the next query. Pushes do not
raise the watermark, so no query waits for rows that nobody has seen yet.
"""

import mmap


class Watermark:
    """Made before the processes are forked. Each writes a number of its own, without a lock."""

    def __init__(self, processes: int) -> None:
        self._versions = memoryview(mmap.mmap(-1, 8 * processes)).cast("q")

    def raise_to(self, process: int, version: int) -> None:
        """Notes that a process tells a client something of this edition."""
        self._versions[process] = max(self._versions[process], version)

    def all_have(self, version: int) -> bool:
        """True if each process has noted this version or a higher one."""
        return min(self._versions) >= version

    @property
    def version(self) -> int:
        """The highest version noted."""
        return max(self._versions)
