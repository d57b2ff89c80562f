"""Sends queries on streams that stay open (:mod:`alder.rpc.repeated_calls`).

A query takes an idle stream or opens one, and returns the stream after its last response.
Cancelling the query cancels its stream.

gRPC has a deadline only for a whole stream. The server enforces the exact timeout of each query,
so that deadline matters only if the server hangs or the result is not read. It is set slightly
after the first query's timeout, and later queries use the stream while their timeouts fit into it.
"""

import math
import os
import time
from collections import deque
from contextlib import suppress
from typing import Final, NamedTuple
from weakref import WeakSet

from alder.client.endpoint import Endpoint, NoAnswer, error_in, is_from_server, nobody_at
from alder.client.forks import InsideGrpc
from alder.dbapi_errors import Error
from alder.rpc.duplex_call import DuplexCall
from alder.rpc.methods import methods
from alder.rpc.repeated_calls import join_request, repeated
from alder.v1 import query_pb2
from alder.v1.query_pb2 import ExecuteRequest, ExecuteResponse

AGE_S_MAX: Final = 1.0
"""Streams are replaced so often, so that they move to new connections and query processes."""
LATE_SHARE: Final = 0.05
"""A stream's deadline is at most this share of a query's timeout later than the query's own."""
IDLE_MAX: Final = 32
_METHOD: Final = next(
    repeated(method)
    for method in methods(query_pb2.DESCRIPTOR.services_by_name["Query"])
    if method.name == "execute"
)
_POOLS: Final[WeakSet["QueryStreams"]] = WeakSet()


class _Stream(NamedTuple):
    call: DuplexCall
    expires_s: float
    """No query begins on it after this time."""
    deadline_s: float


class QueryStreams:
    """The streams for the queries to one server. Thread-safe."""

    def __init__(self, endpoint: Endpoint) -> None:
        self.endpoint = endpoint
        self.idle: deque[_Stream] = deque(maxlen=IDLE_MAX)
        """A stream that is dropped from here closes itself."""
        _POOLS.add(self)

    def run(
        self, request: ExecuteRequest, timeout_s: float | None, is_read: bool
    ) -> "QueryResponses":
        """Sends a query, and waits for its first response. Raises Error."""
        data = join_request(timeout_s, request)
        limit_s = math.inf if timeout_s is None else timeout_s
        while True:
            reused = self._take(limit_s)
            # A write can't be repeated if its stream turns out to be broken. A read can.
            if reused and not is_read:
                with InsideGrpc():
                    if not reused.call.is_open():
                        continue
            responses = QueryResponses(self, reused or self._open(limit_s), request.query_id)
            if responses.begin(data):
                return responses
            if reused is None:  # The server is stopping.
                raise nobody_at(self.endpoint.target)

    def close_idle(self) -> None:
        """Closes the streams that have no query."""
        self.idle.clear()

    def _take(self, timeout_s: float) -> _Stream | None:
        now_s, others = time.monotonic(), []
        earliest_s, latest_s = now_s + timeout_s, now_s + timeout_s * (1 + LATE_SHARE)
        try:
            while True:
                if (stream := self.idle.pop()).expires_s > now_s:
                    if earliest_s <= stream.deadline_s <= latest_s:
                        return stream
                    others.append(stream)
        except IndexError:
            return None
        finally:
            self.idle.extend(reversed(others))

    def _open(self, timeout_s: float) -> _Stream:
        now_s, age_s = time.monotonic(), min(AGE_S_MAX, timeout_s * LATE_SHARE)
        limit_s = timeout_s + age_s
        call = self.endpoint.open_call(_METHOD, limit_s if limit_s < math.inf else None)
        return _Stream(call, now_s + age_s, now_s + limit_s)


class QueryResponses:
    """Iterates over the responses to one query."""

    def __init__(self, streams: QueryStreams, stream: _Stream, query_id: str) -> None:
        self._streams = streams
        self._stream: _Stream | None = stream
        """None after the last response."""
        self._owned = [stream]
        """Whoever pops the stream may cancel or reuse it. Two threads may try both at once."""
        self._query_id = query_id
        self._first: ExecuteResponse | None = None

    def begin(self, request: bytes) -> bool:
        """Sends the request. False if the server has ended the stream without beginning it."""
        self._first = self._receive(request)
        return self._first is not None

    def __iter__(self) -> "QueryResponses":
        return self

    def __next__(self) -> ExecuteResponse:
        response, self._first = self._first or self._receive(), None
        if response is None:
            raise StopIteration
        return response

    def close(self) -> None:
        """Cancels the query if it is still running."""
        with suppress(IndexError):
            self._owned.pop().call.close()

    def _receive(self, request: bytes | None = None) -> ExecuteResponse | None:
        if (stream := self._stream) is None:
            return None
        try:
            data = self._streams.endpoint.receive(stream.call, request)
        except BaseException as error:
            self.close()
            if isinstance(error, NoAnswer):  # The other streams have probably broken too.
                self._streams.close_idle()
            # Add the query id to client-side errors too, to find the query in the server's log.
            if isinstance(error, Error) and not is_from_server(error.__cause__):
                error.metadata.setdefault("query_id", self._query_id)
            raise
        if data is None:
            return None
        response = ExecuteResponse.FromString(data)
        if response.HasField("trailer") or response.error:
            self._stream = None
            with suppress(IndexError):
                self._streams.idle.append(self._owned.pop())
        if response.error:
            raise error_in(response.error)
        return response


def _close_all_idle() -> None:
    """With GRPC_ENABLE_FORK_SUPPORT, a child would wait forever for its parent's open calls."""
    for streams in list(_POOLS):
        streams.close_idle()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_close_all_idle)
