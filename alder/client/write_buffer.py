"""The buffer of a writer: holds serialized documents, and sends them from a background thread.

The thread is the only sender, and has one message in flight. That keeps the documents in order,
and messages grow with the load. Blocking and asyncio writers differ only in how they wait.
"""

import atexit
import logging
import os
import signal
import sys
import threading
import time
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from itertools import accumulate, islice
from typing import Final
from weakref import ref

from alder.client.token import Token
from alder.conversion.documents import (
    MESSAGE_BYTES_MAX,
    MESSAGE_RECORDS_MAX,
    Document,
    Target,
    TruncatedDocument,
    TypedDocument,
)
from alder.conversion.json_values import encode_document, is_record
from alder.conversion.rejections import Rejection, Rejections
from alder.dbapi_errors import (
    Error,
    InterfaceError,
    InternalError,
    OperationalError,
    invalid_argument,
)
from alder.errors import Reason

logger = logging.getLogger(__name__)

Serialized = bytes | TruncatedDocument | TypedDocument
Append = Callable[[str, list[Serialized], int | None, float], Token]
"""The signature of ``Connection.append``, which retries without storing duplicates."""

BUFFER_BYTES: Final = 16 << 20
TIMEOUT_S: Final = 30.0
_OVERHEAD_BYTES: Final = 48
"""The memory that Python needs for a buffered document, besides its text."""
_IDLE_S: Final = 1.0
"""An idle thread ends after this time, so that an unused writer can be garbage collected."""
_REPEAT_S: Final = 0.1


def serialize(document: Document) -> Serialized:
    """Returns an immutable form of a document. Raises DataError or ProgrammingError."""
    if type(document) is dict:
        return _encode(document)
    if isinstance(document, str):
        # A lone surrogate becomes invalid UTF-8, so the server quarantines the document.
        return document.encode(errors="surrogatepass")
    if isinstance(document, bytes | TruncatedDocument | TypedDocument):
        return document
    if isinstance(document, Mapping) or is_record(document):
        return _encode(document)
    raise invalid_argument(
        f"the document is a {type(document).__name__}; a document must be a dict, a dataclass "
        "instance, or JSON as str or bytes"
    )


def _encode(document: object) -> Serialized:
    text, types = encode_document(document)
    return TypedDocument(text.decode(), types) if types else text


def size_of(document: Serialized) -> int:
    """The memory of a serialized document in bytes. It needs less than that in a message."""
    if isinstance(document, bytes):
        return len(document) + _OVERHEAD_BYTES
    if isinstance(document, TruncatedDocument):
        return len(document.prefix) + _OVERHEAD_BYTES
    return len(document.text.encode()) + len(document.types) + _OVERHEAD_BYTES


