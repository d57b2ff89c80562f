"""Runs a controller that takes part in leader election with other controllers.

The controller always listens on its port, but serves requests only while it is the leader. Its
services are created again for each term as leader, so no state survives from an earlier term.
"""

import asyncio
import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Final

from google.protobuf.descriptor import ServiceDescriptor

from alder.common_errors import invalid
from alder.config import NodeConfig
from alder.v1 import common_pb2
from alder_common.backup.manifest import CATALOG_FILE
from alder_common.interfaces.health import Keeper
from alder_common.rpc.leader import while_leading
from alder_common.rpc.server import Server
from alder_common.tasks.supervisor import Supervisor
from alder_common.telemetry.metrics import Sample
from alder_log.kafka.url import LogUrl
from alder_server.nodes.kafka_log import check_kind
from alder_server.nodes.parts import (
    ACCESS,
    CATALOG,
    CHECKPOINTS,
    CLUSTER,
    LOG,
    data_of,
    metrics,
    serve,
)
from controller.election.candidate import Candidate
from controller.election.location import store_at
from controller.election.shared_catalog import import_file
from controller.election.shared_store import check_conditions, retried
from controller.election.term import RENEWALS_PER_LEASE, Term, read_record
from upgrade.catalog import upgrade_catalog

LEADER_LEASE_S_MIN: Final = 1.0
START_TIMEOUT_S: Final = 10.0
"""Timeout for calls to the catalog store before the election, when no lease can expire yet."""


@dataclass(frozen=True, slots=True)
class Leading:
    """The services and metric sources that a controller runs while it is the leader."""

    services: Mapping[ServiceDescriptor, object]
    keepers: Sequence[Keeper]


class ElectedController:
    """A controller that takes part in leader election.

    Each time it becomes the leader, it calls ``lead`` to start its services.
    """

    def __init__(
        self,
        config: NodeConfig,
        lease_s: float,
        lead: Callable[[AsyncExitStack, Term], Awaitable[Leading]],
        server: Server,
    ) -> None:
        """Raises AlderError(INVALID_ARGUMENT) if the configuration does not allow an election."""
        if not config.log:
            raise invalid(
                "controllers that share a catalog can't use the embedded log, which is on one "
                'controller\'s disk; set log = "kafka://HOST:PORT/PREFIX", or run a single '
                "controller without the `catalog` setting"
            )
        LogUrl.parse(config.log)
        if not LEADER_LEASE_S_MIN <= lease_s < math.inf:
            raise invalid(f"leader_lease_s must be at least {LEADER_LEASE_S_MIN:g}, not {lease_s}")
        self._config = config
        self._lease_s = lease_s
        self._lead = lead
        self._server = server
        self._now: tuple[Term, Leading] | None = None

    async def start(self, stack: AsyncExitStack) -> str:
        """Starts listening and joins the leader election. Returns this controller's address."""
        config = self._config
        await self._prepare_store()
        store = store_at(config.catalog, self._lease_s / RENEWALS_PER_LEASE)
        stack.push_async_callback(store.close)
        await metrics(stack, config, keepers=[self])
        await self._server.report_leading(False)
        services = {
            service: while_leading(service, partial(self._service, service), config.node_id)
            for service in (LOG, CATALOG, ACCESS, CLUSTER, CHECKPOINTS)
        }
        address = await serve(stack, config.listen, services, server=self._server)
        candidate = Candidate(store, config.node_id, self._lease_s, time.monotonic)
        loops = Supervisor()
        loops.supervise("leader election", partial(candidate.run_forever, self._leading))
        stack.push_async_callback(loops.close)
        return address

    def problems(self) -> list[common_pb2.Problem]:
        """Returns the problems reported by this controller's services, or [] if it is a standby."""
        keepers = self._now[1].keepers if self._now else ()
        return [problem for keeper in keepers for problem in keeper.problems()]

    async def samples(self) -> list[Sample]:
        """Returns the current metric samples, or none if this controller is not the leader."""
        keepers = self._now[1].keepers if self._now else ()
        return [sample for keeper in keepers for sample in await keeper.samples()]

    async def _prepare_store(self) -> None:
        store = store_at(self._config.catalog, START_TIMEOUT_S)
        try:
            await retried(partial(check_conditions, store))
            await retried(partial(read_record, store))
            if (file := data_of(self._config) / CATALOG_FILE).exists():
                await asyncio.to_thread(upgrade_catalog, file)
                await import_file(file, store, partial(check_kind, url=self._config.log))
        finally:
            await store.close()

    def _service(self, service: ServiceDescriptor) -> object | None:
        if self._now is None:
            return None
        term, leading = self._now
        return leading.services[service] if term.holds() else None

    @asynccontextmanager
    async def _leading(self, term: Term) -> AsyncIterator[None]:
        async with AsyncExitStack() as stack:
            self._now = term, await self._lead(stack, term)
            try:
                await self._server.report_leading(True)
                yield
            finally:
                self._now = None
                await self._server.report_leading(False)
