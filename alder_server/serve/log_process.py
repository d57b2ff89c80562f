"""Starts the log process, which has the log and the catalog like the controller of a cluster.

It runs no query and indexes no document, so an append waits only for the log.
"""

import asyncio
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from typing import Final, cast

from aggregator.execution.commit_marks import MARKS_OF_SERVER
from alder.v1 import common_pb2
from alder_common.cluster.membership import Directory
from alder_common.interfaces.tiers import LogClient
from alder_common.processes.memory_allocator import give_back_after_bursts
from alder_common.rpc.append_server import AppendServer
from alder_common.rpc.append_socket import AppendListener
from alder_common.rpc.wrapping import wrapped
from alder_common.tasks.supervisor import Supervisor
from alder_common.telemetry import metrics
from alder_server.nodes.controller import lead
from alder_server.nodes.metrics import samples_of, share_process_id
from alder_server.nodes.parts import ACCESS, CATALOG, CLUSTER, GRACE_S, LOG, follow, serve, start
from alder_server.nodes.processes.siblings import APPENDS, LOG_PROCESS, Siblings
from alder_server.serve.standalone import Standalone

COMPARE: Final = "compare"
SAMPLES: Final = "samples"


async def log_process(server: Standalone, siblings: Siblings, stack: AsyncExitStack) -> str:
    """Starts the log and the controller, which serve the other processes and local clients."""
    security = await server.security(stack)
    controller, log = await server.control_plane(stack)
    follower = await follow(stack, controller)
    security.follow(follower, siblings.revisions.all_have)
    directory = Directory(follower)
    leaves = siblings.add_leaves(stack, directory, server.leaf_ids)
    siblings.add_tailers(stack, directory, server.tailer_ids)
    tailers, announce = server.settings.tailer, MARKS_OF_SERVER.revision.raise_to
    leading = await lead(
        stack, server.data, controller, log, follower, directory, tailers, announce
    )
    await server.remove_former_tailers(controller, leading.cluster)

    @contextmanager
    def publishing() -> Iterator[None]:
        """Makes the next query, in any process, see the catalog that a call changed or reported."""
        yield
        siblings.catalog.raise_to(0, controller.snapshot.revision)

    async def compare() -> None:
        await asyncio.gather(*(channel.channel_ready() for channel in leaves))
        await leading.log_guard.compare_now()

    async def samples() -> object:
        found = await samples_of(leading.keepers)
        return [(one.metric.name, one.labels, one.value) for one in found]

    services = dict(leading.services)
    services |= {one: wrapped(services[one], publishing) for one in (CATALOG, ACCESS, CLUSTER)}
    await siblings.answer_requests(stack, {COMPARE: compare, SAMPLES: samples})
    share_process_id(LOG_PROCESS)
    guarded = security.services(services)
    appends = AppendServer(cast(LogClient, guarded[LOG]))
    listener = AppendListener(siblings.sockets / APPENDS, appends, GRACE_S)
    await start(stack, listener.start, listener.close)
    await serve(stack, siblings.address(LOG_PROCESS), guarded, security.without_tls().server())
    if server.append_port:
        listen = f"{server.listen.rpartition(':')[0]}:{server.append_port}"
        await serve(stack, listen, {LOG: guarded[LOG]}, security.server())
    # Other processes do this after a seal. This one would keep the buffers of a bulk load.
    loops = Supervisor()
    loops.supervise("returning free memory", give_back_after_bursts)
    stack.push_async_callback(loops.close)
    stack.push_async_callback(controller.drain)
    return LOG_PROCESS


class LogProcessMetrics:
    """Fetches the metrics of the log and the controller, for the process that serves metrics."""

    WAIT_S: Final = 2.0

    def __init__(self, siblings: Siblings) -> None:
        self._siblings = siblings

    def problems(self) -> list[common_pb2.Problem]:
        """None, because the samples already report them."""
        return []

    async def samples(self) -> list[metrics.Sample]:
        """The samples; none while the log process is down."""
        declared = {one.name: one for one in metrics.DECLARED}
        found = await self._siblings.request(SAMPLES, self.WAIT_S) or ()
        return [declared[name].of(value, *labels) for name, labels, value in found]
