"""Serves the HTTP/1.1 requests of one connection, one at a time, with an ASGI application.

llhttp parses them. uvicorn's protocol for that parser is not used, because it limits neither the
size of a head nor the number of pipelined requests, drops the body of a request that offers an
upgrade, and sends chunks to HTTP/1.0 clients. Its other parser costs as much as a whole append.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Mapping
from contextvars import Context
from typing import Any, Final
from urllib.parse import unquote

import httptools
from starlette.types import ASGIApp

from alder.errors import AlderError, Reason
from alder_server.gateways.http.errors import error_response, raw_response
from alder_server.gateways.http.exchange import Exchange

logger = logging.getLogger(__name__)
HEAD_BYTES_MAX: Final = 32 << 10
_PIECE_BYTES: Final = 8 << 10
"""The parser can't pause, so it gets small pieces. That bounds the requests that wait."""


class HttpProtocol(asyncio.Protocol):
    """``state`` is given to each request. ``tasks`` collects the tasks of running requests."""

    def __init__(
        self, app: ASGIApp, state: Mapping[str, object], tasks: set[asyncio.Task[None]]
    ) -> None:
        self.lost = asyncio.Event()
        self.is_writable = asyncio.Event()
        self.is_writable.set()
        self.serving: Exchange | None = None
        self._app = app
        self._state = state
        self._tasks = tasks
        self._parser = self._new_parser()
        self._unparsed = memoryview(b"")
        self._overhead_bytes = 0
        """The bytes since the last head or piece of a body, which the parser may be buffering."""
        self._url = b""
        self._headers: list[tuple[bytes, bytes]] = []
        self._arriving: Exchange | None = None
        self._waiting: deque[Exchange] = deque()
        self._is_paused = self._is_invalid = False

    def connection_made(self, transport: Any) -> None:
        self.transport: asyncio.Transport = transport
        self._scope = {
            "type": "http",
            "asgi": {"version": "3.0", "spec_version": "2.3"},
            "scheme": "https" if transport.get_extra_info("sslcontext") else "http",
            "server": _address(transport, "sockname"),
            "client": _address(transport, "peername"),
            "root_path": "",
        }

    def connection_lost(self, exc: Exception | None) -> None:
        self.transport.close()
        self.lost.set()
        self.is_writable.set()
        if self.serving:
            self.serving.note_disconnect()

    def pause_writing(self) -> None:
        self.is_writable.clear()

    def resume_writing(self) -> None:
        self.is_writable.set()

    def data_received(self, data: bytes) -> None:
        self._unparsed = memoryview(bytes(self._unparsed) + data if self._unparsed else data)
        self.advance()

    def advance(self) -> None:
        """Continues to read and to serve requests, as far as the exchanges allow."""
        if self.serving and self.serving.is_complete:
            if not self.serving.keep_alive:
                self.transport.close()
            self.serving = None
        while not self.transport.is_closing():
            if self._waiting and not self.serving:
                self._serve(self._waiting.popleft())
            if self._is_invalid:
                self._refuse()
            elif self._unparsed and not self._waiting:
                self._parse_piece()
                continue
            is_full = bool(self._is_invalid or self._waiting)
            is_full |= self._arriving is not None and self._arriving.is_full
            if is_full != self._is_paused and not self.transport.is_closing():
                self._is_paused = is_full
                (self.transport.pause_reading if is_full else self.transport.resume_reading)()
            return

    def on_message_begin(self) -> None:
        self._url, self._headers = b"", []

    def on_url(self, part: bytes) -> None:
        self._url += part

    def on_header(self, name: bytes, value: bytes) -> None:
        if self._arriving is None:  # Otherwise it is a trailer, which must not pass for a header.
            self._headers.append((name.lower(), value.rstrip(b" \t")))

    def on_headers_complete(self) -> None:
        self._overhead_bytes, parser = 0, self._parser
        if parser.should_upgrade():
            return
        version, named = parser.get_http_version(), dict(self._headers)
        hosts = sum(name == b"host" for name, _ in self._headers)
        codings = [value.lower() for name, value in self._headers if name == b"transfer-encoding"]
        is_valid = hosts == 1 if version == "1.1" else version == "1.0" and hosts <= 1
        if not (is_valid and self._url.isascii() and codings in ([], [b"chunked"])):
            raise ValueError("invalid request")
        path, _, query = self._url.partition(b"?")
        scope = self._scope | {
            "http_version": version,
            "method": parser.get_method().decode(),
            "path": unquote(path.decode()),
            "raw_path": path,
            "query_string": query,
            "headers": self._headers,
            "state": dict(self._state),
        }
        keep_alive = version == "1.1" and parser.should_keep_alive()
        expects_continue = version == "1.1" and named.get(b"expect", b"").lower() == b"100-continue"
        self._arriving = Exchange(self, scope, keep_alive, expects_continue)
        self._waiting.append(self._arriving)

    def on_body(self, data: bytes) -> None:
        self._overhead_bytes = 0
        if self._arriving:
            self._arriving.add_body(data)

    def on_message_complete(self) -> None:
        if self._arriving:
            self._arriving.end_body()
        self._arriving = None

    def _new_parser(self) -> httptools.HttpRequestParser:
        parser = httptools.HttpRequestParser(self)
        parser.set_dangerous_leniencies(
            lenient_data_after_close=True, lenient_optional_cr_before_lf=True
        )
        return parser

    def _parse_piece(self) -> None:
        unparsed = self._unparsed
        piece, self._unparsed = unparsed[:_PIECE_BYTES], unparsed[_PIECE_BYTES:]
        self._overhead_bytes += len(piece)
        try:
            self._parser.feed_data(piece)
        except httptools.HttpParserUpgrade as upgrade:
            self._decline_upgrade(bytes(unparsed[upgrade.args[0] :]))
        except httptools.HttpParserError:
            self._is_invalid = True
        self._is_invalid |= self._overhead_bytes > HEAD_BYTES_MAX

    def _decline_upgrade(self, rest: bytes) -> None:
        """Parses the request again without its offer, which Java's client makes by default."""
        method, version = self._parser.get_method(), self._parser.get_http_version().encode()
        if method == b"CONNECT":
            self._is_invalid = True
            return
        lines = [b"%b: %b" % one for one in self._headers if one[0] != b"upgrade"]
        request_line = b"%b %b HTTP/%b" % (method, self._url, version)
        self._unparsed = memoryview(b"\r\n".join([request_line, *lines, b"", rest]))
        self._parser = self._new_parser()

    def _refuse(self) -> None:
        """Ends the connection after invalid input, once the requests before it are answered."""
        if self.serving and self.serving is not self._arriving:
            return
        if not (self._arriving and self._arriving.has_responded):
            limit = f"{HEAD_BYTES_MAX >> 10} KiB"
            self.transport.write(
                raw_response(f"invalid request; send HTTP/1.1, with headers of at most {limit}")
            )
        self.transport.close()

    def _serve(self, exchange: Exchange) -> None:
        self.serving = exchange
        # A request must not inherit the caller of an earlier one.
        task = asyncio.create_task(self._run(exchange), context=Context())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _run(self, exchange: Exchange) -> None:
        try:
            await self._app(exchange.scope, exchange.receive, exchange.send)
        except Exception:
            logger.exception("an HTTP request failed")
            if not exchange.has_responded:
                error = AlderError(Reason.INTERNAL, "the request failed; see the server log")
                await error_response(error)(exchange.scope, exchange.receive, exchange.send)
        finally:
            if not exchange.is_complete:
                self.transport.close()


def _address(transport: asyncio.BaseTransport, name: str) -> tuple[str, int] | None:
    address = transport.get_extra_info(name)
    return (address[0], address[1]) if address else None
