"""Makes blocking gRPC calls to one address.

A ``grpc.RpcError`` never reaches the caller. An error from the server becomes the matching DB-API
exception. A failure of the connection becomes an exception whose message includes the address.
"""

import threading
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from itertools import chain, islice
from typing import Any, Final, cast

import grpc
import grpc.aio
from google.protobuf.descriptor import ServiceDescriptor
from google.protobuf.message import Message
from grpc.experimental import ChannelOptions

from alder.client.forks import InsideGrpc, Interrupt, note_channel
from alder.dbapi_errors import Error, NotSupportedError, OperationalError, as_client_error
from alder.defaults import SERVER_VARIABLE
from alder.errors import DETAILS_KEY, AlderError, Reason, from_details, from_rpc_error
from alder.protocol import PROTOCOL
from alder.rpc.duplex_call import DuplexCall
from alder.rpc.methods import CHANNEL_OPTIONS, Method, methods
from alder.rpc.security import PLAIN, ChannelSecurity, tls_mistake
from alder.v1 import access_pb2, catalog_pb2, cluster_pb2, log_pb2, query_pb2

# Don't use a gRPC thread per response stream: this halves the latency of a message.
_OPTIONS: Final = (*CHANNEL_OPTIONS, (ChannelOptions.SingleThreadedUnaryStream, 1))
# If there is another address, the client fails over from a hung server after 25 s. Servers allow a
# ping every 10 s, and respond even while their Python interpreter is busy.
_FAILOVER_KEEPALIVE: Final = {
    "grpc.keepalive_time_ms": 15_000,
    "grpc.keepalive_timeout_ms": 10_000,
    "grpc.http2.ping_timeout_ms": 10_000,
    "grpc.http2.max_pings_without_data": 0,
}
# With gRPC's usual window of megabytes, thousands of outdated batches would queue for a slow
# subscriber. The window still opens for a large message while that is being read.
_SMALL_WINDOW: Final = {"grpc.http2.bdp_probe": 0, "grpc.http2.lookahead_bytes": 4096}
_SUBSCRIBE: Final = "Query.subscribe"
_NOT_CONNECTED: Final = ("failed to connect to all", "errors resolving", "DNS resolution failed")
"""Prefixes of the gRPC error messages which prove that a call was never sent.

A call that failed with any other message may have reached the server.
"""


class NotSent(OperationalError):
    """No connection could be made, so the call had no effect."""


class TlsFailed(NotSent):
    """The address accepts connections, but the TLS settings of client and server don't match."""


class NoAnswer(OperationalError):
    """The call was interrupted; the server may or may not have executed it."""


def nobody_at(address: str) -> NotSent:
    """Builds the error for an address at which no server accepts connections."""
    return NotSent(
        Reason.UNAVAILABLE,
        f"no server answers at {address}; start one with `alder serve`, or give "
        f"another address with --server or {SERVER_VARIABLE}",
    )


