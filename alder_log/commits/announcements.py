"""Tells aggregators which revision of the catalog they need in order to divide no commit.

Queries look for commits only in collections with ``has_commits``. So an aggregator must know of
that flag before the first commit's rows reach a leaf. Each aggregator node keeps one call waiting
here, and confirms a response with its next call. A node whose lease has ended is not waited for:
the leaves tell it of the flag in their responses. They know of it, because reads and pushes name
the revision (``commits_revision``), and a leaf takes no rows before it has that catalog.
"""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from alder.common_errors import unavailable
from alder.v1 import log_pb2
from alder_common.tasks.signal import Signal

WAIT_S: Final = 2.0
"""How long a call waits. A node notices a controller that has gone silent only after that."""
CONFIRMATION_S_MAX: Final = 30.0
_LIVENESS_POLL_S: Final = 0.1


class Announcements:
    """Use it on the log's event loop."""

    def __init__(self) -> None:
        self._revision = 0
        self._confirmed: dict[str, int] = {}
        self._announced, self._called = Signal(), Signal()
        self._may_wait = True

    async def announce(self, revision: int, live_nodes: Callable[[], Iterable[str]]) -> None:
        """Returns once all live aggregator nodes know the revision. Raises AlderError."""
        self._revision = max(self._revision, revision)
        self._announced.notify()
        end_s = asyncio.get_running_loop().time() + CONFIRMATION_S_MAX
        while late := [node for node in live_nodes() if self._confirmed.get(node, 0) < revision]:
            if asyncio.get_running_loop().time() > end_s or not self._may_wait:
                raise unavailable(
                    f"the aggregator {late[0]} has not confirmed a change of the catalog that the "
                    "commit needs; try again, or restart that aggregator"
                )
            with suppress(TimeoutError):
                async with asyncio.timeout(_LIVENESS_POLL_S):
                    await self._called.wait()

    async def wait(
        self, request: log_pb2.AwaitAnnouncementRequest
    ) -> log_pb2.AwaitAnnouncementResponse:
        """Notes a node's confirmation, and waits a while for a later revision."""
        self._confirmed[request.node_id] = request.revision
        self._called.notify()
        if self._revision <= request.revision and self._may_wait:
            with suppress(TimeoutError):
                async with asyncio.timeout(WAIT_S):
                    await self._announced.wait()
        if not self._may_wait:
            raise unavailable("the log's server is stopping")
        return log_pb2.AwaitAnnouncementResponse(revision=self._revision)

    def end_waits(self) -> None:
        """Ends all calls, so that a stopping server need not wait for them."""
        self._may_wait = False
        self._announced.notify()
