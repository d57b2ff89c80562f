"""Keeps all threads out of gRPC while the process forks.

gRPC skips its own fork handlers if a thread is inside a call. The child then has no timers, so its
calls can hang forever. So a fork interrupts the streams that resume by themselves, and waits for
the other calls. If one outlasts the wait, the child's calls fail instead of hanging.
"""

import os
import threading
import time
from collections.abc import Callable
from typing import Final

import pyarrow as pa

from alder.dbapi_errors import InterfaceError
from alder.errors import Reason

WAIT_S_MAX: Final = 5.0
_HELPERS_WAIT_S_MAX: Final = 1.0
_POLL_S: Final = 0.001
_HELPER_NAME: Final = "(managed_target)"
"""The end of the names of the threads that gRPC starts for a call that sends a stream."""
Interrupt = Callable[[], object]


class _State:
    def __init__(self, is_usable: bool = True) -> None:
        self.is_usable = is_usable
        self.has_channels = False
        self.forking = threading.RLock()  # A signal handler may make a call.
        self.calls: dict[int, Interrupt | None] = {}
        """By the id of each thread that is inside gRPC: how to end its wait, if that is safe."""


class InsideGrpc:
    """A ``with`` block that calls gRPC. ``interrupt`` cancels a call that its owner resumes."""

    __slots__ = ("_interrupt", "_is_nested")

    def __init__(self, interrupt: Interrupt | None = None) -> None:
        self._interrupt = interrupt

    def __enter__(self) -> None:
        if not _state.is_usable:
            raise InterfaceError(
                Reason.UNSUPPORTED,
                "this process was forked during a long call to Alder, which leaves gRPC unusable; "
                'fork between calls, or use multiprocessing\'s start method "spawn"',
            )
        thread = threading.get_ident()
        self._is_nested = thread in _state.calls
        if not self._is_nested:
            with _state.forking:
                _state.calls[thread] = self._interrupt

    def __exit__(self, *_: object) -> None:
        if not self._is_nested:
            _state.calls.pop(threading.get_ident(), None)


def note_channel() -> None:
    """Records that the process uses the client, and has not merely imported it."""
    _state.has_channels = True


def _before_fork() -> None:
    if _state.has_channels and threading.active_count() > 1:
        # At its first use, Arrow imports pandas under a lock, which a child would wait for forever.
        pa.array((), pa.null())
    _state.forking.acquire()
    if not _state.calls:
        return
    for interrupt in filter(None, list(_state.calls.values())):
        interrupt()
    own = threading.get_ident()
    _wait_while(lambda: bool(_state.calls) and own not in _state.calls, WAIT_S_MAX)
    if not _state.calls:
        _wait_while(_has_helper_threads, _HELPERS_WAIT_S_MAX)


def _has_helper_threads() -> bool:
    return any(thread.name.endswith(_HELPER_NAME) for thread in threading.enumerate())


def _wait_while(is_busy: Callable[[], bool], timeout_s: float) -> None:
    deadline_s = time.monotonic() + timeout_s
    while is_busy() and time.monotonic() < deadline_s:
        time.sleep(_POLL_S)


def _after_fork_in_child() -> None:
    global _state
    _state = _State(_state.is_usable and not _state.calls)


_state = _State()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_before_fork,
        after_in_parent=lambda: _state.forking.release(),
        after_in_child=_after_fork_in_child,
    )
