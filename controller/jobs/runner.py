"""Runs the jobs in the catalog, including those that another controller started."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from typing import Final

from alder.errors import AlderError
from alder.states.jobs import Job, Step
from alder_common.logs.repeats import ALWAYS
from alder_common.tasks.supervisor import keep_running
from controller.catalog import Catalog
from controller.jobs.driver import StepDriver
from controller.jobs.scheduling import scheduled
from controller.jobs.survey import Survey

logger = logging.getLogger(__name__)
TICK_S: Final = 1.0


async def after_each_change(catalog: Catalog, work: Callable[[], Awaitable[None]]) -> None:
    """Calls ``work`` after each catalog change, and at least every ``TICK_S`` seconds, forever."""
    while True:
        before = catalog.state
        try:
            await work()
        except AlderError as error:
            logger.warning("replica maintenance is not possible for now: %s", error)
        if catalog.state is before:
            with suppress(TimeoutError):
                async with asyncio.timeout(TICK_S):
                    await catalog.changed()


class JobRunner:
    """Keeps one task for each operation that is under way."""

    def __init__(self, catalog: Catalog, survey: Survey, grace_s: float) -> None:
        self._catalog = catalog
        self._survey = survey
        self._grace_s = grace_s
        self._drivers: dict[tuple[int, int, Step], tuple[StepDriver, asyncio.Task[None]]] = {}
        self._verified: dict[int, set[int]] = {}
        self._logged = {job.job_id: job.state for job in catalog.state.jobs.values()}

    async def run_forever(self) -> None:
        """Schedules and drives operations until cancelled."""
        self._drivers.clear()  # A failure of this loop has ended their tasks.
        async with asyncio.TaskGroup() as tasks:
            await after_each_change(self._catalog, lambda: self._follow(tasks))

    def described(self, job: Job) -> Job:
        """Returns a copy of the job in which each waiting operation shows why it is waiting.

        These reasons are kept only in memory, not in the catalog.
        """
        operations = list(job.operations)
        for (job_id, index, step), (driver, _) in self._drivers.items():
            if job_id == job.job_id and (one := operations[index]).step is step:
                operations[index] = replace(one, detail=one.detail or driver.waits_for)
        return replace(job, operations=tuple(operations))

    async def _follow(self, tasks: asyncio.TaskGroup) -> None:
        down_s = self._survey.down_s(self._catalog.state.snapshot)
        lost = {leaf for leaf, seconds in down_s.items() if seconds >= self._grace_s}
        await self._catalog.change(lambda state: scheduled(state, lost, time.time_ns() // 1_000))
        jobs = self._catalog.state.jobs
        running = {
            (job.job_id, index, one.step)
            for job in jobs.values()
            for index, one in enumerate(() if job.has_ended else job.operations)
            if one.is_running
        }
        self._verified = {key[0]: self._verified.get(key[0], set()) for key in running}
        for key in self._drivers.keys() - running:
            self._drivers.pop(key)[1].cancel()
        for key in running - self._drivers.keys():
            verified = self._verified[key[0]]
            driver = StepDriver(self._catalog, self._survey, self._grace_s, *key[:2], verified)
            step = keep_running("job step", driver.run, of=f"job {key[0]}")
            self._drivers[key] = driver, tasks.create_task(step)
        for job in jobs.values():
            if self._logged.get(job.job_id) is not job.state:
                _log(job)
        self._logged = {job.job_id: job.state for job in jobs.values()}


def _log(job: Job) -> None:
    why = next((f": {one.detail}" for one in job.operations if one.step is Step.UNDONE), "")
    kind, state = job.kind.name.lower(), job.state.name.lower()
    logger.info("job %d (%s): %s%s", job.job_id, kind, state, why, extra=ALWAYS)
