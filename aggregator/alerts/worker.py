"""Evaluates one alert, and delivers its notifications.

One task stores transitions in the catalog, and another sends only what is stored there. So a repeat
after any failure has the same id, and a receiver that is down does not stop the evaluation.
"""

import asyncio
import logging
import random
import secrets
import time
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from typing import Final

import numpy as np
import pyarrow.compute as pc

from aggregator.alerts import notifications, transitions
from aggregator.alerts.causes import Execute, causes_of
from aggregator.alerts.query import checked_trees, rows_of
from aggregator.alerts.transitions import HASH, Hashes, Transition
from aggregator.alerts.webhooks import Webhooks
from aggregator.execution.model import Run
from aggregator.execution.queries import Queries
from aggregator.statement import views
from aggregator.subscriptions.feed import TEMPORARY
from aggregator.subscriptions.service import Batch, Subscriptions
from alder.auth.access_list import PROMOTE_ADVICE
from alder.auth.model import UNRESTRICTED, Identity, Publisher, Right
from alder.common_errors import forbidden, invalid, unavailable
from alder.errors import AlderError, Reason
from alder.v1.alert_pb2 import Alert, AlertNotification, AlertState, UpdateAlertRequest
from alder.v1.query_pb2 import ExecuteRequest, SubscribeRequest
from alder_common.cluster.membership import CatalogFollower
from alder_common.interfaces.tiers import CatalogClient
from alder_common.rpc.caller import CALLER, IDENTITY
from alder_common.tasks.signal import Signal

logger = logging.getLogger(__name__)
PENDING_MAX: Final = 100
PENDING_BYTES_MAX: Final = 128 << 10
"""At these limits the evaluation pauses. The next notification then has the net change."""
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


