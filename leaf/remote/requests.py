"""Sends requests for byte ranges of segments to object storage, many at once and with retries.

Every failure is UNAVAILABLE, even that of a missing object, because a wrong bucket looks the same.
CORRUPT would start a repair that wipes the replica (invariant I9).
"""

import random
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from math import inf
from typing import Final

from alder.common_errors import unavailable
from alder.errors import AlderError
from alder_common.backup.objects import Objects
from alder_common.backup.store import SEGMENTS
from alder_common.tasks.daemon_threads import DaemonThreads
from leaf.remote.range_cache import Counter, RangeCache

AT_ONCE: Final = 64
BACKOFF_S: Final = 0.03
"""The pause before the second attempt. It doubles each time, up to ``_BACKOFF_S_MAX``."""
_BACKOFF_S_MAX: Final = 0.5
_HEDGE_S_MIN: Final = 0.1
_HEDGE_FACTOR: Final = 4
"""A request is sent a second time if it is silent for this many times as long as usual."""
_POLL_S: Final = 0.05
_DOWN_DIVISOR: Final = 5
_DOWN_S: Final = 120.0
"""After a failed request, background work avoids the store for so long, unless one succeeds."""


@dataclass(eq=False, slots=True)
class Request:
    """A byte range of a segment. When ``ended`` is set, it has ``data`` or an ``error``."""

    name: str
    begin: int
    end: int
    data: bytes = b""
    error: str = ""
    ended: threading.Event = field(default_factory=threading.Event)
    progress_s: float = inf
    """When it was sent, or last received bytes."""
    cause: str = ""
    """Why its last attempt has failed."""
    is_hedged: bool = False

    def fail(self, error: str) -> None:
        """Ends the request, unless it has ended."""
        if not self.ended.is_set():
            self.error = error
            self.ended.set()


class Requests:
    """The requests of one process to one store. Thread-safe."""

    def __init__(self, objects: Objects, url: str, cache: RangeCache, timeout_s: float) -> None:
        """``cache`` keeps the statistics. A request fails after ``timeout_s`` without progress."""
        self.url: Final = url
        self._objects = objects
        self._cache = cache
        self._timeout_s = timeout_s
        self._threads = DaemonThreads(AT_ONCE, "leaf-fetch")
        self._usual_s = _HEDGE_S_MIN
        self._answered_s = self._failed_s = -inf
        self._is_closed = False

    def close(self) -> None:
        """Drops the requests that were not sent yet."""
        self._is_closed = True
        self._threads.shutdown()

    @property
    def seems_down(self) -> bool:
        """True if the last request has failed, not long ago."""
        return self._failed_s > max(self._answered_s, time.monotonic() - _DOWN_S)

    def start(self, name: str, begin: int, end: int) -> Request:
        """Sends a request, or queues it."""
        request = Request(name, begin, end)
        self._threads.submit(self._send, request)
        return request

    def read(self, name: str, begin: int, end: int) -> bytes:
        """Reads a byte range, bypassing the cache. Raises AlderError(UNAVAILABLE)."""
        request = self.start(name, begin, end)
        self.wait([request], lambda: None)
        return request.data

    def wait(self, requests: Iterable[Request], check: Callable[[], None]) -> None:
        """Waits for all requests. Raises AlderError(UNAVAILABLE), and the errors of ``check``."""
        waiting, begun_s = list(requests), time.monotonic()
        while waiting:
            is_late = not waiting[0].ended.wait(_POLL_S)
            check()
            if failed := next((one for one in waiting if one.error), None):
                self._failed_s = time.monotonic()
                raise self.failure(failed.name, failed.begin, failed.error)
            waiting = [one for one in waiting if one.error or not one.ended.is_set()]
            for one in waiting if is_late else ():
                self._hurry(one, begun_s)

    def failure(self, name: str, offset: int, cause: str) -> AlderError:
        """The error for a segment that can't be read. The leaf will check the object."""
        self._cache.note_suspect(name, offset)
        return unavailable(
            f"older rows are in object storage, and {self.url}/{SEGMENTS}/{name} can't be read: "
            f"{cause}; see `alder status`, or limit the query to recent rows"
        )

    def _hurry(self, request: Request, waiting_since_s: float) -> None:
        # A request may stay in the queue for as long as the store answers others.
        is_queued = request.progress_s == inf
        since_s = max(waiting_since_s, self._answered_s) if is_queued else request.progress_s
        silent_s = time.monotonic() - since_s
        if silent_s > self._patience_s:
            request.fail(request.cause or f"there was no response within {self._patience_s:g} s")
        elif not (is_queued or request.is_hedged or request.cause) and silent_s > max(
            _HEDGE_S_MIN, _HEDGE_FACTOR * self._usual_s
        ):
            request.is_hedged = True
            self._threads.submit(self._attempt, request)

    @property
    def _patience_s(self) -> float:
        """Queries that wait for a store that is down would take all threads from other queries."""
        return self._timeout_s / (_DOWN_DIVISOR if self.seems_down else 1)

    def _send(self, request: Request) -> None:
        request.progress_s, pause_s, failing_s = time.monotonic(), BACKOFF_S, inf
        try:
            while not request.ended.is_set() and not self._is_closed:
                request.cause = self._attempt(request)
                # Answers that keep breaking off must not count as progress for ever.
                failing_s = min(failing_s, time.monotonic())
                if time.monotonic() - failing_s > self._patience_s:
                    break
                request.ended.wait(pause_s * random.uniform(0.5, 1.5))
                pause_s = min(2 * pause_s, _BACKOFF_S_MAX)
        finally:
            request.fail(request.cause or "the request failed unexpectedly")

    def _attempt(self, request: Request) -> str:
        """Returns why the attempt has failed; empty if it has not."""
        key, begun_s = f"{SEGMENTS}/{request.name}", time.monotonic()

        def progress() -> None:
            request.progress_s = self._answered_s = time.monotonic()

        self._cache.count(Counter.REQUESTS)
        try:
            data = self._objects.get_range(key, request.begin, request.end, progress)
        except FileNotFoundError:
            cause = (
                "the store has no such object (if `storage` is right, see `alder storage give-up`)"
            )
            request.fail(cause)
        except AlderError as error:
            cause = error.message
        except OSError as error:
            cause = error.strerror or str(error)
        else:
            self._cache.count(Counter.FETCHED_BYTES, len(data))
            if len(data) == request.end - request.begin:
                self._answered_s = time.monotonic()
                self._usual_s += (self._answered_s - begun_s - self._usual_s) / 16
                if not request.ended.is_set():
                    request.data = data
                    request.ended.set()
                return ""
            cause = "the response was truncated"
        self._cache.count(Counter.FAILURES)
        return cause
