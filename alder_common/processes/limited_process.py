"""A worker process that is ended if a call takes too much CPU time or memory.

DuckDB's own limits are not enough for SQL from users: it can't be interrupted during planning or
within a function call, and its memory limit does not cover single large values.

Time is CPU time in user mode, so that a busy or swapping machine does not fail a call. Memory is
the peak resident size, which is limited only on Linux. An rlimit would make allocations fail
instead, and native code may report that as malformed input or as NULL.
"""

import fcntl
import os
import pickle
import re
import resource
import select
import signal
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder.system.import_blocker import leave_out_pandas
from alder.system.quick_import import quick_import
from alder_common.processes.memory_allocator import share_memory

_IDLE_MS_MAX: Final = 600_000
_POLL_MS: Final = 10
_LENGTH_BYTES: Final = 8
_CAUSED_BY_CALL: Final = (signal.SIGVTALRM, signal.SIGSEGV, signal.SIGABRT, signal.SIGFPE)
"""Other signals come from outside, and say nothing about the call."""


@dataclass(frozen=True, slots=True)
class Limits:
    """The CPU time of one call, and the memory of the whole worker process."""

    cpu_s: float
    memory_bytes: int

    def __str__(self) -> str:
        return f"{self.cpu_s:g} s of CPU time or {self.memory_bytes >> 20} MiB of memory"


class LimitExceeded(AlderError):
    """Work needs more than its limits or crashes the worker, so an immediate retry won't help."""

    def __init__(self, message: str) -> None:
        super().__init__(Reason.LIMIT, message)


class LimitedProcess:
    """Calls methods of an instance of ``kind`` in a worker process, one call at a time.

    The process starts on demand. It ends when it has been idle for ten minutes, and when this
    process ends.
    """

    def __init__(self, kind: type) -> None:
        self._kind = kind
        self._running: tuple[subprocess.Popen[bytes], socket.socket] | None = None
        self._turn = threading.RLock()

    def call(
        self, limits: Limits, cancelled: threading.Event, method: str, *arguments: object
    ) -> Any:
        """Blocks until the method returns, or until another thread sets ``cancelled``.

        Raises the method's AlderError, LimitExceeded, or AlderError(UNAVAILABLE) if the call was
        cancelled or the worker failed for another reason.
        """
        with self._turn:
            _check_wanted(cancelled)
            try:
                result = self._exchange(limits, cancelled, (limits.cpu_s, method, arguments))
            except BaseException:
                # The next caller would otherwise read this call's response.
                self.close()
                raise
        if isinstance(result, AlderError):
            raise result
        return result

    def close(self) -> None:
        """Kills the worker process. The next call starts a new one."""
        if running := self._running:
            running[0].kill()  # A running call must end before the lock is free.
        with self._turn:
            if self._running is not None:
                (process, channel), self._running = self._running, None
                with process, channel:
                    process.kill()

    def _exchange(self, limits: Limits, cancelled: threading.Event, request: object) -> object:
        process, channel = self._started(limits)
        try:
            _send(channel, request)
            while True:
                is_done = _is_readable(channel, _POLL_MS)
                # Also checked after the response, so the outcome does not depend on timing.
                if _peak_bytes(process.pid) > limits.memory_bytes:
                    raise LimitExceeded(f"needs more than {limits}")
                if is_done:
                    return _receive(channel)
                _check_wanted(cancelled)
        except ConnectionError as error:
            if -(status := process.wait()) in _CAUSED_BY_CALL:
                raise LimitExceeded(f"needs more than {limits}") from error
            raise unavailable(f"a worker process ended with status {status}; try again") from error

    def _started(self, limits: Limits) -> tuple[subprocess.Popen[bytes], socket.socket]:
        if self._running is not None:
            process, _ = self._running
            # The peak of an earlier call with a higher limit must not count against this call.
            if process.poll() is None and _peak_bytes(process.pid) <= limits.memory_bytes:
                return self._running
            self.close()
        try:
            self._running = _start(self._kind)
            _receive(self._running[1])
        except OSError as error:
            raise unavailable(f"a worker process can't be started: {error}; try again") from error
        return self._running


