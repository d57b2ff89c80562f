"""One HTTP request and its response, as the ``receive`` and ``send`` of an ASGI application."""

import asyncio
import re
from http import HTTPStatus
from typing import Final, Protocol

from starlette.types import Message, Scope

_BUFFERED_BYTES_MAX: Final = 1 << 20
"""How much of a body is read ahead, so that receiving overlaps with processing."""
_UNREAD_BYTES_MAX: Final = 64 << 10
"""The limit until the application reads, before which the caller may not be authenticated."""
_JOINED_BYTES_MAX: Final = 16 << 10
"""A body up to this size is sent in one write with the head, which wakes the client only once."""
_STATUS_LINES: Final = {
    one.value: f"HTTP/1.1 {one.value} {one.phrase}\r\n".encode() for one in HTTPStatus
}
_WITHOUT_BODY: Final = (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)
_CONTROL: Final = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")


class Wire(Protocol):
    """The connection of an exchange."""

    transport: asyncio.Transport
    is_writable: asyncio.Event

    def advance(self) -> None:
        """Continues to read and to serve requests, as far as the exchanges allow."""


class Exchange:
    """Buffers the body of a request, and frames its response. Use it on one event loop."""

    def __init__(self, wire: Wire, scope: Scope, keep_alive: bool, expects_continue: bool) -> None:
        self.scope = scope
        self.keep_alive = keep_alive
        self.has_responded = self.is_complete = False
        """Whether the response has begun, and whether it has ended."""
        self._wire = wire
        self._expects_continue = expects_continue
        self._body: list[bytes] = []
        self._body_bytes = 0
        self._has_more_body = True
        self._has_news = asyncio.Event()
        self._head = b""
        self._is_read = self._has_content = self._is_chunked = False

    @property
    def is_full(self) -> bool:
        """True if no more of the body should be read until the application has received some."""
        return self._body_bytes > (_BUFFERED_BYTES_MAX if self._is_read else _UNREAD_BYTES_MAX)

    def add_body(self, data: bytes) -> None:
        """Buffers a piece of the body. After the response it is dropped."""
        if not self.is_complete:
            self._body.append(data)
            self._body_bytes += len(data)
            self._has_news.set()

    def end_body(self) -> None:
        """Notes that the request has arrived completely."""
        self._has_more_body = self._expects_continue = False
        self._has_news.set()

    def note_disconnect(self) -> None:
        """Wakes the application if it waits for the body or for the connection's end."""
        self._has_news.set()

    async def receive(self) -> Message:
        """Returns what has arrived of the body. After that, waits until the exchange is over."""
        transport = self._wire.transport
        if self._expects_continue and not (self.has_responded or transport.is_closing()):
            self._expects_continue = False
            transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        if not (self.is_complete or transport.is_closing()):
            await self._has_news.wait()
            self._has_news.clear()
        if self.is_complete or transport.is_closing():
            return {"type": "http.disconnect"}
        body, was_full, has_more = b"".join(self._body), self.is_full, self._has_more_body
        self._body, self._body_bytes, self._is_read = [], 0, True
        if was_full:
            self._wire.advance()
        return {"type": "http.request", "body": body, "more_body": has_more}

    async def send(self, message: Message) -> None:
        """Sends a part of the response, once the client has read enough of the earlier ones."""
        await self._wire.is_writable.wait()
        if self._wire.transport.is_closing():
            return
        if self.is_complete or self.has_responded == (message["type"] == "http.response.start"):
            raise RuntimeError(f"the message {message['type']} is out of order")
        if self.has_responded:
            self._send_body(message.get("body", b""), not message.get("more_body"))
        else:
            self._head = self._head_of(message["status"], message.get("headers", []))
            self.has_responded = True

    def _head_of(self, status: int, headers: list[tuple[bytes, bytes]]) -> bytes:
        lines = [b"%b: %b" % (name, value) for name, value in headers]
        if _CONTROL.search(b"".join(lines)):
            raise RuntimeError("a response header has a control character")
        named = dict(headers)
        self._has_content = self.scope["method"] != "HEAD" and status not in _WITHOUT_BODY
        # HTTP/1.0 has no chunks. Its connections are not kept, and their end is that of the body.
        if self._has_content and b"content-length" not in named:
            self._is_chunked = self.scope["http_version"] == "1.1"
            lines += [b"transfer-encoding: chunked"] * self._is_chunked
        if named.get(b"connection") == b"close":
            self.keep_alive = False
        elif not self.keep_alive:
            lines.append(b"connection: close")
        status_line = _STATUS_LINES.get(status) or b"HTTP/1.1 %d \r\n" % status
        return status_line + b"\r\n".join([*lines, b"", b""])

    def _send_body(self, body: bytes, is_last: bool) -> None:
        parts = [self._head, body if self._has_content else b""]
        if self._is_chunked:
            parts[1:] = (b"%x\r\n" % len(body), body, b"\r\n") if body else ()
            parts += [b"0\r\n\r\n"] * is_last
        self._head = b""
        for data in parts if len(body) > _JOINED_BYTES_MAX else [b"".join(parts)]:
            if data and not self._wire.transport.is_closing():
                self._wire.transport.write(data)
        if is_last:
            self.is_complete, self._body, self._body_bytes = True, [], 0
            self._has_news.set()
            self._wire.advance()
