"""A thread in each server process, for the work that must go on while the event loop is stuck.

- It receives the stop signals, so that none is lost, and ends a stop that takes too long.
- It resumes worker processes that a signal has stopped. They have no event loop that could hang.
- In a process without a supervisor, it restarts the process if its event loop hangs.

The thread needs the interpreter lock. Only a supervisor can end a process that never releases it.
"""

import asyncio
import logging
import mmap
import os
import select
import signal
import socket
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final, NoReturn

from alder_common.logs.repeats import ALWAYS
from alder_common.processes import hangs
from alder_common.processes.hangs import Silence, activity_of, note_hang
from alder_common.tasks.supervisor import keep_running_on_thread

logger = logging.getLogger(__name__)
STOP_S_MAX: Final = 110.0
"""The time from a stop signal to the end. The service files in ``deploy/`` allow two minutes."""
UNSAVED: Final = (
    "all acknowledged records are on the disk, but object storage may lack the last ones; start it "
    "again to save them"
)
_HUNG_VARIABLE: Final = "ALDER_HUNG_S"
"""Tells a process that its command runs again because of a hang."""
_MAIN: Final = "main"


class Pulse:
    """The beats of a process's event loop, in memory that it shares with its supervisor."""

    def __init__(self) -> None:
        self._cell = memoryview(mmap.mmap(-1, 8)).cast("q")

    @property
    def beats(self) -> int:
        """0 until the process is ready."""
        return self._cell[0]

    def reset(self) -> None:
        """Call it before the process starts."""
        self._cell[0] = 0

    def keep_beating(self, loop: asyncio.AbstractEventLoop) -> None:
        """Beats now, and regularly for as long as the loop runs."""
        self._cell[0] += 1
        loop.call_later(hangs.CHECK_S, self.keep_beating, loop)


class Monitor:
    """``pulse`` is given if a supervisor watches this process."""

    def __init__(self, signals: Sequence[int], pulse: Pulse | None) -> None:
        self.pulse = pulse or Pulse()
        self.restart: Callable[[], None] | None = None
        """Runs the process's command again. Without it, a hung process exits."""
        self._is_supervised = pulse is not None
        self._signals = signals
        self._on_signal: Callable[[], object] | None = None
        self._signalled_s: float | None = None
        self._beats, self._silence = 0, Silence()
        self._stopped_workers: dict[int, float] = {}
        self._done = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        """Runs the thread. Use it on the main thread, around the event loop."""
        if silent_s := os.environ.pop(_HUNG_VARIABLE, ""):
            note_hang(_MAIN, float(silent_s), is_over=True)
        self._received, self._sent = socket.socketpair()
        self._sent.setblocking(False)
        thread = threading.Thread(target=self._run, name="monitor", daemon=True)
        with self._received, self._sent:
            thread.start()
            try:
                yield
            finally:
                signal.set_wakeup_fd(-1)
                self._done.set()
                self._sent.send(b"\0")
                thread.join()

    def receive_signals(self, loop: asyncio.AbstractEventLoop, stop: Callable[[], None]) -> None:
        """Makes a stop signal call ``stop`` on the loop, which must be running."""
        self._on_signal = lambda: loop.call_soon_threadsafe(stop)
        # The interpreter writes to this socket even if the main thread never runs a handler.
        signal.set_wakeup_fd(self._sent.fileno())
        for number in self._signals:
            signal.signal(number, lambda *_: None)
            signal.siginterrupt(number, False)

    def _run(self) -> None:
        keep_running_on_thread("process monitor", self._watch, self._done)

    def _watch(self) -> None:
        poll = select.poll()
        poll.register(self._received, select.POLLIN)
        while not self._done.is_set():
            # The watchdog of queries may refuse allocations for a moment.
            with suppress(MemoryError):
                if poll.poll(hangs.CHECK_S * 1000):
                    self._take_signals(self._received.recv(64))
                self._resume_workers(time.monotonic())
                if not self._is_supervised:
                    self._check_loop(time.monotonic())

    def _take_signals(self, numbers: bytes) -> None:
        if self._on_signal and self._signalled_s is None and set(numbers) & set(self._signals):
            self._signalled_s = time.monotonic()
            # The alarm needs no interpreter lock, and also ends a hang in the interpreter's exit.
            signal.alarm(round(STOP_S_MAX + hangs.REPORT_S))
            with suppress(RuntimeError):  # The loop has ended.
                self._on_signal()

    def _resume_workers(self, now_s: float) -> None:
        if sys.platform != "linux":
            return
        with suppress(ChildProcessError):
            while change := os.waitid(os.P_ALL, 0, os.WSTOPPED | os.WCONTINUED | os.WNOHANG):
                if change.si_code == os.CLD_STOPPED:
                    self._stopped_workers[change.si_pid] = now_s
                else:
                    self._stopped_workers.pop(change.si_pid, None)
        for process_id, since_s in list(self._stopped_workers.items()):
            if now_s - since_s >= hangs.REPORT_S or self._signalled_s is not None:
                del self._stopped_workers[process_id]
                with suppress(ChildProcessError, ProcessLookupError):
                    # This raises if the worker has ended, and another process may have its id.
                    os.waitid(os.P_PID, process_id, os.WSTOPPED | os.WNOHANG)
                    os.kill(process_id, signal.SIGCONT)
                    note_hang("worker", now_s - since_s, is_over=True)
                    logger.error("worker process %d was stopped; resuming it", process_id)

    def _check_loop(self, now_s: float) -> None:
        if self._signalled_s is not None and now_s - self._signalled_s >= STOP_S_MAX:
            self._end(f"the process did not stop within {STOP_S_MAX:g} s")
        if (beats := self.pulse.beats) != self._beats:
            if self._silence.seconds >= hangs.REPORT_S:
                note_hang(_MAIN, self._silence.seconds, is_over=True)
            self._beats, self._silence = beats, Silence()
        elif beats:
            self._silence.add(now_s, activity_of(os.getpid(), threading.get_native_id()))
        if self._silence.seconds >= hangs.RESTART_S:
            self._restart(f"the process has hung for {self._silence.seconds:.0f} s")

    def _restart(self, cause: str) -> NoReturn:
        if self.restart and self._signalled_s is None:
            logger.error("%s; restarting it. %s", cause, _main_stack(), extra=ALWAYS)
            os.environ[_HUNG_VARIABLE] = str(self._silence.seconds)
            self.restart()
        self._end(cause)

    def _end(self, cause: str) -> NoReturn:
        logger.critical("%s, and ends; %s. %s", cause, UNSAVED, _main_stack(), extra=ALWAYS)
        os._exit(1)


def _main_stack() -> str:
    frame = sys._current_frames()[threading.main_thread().ident or 0]
    return "Its event loop is at:\n" + "".join(traceback.format_stack(frame, limit=8))
