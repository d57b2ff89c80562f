"""Starts an aggregator of a cluster."""

from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final

from aggregator.service import Aggregator, AggregatorSettings
from alder.backup.checkpoints import CheckpointRouter
from alder.cli.server.parts import (
    CATALOG,
    CHECKPOINTS,
    CLUSTER,
    LOG,
    PROOF,
    QUERY,
    announce,
    controller_clients,
    follow,
    metrics,
    serve,
    start,
)
from alder.cluster.membership import Directory
from alder.config import NodeConfig, settings_from
from alder.contract.checkpoints import CONTROLLER
from alder.rpc.clients import checkpoint_client, cluster_client, open_channel
from alder.v1 import catalog_pb2

SPILL: Final = "spill"
"""The directory for data that does not fit into an aggregator's memory. Emptied at each start."""


async def aggregator_node(stack: AsyncExitStack, config: NodeConfig) -> str:
    """Starts an aggregator; users reach the log and the catalog through it."""
    catalog, log = controller_clients(stack, config)
    settings = settings_from(AggregatorSettings, config.settings, "settings")
    follower = await follow(stack, catalog)
    directory = Directory(follower)
    stack.push_async_callback(directory.close)
    aggregator = Aggregator(
        follower,
        directory,
        log,
        settings,
        catalog=catalog,
        spill=Path(config.data) / SPILL if config.data else None,
    )
    await start(stack, aggregator.start, aggregator.close)
    await metrics(stack, config)
    # A connection of its own, so that appends do not wait behind the chunks of a backup.
    channel = await stack.enter_async_context(open_channel(config.controller))
    directory.add_checkpoints(CONTROLLER, checkpoint_client(channel))
    services = {
        QUERY: aggregator,
        PROOF: aggregator.prover,
        LOG: log,
        CATALOG: catalog,
        CLUSTER: cluster_client(channel),
        CHECKPOINTS: CheckpointRouter(directory.checkpoints),
    }
    address = await serve(stack, config.listen, services)
    await announce(stack, catalog, config, catalog_pb2.NODE_ROLE_AGGREGATOR, address)
    return f"alder aggregator {config.node_id} ready on {address}"
