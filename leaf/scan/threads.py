"""The threads on which the scans of a leaf decode and filter their batches."""

from collections import deque
from collections.abc import Callable, Generator, Iterable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextvars import copy_context
from itertools import chain, islice


class ScanThreads:
    """A pool that all scans share. Each queues only a few jobs, so they take turns."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._threads = ThreadPoolExecutor(count, "leaf-scan")

    def in_order[T](self, jobs: Iterable[Callable[[], T]]) -> Generator[T]:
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

    def shared[U, T](
        self, call: Callable[[Sequence[U]], T], items: Sequence[U], least: int
    ) -> list[T]:
        """Calls a function for parts of at least ``least`` items, on this thread and idle ones.

        It never waits for a part that has not begun, so scans don't delay it, and a job may use it.
        """
        size = -(-len(items) // max(1, min(self._count, len(items) // least)))
        first, *others = [items[at : at + size] for at in range(0, len(items), size)]
        futures = [self._threads.submit(copy_context().run, call, one) for one in others]
        try:
            results = [call(first)]
            for future, own in zip(futures, others, strict=True):
                results.append(call(own) if future.cancel() else future.result())
            return results
        finally:
            wait([future for future in futures if not future.cancel()])

    def close(self) -> None:
        """Ends the threads."""
        self._threads.shutdown()
