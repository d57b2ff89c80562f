"""Runs a server process: starts its parts, says when it is ready, and stops them on a signal."""

import asyncio
import gc
import logging
import resource
import signal
import sys
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Final

import uvloop

from alder import __version__
from alder.runtime.logs.lines import is_defect
from alder.runtime.logs.setup import configure_logs, log_lost_exception, summarize_repeats
from alder.runtime.machine import THIS_HOST
from alder.runtime.memory_allocator import share_memory
from alder.runtime.traces import exporting

logger = logging.getLogger(__name__)
Build = Callable[[AsyncExitStack], Awaitable[str]]
"""Starts all parts, puts their clean-up on the stack, and returns the text of the ready line."""

SWITCH_INTERVAL_S: Final = 0.001
"""The longest time that a thread with Python code keeps the event loop waiting."""
IS_STOPPING: Final[ContextVar[Callable[[], bool]]] = ContextVar("stopping", default=lambda: False)
"""A signal does not interrupt a start, so a part that waits for long has to ask."""


def run_until_signal(build: Build, warnings: Sequence[str] = ()) -> None:
    """Runs until SIGTERM or SIGINT, then stops the parts in reverse order.

    Standard output gets only the ready line and the warnings; the rest goes to standard error.
    """
    run_parts(build, partial(say_ready, warnings), [signal.SIGTERM, signal.SIGINT])


def say_ready(warnings: Sequence[str], line: str) -> None:
    """In one write, since a program may close the pipe once it has the ready line."""
    for warning in warnings:
        logger.warning("%s", warning)
    print("".join([f"{line}\n", *(f"warning: {one}\n" for one in warnings)]), end="", flush=True)


@contextmanager
def server_process(log_format: str, log_level: str, node: str) -> Iterator[None]:
    """Sets what holds for a whole process, and for those that it forks.

    Where lines are JSON, so is the error that ends the server.
    """
    configure_logs(log_format, log_level, node)
    allow_open_files()
    THIS_HOST.version = __version__
    share_memory()
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    try:
        yield
    except Exception as error:
        if log_format != "json" and not is_defect(error):
            raise
        logger.critical("the server can't run", exc_info=error)
        sys.exit(1)


def run_parts(build: Build, ready: Callable[[str], None], signals: Sequence[int]) -> None:
    """Starts the parts, tells ``ready`` the ready line, and stops them on one of the signals."""
    with exporting(), asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(_run(build, ready, signals))


def allow_open_files() -> None:
    """Raises the limit of open files, which is often 1024; each shard needs some dozen files."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


async def _run(build: Build, ready: Callable[[str], None], signals: Sequence[int]) -> None:
    stop = asyncio.Event()
    IS_STOPPING.set(stop.is_set)
    loop = asyncio.get_running_loop()
    for number in signals:
        loop.add_signal_handler(number, stop.set)
    loop.set_exception_handler(log_lost_exception)
    summaries = asyncio.create_task(summarize_repeats())
    async with AsyncExitStack() as stack:
        line = await build(stack)
        # Exclude modules and services from garbage collection, because they live as long as the
        # process. Searching them would stop all threads for some ten milliseconds each time.
        gc.collect()
        gc.freeze()
        logger.info("started, version %s: %s", __version__, line.partition("\n")[0])
        ready(line)
        await stop.wait()
        logger.info("draining")
    summaries.cancel()
    await asyncio.wait([summaries])
    logger.info("stopped")
