"""Starts the components of a server, and connects them by direct calls if they share a process.

Separate processes and the nodes of a cluster run the same components, connected through gRPC.
"""

import shutil
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from itertools import accumulate
from pathlib import Path
from typing import Final

from aggregator.service import AggregatorSettings
from alder.auth.node_secret import SECRET_FILE, node_secrets
from alder.auth.settings import AuthSettings
from alder.catalog.model import Node
from alder.config import TlsSettings
from alder.errors import AlderError
from alder.rpc.security import ChannelSecurity
from alder.v1 import catalog_pb2, cluster_pb2
from alder_common.backup.checkpoints import CheckpointRouter
from alder_common.cluster.lease import VouchedLease
from alder_common.cluster.membership import CatalogFollower, Directory
from alder_common.interfaces.health import Keeper
from alder_common.interfaces.tiers import CatalogClient, LogClient
from alder_common.store.sizes import directory_bytes
from alder_log import EmbeddedLog, LogSettings
from alder_server.index_rules import IndexRules
from alder_server.nodes.aggregator import SPILL, start_aggregator
from alder_server.nodes.budget import MemoryBudget, process_limit_bytes
from alder_server.nodes.controller import control_plane, lead
from alder_server.nodes.gateways import Listeners, WithWarnings, serve_users
from alder_server.nodes.leaf import LeafPlace, start_leaf
from alder_server.nodes.metrics import serve_metrics
from alder_server.nodes.parts import (
    LIVENESS,
    PROOF,
    QUERY,
    follow,
    start,
)
from alder_server.nodes.security import Security, Services, metrics_token_file, secure, warnings_of
from alder_server.nodes.watched_process import watch_process
from controller.jobs.service import Cluster
from controller.service import Controller
from controller.settings import ControllerSettings
from leaf.node.replica_directory import LINKS
from leaf.service import Leaf
from leaf.settings import LeafSettings
from tailer.service import Tailer
from tailer.settings import TailerSettings

MUCH_DATA_BYTES: Final = 64 << 20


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
    tailer_processes: int = 0
    """How many tailers run in processes of their own, in addition to the first."""
    append_port: int = 0
    """Where the log process takes the appends of remote clients; 0 for no such port."""
    is_running: Callable[[str], bool] = lambda _: True
    """True if the process of one of the server's own nodes runs, and does not hang."""

    @property
    def leaf_ids(self) -> list[str]:
        """The names of the leaves, which are also the names of their directories."""
        return [f"leaf-{index}" for index in range(self.leaves)]

    def has_much_data(self) -> bool:
        """True if the leaves' files are so large that filling the caches takes noticeable time."""
        stores = (one for leaf in self.leaf_ids for one in (self.data / leaf).glob("*/*/"))
        return any(size >= MUCH_DATA_BYTES for size in accumulate(map(directory_bytes, stores)))

    @property
    def tailer_ids(self) -> list[str]:
        """The names of the tailers. The first runs beside the leaves."""
        return [f"tailer-{index}" for index in range(1 + self.tailer_processes)]

    @property
    def limit_bytes(self) -> int:
        """The watchdog's memory limit for the process that has the leaves."""
        leaves = [self.settings.leaf] * self.leaves
        return process_limit_bytes(leaves, self.settings.aggregator, ingests=True)

    @property
    def warnings(self) -> list[str]:
        """Warnings about insecure settings of this server."""
        return warnings_of(self.listen, self.settings.auth, self.settings.tls)

    async def security(self, stack: AsyncExitStack) -> Security:
        """Sets up authentication and TLS for one of the server's processes."""
        return await secure(stack, self.settings.auth, self.settings.tls, self.data)

    def node_credentials(self) -> ChannelSecurity:
        """The credentials with which a process that serves no client calls the log process."""
        return ChannelSecurity(next(iter(node_secrets(self.settings.auth, self.data)), ""))

    async def control_plane(self, stack: AsyncExitStack) -> tuple[Controller, EmbeddedLog]:
        """Starts the controller and its log."""
        settings = self.settings
        started = await control_plane(
            stack, self.data, settings.controller, settings.log, storage=settings.storage
        )
        own_nodes = {*self.leaf_ids, *self.tailer_ids}
        started[0].vouch_for(lambda node: node in own_nodes and self.is_running(node))
        # Only now, so that a server that is refused its directory prints nothing but the reason.
        if self.budget is not None:
            self.budget.log()
        return started

    async def remove_former_tailers(self, controller: Controller, cluster: Cluster) -> None:
        """Removes the tailers of a run with more processes, which would be reported as down."""
        for node in controller.snapshot.nodes.values():
            is_own = node.role == catalog_pb2.NODE_ROLE_TAILER and not node.address
            if is_own and node.node_id not in self.tailer_ids:
                change = cluster_pb2.NODE_CHANGE_REMOVE
                with suppress(AlderError):
                    await cluster.change_node(
                        cluster_pb2.ChangeNodeRequest(node_id=node.node_id, change=change)
                    )

    async def start_leaves(
        self,
        stack: AsyncExitStack,
        catalog: CatalogClient,
        log: LogClient,
        follower: CatalogFollower,
        directory: Directory,
        warms_up: bool = True,
    ) -> dict[str, Leaf]:
        """Starts the leaves, and registers them in ``directory`` and in the catalog."""
        settings, limits, leaves = self.settings, self.settings.tailer.decode, {}
        for name in self.leaf_ids:
            place = LeafPlace(name, self.data / name, settings.checkpoints, settings.storage)
            leaf = leaves[name] = await start_leaf(
                stack, place, settings.leaf, limits, log, follower, directory, warms_up
            )
            directory.add_leaf(name, leaf, leaf.prover)
            directory.add_checkpoints(name, leaf.checkpoints)
            node = Node(name, catalog_pb2.NODE_ROLE_LEAF, "", generation=leaf.generation)
            await follow(stack, catalog, node)
        return leaves

    async def start_tailer(
        self,
        stack: AsyncExitStack,
        name: str,
        catalog: CatalogClient,
        log: LogClient,
        follower: CatalogFollower,
        directory: Directory,
    ) -> Tailer:
        """Starts a tailer, and registers it in ``directory`` and in the catalog."""
        lease, settings = VouchedLease(), self.settings.tailer
        tailer = Tailer(name, catalog, follower, directory, log, settings, lease.holds, appends=log)
        directory.add_tailer(name, tailer)
        await start(stack, tailer.start, tailer.close)
        await follow(stack, catalog, Node(name, catalog_pb2.NODE_ROLE_TAILER, ""), lease)
        return tailer

    async def serve_metrics(
        self, stack: AsyncExitStack, directory: Directory, keepers: Sequence[Keeper]
    ) -> None:
        """Serves the metrics of the whole server, if it has a port for them."""
        host, tailers = self.listen.rpartition(":")[0], list(map(directory.tailer, self.tailer_ids))
        token_file = metrics_token_file(self.settings.auth)
        await serve_metrics(stack, host, self.metrics_port, tailers, keepers, LIVENESS, token_file)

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
    services: Services


