"""Starts an aggregator of a cluster."""

from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, Final

from google.protobuf.descriptor import ServiceDescriptor

from aggregator.service import Aggregator, AggregatorSettings, NodeAccess
from alder.config import NodeConfig, settings_from
from alder.v1 import catalog_pb2
from alder_common.backup.checkpoints import CheckpointRouter
from alder_common.cluster.membership import CatalogFollower, Directory
from alder_common.interfaces.checkpoints import CONTROLLER
from alder_common.interfaces.tiers import LogClient, QueryService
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
from alder_server.nodes.security import Security, auth_of, secure_node, warnings_of
from alder_server.nodes.watched_process import watch_process

SPILL: Final = "spill"
"""The directory for data that does not fit into an aggregator's memory. Wiped at each start."""


async def start_aggregator(
    stack: AsyncExitStack,
    settings: AggregatorSettings,
    security: Security,
    control: Mapping[ServiceDescriptor, Any],
    follower: CatalogFollower,
    directory: Directory,
    spill: Path | None,
    *,
    reader: LogClient | None = None,
    siblings: Sequence[QueryService] = (),
) -> Aggregator:
    """Starts an aggregator of a cluster or of ``alder serve``.

    ``control`` has the controller's services, or clients for them. ``reader`` reads the log if the
    controller is not needed for that. ``siblings`` are the other query processes of a server.
    """
    guarded = {one: security.service(one, control[one]) for one in (CATALOG, LOG, CLUSTER)}
    aggregator = Aggregator(
        follower,
        directory,
        reader or control[LOG],
        settings,
        catalog=guarded[CATALOG],
        node=NodeAccess(control[CATALOG], requires_auth=security.guard is not None),
        guarded_log=guarded[LOG],
        cluster=guarded[CLUSTER],
        spill=spill,
        siblings=siblings,
    )
    await start(stack, aggregator.start, aggregator.close)
    return aggregator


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
    settings = settings_from(AggregatorSettings, config.settings, "settings")
    budget = memory_budget(config.memory_bytes, PROCESS_RESERVE_BYTES, AGGREGATOR_WEIGHT)
    defaults = aggregator_defaults(budget, config.settings)
    settings = with_defaults(settings, config.settings, defaults)
    follower, directory = await join(stack, catalog, security)
    directory.add_checkpoints(
        CONTROLLER, controllers.client(CHECKPOINTS, checkpoint_client, bulk=True)
    )
    control = {
        LOG: log,
        CATALOG: catalog,
        ACCESS: controllers.client(ACCESS, access_client),
        CLUSTER: controllers.client(CLUSTER, cluster_client),
        CHECKPOINTS: CheckpointRouter(directory.checkpoints),
    }
    spill = Path(config.data) / SPILL if config.data else None
    reader = with_kafka(stack, config.log, log, follower)
    aggregator = await start_aggregator(
        stack, settings, security, control, follower, directory, spill, reader=reader
    )
    await metrics(stack, config)
    warnings = warnings_of(config.listen, auth_of(config), config.tls)
    states = ControllerStates(controllers)
    queries = WithWarnings(aggregator, warnings, follower, config.node_id, states)
    services = {QUERY: queries, PROOF: aggregator.prover, **control}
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
