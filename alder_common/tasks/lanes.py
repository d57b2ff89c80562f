"""Keeps long queries from starving short ones, with an express lane beside the normal queue.

The express lane is one extra execution slot with a time limit. The cost of a query is not known in
advance, so it is found by trial. Work that has been queued for a while gets a trial run in the
express lane, for at most a second. If the work does not finish in that time, the trial is
cancelled, and the work keeps its place in the normal queue. Work that has reached the front of the
normal queue is never cancelled.

Work may thus be started more than once, so it must have no side effects.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any, Final

from alder.common_errors import over_limit
from alder_common.tasks.at_once import will_wait
from alder_common.tasks.watchdog import OUT_OF_MEMORY, WATCHDOG, ShortOfMemory

PATIENCE_S: Final = 0.25
"""How long work is queued before its first trial run. Behind short work, its turn comes sooner."""
TRIAL_S: Final = 1.0
BACKOFF: Final = 8
"""The factor by which the wait grows after each trial.

Trials are repeated because even short work can time out on a busy machine.
"""
INTERRUPT_EVERY_S: Final = 0.02
_ON_TRIAL: Final = ContextVar("on_trial", default=False)


class ExpressLane:
    """One extra execution slot, in which queued work gets a time-limited trial run.

    Short work finishes there instead of waiting behind long work. Use it from one event loop.
    """

    def __init__(self, is_open: Callable[[], bool] = lambda: True) -> None:
        """No work is sent to the lane while ``is_open`` returns false."""
        self._is_open = is_open
        self._waiting: dict[asyncio.Future[None], int] = {}
        """The callers that wait for the lane or hold it, each with its number of earlier trials."""

    async def run[T](self, turn: asyncio.Future[Any], work: Callable[[], Awaitable[T]]) -> T:
        """Runs ``work`` and returns its result.

        The future ``turn`` completes when the work reaches the front of the normal queue. The work
        then runs without a time limit. Until then, the work gets time-limited trial runs. If a
        trial finishes, its result is returned at once.
        """
        trials = 0
        while not turn.done():
            await asyncio.wait([turn], timeout=PATIENCE_S * BACKOFF**trials)
            if turn.done() or not self._is_open():
                continue
            with self._queued(trials) as entered, suppress(_TooLong):
                await asyncio.wait([turn, entered], return_when=asyncio.FIRST_COMPLETED)
                if not turn.done():
                    return await _trial(work)
            trials += 1
        return await work()

    @contextmanager
    def _queued(self, trials: int) -> Iterator[asyncio.Future[None]]:
        """Joins the queue for trial runs. Yields a future that completes when a trial may start.

        Leaving the ``with`` block lets the next waiting caller start its trial.
        """
        entered = asyncio.get_running_loop().create_future()
        if not self._waiting:
            entered.set_result(None)
        self._waiting[entered] = trials
        try:
            yield entered
        finally:
            del self._waiting[entered]
            if entered.done() and self._waiting:
                # Among the waiters with the fewest trials, the newest goes first. It then need not
                # wait for the trials of a whole burst.
                min(reversed(self._waiting), key=self._waiting.__getitem__).set_result(None)


class _TooLong(Exception):
    """A trial run exceeded its time limit."""


async def _trial[T](work: Callable[[], Awaitable[T]]) -> T:
    mark = _ON_TRIAL.set(True)
    try:
        async with asyncio.timeout(TRIAL_S) as limit:
            return await work()
    except TimeoutError as error:
        if limit.expired():
            raise _TooLong from error
        raise
    finally:
        _ON_TRIAL.reset(mark)


class Workers:
    """A thread pool for queries, in which short queries can overtake a queue of long ones.

    Queued work gets time-limited trial runs on an extra thread (:class:`ExpressLane`). Use the pool
    from one event loop.
    """

    def __init__(self, count: int, name: str) -> None:
        # Two extra threads: one for this lane, and one for a query whose whole run is a trial.
        self.threads: Final = ThreadPoolExecutor(count + 2, name)
        self._free = asyncio.Semaphore(count)
        self._express = ExpressLane()

    async def run[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Runs ``work`` when a thread is free.

        ``work`` must use only one thread, and must release that thread if it is cancelled. If it
        fails because other work may have used up the memory, it runs once more.
        """
        will_wait()
        with suppress(ShortOfMemory):
            return await self._run_in_turn(work)
        await WATCHDOG.wait_for_memory()
        return await self._run_in_turn(work)

    async def _run_in_turn[T](self, work: Callable[[], Awaitable[T]]) -> T:
        if not self._free.locked():
            async with self._free:
                return await work()
        if _ON_TRIAL.get():
            return await work()
        turn = asyncio.ensure_future(self._free.acquire())
        try:
            return await self._express.run(turn, work)
        finally:
            if not turn.cancel():
                self._free.release()


async def watched[T](threads: Executor, call: Callable[[], T], interrupt: Callable[[], None]) -> T:
    """Runs a call that evaluates a user's expressions on a thread, under the watchdog.

    If the caller is cancelled, the call is interrupted; see :func:`stopped`. Raises the errors of
    the call, and AlderError(LIMIT) if the watchdog stops it.
    """
    if WATCHDOG.ending:
        await asyncio.Future()  # The client retries once the connection has broken.
    with WATCHDOG.job() as job:
        try:
            running = threads.submit(job.run, call)
            try:
                async with asyncio.timeout(None) as job.timeout:
                    return await asyncio.wrap_future(running)
            finally:
                job.interrupted = True
                await stopped(running, interrupt, lambda: job.abandoned)
                if job.abandoned and job.owner.error is not None:
                    raise job.owner.error
        except Exception as error:
            # Libraries report a refused allocation in many ways, even as damaged data.
            if job.shortage is not None and not job.abandoned:
                raise job.shortage from error
            if isinstance(error, MemoryError):
                raise over_limit(OUT_OF_MEMORY) from error
            raise


async def stopped(
    job: Future[Any], interrupt: Callable[[], None], abandoned: Callable[[], bool] = lambda: False
) -> None:
    """Interrupts a job and waits until its thread is free, even if the caller is cancelled.

    DuckDB ignores an interrupt before its statement has begun, so the interrupt is repeated.
    """
    cancelled = None
    while not job.cancel() and not job.done() and not abandoned():
        interrupt()
        try:
            await asyncio.sleep(INTERRUPT_EVERY_S)
        except asyncio.CancelledError as error:
            cancelled = error
    if cancelled is not None:
        raise cancelled
