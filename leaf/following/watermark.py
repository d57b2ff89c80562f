"""Keeps the watermark in shared memory: the newest snapshot version that a client may have seen.

A query starts only when its process has reached the watermark. So results never go back in time
from one connection to another (invariant I8). And the next query sees everything that an earlier
request has changed or reported. Pushes do not raise the watermark, so no query waits for rows that
no client has seen yet.
"""

import mmap


class Watermark:
    """A table in shared memory with the newest snapshot version that each process has exposed.

    Each process writes only its own entry, so no lock is needed. The watermark must be created
    before the processes are forked.
    """

    def __init__(self, processes: int) -> None:
        self._versions = memoryview(mmap.mmap(-1, 8 * processes)).cast("q")

    def raise_to(self, process: int, version: int) -> None:
        """Raises a process's entry to this snapshot version, before a client sees that version."""
        self._versions[process] = max(self._versions[process], version)

    def all_have(self, version: int) -> bool:
        """True if every process that has recorded any version has this one or a higher one."""
        return all(recorded >= version for recorded in self._versions if recorded)

    def of(self, process: int) -> int:
        """A process's entry; 0 if it has recorded nothing."""
        return self._versions[process]

    @property
    def lowest(self) -> int:
        """The lowest version among the processes that have recorded any."""
        return min(filter(None, self._versions), default=0)

    @property
    def version(self) -> int:
        """The highest version that any process has recorded."""
        return max(self._versions)
