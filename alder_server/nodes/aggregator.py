"""Starts an aggregator of a cluster."""

from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final

from aggregator.service import Aggregator, AggregatorSettings, NodeAccess
from alder.config import NodeConfig, settings_from
from alder.v1 import catalog_pb2
from alder_common.backup.checkpoints import CheckpointRouter
from alder_common.interfaces.checkpoints import CONTROLLER
from alder_common.rpc.clients import access_client, checkpoint_client, cluster_client
from alder_server.nodes.budget import (
    AGGREGATOR_WEIGHT,
    PROCESS_RESERVE_BYTES,
    aggregator_defaults,
    memory_budget,
    process_limit_bytes,
    with_defaults,
)
from alder_server.nodes.controller_states import ControllerStates
from alder_server.nodes.gateways import WithWarnings, listening, serve_users
from alder_server.nodes.kafka_log import with_kafka
from alder_server.nodes.parts import (
    ACCESS,
    CATALOG,
    CHECKPOINTS,
    CLUSTER,
    LOG,
    PROOF,
    QUERY,
    announce,
    controller_clients,
    controllers_of,
    join,
    metrics,
    start,
)
from alder_server.nodes.security import auth_of, secure_node, warnings_of
from alder_server.nodes.watched_process import watch_process

SPILL: Final = "spill"
"""The directory for data that does not fit into an aggregator's memory. Wiped at each start."""


async def aggregator_node(stack: AsyncExitStack, config: NodeConfig) -> str:
    """Starts an aggregator node, and returns the "ready" message for the process to print.

    Besides running queries, the node forwards client requests for the log and the catalog to the
    controller.
    """
    ports = config.pg_port, config.http_port, config.metrics_port
    listeners = stack.enter_context(listening(config.listen, *ports))
    security = await secure_node(stack, config)
    controllers = controllers_of(stack, config, security)
    catalog, log = controller_clients(controllers)
    cluster = controllers.client(CLUSTER, cluster_client)
    settings = settings_from(AggregatorSettings, config.settings, "settings")
    budget = memory_budget(config.memory_bytes, PROCESS_RESERVE_BYTES, AGGREGATOR_WEIGHT)
    defaults = aggregator_defaults(budget, config.settings)
    settings = with_defaults(settings, config.settings, defaults)
    follower, directory = await join(stack, catalog, security)
    aggregator = Aggregator(
        follower,
        directory,
        with_kafka(stack, config.log, log, follower),
        settings,
        catalog=security.service(CATALOG, catalog),
        node=NodeAccess(catalog, requires_auth=security.guard is not None),
        guarded_log=security.service(LOG, log),
        cluster=security.service(CLUSTER, cluster),
        spill=Path(config.data) / SPILL if config.data else None,
    )
    await start(stack, aggregator.start, aggregator.close)
    await metrics(stack, config)
    directory.add_checkpoints(
        CONTROLLER, controllers.client(CHECKPOINTS, checkpoint_client, bulk=True)
    )
    warnings = warnings_of(config.listen, auth_of(config), config.tls)
    services = {
        QUERY: WithWarnings(
            aggregator, warnings, follower, config.node_id, ControllerStates(controllers)
        ),
        PROOF: aggregator.prover,
        LOG: log,
        CATALOG: catalog,
        ACCESS: controllers.client(ACCESS, access_client),
        CLUSTER: cluster,
        CHECKPOINTS: CheckpointRouter(directory.checkpoints),
    }
    address = await serve_users(
        stack, config.listen, listeners, services, security, follower, settings
    )
    watch_process(process_limit_bytes([], settings, ingests=False), address)
    await announce(
        stack,
        catalog,
        config,
        catalog_pb2.NODE_ROLE_AGGREGATOR,
        address,
        revision_in_use=aggregator.revision_in_use,
    )
    budget.log()
    return f"alder aggregator {config.node_id} ready on {address}{listeners.described(config.tls)}"
