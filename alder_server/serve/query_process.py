"""Starts a query process, which has an aggregator and read-only copies of the shards.

The query process updates these copies with changes from the writer process.
"""

import asyncio
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, aclosing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

import grpc.aio

from aggregator.service import Aggregator, NodeAccess
from alder.common_errors import unavailable
from alder.errors import Unreachable
from alder.rpc.security import PLAIN, ChannelSecurity
from alder.v1 import query_pb2
from alder_common.cluster.membership import CatalogFollower, Directory
from alder_common.rpc import clients
from alder_common.rpc.channels import open_channel
from alder_common.rpc.wrapping import wrapped
from alder_common.tasks.supervisor import keep_running
from alder_server.nodes.aggregator import SPILL
from alder_server.nodes.budget import process_limit_bytes
from alder_server.nodes.gateways import WithWarnings, serve_users
from alder_server.nodes.metrics import share_metrics
from alder_server.nodes.parts import (
    ACCESS,
    CATALOG,
    CHECKPOINTS,
    CLUSTER,
    LOG,
    PROOF,
    QUERY,
    follow,
    serve,
    start,
)
from alder_server.nodes.watched_process import watch_process
from alder_server.serve.standalone import TAILER_ID, Standalone, remove_leftovers
from leaf.following.service import FollowingLeaves
from leaf.following.subscriber import SILENT_S
from leaf.following.watermark import Watermark

WRITER: Final = "applying"
UPDATES: Final = "updates"


@dataclass(frozen=True, slots=True)
class Siblings:
    """The Unix sockets and shared counters through which the processes of a server communicate.

    ``names`` contains the name of each query process.
    """

    sockets: Path
    names: Sequence[str]
    watermark: Watermark
    revisions: Watermark
    """The catalog revision that each query process has reached, if authentication is on."""

    def address(self, name: str) -> str:
        """Returns the Unix socket address on which a process or leaf accepts internal calls."""
        return f"unix:{self.sockets / name}"

    def channel(
        self, stack: AsyncExitStack, name: str, security: ChannelSecurity = PLAIN
    ) -> grpc.aio.Channel:
        """Opens a gRPC channel to the named process or leaf. It is closed when ``stack`` closes."""
        channel = open_channel(self.address(name), security=security)
        stack.push_async_callback(channel.close)
        return channel


async def query_process(
    server: Standalone, siblings: Siblings, number: int, stack: AsyncExitStack
) -> str:
    """Starts one query process. ``number`` identifies the process and starts at 1.

    The process accepts client connections only after it has loaded the shards.
    """
    name, settings = siblings.names[number - 1], server.settings
    remove_leftovers(server.data, name)
    stack.callback(remove_leftovers, server.data, name)
    security = await server.security(stack)
    writer, bulk = (
        siblings.channel(stack, WRITER, security.without_tls().channels) for _ in range(2)
    )
    catalog = wrapped(clients.catalog_client(writer), _forwarding)
    cluster = wrapped(clients.cluster_client(writer), _forwarding)
    log = wrapped(clients.log_client(writer), _forwarding)
    follower = await follow(stack, catalog)
    security.follow(follower)
    if security.guard:
        note = partial(_note_revisions, follower, siblings.revisions, number - 1)
        stack.callback(asyncio.create_task(keep_running("catalog revisions", note)).cancel)
    spill = server.data / SPILL / name
    leaves = FollowingLeaves(
        name, siblings.sockets / UPDATES, follower, settings.leaf, spill, settings.storage
    )
    await start(stack, leaves.start, leaves.close)
    share_metrics(stack, server.metrics_port, leaves.samples)
    directory = Directory(follower)
    directory.add_tailer(TAILER_ID, clients.tailer_client(writer))
    for leaf in server.leaf_ids:
        channel = siblings.channel(stack, leaf)
        following = leaves.leaf(wrapped(clients.leaf_client(channel), _forwarding))
        directory.add_leaf(leaf, following, clients.verify_client(channel))
    others = [siblings.channel(stack, other) for other in siblings.names if other != name]
    aggregator = Aggregator(
        follower,
        directory,
        log,
        settings.aggregator,
        catalog=security.service(CATALOG, catalog),
        node=NodeAccess(catalog, requires_auth=security.guard is not None),
        guarded_log=security.service(LOG, log),
        cluster=security.service(CLUSTER, cluster),
        spill=spill,
        siblings=[clients.query_client(channel) for channel in others],
    )
    await start(stack, aggregator.start, aggregator.close)
    await serve(stack, siblings.address(name), {QUERY: aggregator})
    queries = CaughtUp(aggregator, leaves, follower, siblings.watermark, number)
    services = {
        QUERY: WithWarnings(queries, server.warnings, follower),
        PROOF: aggregator.prover,
        LOG: log,
        CATALOG: catalog,
        ACCESS: wrapped(clients.access_client(writer), _forwarding),
        CLUSTER: cluster,
        CHECKPOINTS: clients.checkpoint_client(bulk),
    }
    watch_process(process_limit_bytes([settings.leaf], settings.aggregator, ingests=False))
    await serve_users(
        stack,
        server.listen,
        server.listeners,
        services,
        security,
        follower,
        settings.aggregator,
        shared_port=True,
    )
    return name


