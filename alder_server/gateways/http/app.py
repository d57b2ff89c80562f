"""Handling common to all HTTP requests: origin checks, authentication, errors and disconnects."""

import asyncio
import logging
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from itertools import chain
from typing import Final

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Match, Route, Router
from starlette.types import Message, Receive, Scope, Send

from alder.auth import tokens
from alder.auth.model import UNRESTRICTED, Credentials, Identity
from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder_common.logs.queries import QUERY_ID
from alder_common.rpc.caller import CALLER, CREDENTIALS
from alder_server.gateways.backend import Backend
from alder_server.gateways.http import otlp
from alder_server.gateways.http.accepted import check_headers, checked_parameters
from alder_server.gateways.http.call import Body, Call, Endpoint
from alder_server.gateways.http.connections import Connection
from alder_server.gateways.http.elasticsearch import routes as elasticsearch
from alder_server.gateways.http.errors import error_response
from alder_server.gateways.http.origins import check_host, check_origin
from alder_server.gateways.http.protocol import HEAD_BYTES_MAX
from alder_server.gateways.http.routes import API, public_routes

logger = logging.getLogger(__name__)
_HEADERS: Final = {
    "content-security-policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
        "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
        "require-trusted-types-for 'script'"
    ),
    "cross-origin-resource-policy": "same-origin",
    "referrer-policy": "same-origin",
    "x-content-type-options": "nosniff",
    "cache-control": "no-store",
}
_RAW_HEADERS: Final = [(name.encode(), value.encode()) for name, value in _HEADERS.items()]


class App:
    """The ASGI application of the HTTP gateway: checks and routes requests, and reports errors."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

        def routes(*endpoints: Endpoint) -> list[Route]:
            return [
                Route(one.path, _Guarded(backend, one), methods=[one.method]) for one in endpoints
            ]

        # An index can have nearly any name, so Elasticsearch's routes get only the other paths.
        self._elasticsearch = routes(elasticsearch.HANDSHAKE, *elasticsearch.ROUTES)
        own = [*routes(*API, *otlp.ROUTES), *public_routes()]
        self._router = Router(own, redirect_slashes=False, default=self._to_elasticsearch)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        connection: Connection = scope["state"]["connection"]
        has_begun = False

        async def sending(message: Message) -> None:
            nonlocal has_begun
            if not has_begun:
                has_begun = True
                own = dict(message["headers"])
                usual = (one for one in _RAW_HEADERS if one[0] not in own)
                message["headers"] = [*message["headers"], *usual]
            await send(message)

        # With this key set, the router raises its errors instead of sending plain text.
        scope["app"] = self
        try:
            headers = scope["state"]["headers"] = _headers_of(scope)
            self._check(headers)
            needs_token = self._backend.login is not None and not connection.certificate
            if scope["path"] == "/" and elasticsearch.is_handshake(headers, needs_token):
                await self._to_elasticsearch(scope, receive, sending)
            else:
                await self._router(scope, receive, sending)
        except (AlderError, HTTPException) as error:
            if has_begun:
                await connection.abort()
            else:
                await _response_of(error)(scope, receive, sending)

    async def _to_elasticsearch(self, scope: Scope, receive: Receive, send: Send) -> None:
        for route in self._elasticsearch:
            match, found = route.matches(scope)
            if match is Match.FULL:
                return await route.handle({**scope, **found}, receive, send)
        raise HTTPException(404)

    def _check(self, headers: Mapping[str, str]) -> None:
        host = headers.get("host", "")
        if self._backend.login is None:
            check_host(host, self._backend.allowed_hosts)
        # A browser sends its client certificate and a remembered password for any page, so only a
        # bearer token proves who made the request.
        if self._backend.login is None or not _has_bearer_token(headers):
            check_origin(headers.get("origin"), host)


class _Guarded:
    """Wraps an HTTP endpoint so that it runs only for an authenticated caller.

    The endpoint is cancelled if the client disconnects.
    """

    def __init__(self, backend: Backend, endpoint: Endpoint) -> None:
        self._backend = backend
        self._endpoint = endpoint
        self._action = f"{endpoint.method} {endpoint.path}"

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope)
        try:
            await self._serve(request, receive, send)
        except AlderError as error:
            if self._endpoint.error_response is None:
                raise
            await self._endpoint.error_response(error, request)(scope, receive, send)

    async def _serve(self, request: Request, receive: Receive, send: Send) -> None:
        state = request.scope["state"]
        connection: Connection = state["connection"]
        headers: Mapping[str, str] = state["headers"]
        identity = await self._log_in(request, connection)
        parameters = checked_parameters(self._endpoint, request)
        check_headers(self._endpoint, headers)
        call = Call(self._backend, identity, request, Body(receive), send, headers, parameters)
        working = connection.owner.working(connection.task, identity.user, call.body.silence)
        with working, _until_done(connection.task):
            await self._answer(call)

    async def _answer(self, call: Call) -> None:
        try:
            await self._endpoint.answer(call)
        except AlderError:
            raise
        except Exception as error:
            logger.exception("%s failed", self._action)
            details = {"query_id": query_id} if (query_id := QUERY_ID.get()) else {}
            message = f"{self._action} failed inside the server; see the server log"
            raise AlderError(Reason.INTERNAL, message, None, **details) from error

    async def _log_in(self, request: Request, connection: Connection) -> Identity:
        host, port = request.client or ("", 0)
        CALLER.set(f"ipv6:[{host}]:{port}" if ":" in host else f"ipv4:{host}:{port}")
        if self._backend.login is None:
            return UNRESTRICTED
        token = tokens.in_header(request.headers.get("authorization", ""))
        CREDENTIALS.set(Credentials(token, connection.certificate))
        return await self._backend.login.authenticate(self._action)


@contextmanager
def _until_done(other: asyncio.Task[None]) -> Iterator[None]:
    """Cancels the ``with`` block, and continues after it, if the other task ends."""
    task, is_running, was_cancelled = asyncio.current_task(), True, False
    assert task is not None

    def cancel(_: object) -> None:
        nonlocal was_cancelled
        was_cancelled = is_running and task.cancel()

    other.add_done_callback(cancel)
    try:
        yield
    except asyncio.CancelledError:
        if not was_cancelled or task.uncancel():
            raise
    finally:
        is_running = False
        other.remove_done_callback(cancel)


def _headers_of(scope: Scope) -> dict[str, str]:
    """The headers of a request, of which the first counts if one is repeated."""
    raw = scope["headers"]
    # The HTTP parser enforces the header size limit only roughly.
    if sum(map(len, chain.from_iterable(raw))) > HEAD_BYTES_MAX:
        raise invalid(f"request headers are too large; the limit is {HEAD_BYTES_MAX >> 10} KiB")
    codings = [value.lower() for name, value in raw if name == b"transfer-encoding"]
    if codings not in ([], [b"chunked"]):
        raise invalid("Transfer-Encoding can only be chunked; compress with Content-Encoding")
    return {name.decode("latin-1"): value.decode("latin-1") for name, value in reversed(raw)}


def _has_bearer_token(headers: Mapping[str, str]) -> bool:
    scheme, _, token = headers.get("authorization", "").partition(" ")
    return scheme.lower() == "bearer" and bool(token.strip())


def _response_of(error: AlderError | HTTPException) -> Response:
    if isinstance(error, AlderError):
        return error_response(error)
    response = error_response(invalid(f"{error.detail.lower()}; see /v1/openapi.json"))
    response.status_code = error.status_code
    response.headers.update(error.headers or {})
    return response
