"""Tracks the leases of nodes, and marks nodes as live or down in the catalog.

A node renews its lease with each heartbeat. When its lease runs out, the node is no longer live.
The nodes of ``alder serve`` keep their leases for as long as their processes are known to run.

A tailer that reaches no leaf is not live either, so that the other tailers divide its partitions.
That holds only while a tailer with a lease does reach a leaf. So the last tailers keep their work.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Final

from alder.errors import AlderError
from alder.states.health import State
from alder.v1 import common_pb2
from alder_common.logs.repeats import ALWAYS
from controller.catalog import Catalog
from controller.changes import CatalogState, Change, PutNode

logger = logging.getLogger(__name__)
SWEEPS_PER_LEASE: Final = 10


class Liveness:
    """Tracks the lease of each node, which heartbeats renew. Use it on one event loop."""

    def __init__(self, lease_s: float, monotonic_s: Callable[[], float]) -> None:
        """Each lease lasts ``lease_s`` seconds, measured by the clock ``monotonic_s``."""
        self._lease_s = lease_s
        self._monotonic_s = monotonic_s
        self.is_running: Callable[[str], bool] = lambda _: False
        """True for a node that is known to run, even if its heartbeats are late."""
        self._ends_s: dict[str, float] = {}
        """When the lease of each node ends."""
        self._reaches_leaves: dict[str, bool] = {}
        """What each tailer with a lease has last reported."""

    def holds(self, node_id: str) -> bool:
        """True if the node is live. An expired lease counts until :meth:`expire` removes it."""
        return node_id in self._ends_s and not self.is_set_aside(node_id)

    def note_tailer(self, node_id: str, reaches_leaves: bool) -> None:
        """Notes what a tailer's heartbeat has reported."""
        self._reaches_leaves[node_id] = reaches_leaves

    def is_set_aside(self, node_id: str) -> bool:
        """True for a tailer that reaches no leaf, while another tailer does."""
        return not self._reaches_leaves.get(node_id, True) and any(self._reaches_leaves.values())

    def problems(self) -> list[common_pb2.Problem]:
        """Returns a problem for each tailer that reaches no leaf."""
        return [
            common_pb2.Problem(
                part=name,
                state=State.UNAVAILABLE,
                message="this tailer runs, but reaches no leaf"
                + ", so other tailers have its partitions" * self.is_set_aside(name)
                + "; check the network between it and the leaves",
            )
            for name, reaches_leaves in sorted(self._reaches_leaves.items())
            if not reaches_leaves
        ]

    def renew(self, node_ids: Iterable[str]) -> None:
        """Renews the leases of these nodes."""
        self._ends_s |= dict.fromkeys(node_ids, self._monotonic_s() + self._lease_s)

    def end(self, node_id: str) -> None:
        """Ends the lease of a node that left."""
        logger.info("node %s has left", node_id, extra=ALWAYS)
        self._ends_s.pop(node_id, None)
        self._reaches_leaves.pop(node_id, None)

    def extend_all(self, by_s: float) -> None:
        """Extends all leases, after a stall in which no heartbeats could be received."""
        self._ends_s = {name: end_s + by_s for name, end_s in self._ends_s.items()}

    async def expire(self, catalog: Catalog) -> None:
        """Removes expired leases, and marks nodes as live or down in the catalog."""
        if running := [node_id for node_id in self._ends_s if self.is_running(node_id)]:
            self.renew(running)
        now_s = self._monotonic_s()
        for node_id in sorted(name for name, end_s in self._ends_s.items() if end_s <= now_s):
            del self._ends_s[node_id]
            self._reaches_leaves.pop(node_id, None)
            logger.warning(
                "node %s is down: no heartbeat for %g s", node_id, self._lease_s, extra=ALWAYS
            )

        def decide(state: CatalogState) -> Sequence[Change]:
            return [
                PutNode(replace(node, live=not node.live))
                for node in state.snapshot.nodes.values()
                if node.live != self.holds(node.node_id)
            ]

        while decide(catalog.state):
            await catalog.change(decide)

    async def run_forever(self, catalog: Catalog) -> None:
        """Expires leases periodically, until cancelled.

        A blocked event loop can't receive heartbeats. After such a stall, all leases are extended
        by the length of the stall, so that healthy nodes are not marked as down.
        """
        pause_s = self._lease_s / SWEEPS_PER_LEASE
        before_s = self._monotonic_s()
        while True:
            await asyncio.sleep(pause_s)
            now_s = self._monotonic_s()
            overslept_s = now_s - before_s - pause_s
            if overslept_s > pause_s:
                self.extend_all(overslept_s)
            before_s = now_s
            try:
                await self.expire(catalog)
            except AlderError as error:
                logger.error("expired leases could not be recorded in the catalog: %s", error)
