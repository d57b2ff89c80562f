"""Small appends to a log on the same machine; see :mod:`alder.rpc.append_streams`."""

import math
import socket
import time
from contextlib import suppress
from typing import Final

from alder.client.append_stream import response_in, timed_out
from alder.client.endpoint import NoAnswer
from alder.errors import Reason
from alder.rpc.append_streams import FRAME_LENGTH, SILENCE_S_MAX, frame
from alder.v1 import log_pb2

_RECEIVE_BYTES: Final = 4 << 10


class AppendSockets:
    """Open streams to the log's process, one for each append in flight. Thread-safe.

    The caller's thread does all the work, which is what makes this cheaper than gRPC.
    """

    was_refused: Final = False

    def __init__(self, path: str, token: str) -> None:
        self.has_ended = False
        self._path = path
        self._token = token
        self._open: set[socket.socket] = set()
        self._idle: list[socket.socket] = []

    def send(
        self, request: log_pb2.AppendRequest, timeout_s: float | None
    ) -> log_pb2.AppendResponse | None:
        """Returns once the records are on disk; None if nothing could be sent. Raises Error."""
        deadline_s = math.inf if timeout_s is None else time.monotonic() + timeout_s
        entry = log_pb2.AppendEntry(request=request, timeout_s=timeout_s)
        data = frame(log_pb2.AppendEntries(entries=[entry]).SerializeToString())
        connection, is_sent, result = None, False, None
        try:
            connection = self._take()
            _limit(connection, deadline_s)
            connection.sendall(data)
            is_sent = True
            result = _receive(connection, deadline_s)
        except OSError as error:
            if time.monotonic() >= deadline_s:
                raise timed_out() from None
            self.has_ended = True
            if not is_sent:  # The log ignores an incomplete frame.
                return None
            why = "hangs" if isinstance(error, TimeoutError) else "stopped before it answered"
            raise NoAnswer(Reason.UNAVAILABLE, f"the server's log process {why}") from error
        finally:
            if connection and result is None:  # A late result must not reach the next append.
                self._open.discard(connection)
                connection.close()
        self._idle.append(connection)
        return response_in(result)

    def close(self) -> None:
        """Ends all streams. The appends in flight fail as if the connection broke."""
        self.has_ended = True
        for connection in self._open.copy():
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def __del__(self) -> None:
        for connection in self._open:
            connection.close()

    def _take(self) -> socket.socket:
        with suppress(IndexError):
            return self._idle.pop()
        connection = socket.socket(socket.AF_UNIX)
        self._open.add(connection)
        connection.settimeout(SILENCE_S_MAX)
        connection.connect(self._path)
        connection.sendall(frame(self._token.encode()))
        return connection


def _limit(connection: socket.socket, deadline_s: float) -> None:
    if deadline_s < math.inf or connection.gettimeout() != SILENCE_S_MAX:
        connection.settimeout(min(max(deadline_s - time.monotonic(), 1e-6), SILENCE_S_MAX))


def _receive(connection: socket.socket, deadline_s: float) -> log_pb2.AppendResult:
    data, head = b"", FRAME_LENGTH.size
    while True:
        if len(data) >= head:
            (size_bytes,) = FRAME_LENGTH.unpack_from(data)
            if not size_bytes:
                data = data[head:]
                continue
            if len(data) >= head + size_bytes:
                return log_pb2.AppendResults.FromString(data[head : head + size_bytes]).results[0]
        _limit(connection, deadline_s)
        if not (more := connection.recv(_RECEIVE_BYTES)):
            raise ConnectionResetError
        data += more
