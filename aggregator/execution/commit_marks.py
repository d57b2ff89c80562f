"""What the query processes of one server or aggregator node know in common about commits."""

import asyncio
import logging
import mmap
from typing import Final

from alder.errors import AlderError
from alder.v1 import log_pb2
from alder_common.interfaces.tiers import LogClient
from alder_common.telemetry.latency import LATENCIES, PROCESSES_MAX

logger = logging.getLogger(__name__)
_CALL_S_MAX: Final = 4.0
_RETRY_S: Final = 0.1


class SharedMaximum:
    """A number that only grows. Each process has its own cell, so no lock is needed."""

    def __init__(self, processes: int) -> None:
        self._cells = memoryview(mmap.mmap(-1, 8 * processes)).cast("q")

    def raise_to(self, value: int) -> None:
        """Makes the number at least ``value``."""
        if value > self._cells[process := LATENCIES.process]:
            self._cells[process] = value

    def get(self) -> int:
        """The highest value of any process."""
        return max(self._cells)


class CommitMarks:
    """Create it before the fork, if there is one."""

    def __init__(self, processes: int = 1) -> None:
        self.revision: Final = SharedMaximum(processes)
        """An earlier revision of the catalog may lack ``has_commits`` for a collection."""
        self.seen_us: Final = SharedMaximum(processes)
        """A query may have seen the commits of several collections that end by this log time."""

    async def follow(self, log: LogClient, node_id: str) -> None:
        """Receives and confirms the log's announcements for an aggregator node, for ever."""
        request = log_pb2.AwaitAnnouncementRequest(node_id=node_id)
        while True:
            try:
                response = await log.await_announcement(request, timeout_s=_CALL_S_MAX)
            except AlderError as error:
                logger.debug("the log's announcements can't be followed: %s", error)
                await asyncio.sleep(_RETRY_S)
                continue
            self.revision.raise_to(response.revision)
            request.revision = response.revision


MARKS_OF_SERVER: Final = CommitMarks(PROCESSES_MAX)
"""For the processes that are forked from this one."""


def marks_of_process() -> CommitMarks:
    """The marks for a new aggregator. Only a forked query process has a number, and shares them."""
    return MARKS_OF_SERVER if LATENCIES.process else CommitMarks()
