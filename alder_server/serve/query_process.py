"""Starts a query process, which has an aggregator and read-only copies of the shards.

The query process updates these copies with changes from the writer process.
"""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from typing import Final

from aggregator.protection.query_quotas import forget_running_queries
from alder.v1 import log_pb2
from alder_common.backup.checkpoints import CheckpointRouter
from alder_common.cluster.membership import CatalogFollower, Directory
from alder_common.interfaces.checkpoints import CONTROLLER
from alder_common.rpc import clients
from alder_common.rpc.append_socket import stream_at
from alder_common.rpc.wrapping import wrapped
from alder_common.tasks.supervisor import keep_running
from alder_server.nodes.aggregator import SPILL, start_aggregator
from alder_server.nodes.budget import process_limit_bytes
from alder_server.nodes.gateways import WithWarnings, serve_users
from alder_server.nodes.metrics import share_metrics, share_process_id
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
from alder_server.nodes.processes.demand import Shards
from alder_server.nodes.processes.in_step import InStep
from alder_server.nodes.processes.siblings import (
    APPENDS,
    LOG_PROCESS,
    UPDATES,
    Siblings,
    calling_log,
    calling_writer,
)
from alder_server.nodes.watched_process import watch_process
from alder_server.serve.standalone import Standalone, remove_leftovers
from leaf.following.service import FollowingLeaves
from leaf.following.watermark import Watermark
from leaf.node.warmup import is_large

_LOADING_TAIL_BYTES: Final = 64 << 20
"""By default, only a bulk load lets a live tail grow beyond this."""


async def query_process(
    server: Standalone, siblings: Siblings, number: int, stack: AsyncExitStack
) -> str:
    """Starts one query process. ``number`` identifies the process and starts at 1.

    The process accepts client connections only after it has loaded the shards.
    """
    name, settings = siblings.names[number - 1], server.settings
    forget_running_queries()
    remove_leftovers(server.data, name)
    stack.callback(remove_leftovers, server.data, name)
    security = await server.security(stack)
    channel, bulk = (
        siblings.channel(stack, LOG_PROCESS, security.without_tls().channels) for _ in range(2)
    )
    catalog = wrapped(clients.catalog_client(channel), calling_log)
    # From now on, changes of privileges wait for this process. It reads earlier ones as it starts.
    siblings.revisions.raise_to(number - 1, 1)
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
    share_process_id(name)
    directory = Directory(follower)
    siblings.add_leaves(stack, directory, server.leaf_ids)
    siblings.add_tailers(stack, directory, server.tailer_ids)
    for leaf in server.leaf_ids:
        following = leaves.leaf(wrapped(directory.leaf(leaf), calling_writer))
        directory.add_leaf(leaf, following, directory.prover(leaf))
    directory.add_checkpoints(CONTROLLER, clients.checkpoint_client(bulk))
    open_stream = partial(stream_at, siblings.sockets / APPENDS, security.channels.token)
    control = {
        LOG: wrapped(clients.log_client(channel, open_stream), calling_log),
        CATALOG: catalog,
        ACCESS: wrapped(clients.access_client(channel), calling_log),
        CLUSTER: wrapped(clients.cluster_client(channel), calling_log),
        CHECKPOINTS: CheckpointRouter(directory.checkpoints),
    }
    others = siblings.other_aggregators(stack, name)
    aggregator = await start_aggregator(
        stack, settings.aggregator, security, control, follower, directory, spill, siblings=others
    )
    await serve(stack, siblings.address(name), {QUERY: aggregator})
    demand = siblings.demand
    queries = CaughtUp(aggregator, follower, siblings, number, leaves)
    services = {
        QUERY: WithWarnings(queries, server.warnings, follower),
        PROOF: aggregator.prover,
        **control,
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
        route=_append_route(server, siblings),
        start_sibling=demand.start_sibling if demand else None,
    )
    if demand and number > 1:
        demand.report_started()
    return name


def _append_route(server: Standalone, siblings: Siblings) -> log_pb2.AppendRoute:
    """Tells clients where they can reach the log process."""
    route = log_pb2.AppendRoute(append_port=server.append_port)
    if not server.settings.tls.cert:  # On a socket, a client could not show its certificate.
        route.socket = str(siblings.sockets / LOG_PROCESS)
        route.stream_socket = str(siblings.sockets / APPENDS)
    return route


async def _note_revisions(follower: CatalogFollower, revisions: Watermark, place: int) -> None:
    while True:
        revisions.raise_to(place, follower.snapshot.revision)
        await follower.changed()


@dataclass(frozen=True, slots=True)
class CaughtUp(InStep):
    """Also keeps the copies of the shards in step, to give clients monotonic reads.

    The watermark is the newest snapshot version that any client has seen. Each call first waits
    until the shard copies in this process reach the watermark. If the copies can't catch up, query
    results are marked as stale.
    """

    leaves: FollowingLeaves

    def _shards(self) -> Shards:
        views = [shard.view for shard in self.leaves.shards.all().values()]
        if any(view.tail_bytes >= _LOADING_TAIL_BYTES for view in views):
            return Shards.LOADING
        return Shards.LARGE if any(map(is_large, views)) else Shards.SMALL

    def _note_shown(self) -> None:
        self.siblings.watermark.raise_to(self.process, self.leaves.shards.version)

    async def _catch_up(self) -> float:
        await self.leaves.subscriber.reach(self.siblings.watermark.version)
        await self._reach_revision(max(self.leaves.shards.revision, self.siblings.catalog.version))
        return self.leaves.subscriber.stale_s
