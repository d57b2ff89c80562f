"""A backstop for statements that DuckDB can neither limit nor interrupt.

DuckDB's memory limit does not cover single values, and DuckDB notices an interrupt only between two
vectors of rows. So every piece of work that evaluates a user's expressions runs as a watched *job*.

**Memory.** A process above its limit first gives free memory back, and then stops the job that is
the likely cause. A little above the limit, the operating system refuses large allocations. That
ends even a job that ignores interrupts, and the process survives. If the process grows further all
the same, it is restarted.

**Time.** A thread can't be killed. If a job keeps running after it was interrupted, its owner gets
an error, and the process is restarted.

Use this module from the event loop. Jobs are only limited while :meth:`Watchdog.run_forever` runs.
"""

import asyncio
import logging
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Final, Protocol

from alder.errors import AlderError, Reason
from alder_common.logs.repeats import ALWAYS
from alder_common.tasks.supervisor import keep_running

logger = logging.getLogger(__name__)
CHECK_EVERY_S: Final = 0.025
IDLE_CHECKS: Final = 40
"""After this many checks without a job, the watchdog sleeps until the next job."""
STOP_S_MAX: Final = 3.0
"""How long an interrupted job may stay in one call. Time without the CPU does not count."""
PROGRESS_WEIGHT: Final = 0.1
"""Time counts this little while a job moves through our own code, which will end by itself."""
REPLY_S: Final = 0.2
"""The time for the offender's error to reach its client before the process ends."""
REFUSAL_SHARE: Final = 1 / 16
"""Large allocations are refused at this share of the limit above the limit."""
RESTART_SHARE: Final = 1 / 4
"""The process is restarted at this share of the limit above the limit."""
JOBS_SHARE_MIN: Final = 1 / 4
"""Jobs may always add this share of the limit, so that other uses of memory can't starve them."""
SMALL_BYTES: Final = 12 << 20
"""The process may always grow this much from one check to the next, for its other work.

It is less than the blocks of 16 MiB in which DuckDB allocates many strings.
"""
OUT_OF_MEMORY: Final = (
    "the query needs more memory than a server process may use; use shorter strings and lists, or "
    "give the server more memory with --memory"
)
_OVER_LIMIT: Final = (
    "the query took a server process over its memory limit and could not be stopped, so the "
    "process restarts; use shorter strings and lists"
)
_STUCK: Final = (
    f"the query was still inside one function {STOP_S_MAX:g} s after it was interrupted, so its "
    "server process restarts; use shorter strings and lists"
)


class ShortOfMemory(AlderError):
    """A job failed while the process was short of memory, but another job may be the cause."""


@dataclass(slots=True)
class Owner:
    """The query for which jobs run. ``error`` is set if the watchdog ends the query."""

    user: str = ""
    sql: str = ""
    query_id: str = ""
    error: AlderError | None = None


class Process(Protocol):
    """What the watchdog needs from the process that it watches."""

    limit_bytes: int

    def resident_bytes(self) -> int:
        """The memory in use, without mapped files."""

    def limit_growth(self, size_bytes: int | None) -> None:
        """Makes allocations fail once the process has grown by this much; None ends the limit."""

    def give_back_memory(self) -> None:
        """Returns free memory to the operating system. Blocks."""

    def check_owner(self, owner: Owner) -> None:
        """Raises AlderError(QUARANTINED) if the owner has caused too many restarts."""

    def blame(self, owner: Owner) -> None:
        """Records that the owner has made a restart necessary."""

    async def may_restart(self) -> bool:
        """True if the process may restart now. Otherwise waits a moment before it returns."""

    def restart(self) -> None:
        """Ends the process at once, and has it replaced."""


@dataclass(eq=False, slots=True)
class Job:
    """Work on a thread. ``timeout`` encloses the wait for its result."""

    owner: Owner
    base_bytes: int
    """The least memory that the process has used since the job began."""
    timeout: asyncio.Timeout | None = None
    interrupted: bool = False
    abandoned: bool = False
    """The process is about to end, so nobody needs to wait for the job's thread."""
    shortage: AlderError | None = None
    """Set once the process is above its limit. If the job then fails, this is its error."""
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    ignored_s: float = 0.0
    _thread: int = 0
    _instruction: tuple[int, int] | None = None

    def run[T](self, call: Callable[[], T]) -> T:
        """Does the job's work. Call it on the job's thread."""
        self._thread = threading.get_ident()
        return call()

    def stop(self) -> None:
        """Makes the task that waits for the job interrupt it."""
        if self.timeout is not None and not self.interrupted:
            self.timeout.reschedule(0)

    def has_moved(self) -> bool:
        """True if the job's thread is at another Python instruction than at the last call."""
        frame, before = sys._current_frames().get(self._thread), self._instruction
        self._instruction = None if frame is None else (id(frame), frame.f_lasti)
        return self._instruction != before


_OWNER: Final[ContextVar[Owner | None]] = ContextVar("owner", default=None)


