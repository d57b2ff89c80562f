"""Building blocks of all nodes: the catalog follower, the gRPC server and the metrics port.

Each component starts before the components that use it and stops after them, so that no data is
lost when the server stops.
"""

import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Final, cast

from alder.catalog.model import Node, Snapshot
from alder.common_errors import invalid, unavailable
from alder.config import NodeConfig
from alder.v1 import (
    access_pb2,
    backup_pb2,
    catalog_pb2,
    cluster_pb2,
    leaf_pb2,
    log_pb2,
    proof_pb2,
    query_pb2,
    tailer_pb2,
)
from alder_common.cluster.lease import Lease
from alder_common.cluster.membership import CatalogFollower, Directory
from alder_common.interfaces.health import Keeper
from alder_common.interfaces.tiers import CatalogClient, LogClient, TailerClient
from alder_common.rpc.append_server import AppendServer
from alder_common.rpc.channels import open_channel
from alder_common.rpc.clients import catalog_client, log_client
from alder_common.rpc.leader import Controllers
from alder_common.rpc.server import Server
from alder_server.guard.service import OthersHave
from alder_server.nodes.metrics import Probes, serve_metrics
from alder_server.nodes.process import FAIL, IS_STOPPING
from alder_server.nodes.security import (
    Security,
    Services,
    auth_of,
    is_unprotected,
    metrics_token_file,
)

GRACE_S: Final = 5.0
SNAPSHOT_S_MAX: Final = 120.0

QUERY: Final = query_pb2.DESCRIPTOR.services_by_name["Query"]
LOG: Final = log_pb2.DESCRIPTOR.services_by_name["Log"]
APPENDS: Final = log_pb2.DESCRIPTOR.services_by_name["Appends"]
CATALOG: Final = catalog_pb2.DESCRIPTOR.services_by_name["Catalog"]
ACCESS: Final = access_pb2.DESCRIPTOR.services_by_name["Access"]
CLUSTER: Final = cluster_pb2.DESCRIPTOR.services_by_name["Cluster"]
LEAF: Final = leaf_pb2.DESCRIPTOR.services_by_name["Leaf"]
TAILER: Final = tailer_pb2.DESCRIPTOR.services_by_name["Tailer"]
PROOF: Final = proof_pb2.DESCRIPTOR.services_by_name["Proof"]
CHECKPOINTS: Final = backup_pb2.DESCRIPTOR.services_by_name["Checkpoints"]


def controllers_of(stack: AsyncExitStack, config: NodeConfig, security: Security) -> Controllers:
    """Connects to the controllers that are listed in the node's configuration."""
    controllers = Controllers(config.controller, security.channels)
    stack.push_async_callback(controllers.close)
    return controllers


def controller_clients(controllers: Controllers) -> tuple[CatalogClient, LogClient]:
    """Returns catalog and log clients that call whichever controller is the leader."""
    return controllers.client(CATALOG, catalog_client), controllers.client(LOG, log_client)


async def follow(
    stack: AsyncExitStack,
    catalog: CatalogClient,
    node: Node | None = None,
    lease: Lease | None = None,
    revision_in_use: Callable[[], int] | None = None,
    reaches_no_leaf: Callable[[], bool] = lambda: False,
) -> CatalogFollower:
    """Starts a catalog follower, which keeps a local copy of the catalog up to date.

    Waits until the first copy has arrived. If ``node`` is given, the follower also registers that
    node in the catalog, and the process fails if another one runs with that node's id.
    """
    follower = CatalogFollower(catalog, node, lease, revision_in_use, FAIL.get(), reaches_no_leaf)
    await start(stack, follower.start, follower.stop)

    def has_joined(snapshot: Snapshot) -> bool:
        if node is None or not node.address:
            return snapshot.revision > 0
        known = snapshot.nodes.get(node.node_id)
        return known is not None and (known.role, known.address) == (node.role, node.address)

    begun_s = time.monotonic()
    while not await follower.wait_until(has_joined, 1):
        waited_s = time.monotonic() - begun_s
        if waited_s >= SNAPSHOT_S_MAX or IS_STOPPING.get()():
            raise unavailable(
                f"the controller did not respond within {waited_s:.0f} s; start the controller "
                "first, or check the log lines above for why it refuses this node"
            )
    return follower


