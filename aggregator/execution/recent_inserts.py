"""Makes queries wait for the rows of INSERT statements that have returned before they were indexed.

An INSERT records its position before it is acknowledged, where all query processes of the server
can read it. A query that finds a shard behind such a position waits. Positions are recorded by the
log's identity, so they outlast a rebuild, and don't apply to a new collection of the same name.
"""

import asyncio
import enum
import hashlib
import logging
import time
from functools import lru_cache
from typing import Final

from aggregator.execution.shared_offsets import SharedOffsets
from aggregator.gather.coverage import LeafError
from aggregator.gather.routing import Route
from aggregator.gather.scatter import Scatter
from aggregator.reads.plan import State
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector
from alder.catalog.sources import Source
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_common.cluster.membership import CatalogFollower
from alder_common.interfaces.tiers import LogClient
from alder_common.lru import LruCache
from alder_common.telemetry.latency import LATENCIES, PROCESSES_MAX

logger = logging.getLogger(__name__)
WAIT_S_MAX: Final = 10.0
"""After so long, queries no longer wait for a position. They get a warning until it is indexed."""
_WAIT_SHARE: Final = 0.5
"""How much of its remaining time a query waits."""
_STARTUP_S_MAX: Final = 5.0
_STARTUP_CALLS: Final = 16
_AWAITED_MAX: Final = 1_024
_OF_SERVER: Final = SharedOffsets(PROCESSES_MAX)


class Needs(enum.Enum):
    """Which inserts a request must see."""

    ROWS = "rows"
    """All of them."""
    FIELDS = "fields"
    """Those that may have added a field or a type. The next INSERT depends only on these."""


class RecentInserts:
    """The positions of acknowledged inserts. Use it on one event loop only."""

    def __init__(self, follower: CatalogFollower, scatter: Scatter) -> None:
        self._follower = follower
        self._scatter = scatter
        self._process = LATENCIES.process
        # Only a forked query process has a number, and shares its clients with other processes.
        self._offsets = _OF_SERVER if self._process else SharedOffsets(1)
        self._awaited: LruCache[tuple[int, Needs], tuple[PositionVector, float]]
        self._awaited = LruCache(_AWAITED_MAX)
        """By collection id, the oldest position that a request has missed, and when it did."""

    async def recover(self, log: LogClient) -> None:
        """Records the ends of all logs, because inserts before a restart may not be indexed yet."""
        if not self._offsets.begin(self._process):
            return
        left = list(self._follower.snapshot.collections.values())

        async def record_ends() -> None:
            while left:
                collection = left.pop()
                request = log_pb2.OffsetsRequest(
                    topic=collection.log_topic, topic_id=_log_of(collection).topic_id
                )
                try:
                    ends = await log.offsets(request, timeout_s=_STARTUP_S_MAX)
                except AlderError as error:
                    logger.info("the end of the log of %s is unknown: %s", collection.name, error)
                    continue
                if ends.topic_id == _log_of(collection).topic_id:
                    at = {(LOG_SOURCE, one.partition): one.end_offset for one in ends.partitions}
                    self.record(collection, PositionVector(at), adds_fields=True)

        try:
            async with asyncio.timeout(_STARTUP_S_MAX):
                await asyncio.gather(*(record_ends() for _ in range(_STARTUP_CALLS)))
        except TimeoutError:
            logger.warning("the log is slow, so the first queries may miss the newest rows")

    def record(self, collection: Collection, at: PositionVector, adds_fields: bool) -> bool:
        """Makes later requests wait for a position. If false, the caller must wait instead."""
        for needs in Needs if adds_fields else (Needs.ROWS,):
            keys = _keys_of(collection, needs)
            for (_, partition), offset in at.offsets.items():
                if partition not in keys or not self._offsets.raise_to(
                    self._process, keys[partition], offset, self._live_keys
                ):
                    return False
        return True

    def stamp(self) -> bytes:
        """A value that changes whenever a later call of :meth:`position` might."""
        return self._offsets.stamp()

    def position(self, collection: Collection, needs: Needs = Needs.ROWS) -> PositionVector:
        """The position after the inserts that this server has acknowledged so far."""
        keys = _keys_of(collection, needs).items()
        return PositionVector(
            {(LOG_SOURCE, number): end for number, key in keys if (end := self._offsets.get(key))}
        )

    async def wait(
        self, route: Route, state: State, wanted: PositionVector, needs: Needs, left_s: float
    ) -> tuple[Route, State]:
        """Returns the state of the shards once they reach ``wanted``, or the wait has timed out."""
        collection = route.collection
        if has_reached(state, wanted) or state.incomplete or _log_of(collection).paused:
            return route, state
        key, now_s = (collection.collection_id, needs), time.monotonic()
        oldest = self._awaited.get(key)
        if oldest is None or has_reached(state, oldest[0]):
            self._awaited.put(key, oldest := (wanted, now_s))
        wait_s = min(oldest[1] + WAIT_S_MAX - now_s, left_s * _WAIT_SHARE)
        if wait_s <= 0:
            return route, state
        try:
            return await self._scatter.state(route, wanted, left_s, wait_s)
        except AlderError as error:
            if error.reason is not Reason.DEADLINE or isinstance(error, LeafError):
                raise
        return await self._scatter.state(route, PositionVector(), left_s - wait_s)

    def _live_keys(self) -> set[int]:
        collections = self._follower.snapshot.collections.values()
        return {
            key for one in collections for needs in Needs for key in _keys_of(one, needs).values()
        }


def has_reached(state: State, wanted: PositionVector) -> bool:
    """True if all shards that have responded are at a position or beyond it."""
    return all(at.reaches(wanted) for at in state.positions.values())


def unindexed_warning(name: str) -> str:
    """The warning for a result that was computed although the wait has timed out."""
    return (
        f"the newest rows of {name} are stored, but are not indexed yet, so the result lacks "
        "them; `alder status` shows whether indexing is paused or stalled"
    )


_NO_LOG: Final = Source(LOG_SOURCE, "")


def _log_of(collection: Collection) -> Source:
    return next((one for one in collection.sources if one.name == LOG_SOURCE), _NO_LOG)


def _keys_of(collection: Collection, needs: Needs) -> dict[int, int]:
    """The key in the shared table for each partition of the collection's log."""
    log = _log_of(collection)
    identity = f"{log.topic_id or collection.log_topic} {collection.restore_id} {needs.value}"
    return _hashes(identity, len(log.partitions))


@lru_cache(maxsize=4_096)
def _hashes(identity: str, partitions: int) -> dict[int, int]:
    digests = (hashlib.sha256(f"{identity} {one}".encode()).digest() for one in range(partitions))
    return {number: int.from_bytes(one[:7]) + 1 for number, one in enumerate(digests)}