class WriteBuffer:
    """The documents that the log has not acknowledged yet. Thread-safe.

    The first failed send is final, because later documents would otherwise follow a gap.
    """

    def __init__(self, append: Append, target: Target, bytes_max: int, timeout_s: float) -> None:
        if not (bytes_max > 0 and timeout_s > 0):
            raise invalid_argument(
                f"buffer_bytes and timeout_s must be above 0, but are {bytes_max} and {timeout_s}"
            )
        self.timeout_s = timeout_s
        self.is_closed = False
        self.append = append
        self._collection, self._partition = target.collection, target.partition
        self._bytes_max = bytes_max
        self._token = Token()
        self._failure: Error | None = None
        self.reset()
        _buffers.add(ref(self, _buffers.discard))

    def reset(self) -> None:
        """Starts with no documents. A forked child leaves the inherited ones to its parent."""
        # Reentrant, because a signal handler may close the writer in the middle of a write.
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)
        self._documents: deque[Serialized] = deque()
        self._size_bytes = self._acknowledged = 0
        self._rejections = Rejections()
        self._listed: tuple[Rejection, ...] = ()
        """The listed rejections, which all tokens share until there is another."""
        self._sender: threading.Thread | None = None
        self._progress: Future[None] | None = None
        self.is_reported = self._failure is not None
        """True once a call has raised the failure."""

    @property
    def written(self) -> int:
        """How many documents were added so far."""
        with self._lock:
            return self._acknowledged + len(self._documents)

    def try_add(self, document: Serialized) -> bool:
        """Adds a document, or returns False if the buffer is full."""
        size_bytes = size_of(document)
        with self._lock:
            if self._failure is not None:
                raise self._report(self._failure)
            if self.is_closed:
                raise InterfaceError(
                    Reason.INVALID_ARGUMENT, "the writer is closed; create a new one"
                )
            was_empty = not self._documents
            if self._size_bytes + size_bytes > self._bytes_max and not was_empty:
                return False
            self._size_bytes += size_bytes
            self._documents.append(document)
            if was_empty:
                self._wake_sender()
        # A worker's last chance to report an error to its parent may be its first write.
        if _exit.may_lose_documents or (_exit.is_worker and not self._acknowledged):
            self.flush(None)
        return True

    def add(self, document: Serialized) -> None:
        """Adds a document. Blocks while the buffer is full."""
        with self._lock:
            if not self._changed.wait_for(lambda: self.try_add(document), self.timeout_s):
                raise self.full_error()

    def try_flush(self, count: int) -> Token | None:
        """Returns a position token if the first ``count`` documents are acknowledged, else None."""
        with self._lock:
            # A signal may have interrupted the write that was to start the sender.
            if self._documents and self._sender is None and self._failure is None:
                self._wake_sender()
            if self._failure is not None:
                raise self._report(self._failure)
            return self._token if self._acknowledged >= count else None

    def flush(self, timeout_s: float | None) -> Token:
        """Blocks until all documents that were added so far are acknowledged."""
        with self._lock:
            count = self.written
            token = self._changed.wait_for(lambda: self.try_flush(count), timeout_s)
            if token is None:
                raise self.flush_error(timeout_s)
            return token

    def progress(self) -> Future[None]:
        """A future that resolves when the current send ends, or at once if there is none."""
        with self._lock:
            future = self._progress or Future()
            if not self._documents or self._failure is not None:
                future.set_result(None)
            elif self._progress is None:
                # The waiters share the future, so none of them may cancel it.
                future.set_running_or_notify_cancel()
                self._progress = future
            return future

    def full_error(self) -> OperationalError:
        """The error for a write that found no free space in time."""
        return OperationalError(
            Reason.DEADLINE,
            f"the document was not written: the buffer for {self._collection!r} was full for "
            f"{self.timeout_s:g} s, with {len(self._documents):,} unacknowledged documents; write "
            "more slowly, or raise timeout_s or buffer_bytes",
        )

    def flush_error(self, timeout_s: float | None) -> OperationalError:
        """The error for a flush that timed out."""
        return OperationalError(
            Reason.DEADLINE,
            f"the flush timed out after {timeout_s:g} s, with {len(self._documents):,} "
            "unacknowledged documents; the writer is still sending them, so flush again",
        )

    def _report(self, failure: Error) -> Error:
        """Returns a new copy of the failure, because threads must not share a traceback."""
        self.is_reported = True
        return type(failure)(failure.reason, failure.message, failure.retry_s, **failure.metadata)

    def _wake_sender(self) -> None:
        if self._sender is not None:
            self._changed.notify_all()
            return
        _exit.cover_worker()
        sender = threading.Thread(target=self._run, name="alder-writer", daemon=True)
        try:
            sender.start()
        except RuntimeError:  # the interpreter is ending, or out of threads
            while self._documents and self._failure is None:
                self._send()
        else:
            self._sender = sender

    def _run(self) -> None:
        while True:
            with self._lock:
                # If a signal interrupted this thread's start, another thread may be the sender.
                if self._sender is not threading.current_thread():
                    return
                self._changed.wait_for(lambda: self._documents or self.is_closed, _IDLE_S)
                if not self._documents or self._failure is not None:
                    self._sender = None
                    return
            self._send()

    def _send(self) -> None:
        """Sends as many of the oldest documents as fit into one message."""
        try:
            with self._lock:
                oldest = list(islice(self._documents, MESSAGE_RECORDS_MAX))
            ends = list(accumulate(map(size_of, oldest)))
            count = max(bisect_right(ends, MESSAGE_BYTES_MAX), 1)
            token = self.append(self._collection, oldest[:count], self._partition, self.timeout_s)
            if self._partition is None:
                # Only one partition has an order, so stay with the one that the log has chosen.
                _, self._partition = min(token.positions[self._collection].offsets)
        except Exception as error:  # noqa: BLE001 - the writer's next call raises it
            self._fail(error)
            return
        with self._lock:
            for _ in range(count):
                self._documents.popleft()
            self._size_bytes -= ends[count - 1]
            if token.quarantined:
                reasons = {one.index: one.reason for one in token.rejections}
                self._rejections.add(self._acknowledged, reasons, token.quarantined)
                self._listed = tuple(self._rejections.listed)
            self._acknowledged += count
            # It covers all earlier documents, which are in the same partition. Merging would keep
            # the offsets of a collection that has since been dropped and created again.
            self._token = Token(token.positions, (), self._rejections.count, self._listed)
            self._notify()

    def _fail(self, error: Exception) -> None:
        cause = error if isinstance(error, Error) else InternalError(Reason.INTERNAL, repr(error))
        with self._lock:
            count = len(self._documents)
            message = (
                f"the writer for {self._collection!r} has stopped, and the last {count:,} of its "
                f"{self.written:,} documents are not acknowledged: {cause.message}"
            )
            metadata = cause.metadata | {"unacknowledged": str(count)}
            self._failure = type(cause)(cause.reason, message, cause.retry_s, **metadata)
            # The program may never call this writer again.
            logger.error("%s", message)
            self._notify()

    def _notify(self) -> None:
        self._changed.notify_all()
        future, self._progress = self._progress, None
        if future is not None:
            future.set_result(None)


