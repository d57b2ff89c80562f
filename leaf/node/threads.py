"""Runs blocking work on worker threads, so that it does not stall the event loop.

A caller that is cancelled or times out still waits until its thread has finished. Otherwise the
caller would release its shards, and a shard could be closed while the thread still reads it.
"""

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor
from functools import partial

from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder_common.tasks.lanes import Workers, stopped, watched
from leaf.engine.duckdb_pool import Cancellation


async def uninterrupted[T](threads: Executor, call: Callable[[], T]) -> T:
    """Runs a call on a thread, and waits for it to finish even if the caller is cancelled."""
    future = asyncio.get_running_loop().run_in_executor(threads, call)
    try:
        return await asyncio.shield(future)
    except asyncio.CancelledError:
        await asyncio.wait({future})
        raise
    except MemoryError as error:
        # The watchdog refuses large allocations until it has stopped the query that is the cause.
        raise unavailable("the leaf is short of memory; try again") from error


async def interruptible[T](
    threads: Executor, call: Callable[[], T], cancellation: Cancellation, timeout_s: float | None
) -> T:
    """Runs a call on a thread, and stops it if the caller times out or is cancelled.

    A running call is stopped through ``cancellation``. A call that has not started yet never runs.

    Raises AlderError(DEADLINE), and the errors of the call.
    """
    job = threads.submit(call)
    try:
        async with asyncio.timeout(timeout_s):
            return await asyncio.wrap_future(job)
    except TimeoutError as error:
        raise _too_late() from error
    finally:
        await stopped(job, cancellation.cancel)


async def in_turn[T](
    workers: Workers, call: Callable[[Cancellation], T], timeout_s: float | None
) -> T:
    """Runs a read-only call on one of the query threads.

    If all threads are busy, the call waits for a free thread. While it waits, it may be tried on an
    extra thread with a short time limit. This lets a short call finish without waiting behind long
    calls.

    Raises AlderError(DEADLINE), and the errors of the call.
    """

    def attempt() -> Awaitable[T]:
        cancellation = Cancellation()
        return watched(workers.threads, partial(call, cancellation), cancellation.cancel)

    try:
        async with asyncio.timeout(timeout_s):
            return await workers.run(attempt)
    except TimeoutError as error:
        raise _too_late() from error


def _too_late() -> AlderError:
    return AlderError(Reason.DEADLINE, "the query was cancelled or its deadline passed")
