"""Handles CHECK INDEX requests, which compare index lookups with full scans of a leaf's shards.

A check reads a lot of data, so only one check runs at a time. If a check finds damage, the shard is
reported for repair, just as if a query had found the damage.
"""

import asyncio
import time
from concurrent.futures import Executor
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from alder.v1 import leaf_pb2
from leaf.calls.readiness import Readiness
from leaf.engine.duckdb_pool import Cancellation
from leaf.node.open_shards import Shards
from leaf.node.repair import Repair
from leaf.node.threads import interruptible
from leaf.query.model import FragmentTools
from leaf.settings import LeafSettings
from leaf.verify.index_check import CheckContext, check_shards

CHECK_SHARE_OF_DEADLINE: Final = 0.8
"""The fraction of its deadline that a check may use, so that its findings arrive in time."""
CHECKED_VALUES_MAX: Final = 16
"""How many values of each field and segment a check searches for."""


@dataclass(eq=False, repr=False)
class IndexCheckCalls:
    """Runs index checks on the query threads."""

    shards: Shards
    readiness: Readiness
    repair: Repair
    threads: Executor
    tools: FragmentTools
    settings: LeafSettings
    _checking: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def check(
        self, request: leaf_pb2.CheckIndexRequest, timeout_s: float | None
    ) -> leaf_pb2.CheckIndexResponse:
        """Checks the indexes of the requested shards. Raises NOT_OWNER or DEADLINE."""
        self.readiness.check_open()
        keys = await self.readiness.wait_for_shards(request.collection_id, request.shards)
        limit_s = self.settings.check_time_s_max
        if timeout_s is not None:
            limit_s = min(limit_s, CHECK_SHARE_OF_DEADLINE * timeout_s)
        end_s = time.monotonic() + limit_s
        cancellation = Cancellation()
        context = CheckContext(
            self.tools,
            cancellation,
            lambda: time.monotonic() > end_s,
            CHECKED_VALUES_MAX,
            request.seed,
        )
        async with self._checking:
            with self.shards.using(keys) as shards:
                collection = self.readiness.collection(request.collection_id)
                if collection is None or len(shards) < len(keys):
                    raise self.readiness.refusal(request.collection, keys)
                views = {number: shard.view for (_, number), shard in shards.items()}
                call = partial(check_shards, views, collection.keyed, context)
                checks = await interruptible(self.threads, call, cancellation, timeout_s)
        for check in checks:
            if check.verdict == leaf_pb2.INDEX_VERDICT_DAMAGED:
                self.repair.suspect((request.collection_id, check.shard))
        return leaf_pb2.CheckIndexResponse(checks=checks)