def live_buffers() -> list[WriteBuffer]:
    """The buffers of this process. A buffer lives at least as long as it has documents to send."""
    return [buffer for reference in _buffers.copy() if (buffer := reference()) is not None]


def close_buffers(append: Append) -> None:
    """Flushes and closes the buffers of a connection. Raises a failure that was not raised yet."""
    failures = []
    for buffer in live_buffers():
        if buffer.append == append:
            buffer.is_closed = True
            was_reported = buffer.is_reported
            try:
                buffer.flush(None)
            except Error as error:
                if not was_reported:
                    failures.append(error)
    if failures:
        raise failures[0]


class _Exit:
    """Flushes all buffers when the process exits."""

    def __init__(self) -> None:
        self.may_lose_documents = False
        """True if no handler will flush the buffers, so that each write must."""
        self.is_worker = False
        self._covered_pid = 0

    def flush_all(self) -> None:
        self.may_lose_documents = True
        for buffer in live_buffers():
            with suppress(Error):  # The buffer has logged it.
                buffer.flush(None)

    def cover_worker(self) -> None:
        """Prepares for the ways in which a worker of multiprocessing ends.

        It runs that module's finalizers, but no atexit handlers. And a daemon, such as a worker of
        a ``Pool``, gets SIGTERM as soon as its parent has all results.
        """
        util = sys.modules.get("multiprocessing.util")
        if util is None or self._covered_pid == os.getpid():
            return
        self._covered_pid = os.getpid()
        util.Finalize(None, self.flush_all, exitpriority=0)
        self.is_worker = sys.modules["multiprocessing"].current_process().daemon
        if not self.is_worker or signal.getsignal(signal.SIGTERM) == self._terminate:
            return
        if (
            os.name == "posix"
            and threading.current_thread() is threading.main_thread()
            and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
        ):
            signal.signal(signal.SIGTERM, self._terminate)
            self._watch_signals()
        else:
            self.may_lose_documents = True

    def _terminate(self, number: int, _: object) -> None:
        signal.signal(number, signal.SIG_IGN)
        try:
            self.flush_all()
        finally:
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)

    def _watch_signals(self) -> None:
        """Repeats SIGTERM until its handler runs.

        Python runs no handler for a signal that arrives just before a wait, until that wait ends.
        A worker's wait for its next task never ends once its pool terminates.
        """
        reading, writing = os.pipe()
        os.set_blocking(writing, False)
        if (earlier := signal.set_wakeup_fd(writing)) >= 0:  # An event loop watches signals.
            signal.set_wakeup_fd(earlier)
            return
        os.register_at_fork(after_in_child=partial(signal.set_wakeup_fd, -1))
        main_thread = threading.get_ident()

        def repeat() -> None:
            while True:
                if signal.SIGTERM in os.read(reading, 1):
                    time.sleep(_REPEAT_S)
                    if signal.getsignal(signal.SIGTERM) == self._terminate:
                        signal.pthread_kill(main_thread, signal.SIGTERM)

        threading.Thread(target=repeat, name="alder-signals", daemon=True).start()


def _reset_after_fork() -> None:
    for buffer in live_buffers():
        buffer.reset()


_buffers: Final[set[ref[WriteBuffer]]] = set()
"""Not a WeakSet, which can't be iterated while another thread adds to it."""
_exit: Final = _Exit()
atexit.register(_exit.flush_all)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reset_after_fork)
