"""Runs a server process: starts its components, reports readiness, and stops them on a signal."""

import asyncio
import fcntl
import gc
import logging
import os
import resource
import signal
import sys
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from typing import Final

import uvloop

from alder import __version__
from alder_common.host.machine import THIS_HOST, sample_disks_forever
from alder_common.logs.lines import is_defect
from alder_common.logs.setup import configure_logs, log_lost_exception, summarize_repeats
from alder_common.processes.memory_allocator import share_memory
from alder_common.tasks.supervisor import keep_running
from alder_common.traces import exporting
from alder_server.nodes.monitor import Monitor, Pulse

logger = logging.getLogger(__name__)
Build = Callable[[AsyncExitStack], Awaitable[str]]
"""A function that starts a process's components and registers their cleanup on the stack.

It returns the message to print when the process is ready.
"""

SWITCH_INTERVAL_S: Final = 0.001
"""The longest time for which a thread that runs Python code can block the event loop."""
DESCRIPTOR_TABLE_SIZE: Final = 16_384
"""The files and sockets for which a process has room from the start. Each takes 8 bytes."""
IS_STOPPING: Final[ContextVar[Callable[[], bool]]] = ContextVar("stopping", default=lambda: False)
"""Holds a function that returns true once a stop signal has arrived.

A signal does not interrupt startup, so long waits during startup must poll this function.
"""
FAIL: Final[ContextVar[Callable[[Exception], None]]] = ContextVar("fail", default=lambda _: None)
"""Holds a function that stops the process in an orderly way, and ends it with the given error."""
RUN_UNTIL_EXIT: Final[ContextVar[Callable[[Coroutine[None, None, None]], None] | None]] = (
    ContextVar("run_until_exit", default=None)
)
"""Holds a function that runs a task until all components have stopped."""
MONITOR: Final[ContextVar[Monitor | None]] = ContextVar("monitor", default=None)
"""Holds the monitor of this process."""


def run_until_signal(build: Build, warnings: Sequence[str] = ()) -> None:
    """Starts a server's components with ``build``, and runs until SIGTERM or SIGINT.

    The components then stop in reverse order. Standard output gets only the message that the server
    is ready, and the warnings. All other output goes to standard error.
    """
    run_parts(build, partial(say_ready, warnings), [signal.SIGTERM, signal.SIGINT])


def say_ready(warnings: Sequence[str], line: str) -> None:
    """Prints ``line``, the message that the server is ready, followed by the warnings.

    Everything is printed in a single write, because a parent process may close the pipe as soon as
    it has read the first line.
    """
    for warning in warnings:
        logger.warning("%s", warning)
    print("".join([f"{line}\n", *(f"warning: {one}\n" for one in warnings)]), end="", flush=True)


@contextmanager
def server_process(log_format: str, log_level: str, node: str) -> Iterator[None]:
    """Sets up a server process: logging, the limit of open files and other global settings.

    Forked processes inherit these settings. With the JSON log format, a fatal error inside the
    ``with`` block is also logged as JSON.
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
        logger.critical("the server stopped because of a fatal error", exc_info=error)
        sys.exit(1)


def run_parts(
    build: Build, ready: Callable[[str], None], signals: Sequence[int], pulse: Pulse | None = None
) -> None:
    """Starts a process's components with ``build``, and runs until one of ``signals`` arrives.

    Once the components have started, ``ready`` is called with the message that ``build`` returned.
    A supervisor that watches the process for hangs passes a ``pulse``.
    """
    _grow_descriptor_table()
    monitor = Monitor(signals, pulse)
    with (
        monitor.running(),
        exporting(),
        asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner,
    ):
        runner.run(_run(build, ready, monitor))


def allow_open_files() -> None:
    """Increases this process's limit of open files to the hard limit.

    The default is often 1024, which is too low because each shard has a dozen or more open files.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def _grow_descriptor_table() -> None:
    """Makes Linux size its table of this process's open files now. A fork does not inherit it.

    Otherwise the table doubles on demand. In a process with threads, each doubling blocks the query
    that opens a file, or the event loop that accepts a connection, for 5 to 10 ms.
    """
    if sys.platform == "linux":
        limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        with suppress(OSError), open(os.devnull, "rb") as file:
            os.close(fcntl.fcntl(file, fcntl.F_DUPFD, min(limit, DESCRIPTOR_TABLE_SIZE) - 1))


async def _run(build: Build, ready: Callable[[str], None], monitor: Monitor) -> None:
    stop = asyncio.Event()
    IS_STOPPING.set(stop.is_set)
    failures: list[Exception] = []

    def fail(error: Exception) -> None:
        failures.append(error)
        stop.set()

    FAIL.set(fail)
    loop = asyncio.get_running_loop()
    MONITOR.set(monitor)
    monitor.receive_signals(loop, stop.set)
    loop.set_exception_handler(log_lost_exception)
    tasks = [
        asyncio.create_task(keep_running("log line summary", summarize_repeats)),
        asyncio.create_task(keep_running("disk forecast", sample_disks_forever)),
    ]
    RUN_UNTIL_EXIT.set(lambda work: tasks.append(asyncio.create_task(work)))
    async with AsyncExitStack() as stack:
        stack.callback(_raise_first, failures)
        line = await build(stack)
        # Exclude modules and services from garbage collection, because they live as long as the
        # process. Scanning them would pause all threads for tens of milliseconds each time.
        gc.collect()
        gc.freeze()
        logger.info("started, version %s: %s", __version__, line.partition("\n")[0])
        monitor.pulse.keep_beating(loop)
        ready(line)
        await stop.wait()
        logger.info("draining")
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    logger.info("stopped")


def _raise_first(failures: Sequence[Exception]) -> None:
    if failures:
        raise failures[0]
