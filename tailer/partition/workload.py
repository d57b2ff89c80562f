"""What the partitions of one tailer share, so that many cost hardly more than a few."""

import asyncio
from collections import defaultdict
from typing import Final

from tailer.settings import TailerSettings

EMPTY_READS_MAX: Final = 32
"""Reads of the embedded log that may find nothing within ``read_wait_ms``, of all partitions."""
WAIT_MS_MAX: Final = 60_000
"""The embedded log waits no longer."""


class Workload:
    """For one event loop."""

    def __init__(self, settings: TailerSettings) -> None:
        self.files: defaultdict[str, asyncio.Semaphore] = defaultdict(
            lambda: asyncio.Semaphore(2 * settings.worker_threads)
        )
        """Limits the files that are read at once: by common lanes (""), and for each single leaf.

        So a leaf that takes no rows keeps no files from being read for the others.
        """
        self.busy: set[object] = set()
        """The lanes that are not idle; they share the memory for what is read of logs."""
        self.log_lanes = 0
        """How many lanes read the embedded log."""
        self._wait_ms = settings.read_wait_ms

    def log_wait_ms(self) -> int:
        """How long a read of the embedded log waits. A record ends the wait at once."""
        shared_ms = self._wait_ms * self.log_lanes // EMPTY_READS_MAX
        return max(self._wait_ms, min(shared_ms, WAIT_MS_MAX))
