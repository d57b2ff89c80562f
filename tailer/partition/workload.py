"""Resource limits that all partitions of one tailer share, so that many partitions stay cheap."""

import asyncio
from collections import defaultdict
from typing import Final

from alder.catalog.model import Collection
from tailer.settings import TailerSettings

EMPTY_READS_MAX: Final = 32
"""The target number of empty log reads per ``read_wait_ms``, summed over all partitions."""
WAIT_MS_MAX: Final = 60_000
"""The longest wait that the embedded log supports."""


class Workload:
    """The shared limits on file reads, memory and log polling. Use from one event loop."""

    def __init__(self, settings: TailerSettings) -> None:
        self._file_gates: defaultdict[frozenset[str], asyncio.Semaphore] = defaultdict(
            lambda: asyncio.Semaphore(2 * settings.worker_threads)
        )
        self.busy: set[object] = set()
        """The lanes (partition readers) that are not idle. They share the read-ahead memory."""
        self.log_lanes = 0
        """How many lanes (partition readers) read the embedded log."""
        self._wait_ms = settings.read_wait_ms

    def file_gate(self, collection: Collection, leaves: frozenset[str]) -> asyncio.Semaphore:
        """Returns the semaphore that limits concurrent file reads for these leaves of a collection.

        A reader that waits for a slow leaf keeps its permit, because it still holds the rows in
        memory. With one shared semaphore, a slow leaf could therefore block all file reads. To
        prevent that, readers that feed only some of the collection's leaves use separate
        semaphores.
        """
        is_common = leaves.issuperset(collection.shards_by_leaf())
        return self._file_gates[frozenset() if is_common else leaves]

    def log_wait_ms(self) -> int:
        """Returns how long a read of the embedded log may wait for a record, in milliseconds.

        The limit is higher if there are many partitions. The read returns as soon as a record
        arrives.
        """
        shared_ms = self._wait_ms * self.log_lanes // EMPTY_READS_MAX
        return max(self._wait_ms, min(shared_ms, WAIT_MS_MAX))
