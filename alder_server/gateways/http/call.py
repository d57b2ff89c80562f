"""An HTTP request as an endpoint sees it: the caller, the body, and helpers to respond."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, Final, NamedTuple

import pyarrow as pa
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import Receive, Send

from alder.auth.model import Identity
from alder.common_errors import invalid, over_limit, unsupported
from alder.errors import AlderError
from alder_server.gateways import exact_json
from alder_server.gateways.backend import Backend
from alder_server.gateways.http.connections import Connection
from alder_server.gateways.http.errors import json_response
from alder_server.gateways.intake.first_use import requested_time
from alder_server.gateways.silence import Silence
from alder_server.ingest.event_times import TimeOptions

BODY_BYTES_MAX: Final = 2 << 20
BODY_S: Final = 60.0
EXPANDED_BYTES_MAX: Final = 100 << 20
_PIECE_BYTES: Final = 1 << 20
_CODECS: Final = {"gzip": "gzip", "x-gzip": "gzip", "deflate": "gzip", "zstd": "zstd"}
"""Arrow's codec for each Content-Encoding. That for gzip also reads the zlib format."""
_KINDS: Final[Mapping[str, tuple[type, ...]]] = {
    "string": (str,),
    "boolean": (bool,),
    "integer": (int,),
    "number": (int, float, Decimal),
    "array or object": (list, dict),
}


class Body:
    """A request body that is still arriving."""

    def __init__(self, receive: Receive) -> None:
        self._receive = receive
        self.silence = Silence()
        self.has_ended = False

    async def __aiter__(self) -> AsyncIterator[bytes]:
        """Yields the body in chunks, each with all the data that has arrived so far."""
        while not self.has_ended:
            with self.silence:
                message = await self._receive()
            if message["type"] != "http.request":
                # A part must not pass for the whole. The connection's end cancels the endpoint.
                await asyncio.Event().wait()
            self.has_ended = not message["more_body"]
            yield message["body"]


@dataclass(frozen=True, slots=True)
class Call:
    """An authenticated HTTP request, with helpers to read its body and to respond.

    The caller's privileges are not checked here, but by the services in ``backend``.
    """

    backend: Backend
    identity: Identity
    request: Request
    body: Body
    send: Send
    headers: Mapping[str, str]
    parameters: Mapping[str, str]
    """The headers and URL parameters of ``request``, in a form that is faster to look up."""

    @property
    def name(self) -> str:
        """The collection name in the URL path."""
        return str(self.request.path_params["name"])

    @property
    def time(self) -> TimeOptions:
        """The event time that the request asks for, in case it creates a collection."""
        return requested_time(self.headers, self.parameters)

    def option(self, name: str, *values: str) -> str:
        """A URL parameter that must have one of ``values``. The first is the default."""
        value = self.parameters.get(name, values[0])
        if value not in values:
            raise invalid(f"the URL parameter {name} must be {' or '.join(filter(None, values))}")
        return value

    def hold(self, size_bytes: int) -> None:
        """Counts ``size_bytes`` of this request's body against the memory limit for large bodies.

        Raises AlderError(OVERLOADED) if the bodies of all requests together would exceed the limit.
        """
        connection: Connection = self.request.scope["state"]["connection"]
        connection.owner.bodies.hold(connection.task, size_bytes)

    async def data(self, size_bytes_max: int = BODY_BYTES_MAX) -> bytes:
        """Reads and decompresses the whole body. The limit applies before and after that.

        Raises AlderError(LIMIT, OVERLOADED, INVALID_ARGUMENT, UNSUPPORTED).
        """
        codec = self._codec()
        _check_size(int(self.headers.get("content-length", 0)), size_bytes_max)
        try:
            async with asyncio.timeout(BODY_S):
                data = await self._joined(aiter(self.body), size_bytes_max)
        except TimeoutError:
            raise invalid(f"the request body did not arrive within {BODY_S:g} s") from None
        if codec and data:
            return await self._joined(_expanded(data, codec), size_bytes_max, len(data))
        return data

    async def text(self, size_bytes_max: int = BODY_BYTES_MAX) -> str:
        """Returns :meth:`data` as text."""
        try:
            return (await self.data(size_bytes_max)).decode("utf-8-sig")
        except UnicodeDecodeError as error:
            raise invalid(f"the body is not valid UTF-8 at byte {error.start}") from None

    async def pieces(self) -> AsyncIterator[tuple[bytes, int, bool]]:
        """Yields each chunk of the body, how many bytes are buffered here, and if it is the last.

        A compressed body is read completely first, because its checksum is at its end.
        """
        if self._codec():
            data = await self.data(EXPANDED_BYTES_MAX)
            for begin in range(0, len(data), _PIECE_BYTES):
                end = begin + _PIECE_BYTES
                yield data[begin:end], len(data), end >= len(data)
        else:
            async for piece in self.body:
                yield piece, 0, self.body.has_ended

    async def reply(self, value: object, status: int = 200) -> None:
        """Sends a JSON response."""
        await self.respond(json_response(value, status))

    async def respond(self, response: Response) -> None:
        """Sends a complete response."""
        await response(self.request.scope, self.request.receive, self.send)

    async def stream(
        self, pieces: AsyncIterator[bytes], media_type: str, *more_headers: tuple[bytes, bytes]
    ) -> None:
        """Streams a response body to the client.

        The HTTP status is not sent until the first chunk is ready. An earlier failure can therefore
        still be reported with an error status.
        """
        first = await anext(pieces, b"")
        headers = [(b"content-type", media_type.encode()), *more_headers]
        await self.send({"type": "http.response.start", "status": 200, "headers": headers})
        await self.send({"type": "http.response.body", "body": first, "more_body": True})
        del first  # A subscription would keep it for days.
        async for piece in pieces:
            await self.send({"type": "http.response.body", "body": piece, "more_body": True})
        await self.send({"type": "http.response.body"})

    def _codec(self) -> str | None:
        encoding = self.headers.get("content-encoding", "").lower()
        if encoding not in ("", "identity", *_CODECS):
            raise unsupported("unsupported Content-Encoding; use gzip, deflate or zstd")
        return _CODECS.get(encoding)

    async def _joined(
        self, pieces: AsyncIterator[bytes], size_bytes_max: int, held_bytes: int = 0
    ) -> bytes:
        data = bytearray()
        async for piece in pieces:
            data += piece
            _check_size(len(data), size_bytes_max)
            self.hold(held_bytes + len(data))
        return bytes(data)


