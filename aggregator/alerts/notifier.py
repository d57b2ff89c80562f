"""Evaluates one alert, and delivers its notifications.

One task stores transitions in the catalog, and another sends only what is stored there. So a repeat
after any failure has the same id, and a receiver that is down does not stop the evaluation.
"""

import asyncio
import logging
import secrets
import time
from collections.abc import Coroutine
from contextlib import aclosing, suppress
from typing import Final

import numpy as np
import pyarrow.compute as pc

from aggregator.alerts import notifications, transitions
from aggregator.alerts.causes import causes_of
from aggregator.alerts.query import rows_of
from aggregator.alerts.transitions import HASH, Hashes, Transition
from aggregator.alerts.worker import RETRY_S, STALLED_S, Worker, back_off
from aggregator.subscriptions.feed import TEMPORARY
from aggregator.subscriptions.service import Batch
from alder.auth.access_list import PROMOTE_ADVICE
from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder.v1.alert_pb2 import AlertNotification, AlertState, UpdateAlertRequest
from alder.v1.query_pb2 import SubscribeRequest

logger = logging.getLogger(__name__)
PENDING_MAX: Final = 100
PENDING_BYTES_MAX: Final = 128 << 10
"""At these limits the evaluation pauses. The next notification then has the net change."""


class Notifier(Worker):
    """Runs one generation of an alert."""

    kind = "alert"

    def _tasks(self) -> list[Coroutine[None, None, None]]:
        return [*super()._tasks(), self._deliver_forever()]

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
                await back_off(begun_s)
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
