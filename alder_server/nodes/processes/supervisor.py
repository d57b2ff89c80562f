"""Forks the processes of a server, restarts those that exit or hang, and stops them in order.

The processes are forked after all modules are imported, so they share the modules' memory and start
quickly. The supervisor itself never starts gRPC or a thread, because gRPC and threads don't work in
a forked child.
"""

import gc
import logging
import mmap
import multiprocessing
import signal
import socket
import time
from collections.abc import Callable, Sequence
from multiprocessing.connection import wait
from typing import Any, Final

from alder.common_errors import unavailable
from alder_common.logs.repeats import ALWAYS
from alder_common.processes import hangs
from alder_common.telemetry.latency import PROCESSES_MAX
from alder_server.nodes import monitor
from alder_server.nodes.processes.child import STOP_SIGNALS, Child

logger = logging.getLogger(__name__)
RESTART_S: Final = 1.0
"""The minimum time between two starts of a process, which prevents a tight crash loop."""
_EARLY_STOP_SHARE: Final = 0.4
"""The share of the time for a stop after which only the last group may still take its time."""
_GROUP_STOP_SHARE_MIN: Final = 0.05


class Vouchers:
    """Which processes run and respond, in memory that the supervisor shares with all of them."""

    def __init__(self) -> None:
        self._is_failing = mmap.mmap(-1, PROCESSES_MAX)

    def set(self, number: int, runs: bool) -> None:
        """Only the supervisor calls this."""
        self._is_failing[number] = not runs

    def runs(self, number: int) -> bool:
        """False from the exit or hang of a process until it is ready or responds again."""
        return not self._is_failing[number]


class Signalled(Exception):
    """SIGTERM or SIGINT has arrived while processes were starting."""


class Supervisor:
    """Runs groups of server processes. Groups start in order and stop in reverse order."""

    def __init__(self) -> None:
        self.vouchers = Vouchers()
        self._groups: list[Sequence[Child]] = []
        self._checked_s = 0.0
        self._later: dict[socket.socket, Sequence[Child]] = {}
        self._signalled, self._signalling = socket.socketpair()
        self._signalling.setblocking(False)
        signal.set_wakeup_fd(self._signalling.fileno())
        for number in STOP_SIGNALS:
            signal.signal(number, lambda *_: None)
        # The garbage collector writes to the objects it visits, which would unshare their pages.
        gc.freeze()

    def start(self, group: Sequence[Child]) -> None:
        """Starts a group and waits until it is ready. Raises Signalled, and any startup error."""
        for child in group:
            child.start()
        self._groups.append(group)
        for child in group:
            while child.report not in (ready := self._wait([child.report, self._signalled])):
                if ready:
                    raise Signalled
            child.check_ready()
            child.log_process_id()

    def start_later(self, children: Sequence[Child], requested: socket.socket) -> None:
        """Makes the children start and join the last group when ``requested`` becomes readable."""
        self._later[requested] = children

    def run_until_signal(
        self,
        may_continue: Callable[[], bool] = lambda: True,
        on_orphaned: Callable[[], None] | None = None,
    ) -> bool:
        """Restarts any child process that exits or hangs, until SIGTERM or SIGINT arrives.

        Returns False as soon as ``may_continue`` does, which is asked regularly. With
        ``on_orphaned``, the end of this process's parent calls it and kills all children.
        """
        parent = multiprocessing.parent_process() if on_orphaned else None
        watched = [parent.sentinel] if parent else []
        while True:
            children = [child for group in self._groups for child in group]
            sentinels = [one.process.sentinel for one in children]
            ended = self._wait([self._signalled, *self._later, *sentinels, *watched])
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
            self.vouchers.set(child.number, runs=False)
            logger.error("%s; restarting it", child.ending(), extra=ALWAYS)
            if wait([self._signalled], child.started_s + RESTART_S - time.monotonic()):
                return True
            child.start()
            child.log_process_id()

    def restart_all(self, meanwhile: Callable[[], None]) -> None:
        """Stops all processes, calls ``meanwhile``, and starts them. Raises as :meth:`start`."""
        self._stop_all()
        groups, self._groups = self._groups, []
        meanwhile()
        for group in groups:
            self.start(group)

    def stop(self) -> None:
        """Like :meth:`close`, and raises an error if a process may not have saved its data."""
        savers = [child for group in self._groups for child in group if child.saves]
        self.close()
        if failed := [child for child in savers if child.process.exitcode != 0]:
            raise unavailable(
                "; ".join(
                    str(one.failure() or f"{one.ending()}; {monitor.UNSAVED}") for one in failed
                )
            )

    def close(self) -> None:
        """Stops all processes, the last group first. Kills those that hang or take too long."""
        self._stop_all()
        self._groups = []

    def _stop_all(self) -> None:
        begun_s, limit_s = time.monotonic(), monitor.STOP_S_MAX
        for group in reversed(self._groups):
            share = 1.0 if group is self._groups[0] else _EARLY_STOP_SHARE
            least_s = time.monotonic() + _GROUP_STOP_SHARE_MIN * limit_s
            self._stop_group(group, max(begun_s + share * limit_s, least_s))

    def _stop_group(self, group: Sequence[Child], until_s: float) -> None:
        for child in group:
            child.terminate()
        for child in group:
            while child.process.is_alive() and time.monotonic() < until_s:
                self._wait([child.process.sentinel])
            if child.process.is_alive():
                child.kill("did not stop in time")
            if child.process.exitcode in (None, -signal.SIGKILL):
                logger.error("%s", child.ending(), extra=ALWAYS)

    def _wait(self, objects: Sequence[Any]) -> list[Any]:
        """Waits briefly until any of the objects is readable, and returns those that are."""
        ready = wait(objects, hangs.CHECK_S)
        self._check_pulses()
        return ready

    def _check_pulses(self) -> None:
        if time.monotonic() - self._checked_s < hangs.CHECK_S / 2:
            return
        self._checked_s = time.monotonic()
        for child in (child for group in self._groups for child in group):
            child.check_pulse()
            if child.has_been_ready or child.is_hung:
                self.vouchers.set(child.number, child.process.is_alive() and not child.is_hung)
