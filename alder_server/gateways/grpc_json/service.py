"""Implements the service ``Json`` with the guarded services, as the other gateways do."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing
from functools import partial
from typing import Any, Final, cast

from alder.auth.model import UNRESTRICTED
from alder.client.token import Token
from alder.common_errors import invalid, over_limit
from alder.rpc.subscriptions import subscription_of
from alder.v1 import json_pb2, query_pb2
from alder_server.gateways import exact_json
from alder_server.gateways.backend import Backend, sized_work
from alder_server.gateways.grpc_json import appends, results
from alder_server.gateways.held_bodies import HeldBodies
from alder_server.gateways.query_request import request_from

QUERY_BYTES_MAX: Final = 2 << 20
"""The size of a request with a statement, as over HTTP. Its parameters become Python objects."""
_Responses = AsyncGenerator[query_pb2.ExecuteResponse]


class JsonService:
    """Serves the calls of one gRPC port. Use it on one event loop."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._held = HeldBodies()

    async def append(
        self, request: json_pb2.JsonAppendRequest, timeout_s: float | None = None
    ) -> json_pb2.JsonAppendResponse:
        """Returns when all documents are on disk."""
        login, size_bytes = self._backend.login, request.ByteSize()
        caller = await login.authenticate("Json.Append") if login else UNRESTRICTED
        hold = partial(self._held.hold, object())
        hold(size_bytes)
        try:
            return await appends.append(self._backend, caller, request, size_bytes, timeout_s)
        finally:
            hold(0)

    async def producer(
        self, request: json_pb2.JsonProducerRequest, timeout_s: float | None = None
    ) -> json_pb2.JsonProducerResponse:
        """Returns the progress of one of the caller's producers."""
        return await appends.progress(self._backend, request, timeout_s)

    async def execute(
        self, request: json_pb2.JsonExecuteRequest, timeout_s: float | None = None
    ) -> AsyncGenerator[json_pb2.JsonExecuteResponse]:
        """Yields the rows of a statement's result; the last message has the trailer."""
        query, set_timeout_s = await sized_work(request.ByteSize(), _execute_request, request)
        limit_s = min((one for one in (timeout_s, set_timeout_s) if one is not None), default=None)
        writer = results.ResultWriter()
        responses = cast("_Responses", self._backend.query.execute(query, limit_s))
        async with aclosing(responses):
            async for response in responses:
                for message in await asyncio.to_thread(writer.write, response):
                    yield message

    async def subscribe(
        self, request: json_pb2.JsonSubscribeRequest, timeout_s: float | None = None
    ) -> AsyncGenerator[json_pb2.JsonSubscribeResponse]:
        """Yields a query's result and then its changes, until the caller cancels the call."""
        query, _ = await sized_work(request.ByteSize(), _parse_query, request)
        subscription = subscription_of(query)
        subscription.position = request.position
        subscription.without_snapshot = request.without_snapshot
        responses = self._backend.query.subscribe(subscription, timeout_s)
        sent_columns = None
        parts = self._backend.batches.encoded(responses, results.encode_changes)
        async with aclosing(parts):
            async for part, response in parts:
                for shared in part.messages:
                    message = json_pb2.JsonSubscribeResponse()
                    message.CopyFrom(shared)
                    if part.columns != sent_columns:
                        results.add_columns(message, sent_columns := part.columns)
                    if shared is part.messages[-1]:
                        message.position, message.snapshot = response.position, response.snapshot
                    yield message


def _execute_request(
    request: json_pb2.JsonExecuteRequest,
) -> tuple[query_pb2.ExecuteRequest, float | None]:
    query, timeout_s = _parse_query(request)
    token = Token()
    for text in filter(None, request.min_positions):
        token |= Token.from_text(text)
    query.min_positions.extend(token.to_proto())
    return query, timeout_s


def _parse_query(
    request: json_pb2.JsonExecuteRequest | json_pb2.JsonSubscribeRequest,
) -> tuple[query_pb2.ExecuteRequest, float | None]:
    """The query of a request, and the timeout that a leading SET gives it."""
    if (size_bytes := request.ByteSize()) > QUERY_BYTES_MAX:
        raise over_limit(
            f"the request has {size_bytes:,} bytes, the limit is {QUERY_BYTES_MAX:,}; append long "
            "lists to a collection, and join with it"
        )
    given: dict[str, Any] = {"sql": request.sql, "query_id": request.query_id}
    if request.parameters:
        given["parameters"] = _parse_parameters(request.parameters)
    if request.time_zone:
        given["time_zone"] = request.time_zone
    return request_from(given)


def _parse_parameters(text: str) -> object:
    try:
        values = exact_json.parse(text)
    except (ValueError, RecursionError) as error:
        raise invalid(f"the parameters are not valid JSON: {error}") from None
    if not isinstance(values, list | dict):
        raise invalid("the parameters must be a JSON array for `?`, or a JSON object for $name")
    return values
