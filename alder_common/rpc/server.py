"""A gRPC server for any object that has the methods of a service.

An AlderError reaches the client as the same error. Any other exception is a bug: it is logged with
its traceback, and the client gets an INTERNAL error without the exception's message.
"""

import asyncio
import logging
import os
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import partial
from inspect import isasyncgen
from operator import methodcaller
from typing import Any, Final, cast

import grpc
import grpc.aio
from google.protobuf.descriptor import ServiceDescriptor
from google.protobuf.message import DecodeError, Message
from grpc_health.v1 import health_pb2
from grpc_health.v1.health import aio as health_aio
from grpc_reflection.v1alpha import reflection, reflection_pb2

from alder.auth import tokens
from alder.auth.model import TOKEN_CHARACTERS_MAX, Credentials
from alder.common_errors import incomplete_result, invalid, unavailable, unsupported
from alder.errors import DETAILS_KEY, AlderError, Reason
from alder.protocol import PROTOCOL, numbered_path, protocol_mismatch, split_path
from alder.rpc.methods import CHANNEL_OPTIONS, IDLE_MS_MAX, LEADER_HEALTH, Method, methods
from alder.rpc.repeated_calls import REUSABLE, SERVED_S_MAX, repeated, split_request
from alder.rpc.security import AUTHORIZATION
from alder.rpc.tls import TlsFiles
from alder_common.logs.queries import QUERY_ID
from alder_common.rpc.caller import CALLER, CREDENTIALS, ON_BEHALF_KEY
from alder_common.rpc.older_callers import HEARTBEAT, for_older_callers

logger = logging.getLogger(__name__)
Context = grpc.aio.ServicerContext[Any, Any]
type Handler = grpc.RpcMethodHandler[Any, Any]
Authenticate = Callable[[str], Awaitable[object]]
"""Authenticates a call to a method path. Raises AlderError if ``CREDENTIALS`` are not valid."""

