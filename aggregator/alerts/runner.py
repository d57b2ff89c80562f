"""Runs the alerts and sinks that the controller assigns to this process."""

import asyncio
import logging
import secrets
from collections.abc import Callable, Container, Mapping
from contextlib import suppress
from functools import partial
from typing import Final

from aggregator.alerts.notifier import Notifier
from aggregator.alerts.worker import Services, Worker
from alder.errors import AlderError
from alder.v1.alert_pb2 import ClaimAlertsRequest
from alder_common.tasks.supervisor import keep_running

logger = logging.getLogger(__name__)
_TIMEOUT_S: Final = 2.0
_RETRY_S: Final = 1.0
_PAUSE_S: Final = 0.05


class AlertRunner:
    """Starts and stops one worker for each assigned alert or sink."""

    def __init__(self, services: Services, new_sink: Callable[[str, int], Worker]) -> None:
        """``new_sink`` makes the worker for a name and a generation."""
        self._new_sink = new_sink
        self._services = services
        self._id = secrets.token_hex(8)
        self._workers: dict[str, tuple[Worker, asyncio.Task[None]]] = {}

    async def run_forever(self) -> None:
        """Claims alerts periodically and after each change of the catalog, until cancelled."""
        follower = self._services.follower
        try:
            while True:
                revision = follower.snapshot.revision
                renew_s = await self._claim()
                await asyncio.sleep(_PAUSE_S)
                with suppress(TimeoutError):
                    async with asyncio.timeout(renew_s or None):
                        while follower.snapshot.revision == revision:
                            await follower.changed()
        finally:
            await self._assign({}, ())

    async def _claim(self) -> float:
        """Returns the time until the next claim; 0 if there are no alerts."""
        evaluated_us = {name: one.evaluated_us for name, (one, _) in self._workers.items()}
        request = ClaimAlertsRequest(worker=self._id, evaluated_us=evaluated_us)
        try:
            response = await self._services.node.catalog.claim_alerts(request, _TIMEOUT_S)
        except AlderError as error:
            # The catalog's follower logs an outage.
            logger.debug("can't claim alerts: %s", error)
            return _RETRY_S
        await self._assign(response.generations, response.sinks)
        return response.renew_ms / 1_000

    async def _assign(self, generations: Mapping[str, int], sinks: Container[str]) -> None:
        ended = [
            self._workers.pop(name)[1]
            for name, (worker, _) in list(self._workers.items())
            if worker.generation != generations.get(name)
        ]
        # A task group loses a cancellation that coincides with an error of one of its tasks.
        while ended := [task for task in ended if task.cancel()]:
            await asyncio.wait(ended, timeout=_RETRY_S)
        for name in generations.keys() - self._workers.keys():
            new = self._new_sink if name in sinks else partial(Notifier, self._services)
            worker = new(name, generations[name])
            running = keep_running("alert", worker.run_forever, of=name)
            self._workers[name] = worker, asyncio.create_task(running)
