"""The peak memory of a process with all its children."""

import contextlib
import threading
from types import TracebackType
from typing import Final

import psutil

INTERVAL_S: Final = 0.1
_PSS_STEP: Final = 1.02


class Peak:
    """A context manager that samples the resident memory of a process and its descendants.

    ``rss_bytes`` counts shared pages in each process, and so is an upper bound. ``pss_bytes``
    counts them once. Reading it is slow enough to disturb a load, so that happens only when RSS has
    reached a peak 2 % above the last reading.
    """

    def __init__(self, pid: int, interval_s: float = INTERVAL_S) -> None:
        self._root, self._interval_s = psutil.Process(pid), interval_s
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._sample, daemon=True)
        self.rss_bytes = self.pss_bytes = 0

    def __enter__(self) -> Peak:
        self._thread.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._over.set()
        self._thread.join()

    def _sample(self) -> None:
        read_at_bytes = 0
        while not self._over.wait(self._interval_s):
            with contextlib.suppress(psutil.NoSuchProcess):
                self.rss_bytes = max(self.rss_bytes, tree_rss_bytes(self._root, False))
                if self.rss_bytes > read_at_bytes * _PSS_STEP:
                    self.pss_bytes = max(self.pss_bytes, tree_rss_bytes(self._root, True))
                    read_at_bytes = self.rss_bytes


def tree_rss_bytes(root: psutil.Process, proportional: bool) -> int:
    """The current resident bytes of a process and its descendants.

    A child between vfork and exec uses its parent's memory, so it is skipped.
    """
    total = 0
    for process in (root, *root.children(recursive=True)):
        with contextlib.suppress(psutil.NoSuchProcess):
            own, parent = process.memory_info(), process.parent()
            if parent is None or own.vms != parent.memory_info().vms:
                total += process.memory_full_info().pss if proportional else own.rss
    return total
