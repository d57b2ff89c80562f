"""Forks the processes of a server, restarts those that exit, and stops them in order.

The processes are forked after all modules are imported, so they share the modules' memory and start
quickly. The supervisor itself never starts gRPC or a thread, because gRPC and threads don't work in
a forked child.
"""

import gc
import logging
import multiprocessing
import signal
import socket
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from multiprocessing.connection import Connection, wait
from typing import Final

from alder.common_errors import unavailable
from alder.errors import AlderError
from alder_common.logs.repeats import ALWAYS
from alder_common.processes.child_process import end_with_parent
from alder_common.telemetry.latency import LATENCIES
from alder_server.nodes.process import Build, run_parts

logger = logging.getLogger(__name__)
RESTART_S: Final = 1.0
"""The minimum time between two starts of a process, which prevents a tight crash loop."""
CHECK_S: Final = 2.0
_FORK: Final = multiprocessing.get_context("fork")
_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)


class Child:
    """A supervised server process. The same object is reused across restarts."""

    def __init__(self, number: int, name: str, build: Build) -> None:
        self.name = name
        self._number = number
        self._build = build

    def start(self) -> None:
        """Forks the process, without waiting until it is ready."""
        self._report, reporting = _FORK.Pipe(duplex=False)
        self.process = _FORK.Process(target=self._run, args=(reporting,), name=self.name)
        # Block signals until the child has replaced the handlers that it inherits.
        signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
        self.process.start()
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _SIGNALS)
        self.started_s = time.monotonic()
        reporting.close()

    def log_process_id(self) -> None:
        """Logs the id, by which an operator can find the process."""
        logger.info("%s is process %d", self.name, self.process.pid, extra=ALWAYS)

    def wait_until_ready(self) -> None:
        """Waits until the process is ready. If its startup failed, raises the startup error."""
        try:
            reported = self._report.recv()
        except EOFError:
            reported = unavailable(f"{self.name} exited before it was ready")
        if isinstance(reported, Exception):
            raise reported

    def ending(self) -> str:
        """Waits for the process to exit, and returns a message that says why it exited."""
        self.process.join()
        with suppress(EOFError):
            while self._report.poll():
                if isinstance(reported := self._report.recv(), Exception):
                    return f"{self.name} failed: {reported}"
        return f"{self.name} exited with code {self.process.exitcode}"

    def _run(self, reporting: Connection) -> None:
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        end_with_parent()
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _SIGNALS)
        LATENCIES.process = self._number
        try:
            run_parts(self._build, reporting.send, [signal.SIGTERM])
        except (AlderError, OSError) as error:
            reporting.send(error)
            sys.exit(1)
        except Exception:
            logger.exception("%s failed", self.name)
            sys.exit(1)


class Supervisor:
    """Runs groups of server processes. Groups start in order and stop in reverse order."""

    def __init__(self) -> None:
        self._groups: list[Sequence[Child]] = []
        self._later: dict[socket.socket, Sequence[Child]] = {}
        self._signalled, self._signalling = socket.socketpair()
        self._signalling.setblocking(False)
        signal.set_wakeup_fd(self._signalling.fileno())
        for number in _SIGNALS:
            signal.signal(number, lambda *_: None)
        # The garbage collector writes to the objects it visits, which would unshare their pages.
        gc.freeze()

    def start(self, group: Sequence[Child]) -> None:
        """Starts a group and waits until all its processes are ready. Raises any startup error."""
        for child in group:
            child.start()
        self._groups.append(group)
        for child in group:
            child.wait_until_ready()
            child.log_process_id()

    def start_later(self, children: Sequence[Child], requested: socket.socket) -> None:
        """Makes the children start and join the last group when ``requested`` becomes readable."""
        self._later[requested] = children

    def run_until_signal(
        self,
        may_continue: Callable[[], bool] = lambda: True,
        on_orphaned: Callable[[], None] | None = None,
    ) -> bool:
        """Restarts any child process that exits, until SIGTERM or SIGINT arrives.

        Returns False as soon as ``may_continue`` does, which is asked regularly. With
        ``on_orphaned``, the end of this process's parent calls it and kills all children.
        """
        parent = multiprocessing.parent_process() if on_orphaned else None
        watched = [parent.sentinel] if parent else []
        while True:
            children = [child for group in self._groups for child in group]
            sentinels = [one.process.sentinel for one in children]
            ended = wait([self._signalled, *self._later, *sentinels, *watched], CHECK_S)
            if on_orphaned and any(one in ended for one in watched):
                for child in children:
                    child.process.kill()
                on_orphaned()
                return True
            if self._signalled in ended:
                return True
            if not may_continue():
                return False
            for requested in [one for one in self._later if one in ended]:
                ended.remove(requested)
                for child in self._later.pop(requested):
                    child.start()
                    child.log_process_id()
                    self._groups[-1] = [*self._groups[-1], child]
            if not ended:
                continue
            child = min(
                (one for one in children if one.process.sentinel in ended),
                key=lambda one: one.started_s,
            )
            logger.error("%s; restarting it", child.ending(), extra=ALWAYS)
            if wait([self._signalled], child.started_s + RESTART_S - time.monotonic()):
                return True
            child.start()
            child.log_process_id()

    def restart_all(self, meanwhile: Callable[[], None]) -> None:
        """Stops all processes, calls ``meanwhile``, and starts them. Raises any startup error."""
        self.close()
        groups, self._groups = self._groups, []
        meanwhile()
        for group in groups:
            self.start(group)

    def close(self) -> None:
        """Stops all processes gracefully, the last group first."""
        for group in reversed(self._groups):
            for child in group:
                child.process.terminate()
            for child in group:
                child.process.join()