Answer = Callable[[Call], Coroutine[None, None, None]]


class Endpoint(NamedTuple):
    """A route that requires authentication. ``parameters`` lists its allowed URL parameters.

    ``error_response`` is for the routes of a protocol that has its own format for errors.
    ``headers`` lists the allowed headers that begin with ``alder-``.
    """

    method: str
    path: str
    answer: Answer
    parameters: tuple[str, ...] = ()
    error_response: Callable[[AlderError, Request], Response] | None = None
    headers: tuple[str, ...] = ()


def media_type(headers: Mapping[str, str]) -> str:
    """The media type of the body, without parameters."""
    return headers.get("content-type", "").partition(";")[0].strip().lower()


def _check_size(size_bytes: int, size_bytes_max: int) -> None:
    if size_bytes > size_bytes_max:
        raise over_limit(
            f"the request body exceeds {size_bytes_max >> 20} MiB; only uncompressed documents "
            "sent to /v1/collections as application/x-ndjson have no size limit"
        )


async def _expanded(data: bytes, codec: str) -> AsyncIterator[bytes]:
    stream = pa.CompressedInputStream(pa.BufferReader(data), codec)
    try:
        while piece := await asyncio.to_thread(stream.read, _PIECE_BYTES):
            yield piece
    except (OSError, pa.ArrowException) as error:
        raise invalid(f"the body does not match its Content-Encoding: {error}") from None


def members(text: str, kinds: Mapping[str, str]) -> dict[str, Any]:
    """Parses and validates a JSON object, and returns its non-null members.

    ``kinds`` maps each allowed member name to its JSON type.
    """
    try:
        found = exact_json.parse(text or "{}")
    except (ValueError, RecursionError) as error:
        raise invalid(f"the body is not valid JSON: {error}") from None
    if not isinstance(found, dict):
        raise invalid(f"the body must be a JSON object; its members can be {', '.join(kinds)}")
    for name, value in found.items():
        if name not in kinds:
            raise invalid(f"unknown member {name[:40]!r}; the valid members are {', '.join(kinds)}")
        if value is not None and type(value) not in _KINDS[kinds[name]]:
            raise invalid(f"the member {name} must be a JSON {kinds[name]}")
    return {
        name: float(value) if type(value) is Decimal else value
        for name, value in found.items()
        if value is not None
    }
