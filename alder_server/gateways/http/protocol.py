"""Serves the requests of one connection with aiohttp's server and an ASGI application.

aiohttp parses, frames and queues the requests, and reads a refused body to its end. This module
adds what it lacks: a limit on the whole head, errors in Alder's format, and responses to a client
that has closed its sending side.
"""

import asyncio
import logging
import socket
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final

from aiohttp import EMPTY_PAYLOAD, StreamReader, web
from aiohttp.http import RawRequestMessage
from starlette.types import ASGIApp

from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder_server.gateways.http.errors import JSON, error_response
from alder_server.gateways.http.exchange import CONTINUE, Exchange

logger = logging.getLogger(__name__)
HEAD_BYTES_MAX: Final = 32 << 10
LINGER_S: Final = 30.0
"""How long input is discarded after an early error. Closing at once would reset the connection,
and the client would lose the response."""
PROBE_S: Final = 1.0
"""How often a client that has stopped sending is checked for whether it still reads."""
_UNREAD_BYTES: Final = 32 << 10
"""aiohttp buffers up to twice this much of a body that the application has not begun to read."""
_LAST_CHUNK: Final = b"\n0\r\n\r\n"
_INVALID: Final = (
    f"invalid request; send HTTP/1.1, with at most {HEAD_BYTES_MAX >> 10} KiB of headers"
)


class HttpProtocol(web.RequestHandler):
    """``state`` is given to each request. ``tasks`` collects the tasks of running requests."""

    def __init__(
        self, app: ASGIApp, state: Mapping[str, object], tasks: set[asyncio.Task[Any]]
    ) -> None:
        super().__init__(
            web.Server(self._serve),
            loop=asyncio.get_running_loop(),
            access_log=None,  # type: ignore[arg-type]
            auto_decompress=False,
            lingering_time=LINGER_S,
            max_line_size=HEAD_BYTES_MAX,
            max_field_size=HEAD_BYTES_MAX,
            read_bufsize=_UNREAD_BYTES,
        )
        self.lost = asyncio.Event()
        self.serving: Exchange | None = None
        self._app = app
        self._state = state
        self._tasks = tasks
        self._answered = 0
        self._newest_body: StreamReader = EMPTY_PAYLOAD
        self._last_bytes = b""
        self._head_bytes = 0
        """The bytes since the last head or piece of a body, which the parser may be buffering."""
        self._discards_input = self._has_input_ended = False

    def connection_lost(self, exc: BaseException | None) -> None:
        super().connection_lost(exc)
        self.lost.set()

    def data_received(self, data: bytes) -> None:
        if self._discards_input:
            return
        self._last_bytes = (self._last_bytes + data[-len(_LAST_CHUNK) :])[-len(_LAST_CHUNK) :]
        before = self._request_count, self._newest_body.total_bytes
        super().data_received(data)
        if self._request_count > before[0]:
            message, body = self._messages[-1]
            if isinstance(message, RawRequestMessage):
                self._newest_body = body
            else:
                self._stop_parsing(_INVALID)
        is_stalled = before == (self._request_count, self._newest_body.total_bytes)
        self._head_bytes = self._head_bytes + len(data) if is_stalled else 0
        if self._head_bytes > HEAD_BYTES_MAX and not self._discards_input:
            super().data_received(b"\0")  # No head may contain this byte, so the parser refuses it.
            self._stop_parsing(_INVALID)

    def eof_received(self) -> bool:  # type: ignore[override]
        """Returns true to keep the connection open for the responses that are still due."""
        # asyncio can't write to a TLS connection whose input has ended.
        if self._answered == self._request_count or self.ssl_context:
            return False
        self._has_input_ended = True
        self._stop_parsing("the request ended before its body was complete; send it again")
        self._loop.call_later(PROBE_S, self._probe, None)
        if self.serving is not None and self.serving.response is not None:
            self._end_if_stalled(self.serving, -1)
        return True

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Responds to input that is no request. The log omits it, since it may contain a token."""
        body = bytes(error_response(invalid(_INVALID)).body)
        response = web.Response(status=400, body=body, content_type=JSON)
        response.force_close()
        return response

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        result = await super().finish_response(request, resp, start_time)
        self._answered += 1
        has_more = self._answered < self._request_count
        is_over = not resp.keep_alive if has_more else self._discards_input
        if is_over or request.content.exception():
            await self._close_after_input()
        return result

    def _may_have_trailers(self, request: web.BaseRequest) -> bool:
        """aiohttp's parser would add the last trailer to the headers of the next request."""
        if "transfer-encoding" not in request.headers:
            return False
        is_newest = self._request_count == self._answered + 1
        return not (is_newest and request.content.is_eof() and self._last_bytes == _LAST_CHUNK)

    def _stop_parsing(self, problem: str) -> None:
        """Discards further input, and fails a body that is incomplete."""
        self._discards_input = True
        if not self._newest_body.is_eof():
            self._newest_body.set_exception(invalid(problem))

    async def _close_after_input(self) -> None:
        if self.transport is not None and not self._has_input_ended:
            self._discards_input, self._answered = True, self._request_count
            self.transport.resume_reading()
            if self.transport.can_write_eof():
                self.transport.write_eof()
            with suppress(TimeoutError):
                await asyncio.wait_for(self.lost.wait(), LINGER_S)
        self.force_close()

    def _probe(self, probed: Exchange | None) -> None:
        """Ends the connection if the client has closed it entirely, which cancels its query.

        That looks like closing only the sending side, until the client's system rejects a write.
        """
        transport, exchange = self.transport, self.serving
        if transport is None or transport.is_closing():
            return
        if transport.get_extra_info("socket").getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            transport.abort()
            return
        is_silent = exchange is not None and exchange.response is None
        if exchange and is_silent and exchange is not probed and exchange.takes_interim_responses:
            transport.write(CONTINUE)
        self._loop.call_later(PROBE_S, self._probe, exchange)

    def _end_if_stalled(self, exchange: Exchange, sent_bytes: int) -> None:
        """Ends a response during which the client has closed, once there is nothing to send.

        No probe fits into a response, and a client that only stops sending does so before it.
        """
        if self.transport is None or self.serving is not exchange:
            return
        if exchange.sent_bytes == sent_bytes and not self.writing_paused:
            self.transport.abort()
        else:
            self._loop.call_later(PROBE_S, self._end_if_stalled, exchange, exchange.sent_bytes)

    async def _serve(self, request: web.BaseRequest) -> web.StreamResponse:
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        self.serving = exchange = Exchange(request, partial(self._may_have_trailers, request))
        scope = exchange.scope(dict(self._state))
        try:
            await self._app(scope, exchange.receive, exchange.send)
        except Exception:
            logger.exception("an HTTP request failed")
            if exchange.response is None:
                error = AlderError(Reason.INTERNAL, "the request failed; see the server log")
                await error_response(error)(scope, exchange.receive, exchange.send)
        finally:
            self._tasks.discard(task)
            self.serving = None
            if not exchange.is_complete:
                self.force_close()  # Otherwise aiohttp would end the response as if it were whole.
        return exchange.response if exchange.response is not None else web.Response(status=500)
