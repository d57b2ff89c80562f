"""Chooses how appends reach the log behind one server address.

The first append is an ordinary call, which every release understands. If its response has a route,
later small appends use an open stream. A client on the server's machine sends all appends to the
log's own process, which spares the query process. After a failure or a pause, the next append is an
ordinary call again, because the server may have been replaced.
"""

import os
import stat
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, islice
from typing import Final

from alder.client.append_sockets import AppendSockets
from alder.client.append_stream import AppendStream
from alder.client.endpoint import Endpoint, NoAnswer, NotSent
from alder.conversion.log_records import as_arrow, request_bytes
from alder.rpc.append_streams import APPEND_BYTES_MAX, IDLE_S
from alder.v1 import log_pb2

SOCKET_VARIABLE: Final = "ALDER_LOG_SOCKET"
"""If this environment variable is ``off``, appends always go to the server's port."""
REFUSED_PAUSE_S: Final = 60.0
"""How long only ordinary calls are made if a stream was refused, for example by a proxy."""


class AppendRoute:
    """Sends the appends for one endpoint. Thread-safe."""

    def __init__(self, server: Endpoint) -> None:
        self._server = server
        self._lock = threading.Lock()
        self._local: log_pb2.AppendRoute | None = None
        self._direct: Endpoint | None = None
        self._stream: AppendStream | AppendSockets | None = None
        self._known_until_s = 0.0
        self._refused_until_s = 0.0

    def append(
        self, requests: Iterator[log_pb2.AppendRequest], timeout_s: float | None
    ) -> log_pb2.AppendResponse:
        """Makes one attempt at an append of one or more messages. Raises Error."""
        head = list(islice(requests, 2))
        is_small = len(head) == 1 and request_bytes(head[0]) <= APPEND_BYTES_MAX
        stream = self._open_stream() if is_small else None
        if stream and (response := stream.send(head[0], timeout_s)):
            self._known_until_s = time.monotonic() + IDLE_S
            return response
        endpoint = self._server if is_small else self._for_large_append()
        try:
            answer: log_pb2.AppendResponse = endpoint.upload(
                "Log.append", map(as_arrow, chain(head, requests)), timeout_s
            )
        except (NotSent, NoAnswer):
            self._known_until_s, self._direct = 0.0, None
            raise
        if endpoint is self._server:
            self.note(answer)
        else:
            self._known_until_s = time.monotonic() + IDLE_S
        return answer

    def note(self, response: log_pb2.AppendResponse | log_pb2.ProducerResponse) -> None:
        """Takes the route from the response to an ordinary call at the server's address."""
        if response.HasField("route") and time.monotonic() >= self._refused_until_s:
            local = response.route if self._is_local(response.route) else None
            with self._lock:
                if local != self._local:
                    self._local, self._direct, self._stream = local, None, None
                self._known_until_s = time.monotonic() + IDLE_S

    def close(self) -> None:
        """Cancels the appends that don't use the server's endpoint."""
        for own in filter(None, (self._direct, self._stream)):
            own.close()

    def _open_stream(self) -> AppendStream | AppendSockets | None:
        with self._lock:
            now_s = time.monotonic()
            if self._stream and self._stream.has_ended:
                if self._stream.was_refused:
                    self._refused_until_s = now_s + REFUSED_PAUSE_S
                self._stream, self._known_until_s = None, 0.0
            if now_s >= self._known_until_s:
                return None
            if self._stream is None and self._local:
                self._stream = AppendSockets(self._local.stream_socket, self._server.token)
            elif self._stream is None:
                with suppress(RuntimeError):  # The interpreter is ending, or out of threads.
                    self._stream = AppendStream(self._server)
            return self._stream

    def _for_large_append(self) -> Endpoint:
        with self._lock:
            if self._local is None or time.monotonic() >= self._known_until_s:
                return self._server
            self._direct = self._direct or self._server.through(f"unix:{self._local.socket}")
            return self._direct

    def _is_local(self, route: log_pb2.AppendRoute) -> bool:
        """True if the route's sockets are on this machine, and can be trusted with the token."""
        if not route.socket or os.environ.get(SOCKET_VARIABLE) == "off":
            return False
        try:
            files = [os.lstat(path) for path in (route.socket, route.stream_socket)]
        except (OSError, ValueError):
            return False
        is_own = all(stat.S_ISSOCK(one.st_mode) and one.st_uid == os.getuid() for one in files)
        return is_own and self._server.target.endswith(f":{route.port}")
