"""A gRPC server for any object that has the methods of a service.

An AlderError reaches the client as the same error. Any other exception is a bug: it is logged with
its traceback, and the client gets INTERNAL without the text.
"""

import logging
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Any, Final

import grpc
import grpc.aio
from google.protobuf.descriptor import ServiceDescriptor
from google.protobuf.message import Message
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_health.v1.health import aio as health_aio

from alder.errors import DETAILS_KEY, AlderError, Reason
from alder.rpc.caller import CALLER
from alder.rpc.methods import CHANNEL_OPTIONS, LEADER_HEALTH, Method, methods
from alder.runtime.logs.queries import QUERY_ID

logger = logging.getLogger(__name__)
Context = grpc.aio.ServicerContext[Any, Any]

UNHEARD_MAX: Final = 128
"""The number of calls that may wait for the server. Above it some calls are refused, chosen at
random, and above twice this number all. A longer queue would be useless: calls would reach their
time limit while they wait, and the server would work only for clients that have given up."""
SERVER_OPTIONS: Final = (
    *CHANNEL_OPTIONS,
    ("grpc.server.max_pending_requests", UNHEARD_MAX),
    ("grpc.server.max_pending_requests_hard_limit", 2 * UNHEARD_MAX),
    ("grpc.http2.min_ping_interval_without_data_ms", 10_000),
    ("grpc.keepalive_permit_without_calls", 1),
)


class Server:
    """A gRPC server that starts as NOT_SERVING; implementations are added before :meth:`start`."""

    def __init__(self, shared_port: bool = False) -> None:
        """``shared_port``: other processes listen on it, too, and each gets some connections."""
        options = (*SERVER_OPTIONS, ("grpc.so_reuseport", int(shared_port)))
        self._server = grpc.aio.server(options=options)
        self._health = health_aio.HealthServicer()
        health_pb2_grpc.add_HealthServicer_to_server(self._health, self._server)

    def add(self, service: ServiceDescriptor, implementation: object) -> None:
        """Serves ``implementation``; its methods have the service's names in snake case.

        Methods that stream their answer do the long work, such as queries. Their calls wait in a
        queue of their own, so that an append does not wait for queries.
        """
        works: dict[str, grpc.RpcMethodHandler[Any, Any]] = {}
        others: dict[str, grpc.RpcMethodHandler[Any, Any]] = {}
        for method in methods(service):
            handlers = works if method.server_streaming else others
            name = method.path.rsplit("/", 1)[1]
            handlers[name] = _handler(method, getattr(implementation, method.name))
        generic = grpc.method_handlers_generic_handler(service.full_name, others)
        self._server.add_generic_rpc_handlers((generic,))
        self._server.add_registered_method_handlers(service.full_name, works)

    async def start(self, address: str) -> int:
        """Listens on ``host:port`` (port 0: any free one) and returns the port.

        Raises AlderError(UNAVAILABLE) where the address can't be had.
        """
        await self._health.set("", health_pb2.HealthCheckResponse.NOT_SERVING)
        try:
            port = self._server.add_insecure_port(address)
        except RuntimeError as error:
            raise address_taken(address) from error
        await self._server.start()
        return port

    async def ready(self) -> None:
        """Reports SERVING from now on."""
        await self._health.set("", health_pb2.HealthCheckResponse.SERVING)

    async def report_leading(self, leads: bool) -> None:
        """Tells health checks whether this controller leads."""
        status = health_pb2.HealthCheckResponse
        await self._health.set(LEADER_HEALTH, status.SERVING if leads else status.NOT_SERVING)

    async def stop(self, grace_s: float) -> None:
        """Refuses new calls, lets running ones end within ``grace_s``, then cancels them."""
        await self._health.enter_graceful_shutdown()
        await self._server.stop(grace_s)


def address_taken(address: str) -> AlderError:
    """The error for an address that can't be listened on."""
    return AlderError(
        Reason.UNAVAILABLE, f"can't listen on {address}: is it taken? Choose another port"
    )


def _handler(method: Method, call: Any) -> "grpc.RpcMethodHandler[Any, Any]":
    async def unary(request: Message | AsyncIterator[Message], context: Context) -> Message:
        CALLER.set(context.peer())
        try:
            response: Message = await call(request, timeout_s=context.time_remaining())
        except Exception as error:
            await _abort(context, method, error)
            raise
        return response

    async def stream(
        request: Message | AsyncIterator[Message], context: Context
    ) -> AsyncIterator[Message]:
        CALLER.set(context.peer())
        try:
            # Close the stream at once, not at garbage collection: its work must end with the call.
            async with aclosing(call(request, timeout_s=context.time_remaining())) as responses:
                async for response in responses:
                    yield response
        except AlderError as error:
            # Set the status instead of raising: an exception that passes through gRPC takes a fifth
            # of the time that it takes to refuse a call.
            context.set_code(error.code)
            context.set_details(error.message)
            context.set_trailing_metadata(_details(error))
        except Exception as error:
            await _abort(context, method, error)
            raise

    make = getattr(grpc, f"{method.kind}_rpc_method_handler")
    handler: grpc.RpcMethodHandler[Any, Any] = make(
        stream if method.server_streaming else unary,
        request_deserializer=method.request.FromString,
        response_serializer=method.response.SerializeToString,
    )
    return handler


async def _abort(context: Context, method: Method, error: Exception) -> None:
    if not isinstance(error, AlderError):
        logger.error("%s failed", method.path, exc_info=error)
        error = AlderError(
            Reason.INTERNAL, f"{method.path} failed inside the server; its log says why"
        )
        if query_id := QUERY_ID.get():
            error.metadata["query_id"] = query_id
    await context.abort(error.code, error.message, _details(error))


def _details(error: AlderError) -> tuple[tuple[str, bytes], ...]:
    return ((DETAILS_KEY, error.to_status().SerializeToString()),)
