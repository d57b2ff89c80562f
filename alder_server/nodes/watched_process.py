"""Connects the watchdog (:mod:`alder_common.tasks.watchdog`) to a server process on Linux.

Allocations are refused through RLIMIT_DATA, which needs no privileges. That limit counts mapped
memory, much of which is never used. So it is set relative to what is mapped at each check.

A process of `alder serve` restarts by exiting, since it has a supervisor. Any other process runs
its command again with ``exec``. It keeps its id, so a service manager sees no crash and adds no
delay.
"""

import ctypes
import fcntl
import multiprocessing
import os
import resource
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import cache, partial
from typing import Final

import duckdb

from alder.sql import duckdb_engine
from alder_common.processes.memory_allocator import give_back_memory, keep_reserve
from alder_common.tasks.watchdog import WATCHDOG, Owner
from alder_server.nodes.offenders import Offenders
from alder_server.nodes.process import IS_STOPPING, MONITOR, RUN_UNTIL_EXIT

_OFFENCES_VARIABLE: Final = "ALDER_OFFENCES_FD"


@cache
def offences_file() -> int:
    """Opens the file of offences, or finds the one from before a restart. Forks inherit it."""
    if inherited := os.environ.pop(_OFFENCES_VARIABLE, ""):
        return int(inherited)
    # Builds of Python for an old C library, such as conda's, lack os.memfd_create.
    descriptor: int = ctypes.CDLL(None, use_errno=True).memfd_create(b"alder-offences", 0)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    os.set_inheritable(descriptor, False)
    fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_APPEND)
    return descriptor


def watch_process(
    limit_bytes: int,
    address: str = "",
    *,
    has_tailer: bool = False,
    may_restart: Callable[[], Awaitable[bool]] | None = None,
) -> None:
    """Starts the watchdog, if this is a server's own process on Linux.

    ``address``: where to listen after a restart, since the port may have been chosen at random.
    With a tailer, no allocation is refused: a decoder might take that for a bad record.
    """
    run = RUN_UNTIL_EXIT.get()
    if run is not None and sys.platform == "linux":
        process = _ThisProcess(limit_bytes, address, has_tailer, may_restart)
        run(WATCHDOG.run_forever(process))
        if monitor := MONITOR.get():
            monitor.restart = process.restart


def restart_if_hung(address: str) -> None:
    """Lets a process that runs no queries, and so has no watchdog, restart itself after a hang."""
    if (monitor := MONITOR.get()) and sys.platform == "linux":
        monitor.restart = partial(_run_command_again, address)


class _ThisProcess:
    """Implements :class:`alder_common.tasks.watchdog.Process`."""

    def __init__(
        self,
        limit_bytes: int,
        address: str,
        has_tailer: bool,
        may_restart: Callable[[], Awaitable[bool]] | None,
    ) -> None:
        self.limit_bytes = limit_bytes
        self._address = address
        self._has_tailer = has_tailer
        self._may_restart = may_restart
        self._offenders = Offenders(offences_file())
        self._statistics = os.open("/proc/self/statm", os.O_RDONLY)
        self._mapped_bytes = 0
        self._given_limit, _ = resource.getrlimit(resource.RLIMIT_DATA)

    def resident_bytes(self) -> int:
        _, resident, files, _, _, data, _ = map(int, os.pread(self._statistics, 200, 0).split())
        self._mapped_bytes = data * resource.getpagesize()
        return (resident - files) * resource.getpagesize()

    def limit_growth(self, size_bytes: int | None) -> None:
        # An operator may lower the hard limit at any time, with prlimit.
        _, hard = resource.getrlimit(resource.RLIMIT_DATA)
        limits = {self._given_limit, hard} - {resource.RLIM_INFINITY}
        if size_bytes is not None and not self._has_tailer:
            limits.add(self._mapped_bytes + size_bytes)
        resource.setrlimit(resource.RLIMIT_DATA, (min(limits, default=hard), hard))
        keep_reserve()

    def give_back_memory(self) -> None:
        # DuckDB has its own allocator, which releases all free memory when any database is closed.
        with suppress(duckdb.Error):
            duckdb_engine.connect().close()
        give_back_memory()

    def check_owner(self, owner: Owner) -> None:
        self._offenders.check(owner, time.monotonic())

    def blame(self, owner: Owner) -> None:
        self._offenders.add(owner, time.monotonic())

    async def may_restart(self) -> bool:
        return self._may_restart is None or IS_STOPPING.get()() or await self._may_restart()

    def restart(self) -> None:
        try:
            if multiprocessing.parent_process() is None and not IS_STOPPING.get()():
                self.limit_growth(None)
                _run_command_again(self._address)
        finally:
            os._exit(1)


def _run_command_again(address: str) -> None:
    for worker in multiprocessing.active_children():
        worker.kill()
        worker.join()
    offences = offences_file()
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):
            os.set_inheritable(descriptor, descriptor in (0, 1, 2, offences))
    # Whoever waited for the ready line may have closed the pipe.
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
    command = [sys.executable, "-P", "-m", "alder", *sys.argv[1:], "--listen", address]
    os.execve(sys.executable, command, os.environ | {_OFFENCES_VARIABLE: str(offences)})
