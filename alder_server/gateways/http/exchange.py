"""Presents a request of aiohttp's server to an ASGI application, and sends its response."""

from collections.abc import Callable
from contextlib import suppress
from typing import Final
from urllib.parse import unquote

from aiohttp import HttpVersion11, web
from starlette.types import Message, Scope

CONTINUE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"
_READ_AHEAD_BYTES: Final = 512 << 10
"""aiohttp buffers up to twice this much of a body, so that receiving overlaps with processing."""


class Exchange:
    """The ``scope``, ``receive`` and ``send`` of one request. Use it on one event loop.

    ``is_last`` says whether the connection must close after the response.
    """

    def __init__(self, request: web.BaseRequest, is_last: Callable[[], bool]) -> None:
        self.response: web.StreamResponse | None = None
        """Set once the response has begun."""
        self.is_complete = False
        self.takes_interim_responses = request.version >= HttpVersion11
        self._request = request
        self._is_last = is_last
        self._start: Message = {}
        expectation = request.headers.get("expect", "").lower()
        self._awaits_continue = self.takes_interim_responses and expectation == "100-continue"

    @property
    def sent_bytes(self) -> int:
        """How much of the response has been written."""
        return self._request.writer.output_size

    def scope(self, state: dict[str, object]) -> Scope:
        """Describes the request. ``state`` is passed on to the application."""
        request = self._request
        path, _, query = request.raw_path.partition("?")
        peer = request.protocol.peername
        return {
            "type": "http",
            "asgi": {"version": "3.0", "spec_version": "2.3"},
            "http_version": f"{request.version.major}.{request.version.minor}",
            "scheme": request.scheme,
            "client": peer[:2] if peer else None,
            "method": request.method,
            "root_path": "",
            "path": unquote(path),
            "query_string": query.encode(errors="surrogateescape"),
            "headers": [(name.lower(), value) for name, value in request.raw_headers],
            "state": state,
        }

    async def receive(self) -> Message:
        """Returns what has arrived of the body. Raises AlderError if the body is broken."""
        body, transport = self._request.content, self._request.transport
        if transport is None:
            return {"type": "http.disconnect"}
        if self._awaits_continue and self.response is None:
            self._awaits_continue = False
            transport.write(CONTINUE)
        # Until the application reads, the caller may not be authenticated, and gets less memory.
        body.set_read_chunk_size(_READ_AHEAD_BYTES)
        try:
            data = await body.readany()
        except OSError:
            return {"type": "http.disconnect"}
        return {"type": "http.request", "body": data, "more_body": not body.at_eof()}

    async def send(self, message: Message) -> None:
        """Sends a part of the response, and waits while the client is behind in reading."""
        if message["type"] == "http.response.start":
            self._start = message
            return
        data, is_last = message.get("body", b""), not message.get("more_body")
        # The end of the connection cancels the endpoint, which needs no error of its own.
        with suppress(ConnectionError):
            if self.response is None:
                # A whole response takes one write, which wakes the client only once.
                self.response = web.Response(body=data) if is_last else web.StreamResponse()
                data = b"" if is_last else data
                await self._begin(self.response)
            if data:
                await self.response.write(data)
                await self._request.writer.drain()
            if is_last:
                await self.response.write_eof()
                self.is_complete = True

    async def _begin(self, response: web.StreamResponse) -> None:
        response.set_status(self._start["status"])
        response.headers["server"] = "Alder"
        for name, value in self._start["headers"]:
            response.headers.add(name.decode("latin-1"), value.decode("latin-1"))
        # A client that was not told to continue may send its body or its next request, and the two
        # can't be told apart. In HTTP/1.0, only the end of the connection ends a streamed body.
        is_ambiguous = self._awaits_continue and not self._request.content.is_eof()
        if is_ambiguous or not self.takes_interim_responses or self._is_last():
            response.force_close()
        await response.prepare(self._request)
