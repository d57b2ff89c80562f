"""The leaf service of a query process. It is called by the aggregator in the same process.

Position and fragment requests are served in the query process. All other requests are forwarded to
the leaf in the writer process. A position or fragment request is also forwarded if one of its
shards is missing in the query process or seems damaged. Only the writer process can report the
cause and repair the shard. So are requests that read the uncommitted changes of a transaction,
because applying those needs the key maps.
"""

import asyncio
from collections.abc import Hashable, Sequence
from functools import lru_cache, partial
from pathlib import Path
from typing import Any, cast

from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from alder_common.fragments.fragment_answer import FragmentAnswer, Take
from alder_common.fragments.lookup_call import LookupCall
from alder_common.fragments.own_changes import reads_own_changes
from alder_common.interfaces.tiers import LeafClient
from alder_common.store.options import StoreMemory
from alder_common.tasks.lanes import Workers
from alder_common.tasks.supervisor import Supervisor
from alder_common.telemetry.metrics import Cache, Sample
from leaf.calls.activity import Activity
from leaf.calls.fragment import FragmentCalls, fragment_tools
from leaf.calls.readiness import Readiness
from leaf.calls.responses import describe_caches
from leaf.calls.samples import cache_samples
from leaf.following.followed_shards import FollowedShards
from leaf.following.linked_segments import LinkedSegments
from leaf.following.subscriber import Subscriber
from leaf.node.open_shards import Follower
from leaf.node.purger import release_snapshots_forever
from leaf.node.warmup import warm_up
from leaf.remote.reading import ObjectStorage
from leaf.segment.page_cache import WorkingSetCache
from leaf.settings import LeafSettings


class FollowingLeaves:
    """A query process's copy of all shards of a server, with one set of caches and threads."""

    def __init__(
        self,
        name: str,
        address: Path,
        follower: Follower,
        settings: LeafSettings,
        spill: Path | None = None,
        storage: str = "",
    ) -> None:
        """``name`` is the process's name; ``address`` is the socket that publishes updates.

        ``spill`` is the directory for data that does not fit into a fragment's memory. ``storage``
        is the leaves' object storage.
        """
        self._pages = WorkingSetCache(settings.cache_bytes, Cache.PAGES)
        memory = StoreMemory(settings.block_cache_bytes, settings.write_buffers_bytes)
        opened = lru_cache(None)(
            partial(ObjectStorage.at, storage, timeout_s=settings.fetch_timeout_s)
        )
        self.shards = FollowedShards(
            LinkedSegments(name, self._pages, memory, opened if storage else None)
        )
        self._tools = fragment_tools(settings, spill)
        self._workers = Workers(settings.query_threads, "leaf-query")
        self._readiness = Readiness(name, self.shards, follower, settings)
        self.subscriber = Subscriber(
            address, self.shards, self._readiness.changed, settings.retry_s
        )
        self.calls = FragmentCalls(
            self.shards,
            self._readiness,
            lambda error, _: error,
            self._workers,
            self._tools,
            Activity(),
            settings,
            reads_on_loop=True,
        )

    async def start(self) -> None:
        """Starts following the writer process, and returns after the first update."""
        self._loops = Supervisor()
        self._loops.supervise("update subscriber", self.subscriber.run_forever)
        self._loops.supervise(
            "snapshot release", lambda: release_snapshots_forever(self.shards.all)
        )
        await asyncio.wrap_future(self._workers.threads.submit(warm_up, self._tools))
        await self.subscriber.reach(0)

    async def close(self) -> None:
        """Waits for running work to finish, and closes the DuckDB connections."""
        self._readiness.close()
        await self._loops.close()
        await self.calls.close()
        await asyncio.to_thread(self._workers.threads.shutdown)
        self._tools.close()

    def leaf(self, writer_leaf: LeafClient) -> LeafClient:
        """Returns a leaf client that serves queries in this process where possible.

        All other requests are forwarded to ``writer_leaf``, a leaf in the writer process.
        """
        return cast(LeafClient, _FollowingLeaf(self, writer_leaf))

    def caches(self) -> list[leaf_pb2.CacheDescription]:
        """Describes the usage of this process's caches."""
        kernels, partials = self._tools.kernels.cache_usage(), self._tools.partials.usage()
        return describe_caches({"pages": self._pages.usage(), **kernels, "partials": partials})

    def samples(self) -> list[Sample]:
        """The cache metrics, as Prometheus samples."""
        return list(cache_samples(self.caches()))


class _FollowingLeaf:
    shares_memory = True

    def __init__(self, here: FollowingLeaves, writer_leaf: LeafClient) -> None:
        self._here = here
        self._writer_leaf = writer_leaf

    def __getattr__(self, method: str) -> Any:
        return getattr(self._writer_leaf, method)

    def stamp(self, collection_id: int, shards: Sequence[int]) -> Hashable | None:
        is_served = self._here.shards.can_serve(collection_id, shards)
        return self._here.calls.stamp(collection_id, shards) if is_served else None

    def look_up(self, call: LookupCall) -> FragmentAnswer | None:
        is_served = self._here.shards.can_serve(call.collection_id, call.shards)
        return self._here.calls.look_up(call) if is_served else None

    async def positions(
        self, request: leaf_pb2.PositionsRequest, timeout_s: float | None = None
    ) -> leaf_pb2.PositionsResponse:
        is_plain = request.shards and not request.HasField("own_changes")
        if is_plain and self._here.shards.can_serve(request.collection_id, request.shards):
            try:
                return await self._here.calls.positions(request, timeout_s)
            except AlderError as error:
                if error.reason is not Reason.CORRUPT:
                    raise
        return await self._writer_leaf.positions(request, timeout_s)

    async def answer(
        self,
        request: leaf_pb2.FragmentRequest,
        take: Take,
        timeout_s: float | None = None,
        unfinished: bool = False,
    ) -> FragmentAnswer:
        here, joined = self._here, request.joined
        is_served = request.shards and here.shards.can_serve(request.collection_id, request.shards)
        is_served = is_served and not reads_own_changes(request)
        if is_served and here.shards.can_serve(joined.collection_id, joined.shards):
            try:
                return await here.calls.answer(request, take, timeout_s, unfinished)
            except AlderError as error:
                if error.reason is not Reason.CORRUPT:
                    raise
        return await self._writer_leaf.answer(request, take, timeout_s)

    async def describe(
        self, request: leaf_pb2.DescribeLeafRequest, timeout_s: float | None = None
    ) -> leaf_pb2.DescribeLeafResponse:
        described = await self._writer_leaf.describe(request, timeout_s)
        own = {cache.name: cache for cache in self._here.caches()}
        for cache in described.caches:
            cache.CopyFrom(own.get(cache.name, cache))
        return described
