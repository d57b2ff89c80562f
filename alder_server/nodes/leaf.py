"""Starts a leaf of a cluster."""

from contextlib import AsyncExitStack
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
from alder_server.nodes.process import FAIL
from alder_server.nodes.readiness import Readiness
from alder_server.nodes.security import secure_node
from alder_server.nodes.watched_process import watch_process
from leaf.service import Leaf
from leaf.settings import LeafSettings
from tailer.decode import DecodeLimits
from tailer.rows.patched_documents import merged_documents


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
) -> Leaf:
    """Starts a leaf of a cluster or of ``alder serve``."""
    leaf = Leaf(
        place.node_id,
        place.data,
        follower,
        settings,
        history=SourceHistory(log, TailersReach(follower, directory)),
        documents=merged_documents(limits),
        peers=directory,
        checkpoints=place.checkpoints,
        storage=place.storage,
        fail=FAIL.get(),
    )
    await start(stack, leaf.start, leaf.close)
    return leaf


async def leaf_node(stack: AsyncExitStack, config: NodeConfig) -> str:
    """Starts a leaf node, and returns the "ready" message for the process to print."""
    security = await secure_node(stack, config)
    catalog, log = controller_clients(controllers_of(stack, config, security))
    own, decode = without_table("decode", config)
    settings = settings_from(LeafSettings, own, "settings")
    budget = memory_budget(config.memory_bytes, INGEST_RESERVE_BYTES, LEAF_WEIGHT)
    settings = with_defaults(settings, own, leaf_defaults(budget, own))
    limits = settings_from(DecodeLimits, decode, "settings.decode")
    follower, directory = await join(stack, catalog, security)
    place = LeafPlace(config.node_id, data_of(config), config.checkpoints, config.storage)
    leaf = await start_leaf(stack, place, settings, limits, log, follower, directory)
    readiness = Readiness(config.node_id, follower, directory, settings.ready_lag_s)
    await metrics(stack, config, keepers=[leaf], probes=readiness.probes)
    services = {LEAF: leaf, PROOF: leaf.prover, CHECKPOINTS: leaf.checkpoints}
    address = await serve(stack, config.listen, security.services(services), security.server())
    stack.callback(leaf.advances.end_streams)
    limit_bytes = process_limit_bytes([settings], None, ingests=True)
    watch_process(limit_bytes, address, may_restart=readiness.may_restart)
    await announce(
        stack, catalog, config, catalog_pb2.NODE_ROLE_LEAF, address, generation=leaf.generation
    )
    budget.log()
    return f"alder leaf {config.node_id} ready on {address}"
