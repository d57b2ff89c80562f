"""Starts an aggregator of a cluster.

All its processes share the node's ports, and each runs an aggregator, as in ``alder serve``. The
main process also registers the node and serves its metrics.
"""

import shutil
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, AsyncExitStack
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from google.protobuf.descriptor import ServiceDescriptor

from aggregator.gather.shared_served import ServedJournal
from aggregator.protection.query_quotas import forget_running_queries, share_running_queries
from aggregator.service import Aggregator, AggregatorSettings, NodeAccess
from alder.config import NodeConfig, settings_from
from alder.v1 import catalog_pb2
from alder_common.backup.checkpoints import CheckpointRouter
from alder_common.cluster.membership import CatalogFollower, Directory
from alder_common.interfaces.checkpoints import CONTROLLER
from alder_common.interfaces.tiers import CatalogClient, LogClient, QueryService
from alder_common.rpc.clients import access_client, checkpoint_client, cluster_client
from alder_common.tasks.supervisor import Supervisor
from alder_server.nodes.budget import (
    AGGREGATOR_WEIGHT,
    PROCESS_RESERVE_BYTES,
    MemoryBudget,
    aggregator_defaults,
    memory_budget,
    process_limit_bytes,
    with_defaults,
)
from alder_server.nodes.controller_states import ControllerStates
from alder_server.nodes.gateways import Listeners, WithWarnings, listening, serve_users
from alder_server.nodes.kafka_log import with_kafka
from alder_server.nodes.metrics import share_metrics, share_process_id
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
    serve,
    start,
)
from alder_server.nodes.process import run_until_signal
from alder_server.nodes.processes.in_step import InStep
from alder_server.nodes.processes.query_processes import (
    MAIN,
    QueryProcesses,
    further_processes,
    query_processes,
)
from alder_server.nodes.processes.shared_port import reserved
from alder_server.nodes.processes.shares import aggregator_share
from alder_server.nodes.processes.siblings import Siblings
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
    served: ServedJournal | None = None,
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
        served=served,
    )
    await start(stack, aggregator.start, aggregator.close)
    return aggregator


def run_aggregator(config: NodeConfig, warnings: Sequence[str]) -> None:
    """Runs an aggregator node with its query processes, until SIGTERM or SIGINT."""
    count, on_demand = further_processes(config)
    if not count:
        run_until_signal(lambda stack: aggregator_node(stack, config), warnings)
        return
    with _listening(config) as listeners, reserved(config.listen) as listen:
        node = _Node.of(replace(config, listen=listen), listeners, 1 + count)
        share_running_queries(MAIN + count + 1)
        if config.data:
            shutil.rmtree(Path(config.data) / SPILL, ignore_errors=True)
        with query_processes(count, on_demand, partial(_query_process, node)) as processes:
            run_until_signal(partial(_main_process, node, processes), warnings)


async def aggregator_node(stack: AsyncExitStack, config: NodeConfig) -> str:
    """Starts an aggregator node of one process, and returns the "ready" message to print.

    Besides running queries, the node forwards client requests for the log and the catalog to the
    controller.
    """
    node = _Node.of(config, stack.enter_context(_listening(config)), 1)
    return await _main_process(node, None, stack)


def _listening(config: NodeConfig) -> AbstractContextManager[Listeners]:
    return listening(config.listen, config.pg_port, config.http_port, config.metrics_port)


@dataclass(frozen=True, slots=True)
class _Node:
    """What the processes of a node have in common. ``settings`` are those of one process."""

    config: NodeConfig
    listeners: Listeners
    budget: MemoryBudget
    settings: AggregatorSettings
    served: ServedJournal | None

    @classmethod
    def of(cls, config: NodeConfig, listeners: Listeners, processes: int) -> _Node:
        settings = settings_from(AggregatorSettings, config.settings, "settings")
        reserve_bytes = PROCESS_RESERVE_BYTES * processes
        budget = memory_budget(config.memory_bytes, reserve_bytes, AGGREGATOR_WEIGHT)
        defaults = aggregator_defaults(budget, config.settings, processes)
        settings = aggregator_share(with_defaults(settings, config.settings, defaults), processes)
        return cls(config, listeners, budget, settings, ServedJournal() if processes > 1 else None)


async def _main_process(
    node: _Node, processes: QueryProcesses | None, stack: AsyncExitStack
) -> str:
    config = node.config
    if processes:
        stack.push_async_callback(processes.stop)
    siblings = processes.siblings if processes else None
    address, catalog, revision_in_use = await _start_process(node, siblings, MAIN, stack)
    if processes:
        await processes.start_unless_on_demand()
        stack.callback(processes.supervisor.terminate)  # All processes drain at the same time.
    role = catalog_pb2.NODE_ROLE_AGGREGATOR
    await announce(stack, catalog, config, role, address, revision_in_use=revision_in_use)
    node.budget.log()
    gateways = node.listeners.described(config.tls)
    return f"alder aggregator {config.node_id} ready on {address}{gateways}"


async def _query_process(
    node: _Node, siblings: Siblings, number: int, stack: AsyncExitStack
) -> str:
    name = siblings.names[number - 1]
    forget_running_queries()
    share_process_id(name)
    share_metrics(stack, node.config.metrics_port, list)
    await _start_process(node, siblings, number, stack)
    return name


async def _start_process(
    node: _Node, siblings: Siblings | None, number: int, stack: AsyncExitStack
) -> tuple[str, CatalogClient, Callable[[], int]]:
    """Starts to serve clients.

    Returns the address, the catalog, and the oldest catalog revision that any process still uses.
    """
    config, settings = node.config, node.settings
    name = siblings.names[number - 1] if siblings else ""
    security = await secure_node(stack, config)
    controllers = controllers_of(stack, config, security)
    catalog, log = controller_clients(controllers)
    if siblings:
        # From now on, jobs and changes of privileges wait for this process.
        siblings.revisions.raise_to(number - 1, 1)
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
    aggregator = await start_aggregator(
        stack,
        settings,
        security,
        control,
        follower,
        directory,
        Path(config.data) / SPILL / name if config.data else None,
        reader=with_kafka(stack, config.log, log, follower),
        siblings=siblings.other_aggregators(stack, name) if siblings else (),
        served=node.served,
    )
    if number == MAIN:
        await metrics(stack, config)
        announcements = Supervisor()
        follow = partial(aggregator.commit_marks.follow, log, config.node_id)
        announcements.supervise("announcements of commits", follow)
        stack.push_async_callback(announcements.close)
    queries: Aggregator | InStep = aggregator
    if siblings:
        await serve(stack, siblings.address(name), {QUERY: aggregator})
        queries = InStep(aggregator, follower, siblings, number)
        loops = Supervisor()
        loops.supervise("revisions in use", queries.note_revisions)
        stack.push_async_callback(loops.close)
    warnings = warnings_of(config.listen, auth_of(config), config.tls)
    states = ControllerStates(controllers)
    services = {
        QUERY: WithWarnings(queries, warnings, follower, config.node_id, states),
        PROOF: aggregator.prover,
        **control,
    }
    address = await serve_users(
        stack,
        config.listen,
        node.listeners,
        services,
        security,
        follower,
        settings,
        shared_port=siblings is not None,
        start_sibling=siblings.demand.start_sibling if siblings and siblings.demand else None,
    )
    watch_process(process_limit_bytes([], settings, ingests=False), address)
    return address, catalog, queries.revision_in_use
