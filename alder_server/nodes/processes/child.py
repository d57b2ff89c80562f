"""One process of a supervisor: how it is forked, watched for hangs, and ended."""

import logging
import multiprocessing
import os
import signal
import sys
import time
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import Final

from alder.common_errors import unavailable
from alder.errors import AlderError
from alder_common.logs.repeats import ALWAYS
from alder_common.processes import hangs
from alder_common.processes.child_process import end_with_parent
from alder_common.processes.hangs import Silence, activity_of, note_hang
from alder_common.telemetry.latency import LATENCIES
from alder_server.nodes import monitor
from alder_server.nodes.process import Build, run_parts

logger = logging.getLogger(__name__)
_FORK: Final = multiprocessing.get_context("fork")
STOP_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)


class Child:
    """A supervised server process. The same object is reused across restarts."""

    def __init__(self, number: int, name: str, build: Build, saves: bool = False) -> None:
        """If a process ``saves`` data as it stops, the server fails unless it stops cleanly."""
        self.saves = saves
        self.name = name
        self.number = number
        self._build = build
        self._pulse = monitor.Pulse()

    def start(self) -> None:
        """Forks the process, without waiting until it is ready."""
        self.report, reporting = _FORK.Pipe(duplex=False)
        self.process = _FORK.Process(target=self._run, args=(reporting,), name=self.name)
        self._pulse.reset()
        self._beats, self._silence = 0, Silence()
        self._failure: Exception | None = None
        self._killed_for = ""
        # Block signals until the child has replaced the handlers that it inherits.
        signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
        self.process.start()
        signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
        self.started_s = time.monotonic()
        reporting.close()

    def log_process_id(self) -> None:
        """Logs the id, by which an operator can find the process."""
        logger.info("%s is process %d", self.name, self.process.pid, extra=ALWAYS)

    def check_ready(self) -> None:
        """Call it once ``report`` is readable. If the startup failed, raises its error."""
        try:
            reported = self.report.recv()
        except EOFError:
            cause = self._killed_for or "exited"
            reported = unavailable(f"{self.name} {cause} before it was ready")
        if isinstance(reported, Exception):
            raise reported

    @property
    def has_been_ready(self) -> bool:
        """True if the process has finished its startup."""
        return self._pulse.beats > 0

    @property
    def is_hung(self) -> bool:
        """True if the process has been silent for long enough to be reported."""
        return self._silence.seconds >= hangs.REPORT_S

    def check_pulse(self) -> None:
        """Reports a hang, and kills the process if it lasts. Call it regularly."""
        if self._killed_for or self.process.exitcode is not None:
            return
        was_hung, silent_s = self.is_hung, self._silence.seconds
        if (beats := self._pulse.beats) != self._beats:
            self._beats, self._silence = beats, Silence()
        else:
            activity = activity_of(self.process.pid or 0)
            self._silence.add(time.monotonic(), activity, is_starting=not beats)
        if self._silence.seconds >= hangs.RESTART_S:
            self.kill(f"hung for {self._silence.seconds:.0f} s")
        elif self.is_hung:
            note_hang(self.name, self._silence.seconds, is_over=False)
            if not was_hung:
                logger.warning("%s does not respond", self.name, extra=ALWAYS)
        elif was_hung:
            note_hang(self.name, silent_s, is_over=True)
            logger.info("%s responds again", self.name, extra=ALWAYS)

    def terminate(self) -> None:
        """Asks the process to stop. A stopped process is resumed, so that it can."""
        if self.process.is_alive():
            self.process.terminate()
            os.kill(self.process.pid or 0, signal.SIGCONT)

    def kill(self, cause: str) -> None:
        """Kills the process. ``cause`` continues a sentence that begins with its name."""
        self._killed_for = self._killed_for or f"{cause} and was killed"
        self.process.kill()

    def failure(self) -> Exception | None:
        """The error with which the process has exited, if it has reported one."""
        with suppress(EOFError):
            while self.report.poll():
                if isinstance(reported := self.report.recv(), Exception):
                    self._failure = reported
        return self._failure

    def ending(self) -> str:
        """Says why the process has ended."""
        self.process.join(hangs.REPORT_S)  # A killed process may stay in a call to a hung disk.
        if self.is_hung:
            note_hang(self.name, self._silence.seconds, is_over=True)
        if failure := self.failure():
            return f"{self.name} failed: {failure}"
        return f"{self.name} {self._killed_for or f'exited with code {self.process.exitcode}'}"

    def _run(self, reporting: Connection) -> None:
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        end_with_parent()
        signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
        LATENCIES.process = self.number
        try:
            run_parts(self._build, reporting.send, [signal.SIGTERM], self._pulse)
        except (AlderError, OSError) as error:
            reporting.send(error)
            sys.exit(1)
        except Exception:
            logger.exception("%s failed", self.name)
            sys.exit(1)
