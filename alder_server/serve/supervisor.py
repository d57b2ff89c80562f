"""Forks the processes of a server, starts again those that die, and stops them in order.

They are forked after all imports, so they share that memory and start in a moment. The supervisor
itself never starts gRPC or a thread, neither of which survives a fork.
"""

import gc
import logging
import multiprocessing
import signal
import socket
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from multiprocessing.connection import Connection, wait
from typing import Final

from alder.errors import AlderError, Reason
from alder.runtime.child_process import end_with_parent
from alder.runtime.latency import LATENCIES
from alder.runtime.logs.repeats import ALWAYS
from alder_server.nodes.process import Build, run_parts

logger = logging.getLogger(__name__)
RESTART_S: Final = 1.0
"""The least time between two starts of a process, so that one that can't start does not spin."""
_FORK: Final = multiprocessing.get_context("fork")
_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)


class Child:
    """A process of the server, over all its starts."""

    def __init__(self, number: int, name: str, build: Build) -> None:
        self.name = name
        self._number = number
        self._build = build

    def start(self) -> None:
        """Forks it; returns at once."""
        self._report, reporting = _FORK.Pipe(duplex=False)
        self.process = _FORK.Process(target=self._run, args=(reporting,), name=self.name)
        # A signal for the child must not meet the handlers that it inherits.
        signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
        self.process.start()
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _SIGNALS)
        self.started_s = time.monotonic()
        reporting.close()
        logger.info("%s is process %d", self.name, self.process.pid, extra=ALWAYS)

    def wait_until_ready(self) -> None:
        """Raises what kept it from starting."""
        try:
            told = self._report.recv()
        except EOFError:
            told = AlderError(Reason.UNAVAILABLE, f"{self.name} ended before it was ready")
        if isinstance(told, Exception):
            raise told

    def ending(self) -> str:
        """How it has ended, as a sentence."""
        self.process.join()
        with suppress(EOFError):
            while self._report.poll():
                if isinstance(told := self._report.recv(), Exception):
                    return f"{self.name} failed: {told}"
        return f"{self.name} ended with code {self.process.exitcode}"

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
    """Runs groups of processes: each starts after the one before it, and stops before it."""

    def __init__(self) -> None:
        self._groups: list[Sequence[Child]] = []
        self._signalled, self._signalling = socket.socketpair()
        self._signalling.setblocking(False)
        signal.set_wakeup_fd(self._signalling.fileno())
        for number in _SIGNALS:
            signal.signal(number, lambda *_: None)
        # The collector writes to the objects that it visits, after which they are shared no more.
        gc.freeze()

    def start(self, group: Sequence[Child]) -> None:
        """Returns when all of a group are ready. Raises what kept one from it."""
        for child in group:
            child.start()
        self._groups.append(group)
        for child in group:
            child.wait_until_ready()

    def run_until_signal(self) -> None:
        """Starts processes again that end, until SIGTERM or SIGINT."""
        children = [child for group in self._groups for child in group]
        while True:
            ended = wait([self._signalled, *(child.process.sentinel for child in children)])
            if self._signalled in ended:
                return
            child = min(
                (one for one in children if one.process.sentinel in ended),
                key=lambda one: one.started_s,
            )
            logger.error("%s; it is started again", child.ending(), extra=ALWAYS)
            if wait([self._signalled], child.started_s + RESTART_S - time.monotonic()):
                return
            child.start()

    def close(self) -> None:
        """Drains all processes."""
        for group in reversed(self._groups):
            for child in group:
                child.process.terminate()
            for child in group:
                child.process.join()