class Watchdog:
    """Watches the jobs of a process."""

    def __init__(self) -> None:
        self.restarting = False
        """Announces a restart, so that the leaves with the other replicas postpone theirs."""
        self.ending = False
        """A job has been abandoned. Its thread still uses what a new job might be given."""
        self._process: Process | None = None
        self._jobs: list[Job] = []
        """Oldest first."""
        self._resident_bytes = 0
        self._awake = asyncio.Event()
        self._relief: asyncio.Task[None] | None = None
        self._restart: asyncio.Task[None] | None = None

    def has_owner(self) -> bool:
        """True inside :meth:`owned_by`."""
        return _OWNER.get() is not None

    @contextmanager
    def owned_by(self, owner: Owner) -> Iterator[None]:
        """Attributes the jobs of the ``with`` block to a query, unless an outer block does.

        Raises AlderError: QUARANTINED if the owner is held back, LIMIT if a job causes a restart.
        """
        if self._process is None or _OWNER.get() is not None:
            yield
            return
        self._process.check_owner(owner)
        mark = _OWNER.set(owner)
        try:
            yield
        except Exception as error:
            if owner.error is None or owner.error is error:
                raise
            raise owner.error from error
        finally:
            _OWNER.reset(mark)

    @contextmanager
    def job(self) -> Iterator[Job]:
        """Watches a job for the duration of the ``with`` block."""
        if self._process is not None and not self._awake.is_set():
            self._awake.set()
            self.check(self._process, 0.0)
        job = Job(_OWNER.get() or Owner(), self._resident_bytes)
        self._jobs.append(job)
        try:
            yield job
        finally:
            self._jobs.remove(job)
            job.ended.set()

    async def wait_for_memory(self) -> None:
        """Waits until the process is no longer short of memory."""
        if self._relief is not None:
            await asyncio.wait([self._relief])

    async def run_forever(self, process: Process) -> None:
        """Enforces the limits until it is cancelled."""
        self._process = process
        try:
            await keep_running("watchdog", lambda: self._watch(process))
        finally:
            self._process = None
            process.limit_growth(None)

    async def _watch(self, process: Process) -> None:
        while await self._awake.wait():
            idle = 0
            while idle < IDLE_CHECKS:
                wall_s, cpu_s = time.monotonic(), time.process_time()
                await asyncio.sleep(CHECK_EVERY_S)
                with suppress(MemoryError):
                    spent_s = min(time.monotonic() - wall_s, time.process_time() - cpu_s)
                    self.check(process, spent_s)
                idle = 0 if self._jobs else idle + 1
            self._awake.clear()
            process.limit_growth(None)

    def check(self, process: Process, spent_s: float) -> None:
        """Checks the limits once. ``spent_s``: how long the process ran since the last check."""
        excess_bytes = self._excess_bytes(process)
        free_bytes = int(process.limit_bytes * REFUSAL_SHARE) - excess_bytes
        process.limit_growth(max(free_bytes, SMALL_BYTES))
        for job in self._jobs:
            if job.interrupted:
                job.ignored_s += spent_s * (PROGRESS_WEIGHT if job.has_moved() else 1.0)
        if any(job.ignored_s > STOP_S_MAX for job in self._jobs):
            # A younger job may only be waiting for a thread or a lock that the oldest one holds.
            oldest = next(job for job in self._jobs if job.ignored_s > STOP_S_MAX / 2)
            self._begin_restart(process, oldest, _OVER_LIMIT if oldest.shortage else _STUCK)
        if excess_bytes <= 0:
            return
        suspects = self._mark_suspects()
        if self._relief is None or self._relief.done():
            self._relief = asyncio.create_task(self._relieve(process))
        if excess_bytes > process.limit_bytes * RESTART_SHARE and suspects[-1].interrupted:
            self._begin_restart(process, suspects[-1], _OVER_LIMIT)

    def _excess_bytes(self, process: Process) -> int:
        """Measures how far the process is above its limit. Without jobs, it is always below."""
        base_bytes = self._resident_bytes = process.resident_bytes()
        for job in self._jobs:
            job.base_bytes = min(job.base_bytes, self._resident_bytes)
            base_bytes = min(base_bytes, job.base_bytes)
        least_bytes = base_bytes + int(process.limit_bytes * JOBS_SHARE_MIN)
        return self._resident_bytes - max(process.limit_bytes, least_bytes)

    def _mark_suspects(self) -> list[Job]:
        """Returns the jobs that ran during most of the growth, and sets the error of all jobs."""
        middle_bytes = (min(job.base_bytes for job in self._jobs) + self._resident_bytes) // 2
        suspects = [job for job in self._jobs if job.base_bytes <= middle_bytes]
        for job in self._jobs:
            kind = AlderError if suspects == [job] else ShortOfMemory
            job.shortage = job.shortage or kind(Reason.LIMIT, OUT_OF_MEMORY)
        return suspects

    async def _relieve(self, process: Process) -> None:
        """Stops one suspect after another, the youngest first, until memory is below the limit."""
        while True:
            suspects = self._mark_suspects() if self._excess_bytes(process) > 0 else []
            # Even this needs some memory, and perhaps a new thread.
            with suppress(MemoryError, RuntimeError):
                await asyncio.to_thread(process.give_back_memory)
            # The memory of a suspect that has just ended may not have been given back.
            if not all(job in self._jobs for job in suspects):
                continue
            if not suspects or self._excess_bytes(process) <= 0:
                return
            suspects[-1].stop()
            await suspects[-1].ended.wait()

    def _begin_restart(self, process: Process, job: Job, cause: str) -> None:
        if self._restart is None or self._restart.done():
            self._restart = asyncio.create_task(self._restart_for(process, job, cause))

    async def _restart_for(self, process: Process, job: Job, cause: str) -> None:
        owner = job.owner
        process.blame(owner)
        fields = {"query_id": owner.query_id, "user": owner.user, "sql": owner.sql[:200]}
        logger.error("%s", cause, extra={**ALWAYS, **fields})
        while not await process.may_restart():
            if job not in self._jobs:
                logger.info("the query has ended, so this process needs no restart", extra=fields)
                return
        owner.error = AlderError(Reason.LIMIT, cause)
        self.ending = job.abandoned = True
        await asyncio.sleep(REPLY_S)
        process.restart()


WATCHDOG: Final = Watchdog()
