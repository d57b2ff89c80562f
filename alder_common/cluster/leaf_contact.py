"""Finds out whether a tailer can reach any leaf.

The tailer reports the result with its heartbeats, and the controller then gives its partitions to
other tailers. A tailer without partitions probes too, so that it takes over only if it can work.
"""

import asyncio
import logging
from dataclasses import dataclass
from typing import Final

from alder.errors import AlderError
from alder.v1 import catalog_pb2, leaf_pb2
from alder_common.cluster.membership import CatalogFollower
from alder_common.interfaces.tiers import NodeDirectory
from alder_common.logs.repeats import ALWAYS

logger = logging.getLogger(__name__)
_NO_COLLECTION: Final = -1


@dataclass(eq=False)
class LeafContact:
    """Probes one leaf regularly, and all live leaves if that one fails.

    ``interval_s`` is both the pause between probes and the timeout of a probe.
    """

    follower: CatalogFollower
    directory: NodeDirectory
    interval_s: float
    _reached: str = ""
    _is_lost: bool = False

    def is_lost(self) -> bool:
        """True if leaves are live, but none of them responded to the last probes."""
        return self._is_lost

    async def run_forever(self) -> None:
        """Probes until cancelled."""
        while True:
            await asyncio.sleep(self.interval_s)
            await self.probe()

    async def probe(self) -> None:
        """Updates :meth:`is_lost`."""
        if not await self._responds(self._reached):
            leaves = self._live_leaves()
            responses = zip(leaves, await asyncio.gather(*map(self._responds, leaves)), strict=True)
            self._reached = next((leaf for leaf, responds in responses if responds), "")
        is_lost = not self._reached and bool(self._live_leaves())
        if is_lost and not self._is_lost:
            logger.warning(
                "this tailer reaches no leaf; other tailers take its partitions if they can",
                extra=ALWAYS,
            )
        elif self._is_lost and self._reached:
            logger.info("this tailer reaches %s again", self._reached, extra=ALWAYS)
        self._is_lost = is_lost

    def _live_leaves(self) -> list[str]:
        leaves = self.follower.snapshot.live_nodes(catalog_pb2.NODE_ROLE_LEAF)
        return [one.node_id for one in leaves]

    async def _responds(self, leaf: str) -> bool:
        request = leaf_pb2.ReplicasRequest(collection_id=_NO_COLLECTION)
        try:
            await self.directory.leaf(leaf).replicas(request, self.interval_s)
        except AlderError:
            return False
        return True
