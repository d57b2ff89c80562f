"""The threads on which the scans of a leaf decode and filter their batches."""

from collections import deque
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from itertools import chain, islice
from typing import TypeVar

T = TypeVar("T")


class ScanThreads:
    """A pool that all scans share. Each queues only a few jobs, so they take turns."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._threads = ThreadPoolExecutor(count, "leaf-scan")

    def in_order(self, jobs: Iterable[Callable[[], T]]) -> Generator[T, None, None]:
        """Runs jobs a little ahead of the caller, and yields their results in order.

        When the generator ends or is closed, none of its jobs is running any more.
        """
        jobs = iter(jobs)
        first = list(islice(jobs, 2))
        if len(first) < 2:
            yield from (job() for job in first)
            return
        running: deque[Future[T]] = deque()
        try:
            for job in chain(first, jobs):
                running.append(self._threads.submit(job))
                if len(running) > self._count + 1:
                    yield running.popleft().result()
            while running:
                yield running.popleft().result()
        finally:
            wait([future for future in running if not future.cancel()])

    def close(self) -> None:
        """Ends the threads."""
        self._threads.shutdown()