async def _note_revisions(follower: CatalogFollower, revisions: Watermark, place: int) -> None:
    while True:
        revisions.raise_to(place, follower.snapshot.revision)
        await follower.changed()


@contextmanager
def _forwarding() -> Iterator[None]:
    """Wraps a call to the writer process, and turns a lost connection into a "restarting" error.

    The original error would make the aggregator treat the leaf as unreachable and stop querying it.
    That would be wrong, because this query process can still read its own copies of the shards.
    """
    try:
        yield
    except Unreachable as error:
        raise unavailable(
            "the server's writer process is restarting; try again in a moment, and check the "
            "server's output if this persists"
        ) from error


@dataclass(frozen=True, slots=True)
class CaughtUp:
    """Wraps the aggregator of a query process to give clients monotonic reads.

    A client must never see older data than it saw before. The watermark is the newest snapshot
    version that any client has seen. Each call first waits until the shard copies in this process
    reach the watermark. If the copies can't catch up, query results are marked as stale.
    """

    aggregator: Aggregator
    leaves: FollowingLeaves
    follower: CatalogFollower
    watermark: Watermark
    process: int

    def __getattr__(self, method: str) -> Any:
        return getattr(self.aggregator, method)

    async def execute(
        self, request: query_pb2.ExecuteRequest, timeout_s: float | None = None
    ) -> AsyncIterator[query_pb2.ExecuteResponse]:
        """Catches up with the writer process, then runs :meth:`Aggregator.execute`.

        If catching up failed, the result's trailer reports how stale the data is.
        """
        await self._catch_up()
        stale_us = round(self.leaves.subscriber.stale_s * 1e6)
        async with aclosing(self.aggregator.execute(request, timeout_s)) as responses:
            async for response in responses:
                self.watermark.raise_to(self.process, self.leaves.shards.version)
                if response.HasField("trailer"):
                    response.trailer.stale_us = stale_us
                yield response

    async def subscribe(
        self, request: query_pb2.SubscribeRequest, timeout_s: float | None = None
    ) -> AsyncIterator[query_pb2.SubscribeResponse]:
        """Catches up with the writer process, then runs :meth:`Aggregator.subscribe`."""
        await self._catch_up()
        async with aclosing(self.aggregator.subscribe(request, timeout_s)) as responses:
            async for response in responses:
                self.watermark.raise_to(self.process, self.leaves.shards.version)
                yield response

    async def describe_statement(
        self, request: query_pb2.DescribeStatementRequest, timeout_s: float | None = None
    ) -> query_pb2.DescribeStatementResponse:
        """Catches up with the writer process, then runs :meth:`Aggregator.describe_statement`."""
        await self._catch_up()
        return await self.aggregator.describe_statement(request, timeout_s)

    async def describe_collection(
        self, request: query_pb2.DescribeCollectionRequest, timeout_s: float | None = None
    ) -> query_pb2.DescribeCollectionResponse:
        """Catches up with the writer process, then runs :meth:`Aggregator.describe_collection`."""
        await self._catch_up()
        return await self.aggregator.describe_collection(request, timeout_s)

    async def status(
        self, request: query_pb2.StatusRequest, timeout_s: float | None = None
    ) -> query_pb2.StatusResponse:
        """Catches up with the writer process, then runs :meth:`Aggregator.status`."""
        await self._catch_up()
        return await self.aggregator.status(request, timeout_s)

    async def _catch_up(self) -> None:
        subscriber = self.leaves.subscriber
        await subscriber.reach(self.watermark.version)
        revision = self.leaves.shards.revision
        if self.follower.snapshot.revision < revision and not subscriber.stale_s:
            await self.follower.wait_until(lambda known: known.revision >= revision, SILENT_S)