HEALTH: Final = health_pb2.DESCRIPTOR.services_by_name["Health"]
REFLECTION: Final = reflection_pb2.DESCRIPTOR.services_by_name["ServerReflection"]
HANDSHAKE_MS_MAX: Final = 10_000
"""The time limit for the TLS and HTTP/2 handshakes of a new connection."""
CONNECTIONS_MAX: Final = 8_192
PENDING_CALLS_MAX: Final = 128
"""The number of calls that may be queued for the server.

Above it, randomly chosen calls are rejected; above a quarter more, all are. A longer queue would
be useless: calls would time out while queued, and the server would work only for clients that have
given up.
"""
SERVER_OPTIONS: Final = (
    *CHANNEL_OPTIONS,
    # By default gRPC rejects calls at random if their headers exceed 8 KiB, as a long JWT does.
    ("grpc.max_metadata_size", 2 * TOKEN_CHARACTERS_MAX),
    ("grpc.server.max_pending_requests", PENDING_CALLS_MAX),
    ("grpc.server.max_pending_requests_hard_limit", PENDING_CALLS_MAX * 5 // 4),
    ("grpc.http2.min_ping_interval_without_data_ms", 10_000),
    ("grpc.keepalive_permit_without_calls", 1),
)
REASON_KEY: Final = "alder-reason"
"""The trailing metadata with an error's reason, for clients that don't decode status details."""
_TRAILER: Final = "trailer"
"""The field that marks the last response of a query or a fragment."""
_ERROR: Final = "error"
_SERIALIZE: Final = methodcaller("SerializeToString")


class Server:
    """A gRPC server. Add the service implementations before calling :meth:`start`.

    Health checks report NOT_SERVING until :meth:`ready` is called.
    """

    def __init__(
        self,
        shared_port: bool = False,
        authenticate: Authenticate | None = None,
        tls: TlsFiles | None = None,
        reconnect_ms: int = 0,
    ) -> None:
        """If ``shared_port`` is True, several processes can accept connections on the same port.

        With ``reconnect_ms``, a connection of that age gets a GOAWAY: its calls continue without a
        time limit, and the client opens a new connection for further calls.
        """
        options = (
            *SERVER_OPTIONS,
            ("grpc.server_handshake_timeout_ms", HANDSHAKE_MS_MAX),
            ("grpc.max_connection_idle_ms", IDLE_MS_MAX),
            ("grpc.max_allowed_incoming_connections", _connections_max()),
            ("grpc.so_reuseport", int(shared_port)),
            *([("grpc.max_connection_age_ms", reconnect_ms)] if reconnect_ms else []),
        )
        self._server = grpc.aio.server(options=options)
        self._health = health_aio.HealthServicer()
        self._authenticate = authenticate
        self._tls = tls
        self._is_stopping = False
        self._open_streams: set[_OpenStream] = set()
        self._names = [HEALTH.full_name, REFLECTION.full_name]
        self._handlers: dict[str, Handler] = {}
        """The handlers by path: with our protocol number, and without one for older callers."""
        self._server.add_generic_rpc_handlers((_Router(self._route),))

    def add(self, service: ServiceDescriptor, implementation: object) -> None:
        """Serves ``implementation``, which has a snake-case method for each RPC of the service.

        RPCs that stream their response are the long-running ones, such as queries. They get a
        separate gRPC queue, so that an append does not wait behind queries.
        """
        works: dict[str, Handler] = {}
        for method in methods(service):
            call = getattr(implementation, method.name)
            handlers = {numbered_path(method.path): self._handler(method, call)}
            if method.path in REUSABLE:
                handlers[repeated(method).numbered().path] = self._repeating(method, call)
            if older_call := for_older_callers(method.path, call):
                handlers[method.path] = self._handler(method, older_call)
            self._handlers |= handlers
            if method.server_streaming:
                works |= {path.rsplit("/", 1)[1]: handler for path, handler in handlers.items()}
        self._names.append(service.full_name)
        self._server.add_registered_method_handlers(service.full_name, works)

    def add_unparsed(
        self, path: str, call: Callable[[bytes, Mapping[str, Any]], Awaitable[Message]]
    ) -> None:
        """Serves a unary method whose implementation gets the request's bytes and headers."""
        _, service, name = path.split("/")
        # As a stream, the request is read only after the caller is authenticated.
        method = Method(name, path, Message, Message, True, False)

        async def answer(requests: Any, context: Context) -> Message:
            try:
                data = await anext(await self._admit(method, requests, context), None)
                if data is None:
                    raise invalid(f"the call of {path} has no request")
                return await call(data, dict(context.invocation_metadata() or ()))
            except Exception as error:
                await _abort(context, method, error)
                raise

        handler: Any = grpc.stream_unary_rpc_method_handler(answer, None, _SERIALIZE)
        self._server.add_registered_method_handlers(service, {name: handler})

    async def start(self, address: str) -> int:
        """Listens on ``host:port`` (port 0: any free one) and returns the port.

        Raises AlderError(UNAVAILABLE) if the address can't be bound.
        """
        await self._health.set("", health_pb2.HealthCheckResponse.NOT_SERVING)
        self._add_standard(HEALTH, self._health)
        self._add_standard(REFLECTION, reflection.aio.ReflectionServicer(self._names))
        try:
            if self._tls:
                port = self._server.add_secure_port(address, self._tls.server_credentials())
            else:
                port = self._server.add_insecure_port(address)
        except RuntimeError as error:
            raise address_taken(address) from error
        await self._server.start()
        return port

    async def ready(self) -> None:
        """Makes health checks report SERVING from now on."""
        await self._health.set("", health_pb2.HealthCheckResponse.SERVING)

    async def report_leading(self, leads: bool) -> None:
        """Sets whether health checks report this controller as the leader."""
        status = health_pb2.HealthCheckResponse
        await self._health.set(LEADER_HEALTH, status.SERVING if leads else status.NOT_SERVING)

    async def stop(self, grace_s: float) -> None:
        """Refuses new calls, and cancels the calls that still run after ``grace_s`` seconds."""
        self._is_stopping = True
        for stream in self._open_streams:
            stream.end()
        await self._health.enter_graceful_shutdown()
        await self._server.stop(grace_s)

    def _add_standard(self, service: ServiceDescriptor, servicer: object) -> None:
        """Serves one of gRPC's built-in services to all authenticated callers."""

        async def answer(method: Method, call: Any, request: Any, context: Context) -> Any:
            try:
                answered = call(await self._admit(method, request, context), context)
            except Exception as error:
                await _abort(context, method, error)
                raise
            if not isasyncgen(answered):
                return await answered
            async for response in answered:
                await context.write(response)
            return None

        handlers = {
            one.name: self._register(method, partial(answer, method, getattr(servicer, one.name)))
            for one, method in zip(service.methods, methods(service), strict=True)
            if one.name in vars(type(servicer))  # The library leaves out Health.List.
        }
        self._server.add_registered_method_handlers(service.full_name, handlers)

    def _route(self, requested_path: str) -> Handler | None:
        """Finds the handler of a call by its method and the caller's protocol."""
        if handler := self._handlers.get(requested_path):
            return handler
        path, protocol = split_path(requested_path)
        if protocol is None:
            return self._refusing(path, None) if numbered_path(path) in self._handlers else None
        if path in self._handlers and (protocol < PROTOCOL or path == HEARTBEAT):
            return self._handlers[path]
        # The caller would mistake gRPC's own refusal for that of a server without numbers.
        return self._refusing(path, protocol)

    def _refusing(self, path: str, protocol: int | None) -> Handler:
        method = Method("", path, Message, Message, client_streaming=True, server_streaming=True)

        async def refuse(requests: Any, context: Context) -> None:
            try:
                await self._admit(method, requests, context)
                if protocol == PROTOCOL:
                    raise unsupported(f"this node does not serve {path}; check the address")
                refusal = protocol_mismatch("the caller", protocol, "the node that it called")
                logger.warning("refused a call from %s: %s", context.peer(), refusal.message)
                raise refusal
            except AlderError as error:
                await _abort(context, method, error)

        handler: Any = grpc.stream_stream_rpc_method_handler(refuse)
        return cast(Handler, handler)

    def _handler(self, method: Method, call: Any) -> Handler:
        async def unary(request: Any, context: Context) -> Message:
            try:
                request = await self._admit(method, request, context)
                response: Message = await call(request, timeout_s=context.time_remaining())
            except Exception as error:
                await _abort(context, method, error)
                raise
            return response

        async def stream(request: Any, context: Context) -> None:
            try:
                request = await self._admit(method, request, context)
                # Closed at once, not at garbage collection: its work must end with the call.
                async with aclosing(call(request, timeout_s=context.time_remaining())) as responses:
                    async for response in responses:
                        await _write(context, response)
            except Exception as error:
                await _abort(context, method, error)
                raise

        async def result(request: Any, context: Context) -> bytes:
            """Writes all responses but the last, which gRPC then sends together with the status.

            On the wire this is a stream too, but a small result takes one write instead of two.
            """
            try:
                request = await self._admit(method, request, context)
                responses = call(request, timeout_s=context.time_remaining())
                return await _write_all_but_last(context, responses)
            except grpc.aio.BaseError:
                raise  # The client has gone.
            except Exception as error:
                await _abort(context, method, error)
                raise

        if method.server_streaming and _TRAILER in method.response.DESCRIPTOR.fields_by_name:
            return self._register(replace(method, server_streaming=False), result, bytes)
        return self._register(method, stream if method.server_streaming else unary)

    def _repeating(self, method: Method, call: Any) -> Handler:
        """Serves one call after another (:mod:`alder.rpc.repeated_calls`)."""
        reports_errors = _ERROR in method.response.DESCRIPTOR.fields_by_name

        async def answer(data: bytes, context: Context) -> bytes:
            """Returns the last response, which is still to be written."""
            QUERY_ID.set("")
            try:
                if self._authenticate:  # The credentials may have been revoked.
                    await self._authenticate(method.path)
                timeout_s, request = split_request(data)
                # Only the stream's deadline shows that the request has waited to be read.
                if (left_s := context.time_remaining()) is not None:
                    timeout_s = left_s if timeout_s is None else min(timeout_s, left_s)
                responses = call(method.request.FromString(request), timeout_s=timeout_s)
                if last := await _write_all_but_last(context, responses):
                    return last
                raise incomplete_result()
            except Exception as error:
                if not reports_errors:
                    raise
                status = _for_caller(method, error).to_status().SerializeToString()
                return method.response(**{_ERROR: status}).SerializeToString()

        async def serve(requests: Any, context: Context) -> None:
            stream = _OpenStream(context)
            self._open_streams.add(stream)
            try:
                await self._admit(replace(method, client_streaming=True), requests, context)
                while not self._is_stopping and (data := await stream.read()) is not None:
                    await _write(context, await answer(data, context))
            except Exception as error:
                await _abort(context, method, error)
                raise
            finally:
                self._open_streams.remove(stream)
                stream.end()

        handler: Any = grpc.stream_stream_rpc_method_handler(serve)
        return cast(Handler, handler)

    def _register(
        self, method: Method, answer: Any, serializer: Callable[[Any], bytes] = _SERIALIZE
    ) -> Handler:
        # gRPC reads a unary request completely before it calls the handler, but not a stream. Both
        # look the same on the wire, so declaring a stream lets us reject an unauthenticated caller
        # before a large request uses memory.
        declared = replace(method, client_streaming=True) if self._authenticate else method
        make = getattr(grpc, f"{declared.kind}_rpc_method_handler")
        handler: Handler = make(
            answer,
            request_deserializer=method.request.FromString,
            response_serializer=serializer,
        )
        return handler

    async def _admit(self, method: Method, request: Any, context: Context) -> Any:
        """Stores the caller's address and authenticates the caller.

        Returns the request, or the request stream.
        """
        CALLER.set(context.peer())
        if self._authenticate is None:
            return request
        CREDENTIALS.set(_credentials(context, bool(self._tls and self._tls.settings.mutual)))
        await self._authenticate(method.path)
        if method.client_streaming:
            return request
        with suppress(DecodeError):
            if isinstance(single := await context.read(), Message):
                return single
        raise invalid(f"the request to {method.path} is not a valid {method.request.__name__}")


class _OpenStream:
    """The requests of a stream that the server ends between two calls, never during one."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._is_ending = False
        self._reader: asyncio.Task[Any] | None = None
        self._age_limit: asyncio.TimerHandle | None = None

    async def read(self) -> bytes | None:
        """Waits for the next request. Returns None if either side has ended the stream."""
        if self._is_ending:
            return None
        task = self._reader = asyncio.current_task()
        try:
            data = await self._context.read()
        except asyncio.CancelledError:
            if not (self._is_ending and task) or task.uncancel():
                raise
            return None
        finally:
            self._reader = None
        if self._age_limit is None:
            self._age_limit = asyncio.get_running_loop().call_later(SERVED_S_MAX, self.end)
        return data if isinstance(data, bytes) else None

    def end(self) -> None:
        """Ends the stream now, or after its running call."""
        if self._age_limit:
            self._age_limit.cancel()
        if self._reader and not self._is_ending:
            self._reader.cancel()
        self._is_ending = True


class _Router(grpc.GenericRpcHandler):
    def __init__(self, route: Callable[[str], Handler | None]) -> None:
        self._route = route

    def service(self, details: grpc.HandlerCallDetails) -> Handler | None:
        return self._route(details.method)


def address_taken(address: str) -> AlderError:
    """The error for an address that can't be listened on."""
    return unavailable(f"can't listen on {address}: the port may be taken; choose another port")


def _connections_max() -> int:
    """Leaves three quarters of the process's file descriptors to shards and the other ports."""
    files_max = os.sysconf("SC_OPEN_MAX")
    return min(CONNECTIONS_MAX, files_max // 4) if files_max > 0 else CONNECTIONS_MAX


def _credentials(context: Context, mutual: bool) -> Credentials:
    headers: dict[str, Any] = dict(context.invocation_metadata() or ())
    names = context.auth_context().get("x509_common_name", ()) if mutual else ()
    return Credentials(
        tokens.in_header(headers.get(AUTHORIZATION, "")),
        next(iter(names), b"").decode(errors="replace"),
        on_behalf_of=headers.get(ON_BEHALF_KEY, b""),
    )


async def _write_all_but_last(context: Context, responses: AsyncGenerator[Any]) -> bytes:
    """Returns the serialized response with the trailer; b"" if there is none.

    So the work has ended, and has freed what it held, when the caller has the whole result.
    """
    last = b""
    async with aclosing(responses):
        async for response in responses:
            if response.HasField(_TRAILER):
                last = response.SerializeToString()
            else:
                await _write(context, response.SerializeToString())
    return last


async def _write(context: Context, response: Message | bytes) -> None:
    try:
        await context.write(response)
    except grpc.aio.InternalError:
        # The client has gone during the write. gRPC would log that as an error of the server.
        raise asyncio.CancelledError from None


async def _abort(context: Context, method: Method, error: Exception) -> None:
    failure = _for_caller(method, error)
    await context.abort(failure.code, failure.message, _details(failure))


def _for_caller(method: Method, error: Exception) -> AlderError:
    if not isinstance(error, AlderError):
        logger.error("%s failed", method.path, exc_info=error)
    # gRPC keeps the error until the next call, and the frames of a query hold its rows and files.
    error.__traceback__ = error.__cause__ = error.__context__ = None
    if not isinstance(error, AlderError):
        error = AlderError(
            Reason.INTERNAL, f"{method.path} failed inside the server; the server log says why"
        )
        if query_id := QUERY_ID.get():
            error.metadata["query_id"] = query_id
    return error


def _details(error: AlderError) -> tuple[tuple[str, bytes | str], ...]:
    return (DETAILS_KEY, error.to_status().SerializeToString()), (REASON_KEY, error.reason.value)
