"""Stores an export request, and serves OTLP over gRPC. The HTTP gateway has the other transport."""

import asyncio
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from google.protobuf.message import Message

from alder.auth.model import UNRESTRICTED, Identity
from alder.common_errors import invalid
from alder.conversion.rejections import Rejections
from alder.errors import AlderError, Reason
from alder_common.rpc.server import Server
from alder_server.gateways.backend import Backend, sized_work
from alder_server.gateways.held_bodies import HeldBodies
from alder_server.gateways.intake import collections, idempotency
from alder_server.gateways.intake.first_use import TIME_HEADERS, check_own_headers, requested_time
from alder_server.gateways.otlp.encoding import Encoding
from alder_server.gateways.otlp.protobuf_encoding import ProtobufEncoding
from alder_server.gateways.otlp.requests import converted
from alder_server.gateways.otlp.signals import LOGS, TIME_PATH, TRACES, Signal
from alder_server.ingest.event_times import TimeOptions

COLLECTION_HEADER: Final = "alder-collection"
HEADERS: Final = (COLLECTION_HEADER, *TIME_HEADERS)


async def export(
    backend: Backend,
    caller: Identity,
    signal: Signal,
    encoding: Encoding,
    name: str,
    time: TimeOptions,
    data: bytes,
    hold: Callable[[int], None],
    producer: str,
) -> Message:
    """Appends the records of a request to the collection ``name``, and returns the response.

    ``hold`` counts the request's bytes against the memory limit of its transport.
    ``producer`` stands for its Idempotency-Key, if it has one.
    """
    hold(len(data))
    found = await asyncio.to_thread(converted, signal, encoding, data)
    hold(len(data) + found.size_bytes)
    rejections = Rejections()
    if found.documents:
        collection = await collections.opened(backend, caller, name, time, TIME_PATH)
        messages = await sized_work(
            found.size_bytes, collections.messages, collection, found.documents
        )
        await idempotency.number_messages(backend, producer, messages)
        for message, _ in messages:
            await collections.append(backend, message, rejections)
    if not (count := found.rejected + rejections.count):
        return signal.response()
    problem = found.problem or f"records go to quarantine: {rejections.listed[0].reason}"
    outcome = {"partial_success": {signal.rejected: count, "error_message": problem}}
    return signal.response(**outcome)


def add_services(server: Server, backend: Backend) -> None:
    """Adds the services for logs and traces to a gRPC server."""
    held = HeldBodies()
    for signal in (LOGS, TRACES):
        server.add_unparsed(signal.grpc_path, partial(_answer, backend, held, signal))


async def _answer(
    backend: Backend, held: HeldBodies, signal: Signal, data: bytes, headers: Mapping[str, str]
) -> Message:
    caller = await backend.login.authenticate(signal.grpc_path) if backend.login else UNRESTRICTED
    name, hold = headers.get(COLLECTION_HEADER, signal.collection), partial(held.hold, object())
    try:
        await collections.check_may_append(backend, caller, name)
        check_own_headers(headers, HEADERS)
        time, producer = requested_time(headers, {}), idempotency.producer_of(caller, headers)
        return await export(
            backend, caller, signal, ProtobufEncoding(), name, time, data, hold, producer
        )
    except AlderError as error:
        # Exporters disagree on whether to retry RESOURCE_EXHAUSTED, so it is never sent.
        if collections.is_temporary(error):
            raise AlderError(Reason.UNAVAILABLE, error.message, error.retry_s) from error
        if error.reason in (Reason.LIMIT, Reason.CONFLICT):
            raise invalid(error.message) from error
        raise
    finally:
        hold(0)
