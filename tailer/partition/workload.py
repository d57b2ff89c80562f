"""What the partitions of one tailer share, so that many cost hardly more than a few."""

import asyncio
from collections import defaultdict
from typing import Final

from alder.catalog.model import Collection
from tailer.settings import TailerSettings

EMPTY_READS_MAX: Final = 32
"""Reads of the embedded log that may find nothing within ``read_wait_ms``, of all partitions."""
WAIT_MS_MAX: Final = 60_000
"""The embedded log waits no longer."""


class Workload:
    """For one event loop."""

    def __init__(self, settings: TailerSettings) -> None:
        self._file_gates: defaultdict[frozenset[str], asyncio.Semaphore] = defaultdict(
            lambda: asyncio.Semaphore(2 * settings.worker_threads)
        )
        self.busy: set[object] = set()
        """The lanes that are not idle; they share the memory for what is read of logs."""
        self.log_lanes = 0
        """How many lanes read the embedded log."""
        self._wait_ms = settings.read_wait_ms

    def file_gate(self, collection: Collection, leaves: frozenset[str]) -> asyncio.Semaphore:
        """Limits the files that are read at once for these leaves of a collection.

        A lane that waits keeps its place, since it keeps its memory. So lanes for only some of the
        leaves have gates of their own, and keep no files from being read for the others.
        """
        is_common = leaves.issuperset(collection.shards_by_leaf())
        return self._file_gates[frozenset() if is_common else leaves]

    def log_wait_ms(self) -> int:
        """How long a read of the embedded log waits. A record ends the wait at once."""
        shared_ms = self._wait_ms * self.log_lanes // EMPTY_READS_MAX
        return max(self._wait_ms, min(shared_ms, WAIT_MS_MAX))