class Worker:
    """Runs one generation of an alert."""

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
        CALLER.set(f"alert {self._name}")
        while True:
            self._alert = Alert()
            try:
                await self._update(UpdateAlertRequest())
                IDENTITY.set(self._identity())
                async with asyncio.TaskGroup() as tasks:
                    tasks.create_task(self._evaluate_forever())
                    tasks.create_task(self._deliver_forever())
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
                "the alert was created without authentication; publish it again with CREATE OR "
                "REPLACE ALERT"
            )
        identity.require(Right.DEFINE, self._name)
        request = ExecuteRequest(time_zone=definition.time_zone)
        run = Run("alert", request, definition.sql, time.monotonic() + CALL_TIMEOUT_S)
        await checked_trees(queries, run)
        # Erasures and SHOW ALERTS rely on `reads`, which a client of the catalog can forge.
        tables = (await queries.statement(definition.sql)).tables
        if set(views.reads(tables, self._services.follower.snapshot)) != set(definition.reads):
            raise invalid("the alert's tables have changed; use CREATE OR REPLACE ALERT")

    async def _evaluate_forever(self) -> None:
        while True:
            try:
                await self._follow()
            except TimeoutError:
                message = f"the query had no result for {STALLED_S:g} s; see `alder status`"
                await self._fail(unavailable(message))
            except AlderError as error:
                if error.reason not in TEMPORARY or time.monotonic() - self._worked_s > STALLED_S:
                    await self._fail(error)
            await _back_off(self._worked_s)

    async def _follow(self) -> None:
        """Subscribes from the stored position, and stores each transition."""
        await self._check()
        alert, services = self._alert, self._services
        definition, keys = alert.definition, np.frombuffer(alert.state.keys, HASH)
        earlier = alert.state.position if alert.version else definition.position
        request = SubscribeRequest(
            sql=definition.sql, time_zone=definition.time_zone, position=alert.state.position
        )
        async with aclosing(services.subscriptions.batches(request, for_alert=True)) as batches:
            while True:
                await self._wait_for_space()
                async with asyncio.timeout(STALLED_S):
                    batch = await anext(batches)
                if batch.snapshot:
                    await self._check()  # A view may have been replaced.
                if batch.snapshot or batch.rows.num_rows or self._alert.state.error:
                    change = await self._transition(keys, batch)
                    await self._record(change, earlier, batch)
                    keys = change.keys
                earlier, self._worked_s = batch.position, time.monotonic()
                self.evaluated_us = time.time_ns() // 1_000

    async def _transition(self, keys: Hashes, batch: Batch) -> Transition:
        definition, last = self._alert.definition, batch.rows.num_columns - 1
        removed = pc.sum(pc.equal(batch.rows.column(last), "removed"), min_count=0).as_py()
        kept = 0 if batch.snapshot else len(keys) - removed
        transitions.check_size(kept + batch.rows.num_rows - removed)
        rows = await rows_of(self._services.queries, definition, batch.rows.remove_column(last))
        return transitions.transition(
            keys, rows[:removed], rows[removed:],
            is_snapshot=batch.snapshot, each_row=definition.each_row,
        )  # fmt: skip

    async def _record(self, change: Transition, earlier: str, batch: Batch) -> None:
        """Stores a batch, unless resuming from the stored position gives the same result."""
        keys, services = change.keys.astype(HASH).tobytes(), self._services
        state = AlertState(position=batch.position, keys=keys, firing=change.firing)
        if change or self._alert.state.error:
            positions = earlier, batch.position
            causes = await causes_of(
                change,
                self._alert.definition,
                positions,
                services.execute,
                services.queries,
                services.diff_slots,
            )
            notification = AlertNotification(
                position=batch.position,
                fired=notifications.stored(change.fired, causes),
                resolved=notifications.stored(change.resolved, causes),
            )
            await self._store(state, notification)
        elif batch.snapshot:
            await self._store(state, None)

    async def _fail(self, error: AlderError) -> None:
        before = self._alert.state
        if error.message != before.error:
            # The message stays out of the log and the notification, as it can quote a value.
            logger.warning("the alert %s fails with %s; see SHOW ALERTS", self._name, error.reason)
            # A position may be the cause, if it must be opaque since a change of privileges.
            position = before.position if error.reason in TEMPORARY else ""
            state = AlertState(
                position=position, keys=before.keys, firing=before.firing, error=error.message
            )
            await self._store(
                state, None if before.error else AlertNotification(error=error.reason)
            )

    async def _store(self, state: AlertState, notification: AlertNotification | None) -> None:
        if notification is not None:
            # Not derived from the position or sequence number, which repeat after a restore.
            notification.id = f"msg_{secrets.token_hex(16)}"
            notification.time_us, notification.firing = time.time_ns() // 1_000, state.firing
        await self._update(UpdateAlertRequest(state=state, notification=notification))

    async def _wait_for_space(self) -> None:
        """Waits while too much is pending, and briefly while a backlog is being delivered."""
        with suppress(TimeoutError):
            async with asyncio.timeout(RETRY_S):
                while len(self._alert.pending) > 1 and not self._alert.delivery_error:
                    await self._updated.wait()
        while (
            len(self._alert.pending) >= PENDING_MAX
            or sum(one.ByteSize() for one in self._alert.pending) >= PENDING_BYTES_MAX
        ):
            await self._updated.wait()
            self._worked_s = time.monotonic()

    async def _deliver_forever(self) -> None:
        while True:
            while not self._alert.pending:
                await self._updated.wait()
            begun_s = time.monotonic()
            while self._alert.pending and not await self._deliver(self._alert.pending[0]):
                await _back_off(begun_s)
                await self._update(UpdateAlertRequest())  # Its rows may have been erased.

    async def _deliver(self, notification: AlertNotification) -> bool:
        """Makes one attempt, and stores its outcome."""
        alert, problem = self._alert, ""
        try:
            if self._services.follower.snapshot.identity.is_held:
                raise unavailable(f"a restored server calls no webhook; {PROMOTE_ADVICE}")
            if not notification.error:  # A failure has no data, and may be a lost privilege.
                await self._check_privileges()
            body = await asyncio.to_thread(notifications.body_of, self._name, notification)
            url = alert.definition.webhook
            await self._services.webhooks.send(url, alert.secret, notification.id, body)
        except AlderError as error:
            problem = error.message
            if problem != alert.delivery_error:
                logger.warning("a notification of the alert %s has to wait: %s", self._name, error)
        await self._update(UpdateAlertRequest(sent=notification.id, delivery_error=problem))
        return not problem

    async def _check_privileges(self) -> None:
        try:
            await self._check()
        except AlderError as error:
            if error.reason is Reason.FORBIDDEN:
                raise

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
                    logger.warning("the alert %s waits for the catalog: %s", self._name, error)
                    await asyncio.sleep(RETRY_S)
            # If another process has stored a transition, the keys in this one are out of date.
            if self._alert.name and alert.version != request.version + request.HasField("state"):
                raise _Superseded
            self._alert = alert
            self._updated.notify()


async def _back_off(since_s: float) -> None:
    """Waits for about half the time that the failure has lasted."""
    pause_s = min(RETRY_S + (time.monotonic() - since_s) / 2, RETRY_S_MAX)
    await asyncio.sleep(pause_s * random.uniform(0.75, 1))
