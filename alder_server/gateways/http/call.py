"""One request as an endpoint sees it: who calls, the body, and ways to answer."""

import asyncio
import json
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from starlette.requests import Request
from starlette.types import Receive, Send

from alder.auth.model import Identity
from alder.errors import AlderError, Reason
from alder_server.gateways.backend import Backend
from alder_server.gateways.http.connections import Connection
from alder_server.gateways.http.errors import invalid, json_response

BODY_BYTES_MAX: Final = 2 << 20
BODY_S: Final = 60.0
TIMEOUT_S: Final = 30.0
"""For calls to services other than queries."""
_PIECES_MAX: Final = 8
_KINDS: Final[Mapping[str, tuple[type, ...]]] = {
    "string": (str,),
    "integer": (int,),
    "number": (int, float),
    "array or object": (list, dict),
}


class Body:
    """Is read a little ahead, so that the network and the log work at the same time."""

    def __init__(self) -> None:
        self._pieces: asyncio.Queue[tuple[bytes, bool]] = asyncio.Queue(_PIECES_MAX)

    async def fill(self, receive: Receive) -> None:
        """Returns when the client has left, or has its answer."""
        while (message := await receive())["type"] == "http.request":
            await self._pieces.put((message["body"], message["more_body"]))

    async def __aiter__(self) -> AsyncIterator[bytes]:
        """Each time all that has come."""
        more = True
        while more:
            come = [await self._pieces.get()]
            come += [self._pieces.get_nowait() for _ in range(self._pieces.qsize())]
            more = come[-1][1]
            yield b"".join(data for data, _ in come)


@dataclass(frozen=True, slots=True)
class Call:
    """A request that has passed the login. The services of ``backend`` check its rights."""

    backend: Backend
    identity: Identity
    request: Request
    body: Body
    send: Send

    @property
    def name(self) -> str:
        """The collection that the path names."""
        return str(self.request.path_params["name"])

    def content_type(self) -> str:
        """The media type of the body. Raises AlderError(UNSUPPORTED) if that is compressed."""
        headers = self.request.headers
        if headers.get("content-encoding", "identity").lower() != "identity":
            raise AlderError(Reason.UNSUPPORTED, "send the body without a Content-Encoding")
        return headers.get("content-type", "").partition(";")[0].strip().lower()

    def hold(self, size_bytes: int) -> None:
        """Notes how much of the body is kept in memory now. Raises AlderError(OVERLOADED)."""
        connection: Connection = self.request.state.connection
        connection.owner.hold(connection.task, size_bytes)

    async def text(self, size_bytes_max: int = BODY_BYTES_MAX) -> str:
        """The whole body. Raises AlderError(LIMIT, OVERLOADED, INVALID_ARGUMENT)."""
        too_long = AlderError(
            Reason.LIMIT,
            f"this body may have {size_bytes_max >> 20} MiB; "
            "only documents as application/x-ndjson have no limit",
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
            raise invalid(f"send the whole body within {BODY_S:g} s") from None
        except UnicodeDecodeError as error:
            raise invalid(f"send the body in UTF-8; byte {error.start} is not") from None

    async def reply(self, value: object, status: int = 200) -> None:
        """Answers with JSON."""
        await json_response(value, status)(self.request.scope, self.request.receive, self.send)

    async def stream(self, pieces: AsyncIterator[bytes], media_type: str) -> None:
        """Sends the status only when the first piece is there: until then it may be an error's."""
        first = await anext(pieces, b"")
        headers = [(b"content-type", media_type.encode())]
        await self.send({"type": "http.response.start", "status": 200, "headers": headers})
        await self.send({"type": "http.response.body", "body": first, "more_body": True})
        async for piece in pieces:
            await self.send({"type": "http.response.body", "body": piece, "more_body": True})
        await self.send({"type": "http.response.body"})


def members(text: str, kinds: Mapping[str, str]) -> dict[str, Any]:
    """The members of a JSON object that are not null; ``kinds`` has the JSON type of each."""
    try:
        # orjson would round integers beyond 64 bits.
        found = json.loads(text or "{}")
        json.dumps(found, ensure_ascii=False).encode()  # fails for a lone surrogate
    except (ValueError, RecursionError) as error:
        raise invalid(f"the body is not valid JSON: {error}") from None
    if not isinstance(found, dict):
        raise invalid(f"send a JSON object with some of {', '.join(kinds)}")
    for name, value in found.items():
        if name not in kinds:
            raise invalid(f"there is no member {name[:40]!r}; there are {', '.join(kinds)}")
        if value is not None and type(value) not in _KINDS[kinds[name]]:
            raise invalid(f"{name} must be a JSON {kinds[name]}")
    return {name: value for name, value in found.items() if value is not None}
