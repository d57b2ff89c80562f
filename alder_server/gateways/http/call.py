"""An HTTP request as an endpoint sees it: the caller, the body, and helpers to respond."""

import asyncio
import json
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from starlette.requests import Request
from starlette.types import Receive, Send

from alder.auth.model import Identity
from alder.common_errors import invalid, over_limit, unsupported
from alder_server.gateways.backend import Backend
from alder_server.gateways.http.connections import Connection
from alder_server.gateways.http.errors import json_response
from alder_server.gateways.silence import Silence

BODY_BYTES_MAX: Final = 2 << 20
BODY_S: Final = 60.0
TIMEOUT_S: Final = 30.0
"""The timeout for all service calls other than queries."""
_PIECES_MAX: Final = 8
_KINDS: Final[Mapping[str, tuple[type, ...]]] = {
    "string": (str,),
    "integer": (int,),
    "number": (int, float),
    "array or object": (list, dict),
}


class Body:
    """Buffers a few chunks of a request body, so that receiving overlaps with processing."""

    def __init__(self) -> None:
        self._pieces: asyncio.Queue[tuple[bytes, bool]] = asyncio.Queue(_PIECES_MAX)
        self.silence = Silence()

    async def fill(self, receive: Receive) -> None:
        """Buffers the body. Returns when the client disconnects or the response is complete."""
        while (message := await receive())["type"] == "http.request":
            await self._pieces.put((message["body"], message["more_body"]))

    async def __aiter__(self) -> AsyncIterator[bytes]:
        """Yields the body in chunks, each with all the data that has arrived so far."""
        more = True
        while more:
            with self.silence:
                come = [await self._pieces.get()]
            come += [self._pieces.get_nowait() for _ in range(self._pieces.qsize())]
            more = come[-1][1]
            yield b"".join(data for data, _ in come)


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

    @property
    def name(self) -> str:
        """The collection name in the URL path."""
        return str(self.request.path_params["name"])

    def content_type(self) -> str:
        """Returns the body's media type. Raises AlderError(UNSUPPORTED) for a compressed body."""
        headers = self.request.headers
        if headers.get("content-encoding", "identity").lower() != "identity":
            raise unsupported(
                "compressed bodies are not supported; send the body without a Content-Encoding"
            )
        return headers.get("content-type", "").partition(";")[0].strip().lower()

    def hold(self, size_bytes: int) -> None:
        """Counts ``size_bytes`` of this request's body against the memory limit for large bodies.

        Raises AlderError(OVERLOADED) if the bodies of all requests together would exceed the limit.
        """
        connection: Connection = self.request.state.connection
        connection.owner.hold(connection.task, size_bytes)

    async def text(self, size_bytes_max: int = BODY_BYTES_MAX) -> str:
        """Reads the whole body as text. Raises AlderError(LIMIT, OVERLOADED, INVALID_ARGUMENT)."""
        too_long = over_limit(
            f"the request body exceeds {size_bytes_max >> 20} MiB; only documents sent as "
            "application/x-ndjson have no size limit"
        )
        if int(self.request.headers.get("content-length", 0)) > size_bytes_max:
            raise too_long
        data = bytearray()
        try:
            async with asyncio.timeout(BODY_S):
                async for piece in self.body:
                    data += piece
                    if len(data) > size_bytes_max:
                        raise too_long
                    self.hold(len(data))
            return data.decode("utf-8-sig")
        except TimeoutError:
            raise invalid(f"the request body did not arrive within {BODY_S:g} s") from None
        except UnicodeDecodeError as error:
            raise invalid(f"the body is not valid UTF-8 at byte {error.start}") from None

    async def reply(self, value: object, status: int = 200) -> None:
        """Sends a JSON response."""
        await json_response(value, status)(self.request.scope, self.request.receive, self.send)

    async def stream(self, pieces: AsyncIterator[bytes], media_type: str) -> None:
        """Streams a response body to the client.

        The HTTP status is not sent until the first chunk is ready. An earlier failure can therefore
        still be reported with an error status.
        """
        first = await anext(pieces, b"")
        headers = [(b"content-type", media_type.encode())]
        await self.send({"type": "http.response.start", "status": 200, "headers": headers})
        await self.send({"type": "http.response.body", "body": first, "more_body": True})
        async for piece in pieces:
            await self.send({"type": "http.response.body", "body": piece, "more_body": True})
        await self.send({"type": "http.response.body"})


def members(text: str, kinds: Mapping[str, str]) -> dict[str, Any]:
    """Parses and validates a JSON object, and returns its non-null members.

    ``kinds`` maps each allowed member name to its JSON type.
    """
    try:
        # orjson would round integers beyond 64 bits.
        found = json.loads(text or "{}")
        json.dumps(found, ensure_ascii=False).encode()  # fails for a lone surrogate
    except (ValueError, RecursionError) as error:
        raise invalid(f"the body is not valid JSON: {error}") from None
    if not isinstance(found, dict):
        raise invalid(f"the body must be a JSON object; its members can be {', '.join(kinds)}")
    for name, value in found.items():
        if name not in kinds:
            raise invalid(f"unknown member {name[:40]!r}; the valid members are {', '.join(kinds)}")
        if value is not None and type(value) not in _KINDS[kinds[name]]:
            raise invalid(f"the member {name} must be a JSON {kinds[name]}")
    return {name: value for name, value in found.items() if value is not None}