def _start(kind: type) -> tuple[subprocess.Popen[bytes], socket.socket]:
    ours, theirs = socket.socketpair()
    with theirs:
        arguments = kind.__module__, kind.__name__, str(theirs.fileno())
        process = subprocess.Popen(
            [sys.executable, "-P", "-m", __name__, *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            pass_fds=[theirs.fileno()],
            env={
                **os.environ,
                "PYTHONPATH": os.pathsep.join(sys.path),
                "OPENBLAS_NUM_THREADS": "1",
            },
            # Ctrl-C in the server's terminal must reach only the server.
            start_new_session=True,
        )
    return process, ours


def _check_wanted(cancelled: threading.Event) -> None:
    if cancelled.is_set():
        raise unavailable("the call to a worker process was cancelled")


def _peak_bytes(process_id: int) -> int:
    try:
        found = re.search(rb"VmHWM:\s*(\d+)", Path(f"/proc/{process_id}/status").read_bytes())
    except FileNotFoundError, ProcessLookupError:
        return 0
    except OSError as error:
        raise unavailable(f"the memory of a worker process can't be measured: {error}") from error
    return int(found[1]) << 10 if found else 0


def _is_readable(channel: socket.socket, timeout_ms: int) -> bool:
    poll = select.poll()
    poll.register(channel, select.POLLIN)
    return bool(poll.poll(timeout_ms))


def _send(channel: socket.socket, value: object) -> None:
    data = pickle.dumps(value, pickle.HIGHEST_PROTOCOL)
    channel.sendall(len(data).to_bytes(_LENGTH_BYTES))
    channel.sendall(data)


def _receive(channel: socket.socket) -> Any:
    return pickle.loads(_read(channel, int.from_bytes(_read(channel, _LENGTH_BYTES))))


def _read(channel: socket.socket, size_bytes: int) -> bytes:
    data = b""
    while len(data) < size_bytes:
        # One system call for the whole message, since each call has to wait for the GIL again.
        if not (part := channel.recv(size_bytes - len(data), socket.MSG_WAITALL)):
            raise ConnectionResetError("the process has ended")
        data += part
    return data


def _serve(module: str, kind: str, descriptor: str) -> None:
    """The worker's main function. Its signals have no handler, so they end even native code."""
    with suppress(OSError):
        # The parent never writes to stdin, so SIGIO arrives only when the parent is gone.
        fcntl.fcntl(sys.stdin, fcntl.F_SETOWN, os.getpid())
        fcntl.fcntl(sys.stdin, fcntl.F_SETFL, os.O_ASYNC)
        # If the machine runs out of memory first, the kernel should choose this process.
        Path("/proc/self/oom_score_adj").write_text("1000")
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    if sys.platform == "linux":
        # The parent's watchdog may have lowered this limit for a query of its own.
        _, hard = resource.getrlimit(resource.RLIMIT_DATA)
        resource.setrlimit(resource.RLIMIT_DATA, (hard, hard))
    leave_out_pandas()
    share_memory()
    target = getattr(quick_import(module), kind)()
    with socket.socket(fileno=int(descriptor)) as channel, suppress(ConnectionError):
        # A crash before this message is not blamed on a call.
        _send(channel, "ready")
        while _is_readable(channel, _IDLE_MS_MAX):
            _send(channel, _result(target, *_receive(channel)))
        os._exit(0)  # A call that arrived during a slow shutdown would fail.


def _result(target: object, cpu_s: float, method: str, arguments: tuple[object, ...]) -> object:
    signal.setitimer(signal.ITIMER_VIRTUAL, cpu_s)
    try:
        return getattr(target, method)(*arguments)
    except AlderError as error:
        return error
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)


if __name__ == "__main__":
    _serve(*sys.argv[1:])