class Endpoint:
    """A gRPC channel to one server, with the methods that a client calls. Thread-safe."""

    def __init__(self, address: str, has_spare: bool, security: ChannelSecurity = PLAIN) -> None:
        note_channel()
        self.was_reached = False
        self.target = address
        self._address = address
        """The address that error messages name."""
        self._closed = False
        options = dict(_OPTIONS) | (_FAILOVER_KEEPALIVE if has_spare else {})
        self._channel = security.open_blocking_channel(address, list(options.items()))
        # It connects only when it is first used. A subscription never times out, so it needs pings.
        options |= _SMALL_WINDOW | _FAILOVER_KEEPALIVE
        self._for_subscriptions = security.open_blocking_channel(address, list(options.items()))
        self.security = security
        self._metadata = security.metadata
        self._calls: dict[str, Any] = {}
        self._uploads: dict[str, Any] = {}
        for module, name in (
            (query_pb2, "Query"),
            (query_pb2, "Sessions"),
            (log_pb2, "Log"),
            (log_pb2, "Appends"),
            (catalog_pb2, "Catalog"),
            (cluster_pb2, "Cluster"),
            (access_pb2, "Access"),
        ):
            self._add(module.DESCRIPTOR.services_by_name[name])

    def through(self, address: str) -> "Endpoint":
        """Returns an endpoint for another process of this server, at a port or a Unix socket."""
        # Pings reveal a process that hangs, and the server's own port is the spare address.
        endpoint = Endpoint(address, True, self.security)
        if address.startswith("unix:"):
            endpoint._address = self._address
        return endpoint

    def unary(self, method: str, request: Message, timeout_s: float | None) -> Any:
        """Calls a method such as ``Query.status`` and returns its response."""
        return self._outcome(self._calls[method], request, timeout=timeout_s)

    def stream(self, method: str, request: Message, timeout_s: float | None) -> "ResponseStream":
        """Starts a streaming call, and returns an iterator once the first response has arrived."""
        if self._closed:
            raise closed_error()
        with InsideGrpc():
            call = self._calls[method](request, timeout=timeout_s)
        return ResponseStream(self, call, is_resumed=method == _SUBSCRIBE)

    def upload(self, method: str, requests: Iterator[Message], timeout_s: float | None) -> Any:
        """Sends a stream of one or more requests, and returns the server's single response.

        ``requests`` is iterated in the caller's thread, not in gRPC's thread. So if the iterator
        raises an exception, the caller gets that exception and the call is cancelled. At most
        :data:`_Feed.PENDING_MAX` requests wait to be sent.
        """
        if self._closed:
            raise closed_error()
        head = list(islice(requests, 2))
        if len(head) < 2:
            return self.unary(method, head[0], timeout_s)
        with InsideGrpc():  # gRPC's own threads are, for as long as the call lasts.
            return self._upload_stream(method, chain(head, requests), timeout_s)

    def _upload_stream(
        self, method: str, requests: Iterator[Message], timeout_s: float | None
    ) -> Any:
        feed = _Feed()
        call = self._uploads[method].future(feed, timeout=timeout_s, metadata=self._metadata)
        call.add_done_callback(lambda _: feed.abandon())
        try:
            for request in requests:
                if not feed.put(request):
                    break
            feed.end()
            return self._outcome(call.result)
        finally:
            # Cancel first, or the server would mistake an incomplete stream for a complete one.
            call.cancel()
            feed.abandon()

    def exchange(
        self, method: str, requests: Iterator[Message]
    ) -> tuple[Iterator[Any], Callable[[], object]]:
        """Starts a call that streams in both directions. gRPC's thread iterates ``requests``.

        Returns the responses, and a function that cancels the call.
        """
        if self._closed:
            raise closed_error()
        try:
            with InsideGrpc():
                call = self._uploads[method](requests, metadata=self._metadata)
        except ValueError as error:  # Another thread has just closed the channel.
            raise closed_error() from error
        receive = partial(self._outcome, next, call, None, interrupt=call.cancel)
        return iter(receive, None), call.cancel

    def open_call(self, method: Method, timeout_s: float | None = None) -> DuplexCall:
        """Starts a call that streams in both directions, and needs no thread."""
        try:
            with InsideGrpc():
                return DuplexCall(self._channel, method.numbered().path, self._metadata, timeout_s)
        except ValueError as error:
            raise closed_error() from error

    def receive(self, call: DuplexCall, request: bytes | None = None) -> bytes | None:
        """Like :meth:`DuplexCall.receive`, but raises the client's exceptions."""
        return cast("bytes | None", self._outcome(call.receive, request))

    def close(self) -> None:
        """Cancels running calls and closes the channel."""
        self._closed = True
        self._channel.close()
        self._for_subscriptions.close()

    def _add(self, service: ServiceDescriptor) -> None:
        for method in methods(service):
            name = f"{service.name}.{method.name}"
            channel = self._for_subscriptions if name == _SUBSCRIBE else self._channel
            # On the wire, a stream of one request equals a unary call, which needs no thread.
            call = replace(method, client_streaming=False).numbered().on(channel)
            self._calls[name] = partial(call, metadata=self._metadata)
            if method.client_streaming:
                self._uploads[name] = method.numbered().on(self._channel)

    def _outcome(
        self,
        wait: Callable[..., Any],
        *arguments: object,
        interrupt: Interrupt | None = None,
        **options: object,
    ) -> Any:
        """Calls a blocking gRPC function, and translates its errors to the client's exceptions."""
        try:
            with InsideGrpc(interrupt):
                response = wait(*arguments, **options)
        except grpc.RpcError as error:
            failure = self._error(error)
            self.was_reached |= not isinstance(failure, NotSent)
            raise failure from error
        except (grpc.FutureCancelledError, ValueError) as error:
            if self._closed:
                raise closed_error() from error
            raise
        self.was_reached = True
        return response

    def _error(self, error: grpc.RpcError) -> Error:
        call = cast(grpc.Call, error)
        found = as_client_error(from_rpc_error(error))
        if is_from_server(error):
            return found
        if self._closed:
            return closed_error()
        if call.code() is grpc.StatusCode.CANCELLED:
            return NoAnswer(found.reason, found.message, found.retry_s)
        if call.code() is grpc.StatusCode.UNIMPLEMENTED:
            return NotSupportedError(
                Reason.UNSUPPORTED,
                f"the server at {self._address} uses protocol {PROTOCOL - 1} or lower, but this "
                f"client needs protocol {PROTOCOL}; upgrade the server, or install the client of "
                "the server's release",
            )
        if call.code() is not grpc.StatusCode.UNAVAILABLE:
            return found
        if mistake := tls_mistake(call.details() or ""):
            return TlsFailed(Reason.UNAVAILABLE, f"can't connect to {self._address}: {mistake}")
        if (call.details() or "").startswith(_NOT_CONNECTED):
            return nobody_at(self._address)
        return NoAnswer(
            Reason.UNAVAILABLE,
            f"the connection to {self._address} broke before the response was complete; check "
            "that the server is running",
        )


