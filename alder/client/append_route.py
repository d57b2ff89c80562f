"""Chooses how appends reach the log behind one server address.

The first append is an ordinary call, which every release understands. If its response has a route,
later small appends share an open stream. A client on the server's machine also connects to the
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
        self._direct: Endpoint | None = None
        self._stream: AppendStream | None = None
        self._known_until_s = 0.0
        self._refused_until_s = 0.0

    def append(
        self, requests: Iterator[log_pb2.AppendRequest], timeout_s: float | None
    ) -> log_pb2.AppendResponse:
        """Makes one attempt at an append of one or more messages. Raises Error."""
        head = list(islice(requests, 2))
        is_small = len(head) == 1 and request_bytes(head[0]) <= APPEND_BYTES_MAX
        endpoint, stream = self._choose(is_small)
        try:
            response = stream.send(head[0], timeout_s) if stream else None
            if response is None:
                messages = map(as_arrow, chain(head, requests))
                response = endpoint.upload("Log.append", messages, timeout_s)
        except (NotSent, NoAnswer):
            self._known_until_s, self._direct = 0.0, None
            raise
        if stream or endpoint is not self._server:
            self._known_until_s = time.monotonic() + IDLE_S
        else:
            self.note(response)
        return response

    def note(self, response: log_pb2.AppendResponse | log_pb2.ProducerResponse) -> None:
        """Takes the route from the response to an ordinary call at the server's address."""
        if not response.HasField("route") or time.monotonic() < self._refused_until_s:
            return
        address = f"unix:{response.route.socket}"
        with self._lock:
            if not self._may_use(response.route):
                self._direct = None
            elif self._direct is None or self._direct.target != address:
                self._direct = self._server.through(address)
            self._known_until_s = time.monotonic() + IDLE_S

    def close(self) -> None:
        """Cancels the appends that go directly to the log."""
        if direct := self._direct:
            direct.close()

    def _choose(self, is_small: bool) -> tuple[Endpoint, AppendStream | None]:
        with self._lock:
            now_s = time.monotonic()
            if self._stream and self._stream.has_ended:
                if self._stream.was_refused:
                    self._refused_until_s = now_s + REFUSED_PAUSE_S
                self._stream, self._known_until_s = None, 0.0
            if now_s >= self._known_until_s:
                return self._server, None
            endpoint = self._direct or self._server
            if is_small and self._stream is None:
                with suppress(RuntimeError):  # The interpreter is ending, or out of threads.
                    self._stream = AppendStream(endpoint)
            return endpoint, self._stream if is_small else None

    def _may_use(self, route: log_pb2.AppendRoute) -> bool:
        """True if the route's socket is on this machine, and can be trusted with the token."""
        if not route.socket or os.environ.get(SOCKET_VARIABLE) == "off":
            return False
        if not self._server.target.endswith(f":{route.port}"):
            return False
        try:
            found = os.lstat(route.socket)
        except (OSError, ValueError):
            return False
        return stat.S_ISSOCK(found.st_mode) and found.st_uid == os.getuid()