async def join(
    stack: AsyncExitStack,
    catalog: CatalogClient,
    security: Security,
    others_have: OthersHave | None = None,
) -> tuple[CatalogFollower, Directory]:
    """Starts a catalog follower, which keeps this node's lists of users and nodes up to date.

    Returns the catalog follower, and a directory that provides clients for the other nodes.
    """
    follower = await follow(stack, catalog)
    security.follow(follower, others_have)
    directory = Directory(follower, partial(open_channel, security=security.channels))
    stack.push_async_callback(directory.close)
    return follower, directory


async def announce(
    stack: AsyncExitStack,
    catalog: CatalogClient,
    config: NodeConfig,
    role: catalog_pb2.NodeRole,
    address: str,
    lease: Lease | None = None,
    generation: int = 0,
    revision_in_use: Callable[[], int] | None = None,
    reaches_no_leaf: Callable[[], bool] = lambda: False,
) -> None:
    """Registers this node and its ``address`` in the catalog."""
    host, _, port = address.rpartition(":")
    address = f"{config.advertise or host}:{port}"
    node = Node(
        config.node_id,
        role,
        address,
        generation=generation,
        zone=config.zone,
        unprotected=is_unprotected(config.listen, auth_of(config), config.tls),
    )
    await follow(stack, catalog, node, lease, revision_in_use, reaches_no_leaf)


async def serve(
    stack: AsyncExitStack,
    listen: str,
    services: Services,
    server: Server | None = None,
    route: log_pb2.AppendRoute | None = None,
) -> str:
    """Starts a gRPC server. Returns its address, with the actual port if port 0 was requested.

    A server with the log also serves streams of appends, and tells clients about ``route``.
    """
    server = server or Server()
    appends = AppendServer(cast(LogClient, services.get(LOG)))
    appends.route.MergeFrom(route or log_pb2.AppendRoute())
    if LOG in services:
        services = {**services, LOG: appends, APPENDS: appends}
    for service, implementation in services.items():
        server.add(service, implementation)
    port = appends.route.port = await server.start(listen)
    stack.push_async_callback(server.stop, GRACE_S)
    stack.callback(appends.close)
    await server.ready()
    return f"{listen.rpartition(':')[0]}:{port}"


async def _live() -> list[str]:
    return []


LIVENESS: Final[Probes] = {"/live": _live}
"""The liveness probe, which passes if the event loop runs.

Unlike gRPC's health service, it needs no credentials.
"""


async def metrics(
    stack: AsyncExitStack,
    config: NodeConfig,
    *tailers: TailerClient,
    keepers: Sequence[Keeper] = (),
    probes: Probes | None = None,
) -> None:
    """Serves metrics and probes if the node has a metrics port configured."""
    probes = {**LIVENESS, **(probes or {})}
    host, token_file = config.listen.rpartition(":")[0], metrics_token_file(auth_of(config))
    await serve_metrics(
        stack, host, config.metrics_port, tailers, keepers, probes, token_file=token_file
    )


async def start(
    stack: AsyncExitStack,
    begin: Callable[[], Awaitable[None]],
    close: Callable[[], Awaitable[None]],
) -> None:
    """Starts a component, and arranges for it to be closed when ``stack`` closes."""
    await begin()
    stack.push_async_callback(close)


def data_of(config: NodeConfig) -> Path:
    """Returns the node's data directory. Raises AlderError if none is configured."""
    if not config.data:
        raise invalid(
            "this node needs a data directory; set `data` in its configuration, or give --data"
        )
    return Path(config.data)


def without_table(
    name: str, config: NodeConfig
) -> tuple[Mapping[str, object], Mapping[str, object]]:
    """Separates the TOML table ``name`` from the node's other settings.

    Returns the other settings first, and then that table.
    """
    table = config.settings.get(name, {})
    if not isinstance(table, Mapping):
        raise invalid(f"settings.{name} must be a TOML table")
    return {key: value for key, value in config.settings.items() if key != name}, table
