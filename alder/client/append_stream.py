"""An open stream that carries the small appends of all threads, with several in flight."""

import atexit
import threading
from collections.abc import Callable, Iterator
from itertools import count
from queue import Empty, SimpleQueue
from typing import Final
from weakref import WeakSet

from alder.client.endpoint import Endpoint, NoAnswer, error_in
from alder.dbapi_errors import Error, OperationalError
from alder.errors import Reason
from alder.rpc.append_streams import ENTRIES_MAX, IDLE_S, MESSAGE_BYTES
from alder.v1 import log_pb2

_END: Final = -1
_CLOSE_S_MAX: Final = 1.0
_OPEN: Final[WeakSet["AppendStream"]] = WeakSet()


class AppendStream:
    """One call of ``Appends.Stream``. It ends by itself when it is idle. Thread-safe.

    ``was_refused`` is True if the call has failed before its first result.
    """

    def __init__(self, endpoint: Endpoint) -> None:
        self.has_ended = self.was_refused = False
        self._lock = threading.Lock()
        self._ids = count()
        self._order: SimpleQueue[int] = SimpleQueue()
        self._unsent: dict[int, log_pb2.AppendEntry] = {}
        self._waiting: dict[int, SimpleQueue[log_pb2.AppendResult | Error]] = {}
        self._cancel: Callable[[], object] = lambda: None
        self._receiver = threading.Thread(
            target=self._receive, args=(endpoint,), name="alder-append-stream", daemon=True
        )
        _OPEN.add(self)
        self._receiver.start()

    def send(
        self, request: log_pb2.AppendRequest, timeout_s: float | None
    ) -> log_pb2.AppendResponse | None:
        """Returns once the records are on disk; None if the stream had ended. Raises Error."""
        number, outcome = next(self._ids), SimpleQueue[log_pb2.AppendResult | Error]()
        entry = log_pb2.AppendEntry(id=number, request=request, timeout_s=timeout_s)
        with self._lock:
            if self.has_ended:
                return None
            self._unsent[number], self._waiting[number] = entry, outcome
        try:
            self._order.put(number)
            result = outcome.get(timeout=timeout_s)
        except Empty:
            raise timed_out() from None
        finally:
            # An append that was given up before it was sent must not reach the log later.
            self._unsent.pop(number, None)
            del self._waiting[number]
        if isinstance(result, Error):
            raise result
        return response_in(result)

    def close(self) -> None:
        """Ends the call and its threads. The appends in flight fail as if the connection broke."""
        self.has_ended = True
        self._cancel()
        if self._receiver.is_alive():
            self._receiver.join(_CLOSE_S_MAX)

    def _messages(self) -> Iterator[log_pb2.AppendEntries]:
        while not self.has_ended:
            try:
                number = self._order.get(timeout=IDLE_S)
            except Empty:
                with self._lock:
                    self.has_ended |= not self._waiting
            else:
                if entries := self._take_unsent(number):
                    yield log_pb2.AppendEntries(entries=entries)

    def _take_unsent(self, number: int) -> list[log_pb2.AppendEntry]:
        entries, size_bytes = [], 0
        while True:
            if (entry := self._unsent.pop(number, None)) is not None:
                entries.append(entry)
                size_bytes += entry.ByteSize()
            if self._order.empty() or size_bytes >= MESSAGE_BYTES or len(entries) == ENTRIES_MAX:
                return entries
            number = self._order.get()

    def _receive(self, endpoint: Endpoint) -> None:
        why, has_results = "the server stopped before it answered", False
        try:
            # A KeyboardInterrupt in the caller's thread could leave the call half started.
            messages, self._cancel = endpoint.exchange("Appends.stream", self._messages())
            for message in () if self.has_ended else messages:
                has_results = True
                for result in message.results:
                    if (outcome := self._waiting.get(result.id)) is not None:
                        outcome.put(result)
        except Error as error:
            why, self.was_refused = error.message, not has_results
        except RuntimeError:  # The interpreter is ending, or out of threads.
            self.was_refused = True
        finally:
            self._cancel()
            with self._lock:
                self.has_ended = True
                waiting = list(self._waiting.values())
            self._order.put(_END)
            # Whatever has ended the stream, a retry as an ordinary call finds the exact error.
            for outcome in waiting:
                outcome.put(NoAnswer(Reason.UNAVAILABLE, why))


def response_in(result: log_pb2.AppendResult) -> log_pb2.AppendResponse:
    """Returns the response to an append on a stream, or raises its error."""
    if result.error:
        raise error_in(result.error)
    return result.response


def timed_out() -> OperationalError:
    """The error for an append whose time limit has passed."""
    return OperationalError(
        Reason.DEADLINE,
        "the append timed out before it was acknowledged; the documents may be in the log",
    )


def _close_all() -> None:
    """gRPC can't prepare for the interpreter's exit while a thread waits in it."""
    for stream in list(_OPEN):
        stream.close()


atexit.register(_close_all)
