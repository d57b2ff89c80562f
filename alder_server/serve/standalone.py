"""Starts all components of a server in one process, and connects them by direct calls.

A cluster runs the same components, but connects them through gRPC.
"""

import shutil
from collections.abc import Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from aggregator.service import Aggregator, AggregatorSettings, NodeAccess
from alder.auth.node_secret import SECRET_FILE
from alder.auth.settings import AuthSettings
from alder.catalog.model import Node
from alder.config import TlsSettings
from alder.v1 import catalog_pb2
from alder_common.backup.checkpoints import CheckpointRouter
from alder_common.cluster.lease import Lease
from alder_common.cluster.membership import CatalogFollower, Directory
from alder_common.cluster.source_history import SourceHistory
from alder_common.cluster.source_reach import TailersReach
from alder_common.interfaces.checkpoints import CONTROLLER
from alder_common.interfaces.tiers import CatalogClient
from alder_log import EmbeddedLog, InProcessLogReader, LogSettings
from alder_log.guard import LogGuard
from alder_server.index_rules import IndexRules
from alder_server.nodes.aggregator import SPILL
from alder_server.nodes.budget import MemoryBudget, process_limit_bytes
from alder_server.nodes.controller import control_checkpoints, control_plane, start_jobs
from alder_server.nodes.gateways import Listeners, WithWarnings, serve_users
from alder_server.nodes.metrics import serve_metrics
from alder_server.nodes.parts import (
    ACCESS,
    CATALOG,
    CHECKPOINTS,
    CLUSTER,
    LIVENESS,
    LOG,
    PROOF,
    QUERY,
    follow,
    start,
)
from alder_server.nodes.process import FAIL
from alder_server.nodes.security import Security, metrics_token_file, secure, warnings_of
from alder_server.nodes.watched_process import watch_process
from controller.jobs.service import Cluster
from controller.service import Controller
from controller.settings import ControllerSettings
from leaf.node.replica_directory import LINKS
from leaf.service import Leaf
from leaf.settings import LeafSettings
from tailer.rows.patched_documents import merged_documents
from tailer.service import Tailer
from tailer.settings import TailerSettings

TAILER_ID: Final = "tailer-0"


@dataclass(frozen=True, slots=True)
class StandaloneSettings:
    """The contents of the ``alder serve --config`` file, with one table for each component."""

    leaf: LeafSettings = field(default_factory=LeafSettings)
    tailer: TailerSettings = field(default_factory=TailerSettings)
    aggregator: AggregatorSettings = field(default_factory=AggregatorSettings)
    controller: ControllerSettings = field(default_factory=ControllerSettings)
    log: LogSettings = field(default_factory=LogSettings)
    auth: AuthSettings = field(default_factory=AuthSettings)
    tls: TlsSettings = field(default_factory=TlsSettings)
    memory_bytes: int = 0
    """The memory budget of all processes together; 0 for the default."""
    checkpoints: str = ""
    """The directory or bucket in which the leaves store regular checkpoints; empty for none."""
    storage: str = ""
    """Like ``checkpoints``, and it also takes old segments, the log and the catalog."""

    def __post_init__(self) -> None:
        IndexRules(self.aggregator.index_rules)  # Report an error before any process is started.


@dataclass(frozen=True, slots=True)
class Standalone:
    """The configuration of a server started by ``alder serve``."""

    data: Path
    listen: str
    leaves: int
    settings: StandaloneSettings
    metrics_port: int
    listeners: Listeners = field(default_factory=Listeners)
    budget: MemoryBudget | None = None
    """The budget from which ``settings`` were derived, for the log."""

    @property
    def leaf_ids(self) -> list[str]:
        """The names of the leaves, which are also the names of their directories."""
        return [f"leaf-{index}" for index in range(self.leaves)]

    @property
    def limit_bytes(self) -> int:
        """The watchdog's memory limit for the process that has the log and the leaves."""
        leaves = [self.settings.leaf] * self.leaves
        return process_limit_bytes(leaves, self.settings.aggregator, ingests=True)

    @property
    def warnings(self) -> list[str]:
        """Warnings about insecure settings of this server."""
        return warnings_of(self.listen, self.settings.auth, self.settings.tls)

    async def security(self, stack: AsyncExitStack) -> Security:
        """Sets up authentication and TLS for one of the server's processes."""
        return await secure(stack, self.settings.auth, self.settings.tls, self.data)

    def ready_line(self, address: str) -> str:
        """Returns the line that the server prints when it is ready for requests."""
        count = "1 leaf" if self.leaves == 1 else f"{self.leaves} leaves"
        gateways = self.listeners.described(self.settings.tls)
        line = f"alder ready on {address} (data in {self.data}, {count}){gateways}"
        if self.settings.auth.required:
            secret = self.settings.auth.secret_file or self.data / SECRET_FILE
            line += (
                "\nto create the first access token: alder token create NAME --role admin "
                f"--secret-file {secret}"
            )
        return line