class ResponseStream:
    """Iterates over the responses of one call. The constructor waits for the first response."""

    def __init__(self, endpoint: Endpoint, call: Any, is_resumed: bool) -> None:
        """``is_resumed``: the caller resumes a broken stream, so a fork may interrupt it."""
        self._interrupt = call.cancel if is_resumed else None
        self._endpoint = endpoint
        self._call = call
        self._ahead: list[Any] = []
        try:
            self._ahead = list(islice(self, 1))
        except BaseException:
            call.cancel()
            raise

    def __iter__(self) -> "ResponseStream":
        return self

    def __next__(self) -> Any:
        if self._ahead:
            return self._ahead.pop()
        return self._endpoint._outcome(next, self._call, interrupt=self._interrupt)

    def close(self) -> None:
        """Cancels the call if it is still running."""
        self._call.cancel()


def is_from_server(error: object) -> bool:
    """True for a gRPC error that Alder's server has sent."""
    is_call = isinstance(error, grpc.Call | grpc.aio.AioRpcError)
    trailing = cast(grpc.Call, error).trailing_metadata() if is_call else None
    return any(key == DETAILS_KEY for key, _ in trailing or ())


def error_in(status: bytes) -> Error:
    """The error that a server has sent in a message of a stream."""
    return as_client_error(from_details(status) or AlderError(Reason.INTERNAL, "the call failed"))


def closed_error() -> OperationalError:
    """The error for a call that ended because the program closed its connection."""
    return OperationalError(Reason.UNAVAILABLE, "the connection was closed; connect again")


class _Feed:
    """A bounded queue that passes requests from the calling thread to gRPC's sender thread."""

    PENDING_MAX: Final = 4

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._pending: deque[Message] = deque()
        self._ended = False
        self._abandoned = False

    def put(self, request: Message) -> bool:
        """Adds a request; blocks while the queue is full. Returns False if the call has ended."""
        with self._changed:
            self._changed.wait_for(lambda: self._abandoned or len(self._pending) < self.PENDING_MAX)
            if self._abandoned:
                return False
            self._pending.append(request)
            self._changed.notify_all()
            return True

    def end(self) -> None:
        """Marks the end of the requests."""
        with self._changed:
            self._ended = True
            self._changed.notify_all()

    def abandon(self) -> None:
        """Marks the call as ended, so that no further request is sent."""
        with self._changed:
            self._abandoned = True
            self._changed.notify_all()

    def __iter__(self) -> "_Feed":
        return self

    def __next__(self) -> Message:
        with self._changed:
            self._changed.wait_for(lambda: self._abandoned or self._ended or self._pending)
            if self._abandoned or not self._pending:
                raise StopIteration
            request = self._pending.popleft()
            self._changed.notify_all()
            return request
