"""Refuses the appends of a user whose collections have reached the quota ``stored_bytes``."""

import asyncio
import math
import time
from contextlib import suppress
from contextvars import Context
from typing import Final

from alder.auth.model import Identity, Right
from alder.auth.quotas import quota_reached
from alder.catalog.model import Snapshot
from alder.errors import AlderError
from alder.v1 import cluster_pb2
from alder_common.interfaces.cluster import ClusterClient

MEASURE_EVERY_S: Final = 2.0
_WAIT_S_MAX: Final = 1.0
"""If a leaf is slow to respond, appends use the previous sizes."""
_TIMEOUT_S: Final = 10.0


class StorageQuotas:
    """Measures shards only while users with the quota append. Use it on one event loop only."""

    def __init__(self) -> None:
        self.cluster: ClusterClient | None = None
        self._sizes: dict[int, dict[int, int]] = {}
        """The bytes of the largest replica, by collection id and shard."""
        self._measured_s = -math.inf
        self._measuring: asyncio.Task[None] | None = None

    async def check(self, caller: Identity, snapshot: Snapshot) -> None:
        """Raises AlderError(LIMIT) if the caller, who must have the quota, has reached it."""
        is_due = time.monotonic() - self._measured_s >= MEASURE_EVERY_S
        if is_due and self.cluster and (self._measuring is None or self._measuring.done()):
            # An empty context makes the call with the node's privileges, not with the caller's.
            self._measuring = asyncio.create_task(
                self._measure(self.cluster, snapshot), context=Context()
            )
            await asyncio.wait([self._measuring], timeout=_WAIT_S_MAX)
        stored_bytes = sum(
            self._sizes.get(one.collection_id, {}).get(shard.shard, 0)
            for one in snapshot.collections.values()
            if not one.topic and caller.may(Right.APPEND, one.name)
            for shard in one.shards
        )
        if stored_bytes >= caller.quotas.stored_bytes:
            usage = f"may append to collections that store {stored_bytes:,} bytes"
            advice = "drop a collection, shorten its retention"
            raise quota_reached(caller.user, caller.quotas, "stored_bytes", usage, advice)

    async def _measure(self, cluster: ClusterClient, snapshot: Snapshot) -> None:
        with suppress(AlderError):
            request = cluster_pb2.DescribeClusterRequest()
            described = await cluster.describe_cluster(request, _TIMEOUT_S)
            sizes: dict[int, dict[int, int]] = {}
            for one in (one for leaf in described.leaves.values() for one in leaf.replicas):
                if one.open:
                    shards = sizes.setdefault(one.collection_id, {})
                    size_bytes = one.disk_bytes + one.storage_bytes
                    shards[one.shard] = max(shards.get(one.shard, 0), size_bytes)
            # A shard whose leaves are down keeps its last known size.
            ids = {*sizes, *(one.collection_id for one in snapshot.collections.values())}
            self._sizes = {key: self._sizes.get(key, {}) | sizes.get(key, {}) for key in ids}
        self._measured_s = time.monotonic()
