"""Chooses how appends reach the log behind one server address.

The first append is an ordinary call. If its response has a route,
later small appends use an open stream. Where the route allows it, all appends go to the log's own
process, so that they never wait for a query. After a failure or a pause, the next append is an
ordinary call again, because the server may have been replaced.
"""

import os
import stat
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, islice
from typing import Final, NamedTuple

from alder.client.append_sockets import AppendSockets
from alder.client.append_stream import AppendStream
from alder.client.endpoint import Endpoint, NoAnswer, NotSent
from alder.conversion.log_records import request_bytes
from alder.rpc.append_streams import APPEND_BYTES_MAX, IDLE_S
from alder.v1 import log_pb2

SOCKET_VARIABLE: Final = "ALDER_LOG_SOCKET"
"""If this environment variable is ``off``, a local client appends as a remote one does."""
REFUSED_PAUSE_S: Final = 60.0
"""How long only ordinary calls are made if a route has failed, for example at a firewall."""


class _LogProcess(NamedTuple):
    """Where the log's own process takes gRPC calls and plain streams; empty where it does not."""

    address: str = ""
    stream_socket: str = ""


class AppendRoute:
    """Sends the appends for one endpoint. Thread-safe."""

    def __init__(self, server: Endpoint) -> None:
        self._server = server
        self._lock = threading.Lock()
        self._log = _LogProcess()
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
                "Log.append", chain(head, requests), timeout_s
            )
        except (NotSent, NoAnswer) as error:
            if isinstance(error, NotSent) and endpoint is not self._server:
                self._refused_until_s = time.monotonic() + REFUSED_PAUSE_S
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
            log = _log_process(response.route, self._server)
            with self._lock:
                if log != self._log:
                    self._log, self._direct, self._stream = log, None, None
                self._known_until_s = time.monotonic() + IDLE_S

    def close(self) -> None:
        """Cancels the appends that don't use the server's endpoint."""
        for own in (self._direct, self._stream):
            if own:
                own.close()

    def _open_stream(self) -> AppendStream | AppendSockets | None:
        with self._lock:
            now_s = time.monotonic()
            if self._stream and self._stream.has_ended:
                if self._stream.was_refused:
                    self._refused_until_s = now_s + REFUSED_PAUSE_S
                self._stream, self._direct, self._known_until_s = None, None, 0.0
            if now_s >= self._known_until_s:
                return None
            if self._stream is None and self._log.stream_socket:
                self._stream = AppendSockets(self._log.stream_socket, self._server.security.token)
            elif self._stream is None:
                with suppress(RuntimeError):  # The interpreter is ending, or out of threads.
                    self._stream = AppendStream(self._nearest())
            return self._stream

    def _for_large_append(self) -> Endpoint:
        with self._lock:
            return self._nearest() if time.monotonic() < self._known_until_s else self._server

    def _nearest(self) -> Endpoint:
        if self._log.address and self._direct is None:
            self._direct = self._server.through(self._log.address)
        return self._direct or self._server


def _log_process(route: log_pb2.AppendRoute, server: Endpoint) -> _LogProcess:
    """Chooses among the ways to the log's process. The client's token goes to no other host."""
    host, _, port = server.target.rpartition(":")
    if port != str(route.port):
        return _LogProcess()
    is_allowed = not server.security.tls and os.environ.get(SOCKET_VARIABLE) != "off"
    if is_allowed and _is_own(route.socket) and _is_own(route.stream_socket):
        return _LogProcess(f"unix:{route.socket}", route.stream_socket)
    return _LogProcess(f"{host}:{route.append_port}" if route.append_port else "")


def _is_own(socket: str) -> bool:
    """True for a socket on this machine that the same user has created."""
    try:
        found = os.lstat(socket)
    except (OSError, ValueError):
        return False
    return stat.S_ISSOCK(found.st_mode) and found.st_uid == os.getuid()
