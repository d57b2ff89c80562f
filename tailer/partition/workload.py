"""Resource limits that all partitions of one tailer share, so that many partitions stay cheap."""

import asyncio
from concurrent.futures import Executor, ThreadPoolExecutor
from typing import Final
from weakref import WeakValueDictionary

from alder.catalog.model import Collection
from tailer.settings import TailerSettings

EMPTY_READS_MAX: Final = 8
"""The most empty log reads per ``read_wait_ms``, summed over all partitions.

With more partitions than this, the sum even falls.
"""
THREAD_READS_MAX: Final = 32
"""Likewise for a log in Kafka. Its reads can't be cancelled, so they wait less long."""
THREAD_WAIT_MS_MAX: Final = 60_000
WAIT_MS_MAX: Final = 600_000
"""The longest wait that the embedded log supports."""


class Workload:
    """The shared limits on file reads, memory and log polling. Use from one event loop."""

    def __init__(self, settings: TailerSettings, log_in_kafka: bool = False) -> None:
        self._log_in_kafka = log_in_kafka
        self._file_gates: WeakValueDictionary[object, asyncio.Semaphore] = WeakValueDictionary()
        self._executors: WeakValueDictionary[int, Executor] = WeakValueDictionary()
        self._threads = settings.worker_threads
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
        semaphores. So does each collection with a transformation, which may be slow too.
        """
        is_common = leaves.issuperset(collection.shards_by_leaf())
        owner = collection.collection_id if collection.settings.transform_sql else None
        key = owner, None if is_common else leaves
        return self._file_gates.setdefault(key, asyncio.Semaphore(2 * self._threads))

    def build_executor(self, collection: Collection, shared: Executor) -> Executor:
        """Returns the threads that build the rows of a collection.

        A collection with a transformation has its own, because they may wait for a worker process
        for a long time. They end when the last reader that uses them is garbage collected.
        """
        if not collection.settings.transform_sql:
            return shared
        own = ThreadPoolExecutor(self._threads, "transform")
        return self._executors.setdefault(collection.collection_id, own)

    def log_wait_ms(self) -> int:
        """Returns how long a read of the embedded log may wait for a record, in milliseconds.

        The limit is higher if there are many partitions. The read returns as soon as a record
        arrives.
        """
        shared_ms = self._wait_ms * self.log_lanes**2 // EMPTY_READS_MAX**2
        if self._log_in_kafka:
            shared_ms = min(self._wait_ms * self.log_lanes // THREAD_READS_MAX, THREAD_WAIT_MS_MAX)
        return max(self._wait_ms, min(shared_ms, WAIT_MS_MAX))
