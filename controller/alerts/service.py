"""The catalog's calls for alerts.

Alerts are divided among the processes that have recently claimed some. This only avoids duplicate
work: if two processes evaluate one alert, compare-and-swap lets one of them store each transition.
"""

import asyncio
import secrets
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from alder.errors import AlderError
from alder.v1 import alert_pb2, common_pb2
from alder_common.cluster.rendezvous import owner
from alder_common.cluster.work_states import is_sink
from alder_common.rpc.caller import IDENTITY
from controller.alerts import edits, health
from controller.catalog import Catalog
from controller.changes import CatalogState, Change, PutAlertProgress
from controller.settings import ControllerSettings

COMMIT_DELAY_S: Final = 0.1
"""How long updates are collected for one commit, so that busy alerts can't occupy the store."""
_SECRET_BYTES: Final = 32


@dataclass(slots=True)
class _Update:
    request: alert_pb2.UpdateAlertRequest
    error: AlderError | None = None


class AlertRequests:
    """The part of :class:`controller.service.Controller` for alerts. Methods raise AlderError."""

    def __init__(
        self, catalog: Catalog, settings: ControllerSettings, monotonic_s: Callable[[], float]
    ) -> None:
        self._catalog = catalog
        self._settings = settings
        self._monotonic_s = monotonic_s
        self._worker_leases: dict[str, float] = {}
        self._evaluated_us: dict[str, int] = {}
        self._started_s = monotonic_s()
        self._active_s: dict[str, float] = {}
        """When each alert was last created or evaluated, by this controller's clock."""
        self._updates: list[_Update] = []

    def alert_problems(self) -> list[common_pb2.Problem]:
        """The problems of the alerts that can't notify anybody."""
        now_s = self._monotonic_s()
        return [
            problem
            for name, alert in sorted(self._catalog.state.alerts.items())
            for problem in health.problems_of(
                alert, now_s - self._active_s.get(name, self._started_s)
            )
        ]

    async def create_alert(
        self, request: alert_pb2.CreateAlertRequest, timeout_s: float | None = None
    ) -> alert_pb2.CreateAlertResponse:
        """Creates or replaces an alert. No other response for users has its secret."""
        self._catalog.check_open()
        secret, caller = secrets.token_bytes(_SECRET_BYTES), IDENTITY.get()
        now_us = time.time_ns() // 1_000
        state = await self._catalog.change(
            lambda now: edits.created(now, request, secret, self._settings, caller, now_us)
        )
        self._active_s[request.name] = self._monotonic_s()
        alert = state.alerts[request.name]
        return alert_pb2.CreateAlertResponse(secret=b"" if is_sink(alert) else alert.secret)

    async def drop_alert(
        self, request: alert_pb2.DropAlertRequest, timeout_s: float | None = None
    ) -> alert_pb2.DropAlertResponse:
        """Drops an alert with its pending notifications."""
        self._catalog.check_open()
        await self._catalog.change(lambda now: edits.dropped(now, request))
        return alert_pb2.DropAlertResponse()

    async def list_alerts(
        self, request: alert_pb2.ListAlertsRequest, timeout_s: float | None = None
    ) -> alert_pb2.ListAlertsResponse:
        """Lists the alerts on whose names the caller has a privilege."""
        self._catalog.check_open()
        caller = IDENTITY.get()
        return alert_pb2.ListAlertsResponse(
            alerts=[
                edits.shown(alert, caller, self._evaluated_us.get(name, 0))
                for name, alert in sorted(self._catalog.state.alerts.items())
                if caller.sees(name)
            ]
        )

    async def claim_alerts(
        self, request: alert_pb2.ClaimAlertsRequest, timeout_s: float | None = None
    ) -> alert_pb2.ClaimAlertsResponse:
        """Renews a worker's lease, and returns its share of the alerts. Stores nothing."""
        self._catalog.check_open()
        alerts, now_s = self._catalog.state.alerts, self._monotonic_s()
        leases = {**self._worker_leases, request.worker: now_s + self._settings.lease_s}
        self._worker_leases = {worker: end_s for worker, end_s in leases.items() if end_s > now_s}
        self._active_s = {
            name: now_s
            if request.evaluated_us.get(name, 0) not in (0, self._evaluated_us.get(name))
            else self._active_s.get(name, self._started_s)
            for name in alerts
        }
        self._evaluated_us = {
            name: request.evaluated_us.get(name) or self._evaluated_us.get(name, 0)
            for name in alerts
        }
        return alert_pb2.ClaimAlertsResponse(
            generations={
                name: alert.generation
                for name, alert in alerts.items()
                if owner(name, self._worker_leases) == request.worker and not alert.is_paused
            },
            sinks=[name for name, alert in alerts.items() if is_sink(alert)],
            renew_ms=round(self._settings.lease_s * 1000 / 3) if alerts else 0,
        )

    async def update_alert(
        self, request: alert_pb2.UpdateAlertRequest, timeout_s: float | None = None
    ) -> alert_pb2.Alert:
        """Stores an alert's progress durably, and returns the alert."""
        self._catalog.check_open()
        if not request.sent and not request.HasField("state"):
            state = self._catalog.state
            return edits.updated(state.alerts.get(request.name), request, state.snapshot, 0)
        if not self._updates:
            self._next_commit = asyncio.create_task(self._commit_updates())
        update = _Update(request)
        self._updates.append(update)
        outcome = await asyncio.shield(self._next_commit)
        if isinstance(outcome, AlderError):
            raise outcome
        if update.error is not None:
            raise update.error
        return outcome.alerts[request.name]

    async def _commit_updates(self) -> CatalogState | AlderError:
        """Returns its error, because all callers may have been cancelled."""
        await asyncio.sleep(COMMIT_DELAY_S)
        updates, self._updates = self._updates, []
        try:
            self._catalog.check_open()
            return await self._catalog.change(partial(_progress, updates))
        except AlderError as error:
            return error


def _progress(updates: Sequence[_Update], state: CatalogState) -> Sequence[Change]:
    alerts, now_us = dict(state.alerts), time.time_ns() // 1_000
    for one in updates:
        name, one.error = one.request.name, None
        try:
            alerts[name] = edits.updated(alerts.get(name), one.request, state.snapshot, now_us)
        except AlderError as error:
            one.error = error
    changes = list[Change]()
    for number, (name, alert) in enumerate(alerts.items()):
        if alert != state.alerts[name]:
            # Several sinks may hold one collection, and a hold is known by its time.
            moved = edits.moved_holds(alert, state.snapshot, now_us + number)
            state = state.applied(moved) if moved else state
            changes += PutAlertProgress(alert), *moved
    return changes
