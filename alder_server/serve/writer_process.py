"""Starts the processes that index: the writer process, and any further tailer processes.

The writer process has the stores of the shards and the first tailer, whose pushes it takes by
reference.
"""

from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager

from alder_common.cluster.membership import CatalogFollower, Directory
from alder_common.interfaces.health import Keeper
from alder_common.interfaces.tiers import CatalogClient, LogClient
from alder_common.rpc import clients
from alder_common.rpc.wrapping import wrapped
from alder_log.guard import START_WAIT_S
from alder_server.nodes.metrics import share_process_id
from alder_server.nodes.parts import CHECKPOINTS, LEAF, PROOF, TAILER, follow, serve, start
from alder_server.nodes.processes.siblings import (
    LOG_PROCESS,
    UPDATES,
    WRITER,
    Siblings,
    calling_log,
)
from alder_server.nodes.watched_process import watch_process
from alder_server.serve.log_process import COMPARE, LogProcessMetrics
from alder_server.serve.standalone import Standalone
from leaf.following.publisher import Publisher


async def writer_process(server: Standalone, siblings: Siblings, stack: AsyncExitStack) -> str:
    """Starts the leaves and the first tailer, and publishes the shards to the query processes."""
    catalog, log, follower, directory = await _join(server, siblings, stack)
    first, *others = server.tailer_ids
    siblings.add_tailers(stack, directory, others)
    leaves = await server.start_leaves(stack, catalog, log, follower, directory, warms_up=False)
    shards = [leaf.shards for leaf in leaves.values()]
    publisher = Publisher.of(siblings.sockets / UPDATES, shards, lambda: follower.snapshot)

    @contextmanager
    def publishing() -> Iterator[None]:
        """Wraps a call, and afterwards publishes a snapshot of the shards to the query processes.

        The next query then sees everything that the call changed or reported.
        """
        yield
        siblings.watermark.raise_to(0, publisher.publish_if_followed())

    for name, leaf in leaves.items():
        leaf.watch(publisher.publish_if_followed)
        services = {
            LEAF: wrapped(leaf, publishing),
            PROOF: leaf.prover,
            CHECKPOINTS: leaf.checkpoints,
        }
        await serve(stack, siblings.address(name), services)
        stack.callback(leaf.advances.end_streams)
    # A log that was rolled back must be noticed before a client can append to it.
    await siblings.request(COMPARE, START_WAIT_S)
    tailer = await server.start_tailer(stack, first, catalog, log, follower, directory)
    await serve(stack, siblings.address(first), {TAILER: wrapped(tailer, publishing)})
    keepers: list[Keeper] = [LogProcessMetrics(siblings), *leaves.values()]
    await server.serve_metrics(stack, directory, keepers)
    await start(stack, publisher.start, publisher.close)
    watch_process(server.limit_bytes, has_tailer=True)
    return WRITER


async def tailer_process(
    server: Standalone, siblings: Siblings, name: str, stack: AsyncExitStack
) -> str:
    """Starts a further tailer, which takes a share of the partitions as in a cluster."""
    catalog, log, follower, directory = await _join(server, siblings, stack)
    siblings.add_leaves(stack, directory, server.leaf_ids)
    tailer = await server.start_tailer(stack, name, catalog, log, follower, directory)
    share_process_id(name)
    await serve(stack, siblings.address(name), {TAILER: tailer})
    return name


async def _join(
    server: Standalone, siblings: Siblings, stack: AsyncExitStack
) -> tuple[CatalogClient, LogClient, CatalogFollower, Directory]:
    security = server.node_credentials()
    # Large reads of the log get their own connection, so that heartbeats don't wait behind them.
    control, bulk = (siblings.channel(stack, LOG_PROCESS, security) for _ in range(2))
    catalog = clients.catalog_client(control)
    follower = await follow(stack, catalog)
    return catalog, wrapped(clients.log_client(bulk), calling_log), follower, Directory(follower)
