"""Limits the data that leaves send for one query, and for all running queries together.

Data that does not fit into the memory for it goes to files, if the node has a directory for them.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from aggregator.protection.running import Progress
from alder.common_errors import SPARK_ADVICE, over_limit, over_memory
from alder.errors import AlderError, Reason

_SMALL_DIVISOR: Final = 64
"""A query that holds less than the pool's size divided by this number is never refused."""
_RETRY_S: Final = 1.0


@dataclass(slots=True, eq=False)
class Budget:
    """How many bytes a query may gather: ``bytes_max`` in memory, ``disk_bytes_max`` in files.

    ``progress`` counts the bytes gathered so far. ``pool`` limits the memory of all running queries
    together. ``directory``: where files go; None allows none. ``streams`` releases the streams that
    leaves have handed over, and must be closed when the query ends.
    """

    bytes_max: int
    progress: Progress
    pool: GatherPool | None = None
    directory: Path | None = None
    disk_bytes_max: int = 0
    streams: ExitStack = field(default_factory=ExitStack)
    taken_bytes: int = 0
    memory_bytes: int = 0
    """An upper bound for the taken bytes that are in memory."""
    spills: bool = False

    def take(self, size_bytes: int) -> Path | None:
        """Subtracts bytes from the budget. Returns a directory if they must be stored there.

        Raises AlderError: LIMIT once the budget is exceeded, OVERLOADED if the pool is full.
        """
        self.taken_bytes += size_bytes
        self.progress.size_bytes_gathered += size_bytes
        if not self.spills:
            before_bytes, self.memory_bytes = self.memory_bytes, self.taken_bytes
            if (refusal := self._refusal()) is None:
                return None
            if self.directory is None:
                self.memory_bytes = 0  # They are about to be freed, so no second query must fail.
                raise refusal
            self.memory_bytes, self.spills = before_bytes, True
        if self.taken_bytes > self.bytes_max + self.disk_bytes_max:
            raise over_limit(
                f"the query gathers more than {self.disk_bytes_max >> 20} MiB on disk, the "
                "server's limit (result_bytes_max); filter more, aggregate, or read fewer columns; "
                f"{SPARK_ADVICE}"
            )
        return self.directory

    def for_hedge(self, replaced_bytes: int) -> Budget:
        """The budget of a hedged request, whose bytes count only if they replace another's."""
        taken_bytes = self.taken_bytes - replaced_bytes
        return replace(self, progress=Progress(), pool=None, taken_bytes=taken_bytes)

    def _refusal(self) -> AlderError | None:
        if self.memory_bytes > self.bytes_max:
            return over_memory(
                "the query gathers more data than the server allows; "
                f"filter more, aggregate, or read fewer columns; {SPARK_ADVICE}",
                self.bytes_max,
            )
        return self.pool.refusal(self.memory_bytes) if self.pool else None


class GatherPool:
    """The memory for gathered data. A size of 0 means no limit.

    A query that finds the pool full spills or fails instead of waiting, because queries that wait
    for each other's memory would deadlock.
    """

    def __init__(self, size_bytes: int) -> None:
        self._size_bytes = size_bytes
        self._running: set[Budget] = set()

    @contextmanager
    def holding(self, budget: Budget) -> Iterator[None]:
        """Counts a query's gathered bytes until the ``with`` block ends."""
        self._running.add(budget)
        try:
            yield
        finally:
            self._running.remove(budget)

    def refusal(self, own_bytes: int) -> AlderError | None:
        """An AlderError(OVERLOADED) if other queries leave no space for a query's bytes."""
        if not self._size_bytes or own_bytes * _SMALL_DIVISOR < self._size_bytes:
            return None
        if sum(one.memory_bytes for one in self._running) <= max(self._size_bytes, own_bytes):
            return None
        return AlderError(
            Reason.OVERLOADED,
            f"the running queries together gather more than {self._size_bytes >> 20} MiB; "
            "retry when fewer large queries run, or raise the server's memory budget",
            _RETRY_S,
        )
