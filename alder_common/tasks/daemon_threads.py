"""A thread pool for calls that may hang, such as requests to object storage."""

import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from typing import Any, Final

_IDLE_S: Final = 60.0


class DaemonThreads(Executor):
    """Like ``ThreadPoolExecutor``, but the process does not wait for running calls when it ends."""

    def __init__(self, count: int, name: str) -> None:
        self._count_max, self._name = count, name
        self._queue: deque[tuple[Future[Any], Callable[[], object]]] = deque()
        self._changed = threading.Condition()
        self._count = self._idle = 0
        self._is_closed = False

    def submit[**P, T](self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        future = Future[T]()
        with self._changed:
            if self._is_closed:
                raise RuntimeError(f"the threads {self._name} were shut down")
            self._queue.append((future, partial(fn, *args, **kwargs)))
            if len(self._queue) > self._idle and self._count < self._count_max:
                self._count += 1
                threading.Thread(target=self._work, name=self._name, daemon=True).start()
            self._changed.notify()
        return future

    def shutdown(self, wait: bool = False, *, cancel_futures: bool = True) -> None:
        """Cancels the queued calls, and never waits."""
        with self._changed:
            self._is_closed = True
            while self._queue:
                self._queue.popleft()[0].cancel()
            self._changed.notify_all()

    def _work(self) -> None:
        while self._run_next():
            pass

    def _run_next(self) -> bool:
        with self._changed:
            self._idle += 1
            self._changed.wait_for(lambda: self._queue or self._is_closed, _IDLE_S)
            self._idle -= 1
            if not self._queue:
                self._count -= 1
                return False
            future, call = self._queue.popleft()
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(call())
            except BaseException as error:  # noqa: BLE001 - the caller gets it
                future.set_exception(error)
        return True
