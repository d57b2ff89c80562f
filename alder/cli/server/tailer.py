"""Starts a tailer of a cluster."""

from contextlib import AsyncExitStack

from alder.cli.server.kafka_log import with_kafka
from alder.cli.server.parts import (
    TAILER,
    announce,
    controller_clients,
    follow,
    metrics,
    serve,
    start,
)
from alder.cluster.lease import Lease
from alder.cluster.membership import Directory
from alder.config import NodeConfig, settings_from
from alder.v1 import catalog_pb2
from tailer.service import Tailer
from tailer.settings import TailerSettings


async def tailer_node(stack: AsyncExitStack, config: NodeConfig, lease: Lease | None = None) -> str:
    """Starts a tailer. ``lease``: for tests with another clock than the machine's."""
    catalog, log = controller_clients(stack, config)
    settings = settings_from(TailerSettings, config.settings, "settings")
    follower = await follow(stack, catalog)
    log = with_kafka(stack, config.log, log, follower)
    directory = Directory(follower)
    stack.push_async_callback(directory.close)
    lease = lease or Lease()
    tailer = Tailer(config.node_id, catalog, follower, directory, log, settings, lease.holds)
    await start(stack, tailer.start, tailer.close)
    await metrics(stack, config, tailer)
    address = await serve(stack, config.listen, {TAILER: tailer})
    await announce(stack, catalog, config, catalog_pb2.NODE_ROLE_TAILER, address, lease)
    return f"alder tailer {config.node_id} ready on {address}"
