"""Transactions: statements and appends that commit together, over one stream to one server."""

import logging
import threading
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from queue import SimpleQueue
from typing import Final

from alder.client.channel import Channel
from alder.client.endpoint import Endpoint, NoAnswer, error_in
from alder.client.new_sources import proving_sources
from alder.client.token import Token
from alder.conversion import documents
from alder.conversion.tables import Table
from alder.dbapi_errors import Error, OperationalError, invalid_argument
from alder.errors import Reason
from alder.v1 import query_pb2
from alder.v1.query_pb2 import SessionRequest, SessionResponse, TransactionRequest

logger = logging.getLogger(__name__)
_ISOLATIONS: Final = {
    "read committed": query_pb2.ISOLATION_READ_COMMITTED,
    "repeatable read": query_pb2.ISOLATION_REPEATABLE_READ,
    "serializable": query_pb2.ISOLATION_SERIALIZABLE,
}


class _Stream:
    """The stream of a session. The server answers its requests in order."""

    def __init__(self, endpoint: Endpoint) -> None:
        self._requests: SimpleQueue[SessionRequest | None] = SimpleQueue()
        self._responses, self._cancel = endpoint.exchange(
            "Sessions.run", iter(self._requests.get, None)
        )
        self._is_closed = False

    def send(self, request: SessionRequest) -> None:
        if self._is_closed:
            raise _ended()
        self._requests.put(request)

    def receive(self) -> SessionResponse:
        try:
            response: SessionResponse | None = next(self._responses, None)
        except BaseException:
            self.close()  # After an interrupt, the next response would belong to this request.
            raise
        if response is None:
            raise _ended()
        return response

    def close(self) -> None:
        self._is_closed = True
        self._requests.put(None)
        self._cancel()


class Responses:
    """The responses to one statement. Those still unread at the next one stay in memory."""

    def __init__(self, stream: _Stream, lock: threading.RLock) -> None:
        self._stream = stream
        self._lock = lock
        self._received: deque[SessionResponse] = deque()
        self._is_complete = self._is_closed = False

    def __iter__(self) -> "Responses":
        return self

    def __next__(self) -> query_pb2.ExecuteResponse:
        with self._lock:
            if not self._received and not self._is_complete:
                self._receive()
            if not self._received:
                raise StopIteration
            return _unless_failed(self._received.popleft()).execute

    def receive_first(self) -> None:
        """Raises the error of a statement that has failed."""
        self._receive()
        _unless_failed(self._received[0])

    def receive_all(self) -> None:
        """Frees the stream for the next request."""
        while not self._is_complete:
            self._receive()

    def close(self) -> None:
        """Discards the rest. The statement has already run, so there is nothing to cancel."""
        self._is_closed = True
        self._received.clear()

    def _receive(self) -> None:
        self._is_complete = True  # In case the stream breaks.
        response = self._stream.receive()
        self._is_complete = bool(response.error) or response.execute.HasField("trailer")
        if not self._is_closed:
            self._received.append(response)


class Transaction:
    """What :meth:`alder.Connection.transaction` yields.

    After the commit, ``positions`` is a position token for its rows, and ``warnings`` has what the
    server has to say about them.
    """

    def __init__(self, channel: Channel, isolation: str, read_only: bool) -> None:
        """Begins the transaction at any of the channel's addresses."""
        if isolation.lower() not in _ISOLATIONS:
            names = ", ".join(map(repr, _ISOLATIONS))
            raise invalid_argument(f"isolation must be one of {names}, not {isolation!r}")
        self.positions = Token()
        self.warnings: tuple[str, ...] = ()
        self._lock = threading.RLock()
        self._unread: Responses | None = None
        self._savepoints = 0
        begin = TransactionRequest(
            action=query_pb2.TRANSACTION_ACTION_BEGIN,
            isolation=_ISOLATIONS[isolation.lower()],
            read_only=read_only,
        )

        def begin_at(endpoint: Endpoint) -> None:
            self._stream = _Stream(endpoint)
            try:
                self._call(SessionRequest(control=begin))
            except BaseException:
                self._stream.close()
                raise

        channel.repeating(begin_at)

    def execute(self, request: query_pb2.ExecuteRequest, timeout_s: float | None) -> Responses:
        """Runs a statement, and waits for the beginning of its result."""
        with self._lock, proving_sources(request):
            self._send(SessionRequest(execute=request, timeout_s=timeout_s))
            responses = self._unread = Responses(self._stream, self._lock)
            responses.receive_first()
        return responses

    def append(self, collection: str, docs: Iterable[documents.Document] | Table) -> None:
        """Adds documents, all of them or none."""
        target, savepoint = documents.Target(collection, None), self.add_savepoint()
        has_failed = True
        try:
            for batch in documents.batches(docs):
                records = documents.message(target, batch)
                self._call(SessionRequest(stage=query_pb2.StageRequest(records=records)))
            has_failed = False
        finally:
            self.end_savepoint(savepoint, has_failed)

    def add_savepoint(self) -> str:
        """Begins a nested block, and returns its name."""
        self._savepoints += 1
        self._control(query_pb2.TRANSACTION_ACTION_SAVEPOINT, name := str(self._savepoints))
        return name

    def end_savepoint(self, name: str, has_failed: bool) -> None:
        """Ends a nested block. If it has failed, only its own changes are undone."""
        if not has_failed:
            self._control(query_pb2.TRANSACTION_ACTION_RELEASE, name)
            return
        with suppress(Error):  # The commit then fails, and the block's own error says more.
            self._control(query_pb2.TRANSACTION_ACTION_ROLLBACK_TO, name)
            self._control(query_pb2.TRANSACTION_ACTION_RELEASE, name)

    def end(self, has_failed: bool) -> None:
        """Commits, unless the block has failed. Closing the stream undoes the rest."""
        try:
            if not has_failed:
                self._commit()
            elif self._unread is not None:
                self._unread.close()
        finally:
            self._stream.close()

    def _commit(self) -> None:
        try:
            done = self._control(query_pb2.TRANSACTION_ACTION_COMMIT)
        except NoAnswer as error:
            message = (
                f"{error.message}; either all of the transaction was committed or none of it, so "
                "check before you repeat it"
            )
            raise OperationalError(error.reason, message, outcome="unknown") from error
        self.positions = Token.from_text(done.position) if done.position else Token()
        self.warnings = tuple(done.warnings)
        for warning in self.warnings:  # Many programs never look at them.
            logger.warning("%s", warning)

    def _control(
        self, action: query_pb2.TransactionAction, savepoint: str = ""
    ) -> query_pb2.TransactionResponse:
        request = TransactionRequest(action=action, savepoint=savepoint)
        return self._call(SessionRequest(control=request)).control

    def _call(self, request: SessionRequest) -> SessionResponse:
        with self._lock:
            self._send(request)
            return _unless_failed(self._stream.receive())

    def _send(self, request: SessionRequest) -> None:
        if self._unread is not None:
            self._unread.receive_all()
            self._unread = None
        self._stream.send(request)


def _unless_failed(response: SessionResponse) -> SessionResponse:
    if response.error:
        raise error_in(response.error)
    return response


def _ended() -> OperationalError:
    return OperationalError(
        Reason.UNAVAILABLE, "the transaction has ended early, and was rolled back; repeat it"
    )
