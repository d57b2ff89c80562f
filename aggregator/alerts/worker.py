"""What alerts and sinks share: a subscription with its publisher's privileges, and stored progress.

The controller stores the progress by compare-and-swap. A worker that has lost a swap starts again.
"""

import asyncio
import logging
import random
import time
from abc import ABC, abstractmethod
from collections.abc import Coroutine
from dataclasses import dataclass, field
from typing import ClassVar, Final

from aggregator.alerts.causes import Execute
from aggregator.alerts.query import checked_trees
from aggregator.alerts.webhooks import Webhooks
from aggregator.execution.model import Run
from aggregator.execution.queries import Queries
from aggregator.statement import views
from aggregator.subscriptions.feed import TEMPORARY
from aggregator.subscriptions.service import Subscriptions
from alder.auth.model import UNRESTRICTED, Identity, Publisher, Right
from alder.common_errors import forbidden, invalid, unavailable
from alder.errors import AlderError, Reason
from alder.v1.alert_pb2 import Alert, UpdateAlertRequest
from alder.v1.query_pb2 import ExecuteRequest
from alder_common.cluster.membership import CatalogFollower
from alder_common.interfaces.tiers import CatalogClient
from alder_common.rpc.caller import CALLER, IDENTITY
from alder_common.tasks.signal import Signal

logger = logging.getLogger(__name__)
RETRY_S: Final = 0.5
RETRY_S_MAX: Final = 60.0
STALLED_S: Final = 120.0
"""After this time without a result, a temporary error counts as a failure of the alert."""
CALL_TIMEOUT_S: Final = 10.0


@dataclass(frozen=True, slots=True)
class NodeAccess:
    """The catalog with the node's own privileges, and whether users must authenticate."""

    catalog: CatalogClient
    requires_auth: bool


@dataclass(frozen=True, slots=True)
class Services:
    """The parts of the aggregator that alerts use."""

    node: NodeAccess
    follower: CatalogFollower
    queries: Queries
    subscriptions: Subscriptions
    execute: Execute
    webhooks: Webhooks
    diff_slots: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(2))
    """Many alerts fire together in an incident, and must not fill the queue of queries then."""


class _Superseded(Exception):
    """The stored alert or its publisher's privileges have changed, so the worker starts again."""


class Worker(ABC):
    """Runs one generation of an alert or a sink."""

    kind: ClassVar[str]

    def __init__(self, services: Services, name: str, generation: int) -> None:
        self._services = services
        self._name = name
        self.generation = generation
        self.evaluated_us = 0
        self._alert = Alert()
        self._updating = asyncio.Lock()
        self._updated = Signal()
        self._worked_s = time.monotonic()

    async def run_forever(self) -> None:
        """Runs until it is cancelled. It needs a task of its own, whose identity it sets."""
        CALLER.set(f"{self.kind} {self._name}")
        while True:
            self._alert = Alert()
            try:
                await self._update(UpdateAlertRequest())
                IDENTITY.set(self._identity())
                async with asyncio.TaskGroup() as tasks:
                    for task in self._tasks():
                        tasks.create_task(task)
                    while self._identity() == IDENTITY.get():
                        await self._services.follower.changed()
                    raise _Superseded
            except* _Superseded:
                pass
            await asyncio.sleep(RETRY_S)

    def _identity(self) -> Identity:
        definition, by = self._alert.definition, self._alert.definition.publisher
        if by.user:
            publisher = Publisher(by.user, tuple(by.claimed_roles))
            return self._services.follower.snapshot.access.privileges_of(publisher)
        is_trusted = definition.HasField("publisher") or not self._services.node.requires_auth
        return UNRESTRICTED if is_trusted else Identity("")

    async def _check(self) -> None:
        """Raises AlderError unless the publisher could create the alert now."""
        identity, definition, queries = (
            IDENTITY.get(),
            self._alert.definition,
            self._services.queries,
        )
        if not (identity.user or identity.node):
            raise forbidden(
                f"the {self.kind} was created without authentication; publish it again with "
                f"CREATE OR REPLACE {self.kind.upper()}"
            )
        identity.require(Right.DEFINE, self._name)
        request = ExecuteRequest(time_zone=definition.time_zone)
        run = Run(self.kind, request, definition.sql, time.monotonic() + CALL_TIMEOUT_S)
        await checked_trees(queries, run, self.kind)
        # Erasures and SHOW ALERTS rely on `reads`, which a client of the catalog can forge.
        tables = (await queries.statement(definition.sql)).tables
        if set(views.reads(tables, self._services.follower.snapshot)) != set(definition.reads):
            raise invalid(f"its tables have changed; use CREATE OR REPLACE {self.kind.upper()}")

    async def _evaluate_forever(self) -> None:
        while True:
            try:
                await self._follow()
            except TimeoutError:
                message = f"the query had no result for {STALLED_S:g} s; see `alder status`"
                await self._fail(unavailable(message))
            except AlderError as error:
                if self._is_failure(error) or time.monotonic() - self._worked_s > STALLED_S:
                    await self._fail(error)
            await back_off(self._worked_s)

    def _is_failure(self, error: AlderError) -> bool:
        """True if users should learn of an error at once."""
        return error.reason not in TEMPORARY

    def _tasks(self) -> list[Coroutine[None, None, None]]:
        """What runs for one state of the stored alert."""
        return [self._evaluate_forever()]

    @abstractmethod
    async def _follow(self) -> None:
        """Subscribes from the stored position, and handles each batch. Raises AlderError."""

    @abstractmethod
    async def _fail(self, error: AlderError) -> None:
        """Stores why it does not work."""

    async def _update(self, request: UpdateAlertRequest) -> None:
        """Calls the controller until it responds. Raises _Superseded."""
        async with self._updating:
            request.name, request.generation = self._name, self.generation
            request.version, alert = self._alert.version, None
            while alert is None:
                try:
                    alert = await self._services.node.catalog.update_alert(request, CALL_TIMEOUT_S)
                except AlderError as error:
                    if error.reason is Reason.CONFLICT:
                        raise _Superseded from None
                    logger.warning(
                        "the %s %s waits for the catalog: %s", self.kind, self._name, error
                    )
                    await asyncio.sleep(RETRY_S)
            # If another process has stored a transition, the keys in this one are out of date.
            if self._alert.name and alert.version != request.version + request.HasField("state"):
                raise _Superseded
            self._alert = alert
            self._updated.notify()


async def back_off(since_s: float) -> None:
    """Waits for about half the time that the failure has lasted."""
    pause_s = min(RETRY_S + (time.monotonic() - since_s) / 2, RETRY_S_MAX)
    await asyncio.sleep(pause_s * random.uniform(0.75, 1))
