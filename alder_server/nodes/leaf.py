"""Starts a leaf of a cluster."""

from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from alder.config import NodeConfig, settings_from
from alder.v1 import catalog_pb2
from alder_common.cluster.membership import CatalogFollower, Directory
from alder_common.cluster.source_history import SourceHistory
from alder_common.cluster.source_reach import TailersReach
from alder_common.interfaces.tiers import LogClient
from alder_server.nodes.budget import (
    INGEST_RESERVE_BYTES,
    LEAF_WEIGHT,
    PROCESS_RESERVE_BYTES,
    MemoryBudget,
    leaf_defaults,
    memory_budget,
    process_limit_bytes,
    with_defaults,
)
from alder_server.nodes.parts import (
    CHECKPOINTS,
    LEAF,
    PROOF,
    announce,
    controller_clients,
    controllers_of,
    data_of,
    join,
    metrics,
    serve,
    start,
    without_table,
)
from alder_server.nodes.process import FAIL, run_until_signal
from alder_server.nodes.processes.leaf_processes import offloading, query_process, remove_leftovers
from alder_server.nodes.processes.query_processes import (
    QueryProcesses,
    further_processes,
    query_processes,
)
from alder_server.nodes.processes.shares import leaf_share
from alder_server.nodes.readiness import Readiness
from alder_server.nodes.security import secure_node
from alder_server.nodes.watched_process import watch_process
from leaf.service import Leaf
from leaf.settings import LeafSettings
from tailer.decode import DecodeLimits
from tailer.rows.patched_documents import merged_documents
from upgrade.replicas import upgrade_replica


class LeafPlace(NamedTuple):
    """The name of a leaf, and where it keeps its shards, checkpoints and old segments."""

    node_id: str
    data: Path
    checkpoints: str
    storage: str


async def start_leaf(
    stack: AsyncExitStack,
    place: LeafPlace,
    settings: LeafSettings,
    limits: DecodeLimits,
    log: LogClient,
    follower: CatalogFollower,
    directory: Directory,
    warms_up: bool = True,
) -> Leaf:
    """Starts a leaf of a cluster or of ``alder serve``."""
    documents = merged_documents(limits)
    leaf = Leaf(
        place.node_id,
        place.data,
        follower,
        settings,
        history=SourceHistory(log, TailersReach(follower, directory)),
        documents=documents,
        peers=directory,
        checkpoints=place.checkpoints,
        storage=place.storage,
        fail=FAIL.get(),
        migrate=partial(upgrade_replica, documents=documents),
    )
    await start(stack, partial(leaf.start, warms_up), leaf.close)
    return leaf


def run_leaf(config: NodeConfig, warnings: Sequence[str]) -> None:
    """Runs a leaf node with its query processes, until SIGTERM or SIGINT."""
    count, on_demand = further_processes(config)
    if not count:
        run_until_signal(lambda stack: leaf_node(stack, config), warnings)
        return
    settings, _ = _settings(config, count)
    with query_processes(count, on_demand, partial(query_process, config, settings)) as processes:
        run_until_signal(lambda stack: leaf_node(stack, config, processes), warnings)


async def leaf_node(
    stack: AsyncExitStack, config: NodeConfig, processes: QueryProcesses | None = None
) -> str:
    """Starts a leaf node's main process, and returns the "ready" message to print."""
    security = await secure_node(stack, config)
    catalog, log = controller_clients(controllers_of(stack, config, security))
    settings, budget = _settings(config, len(processes.siblings.names) - 1 if processes else 0)
    limits = settings_from(DecodeLimits, without_table("decode", config)[1], "settings.decode")
    follower, directory = await join(stack, catalog, security)
    place = LeafPlace(config.node_id, data_of(config), config.checkpoints, config.storage)
    leaf = await start_leaf(stack, place, settings, limits, log, follower, directory)
    remove_leftovers(place.data)
    served = await offloading(stack, leaf, follower, processes) if processes else leaf
    readiness = Readiness(config.node_id, follower, directory, settings.ready_lag_s)
    await metrics(stack, config, keepers=[leaf], probes=readiness.probes)
    services = {LEAF: served, PROOF: leaf.prover, CHECKPOINTS: leaf.checkpoints}
    address = await serve(stack, config.listen, security.services(services), security.server())
    stack.callback(leaf.advances.end_streams)
    limit_bytes = process_limit_bytes([settings], None, ingests=True)
    watch_process(limit_bytes, address, may_restart=readiness.may_restart)
    await announce(
        stack, catalog, config, catalog_pb2.NODE_ROLE_LEAF, address, generation=leaf.generation
    )
    budget.log()
    return f"alder leaf {config.node_id} ready on {address}"


def _settings(config: NodeConfig, further: int) -> tuple[LeafSettings, MemoryBudget]:
    """The settings of each process, if the node has ``further`` ones beside its main process."""
    own, _ = without_table("decode", config)
    settings = settings_from(LeafSettings, own, "settings")
    reserve_bytes = INGEST_RESERVE_BYTES + PROCESS_RESERVE_BYTES * further
    budget = memory_budget(config.memory_bytes, reserve_bytes, LEAF_WEIGHT)
    settings = with_defaults(settings, own, leaf_defaults(budget, own, 1 + further))
    return leaf_share(settings, 1 + further, 1 + further) if further else settings, budget
