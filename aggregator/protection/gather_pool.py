"""Limits the data that leaves have sent for all running queries together."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from aggregator.protection.running import Progress
from alder.errors import AlderError, Reason

_SMALL_DIVISOR: Final = 64
"""A query that holds less than the pool's size divided by this number is never refused."""
_RETRY_S: Final = 1.0


class GatherPool:
    """The memory for gathered data. A size of 0 means no limit.

    A query that finds the pool full fails instead of waiting, because queries that wait for each
    other's memory would deadlock.
    """

    def __init__(self, size_bytes: int) -> None:
        self._size_bytes = size_bytes
        self._running: dict[int, Progress] = {}

    @contextmanager
    def holding(self, progress: Progress) -> Iterator[None]:
        """Counts a query's gathered bytes until the ``with`` block ends."""
        self._running[id(progress)] = progress
        try:
            yield
        finally:
            self._running.pop(id(progress), None)

    def check(self, progress: Progress) -> None:
        """Raises AlderError(OVERLOADED) if other queries leave no space for this query's bytes."""
        own_bytes = progress.size_bytes_gathered
        if not self._size_bytes or own_bytes * _SMALL_DIVISOR < self._size_bytes:
            return
        total_bytes = sum(one.size_bytes_gathered for one in list(self._running.values()))
        if total_bytes > max(self._size_bytes, own_bytes):
            # Its bytes are about to be freed, so they must not make a second query fail.
            self._running.pop(id(progress), None)
            raise AlderError(
                Reason.OVERLOADED,
                f"the running queries together gather more than {self._size_bytes >> 20} MiB; "
                "retry when fewer large queries run, or raise the server's memory budget",
                _RETRY_S,
            )
