"""Starts an aggregator of a cluster."""

from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final

from aggregator.service import Aggregator, AggregatorSettings
from alder.backup.checkpoints import CheckpointRouter
from alder.cli.server.kafka_log import with_kafka
from alder.cli.server.parts import (
    CATALOG,
    CHECKPOINTS,
    CLUSTER,
    LOG,
    PROOF,
    QUERY,
    announce,
    controller_clients,
    controllers_of,
    follow,
    metrics,
    serve,
    start,
)
from alder.cluster.membership import Directory
from alder.config import NodeConfig, settings_from
from alder.contract.checkpoints import CONTROLLER
from alder.rpc.clients import checkpoint_client, cluster_client
from alder.v1 import catalog_pb2

SPILL: Final = "spill"
"""The directory for data that does not fit into an aggregator's memory. Emptied at each start."""


async def aggregator_node(stack: AsyncExitStack, config: NodeConfig) -> str:
    """Starts an aggregator; users reach the log and the catalog through it."""
    controllers = controllers_of(stack, config)
    catalog, log = controller_clients(stack, config, controllers)
    cluster = controllers.client(CLUSTER, cluster_client)
    settings = settings_from(AggregatorSettings, config.settings, "settings")
    follower = await follow(stack, catalog)
    directory = Directory(follower)
    stack.push_async_callback(directory.close)
    aggregator = Aggregator(
        follower,
        directory,
        with_kafka(stack, config.log, log, follower),
        settings,
        catalog=catalog,
        cluster=cluster,
        spill=Path(config.data) / SPILL if config.data else None,
    )
    await start(stack, aggregator.start, aggregator.close)
    await metrics(stack, config)
    directory.add_checkpoints(
        CONTROLLER, controllers.client(CHECKPOINTS, checkpoint_client, bulk=True)
    )
    services = {
        QUERY: aggregator,
        PROOF: aggregator.prover,
        LOG: log,
        CATALOG: catalog,
        CLUSTER: cluster,
        CHECKPOINTS: CheckpointRouter(directory.checkpoints),
    }
    address = await serve(stack, config.listen, services)
    await announce(
        stack,
        catalog,
        config,
        catalog_pb2.NODE_ROLE_AGGREGATOR,
        address,
        revision_in_use=aggregator.revision_in_use,
    )
    return f"alder aggregator {config.node_id} ready on {address}"