@dataclass(frozen=True, slots=True)
class IngestParts:
    """All components of a server except the aggregator."""

    controller: Controller
    log: EmbeddedLog
    follower: CatalogFollower
    directory: Directory
    leaves: Mapping[str, Leaf]
    tailer: Tailer
    checkpoints: CheckpointRouter
    cluster: Cluster


async def standalone(server: Standalone, stack: AsyncExitStack) -> str:
    """Starts a whole server in this process, and returns the "ready" message to print."""
    security = await server.security(stack)
    parts = await ingest_parts(stack, server)
    security.follow(parts.follower)
    remove_leftovers(server.data)
    catalog, log = parts.controller, parts.log
    aggregator = Aggregator(
        parts.follower,
        parts.directory,
        log,
        server.settings.aggregator,
        catalog=security.service(CATALOG, catalog),
        node=NodeAccess(catalog, requires_auth=security.guard is not None),
        guarded_log=security.service(LOG, log),
        cluster=security.service(CLUSTER, parts.cluster),
        spill=server.data / SPILL,
    )
    await start(stack, aggregator.start, aggregator.close)
    services = {
        QUERY: WithWarnings(aggregator, server.warnings, parts.follower),
        PROOF: aggregator.prover,
        LOG: log,
        CATALOG: catalog,
        ACCESS: catalog.access,
        CLUSTER: parts.cluster,
        CHECKPOINTS: parts.checkpoints,
    }
    address = await serve_users(
        stack,
        server.listen,
        server.listeners,
        services,
        security,
        parts.follower,
        server.settings.aggregator,
    )
    watch_process(server.limit_bytes, address, has_tailer=True)
    stack.push_async_callback(catalog.drain)
    return server.ready_line(address)


async def ingest_parts(stack: AsyncExitStack, server: Standalone) -> IngestParts:
    """Starts the log, the catalog, the leaves and the tailer."""
    data, settings = server.data, server.settings
    controller, log = await control_plane(
        stack, data, settings.controller, settings.log, storage=settings.storage
    )
    catalog: CatalogClient = controller
    follower = await follow(stack, catalog)
    directory = Directory(follower)
    stack.push_async_callback(directory.close)
    reach = TailersReach(follower, directory)
    controller.ask_about_sources(reach)
    leaves = {}
    for name in server.leaf_ids:
        node = Node(name, catalog_pb2.NODE_ROLE_LEAF, "")
        history = SourceHistory(log, reach)
        leaf = leaves[name] = Leaf(
            node.node_id,
            data / node.node_id,
            follower,
            settings.leaf,
            history=history,
            documents=merged_documents(settings.tailer.decode),
            peers=directory,
            checkpoints=settings.checkpoints,
            storage=settings.storage,
            fail=FAIL.get(),
        )
        directory.add_leaf(node.node_id, leaf, leaf.prover)
        directory.add_checkpoints(node.node_id, leaf.checkpoints)
        await start(stack, leaf.start, leaf.close)
        await follow(stack, catalog, replace(node, generation=leaf.generation))
    await controller.guard_log(LogGuard(log, lambda: controller.snapshot, directory))
    node = Node(TAILER_ID, catalog_pb2.NODE_ROLE_TAILER, "")
    lease = Lease()
    near = InProcessLogReader(log)
    tailer = Tailer(
        node.node_id, catalog, follower, directory, near, settings.tailer, lease.holds, appends=log
    )
    directory.add_tailer(node.node_id, tailer)
    await start(stack, tailer.start, tailer.close)
    await follow(stack, catalog, node, lease)
    cluster = await start_jobs(stack, data, controller, log, directory, reach)
    host = server.listen.rpartition(":")[0]
    await serve_metrics(
        stack,
        host,
        server.metrics_port,
        [tailer],
        [log, cluster, *leaves.values()],
        LIVENESS,
        token_file=metrics_token_file(settings.auth),
    )
    nodes = {name: leaf.checkpoints for name, leaf in leaves.items()}
    nodes[CONTROLLER] = await control_checkpoints(stack, data, controller, log)
    checkpoints = CheckpointRouter(nodes.get)
    if server.budget is not None:
        server.budget.log()
    return IngestParts(controller, log, follower, directory, leaves, tailer, checkpoints, cluster)


def remove_leftovers(data: Path, process: str = "") -> None:
    """Removes the temporary files of the query process named ``process``.

    If ``process`` is empty, removes the temporary files of all processes. Call this only after this
    server has taken ownership of the data directory; until then, another server may be using the
    files.
    """
    for folder in (data / SPILL, *data.glob(f"leaf-*/{LINKS}")):
        shutil.rmtree(folder / process, ignore_errors=True)