async def standalone(server: Standalone, stack: AsyncExitStack) -> str:
    """Starts a whole server in this process, and returns the "ready" message to print."""
    security = await server.security(stack)
    parts = await ingest_parts(stack, server)
    security.follow(parts.follower)
    remove_leftovers(server.data)
    follower, settings = parts.follower, server.settings.aggregator
    aggregator = await start_aggregator(
        stack, settings, security, parts.services, follower, parts.directory, server.data / SPILL
    )
    queries = WithWarnings(aggregator, server.warnings, follower)
    services = {QUERY: queries, PROOF: aggregator.prover, **parts.services}
    address = await serve_users(
        stack, server.listen, server.listeners, services, security, follower, settings
    )
    watch_process(server.limit_bytes, address, has_tailer=True)
    stack.push_async_callback(parts.controller.drain)
    return server.ready_line(address)


async def ingest_parts(stack: AsyncExitStack, server: Standalone) -> IngestParts:
    """Starts the log, the catalog, the leaves and the tailer."""
    controller, log = await server.control_plane(stack)
    follower = await follow(stack, controller)
    directory = Directory(follower)
    stack.push_async_callback(directory.close)
    leaves = await server.start_leaves(stack, controller, log, follower, directory)
    leading = await lead(
        stack, server.data, controller, log, follower, directory, server.settings.tailer
    )
    await server.remove_former_tailers(controller, leading.cluster)
    [name] = server.tailer_ids
    tailer = await server.start_tailer(stack, name, controller, log, follower, directory)
    await server.serve_metrics(stack, directory, [*leading.keepers, *leaves.values()])
    control = leading.checkpoints, leading.cluster, leading.services
    return IngestParts(controller, log, follower, directory, leaves, tailer, *control)


def remove_leftovers(data: Path, process: str = "") -> None:
    """Removes the temporary files of the query process named ``process``.

    If ``process`` is empty, removes the temporary files of all processes. Call this only after this
    server has taken ownership of the data directory; until then, another server may be using the
    files.
    """
    for folder in (data / SPILL, *data.glob(f"leaf-*/{LINKS}")):
        shutil.rmtree(folder / process, ignore_errors=True)
