"""Starts a tailer of a cluster."""

from contextlib import AsyncExitStack

from alder.config import NodeConfig, settings_from
from alder.v1 import catalog_pb2
from alder_common.cluster.leaf_contact import LeafContact
from alder_common.cluster.lease import Lease
from alder_common.tasks.supervisor import Supervisor
from alder_server.nodes.kafka_log import with_kafka
from alder_server.nodes.parts import (
    TAILER,
    announce,
    controller_clients,
    controllers_of,
    join,
    metrics,
    serve,
    start,
)
from alder_server.nodes.security import secure_node
from alder_server.nodes.watched_process import restart_if_hung
from tailer.service import Tailer
from tailer.settings import TailerSettings


async def tailer_node(stack: AsyncExitStack, config: NodeConfig, lease: Lease | None = None) -> str:
    """Starts a tailer node, and returns the "ready" message for the process to print.

    Tests can pass a ``lease`` that uses a fake clock.
    """
    security = await secure_node(stack, config)
    catalog, log = controller_clients(controllers_of(stack, config, security))
    settings = settings_from(TailerSettings, config.settings, "settings")
    follower, directory = await join(stack, catalog, security)
    log = with_kafka(stack, config.log, log, follower)
    lease = lease or Lease()
    tailer = Tailer(
        config.node_id,
        catalog,
        follower,
        directory,
        log,
        settings,
        lease.holds,
        appends=log,
        log_in_kafka=bool(config.log),
    )
    await start(stack, tailer.start, tailer.close)
    await metrics(stack, config, tailer)
    services = security.services({TAILER: tailer})
    address = await serve(stack, config.listen, services, security.server())
    contact, loops = LeafContact(follower, directory, settings.slow_leaf_s / 2), Supervisor()
    loops.supervise("leaf contact", contact.run_forever)
    stack.push_async_callback(loops.close)
    role = catalog_pb2.NODE_ROLE_TAILER
    await announce(stack, catalog, config, role, address, lease, reaches_no_leaf=contact.is_lost)
    restart_if_hung(address)
    return f"alder tailer {config.node_id} ready on {address}"
