"""The peak memory of a process with all its children."""

import contextlib
import threading
from types import TracebackType
from typing import Final

import psutil

INTERVAL_S: Final = 0.1


class Peak:
    """A context manager that samples the resident memory of a process and its descendants.

    By default it sums RSS, which counts shared pages in each process and so is an upper bound. With
    ``proportional`` it sums PSS, which counts them once but is slower to read.
    """

    def __init__(self, pid: int, proportional: bool = False) -> None:
        self._proportional = proportional
        self._root = psutil.Process(pid)
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._sample, daemon=True)
        self.rss_bytes = 0

    def __enter__(self) -> "Peak":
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
        while not self._over.wait(INTERVAL_S):
            with contextlib.suppress(psutil.NoSuchProcess):
                self.rss_bytes = max(self.rss_bytes, tree_rss_bytes(self._root, self._proportional))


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
