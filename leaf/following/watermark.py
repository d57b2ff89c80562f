"""The watermark: the newest snapshot version that any client may have seen, in shared memory.

A query starts only when its process has reached the watermark. So results never go back in time
from one connection to another (invariant I8), and whatever a request has changed or reported is
visible to the next query. Pushes do not raise the watermark, so no query waits for rows that no
client has seen yet.
"""

import mmap


class Watermark:
    """The newest snapshot version that each process has exposed to clients, in shared memory.

    Each process writes only its own entry, so no lock is needed. The watermark must be created
    before the processes are forked.
    """

    def __init__(self, processes: int) -> None:
        self._versions = memoryview(mmap.mmap(-1, 8 * processes)).cast("q")

    def raise_to(self, process: int, version: int) -> None:
        """Records that a process is about to expose this snapshot version to a client."""
        self._versions[process] = max(self._versions[process], version)

    def all_have(self, version: int) -> bool:
        """True if every process has recorded this version or a higher one."""
        return min(self._versions) >= version

    @property
    def version(self) -> int:
        """The highest version that any process has recorded."""
        return max(self._versions)
