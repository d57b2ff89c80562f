"""Accepts HTTP connections, and closes idle ones.

aiohttp serves each connection (see ``protocol``). Its own listener is not used, because that would
never reload the TLS certificate, and would not limit the number of connections.
"""

import asyncio
import logging
import socket
import ssl
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, Final

from starlette.types import ASGIApp

from alder.errors import AlderError, Reason
from alder_common.tasks.supervisor import keep_running
from alder_server.gateways.backend import CROWDED_CONNECTIONS, StartSibling, common_name
from alder_server.gateways.held_bodies import HeldBodies
from alder_server.gateways.http.errors import raw_response
from alder_server.gateways.http.protocol import HEAD_BYTES_MAX, HttpProtocol
from alder_server.gateways.silence import Silence, to_evict

logger = logging.getLogger(__name__)
IDLE_S: Final = 75
"""Longer than the 60 s of usual load balancers, which may otherwise send to a closed connection."""
SEND_S: Final = 60.0
"""A client that reads nothing for this long is disconnected, which frees its result."""
IDLE_MAX: Final = 256
"""The maximum number of idle connections.

Above this limit the oldest idle connection is closed, so idle clients can't block other clients.
"""
WORKING_MAX: Final = 256
STREAMS_MAX: Final = 4_096
"""Subscriptions have their own limit, so that they can't keep other requests out."""
GRACE_S: Final = 2.0
_ACCEPT_RETRY_S: Final = 0.5
_TLS_HANDSHAKE: Final = b"\x16"


class Connections:
    """Runs a task for each connection. Cancelling the task closes the connection.

    A connection counts as idle unless it is serving an authenticated request.
    """

    def __init__(
        self,
        app: ASGIApp,
        tls: Callable[[], ssl.SSLContext] | None,
        listener: socket.socket,
        start_sibling: StartSibling | None = None,
    ) -> None:
        self._start_sibling = start_sibling
        self._tls = tls
        self._app = app
        self._requests: set[asyncio.Task[None]] = set()
        self._open: set[asyncio.Task[None]] = set()
        self._idle: dict[asyncio.Task[None], asyncio.TimerHandle] = {}
        self._working: dict[asyncio.Task[None], tuple[str, Silence]] = {}
        self._streams: set[asyncio.Task[None]] = set()
        self.bodies = HeldBodies()
        listener.setblocking(False)
        self._accepting = asyncio.create_task(
            keep_running("HTTP port", lambda: self._accept(listener))
        )

    async def close(self) -> None:
        """Waits briefly for running requests to finish, then closes all connections."""
        self._accepting.cancel()
        for task in self._streams:
            task.cancel()
        if self._requests:
            await asyncio.wait(self._requests, timeout=GRACE_S)
        for task in self._open:
            task.cancel()
        await asyncio.wait({self._accepting, *self._open, *self._requests})

    @contextmanager
    def working(self, task: asyncio.Task[None], user: str, silence: Silence) -> Iterator[None]:
        """Marks a connection as busy during the ``with`` block, so it is not closed as idle.

        Raises AlderError(OVERLOADED) if too many requests are already running, unless a silent
        upload can be closed instead.
        """
        if len(self._working) - len(self._streams) >= WORKING_MAX:
            self._evict_for(user)
        self._end_idle(task)
        self._streams.discard(task)
        request = self._working[task] = user, silence
        try:
            yield
        finally:
            self.bodies.hold(task, 0)
            # With pipelining, the next request may have begun.
            if self._working.get(task) is request:
                del self._working[task]
                self._streams.discard(task)
                if task in self._open:
                    self._begin_idle(task)

    def begin_stream(self, task: asyncio.Task[None]) -> None:
        """Marks a busy connection's response as endless. Raises AlderError(OVERLOADED)."""
        if len(self._streams) >= STREAMS_MAX:
            message = f"too many subscriptions over HTTP; the limit is {STREAMS_MAX}"
            raise AlderError(Reason.OVERLOADED, message, 1.0)
        self.bodies.hold(task, 0)
        self._streams.add(task)

    def _evict_for(self, user: str) -> None:
        task = to_evict(self._working, user)
        if task is None:
            raise AlderError(
                Reason.OVERLOADED, f"too many concurrent requests; the limit is {WORKING_MAX}", 1.0
            )
        del self._working[task]
        task.cancel()

    def _begin_idle(self, task: asyncio.Task[None]) -> None:
        self._idle[task] = task.get_loop().call_later(IDLE_S, task.cancel)
        if len(self._idle) > IDLE_MAX:
            oldest = next(iter(self._idle))
            self._end_idle(oldest)
            oldest.cancel()

    def _end_idle(self, task: asyncio.Task[None]) -> None:
        if timer := self._idle.pop(task, None):
            timer.cancel()

    async def _accept(self, listener: socket.socket) -> None:
        while True:
            if self._start_sibling and len(self._open) >= CROWDED_CONNECTIONS:
                await self._start_sibling()
            await _readable(listener)
            try:
                self._add(listener.accept()[0])
            except BlockingIOError, ConnectionError:
                continue  # another process accepted it, or the client disconnected
            except OSError as error:
                logger.warning("the HTTP port can't accept a connection: %s", error)
                await asyncio.sleep(_ACCEPT_RETRY_S)

    def _add(self, client: socket.socket) -> None:
        async def run() -> None:
            with suppress(OSError):
                await self._serve_connection(client, Connection(self, task))

        def ended(_: object) -> None:
            self._open.remove(task)
            self._end_idle(task)
            client.close()

        task = asyncio.create_task(run(), name="http-connection")
        task.add_done_callback(ended)
        self._open.add(task)
        self._begin_idle(task)

    async def _serve_connection(self, client: socket.socket, connection: Connection) -> None:
        client.setblocking(False)
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        await _readable(client)
        if self._tls and client.recv(1, socket.MSG_PEEK) != _TLS_HANDSHAKE:
            client.recv(HEAD_BYTES_MAX)  # closing with unread data would discard the response
            client.send(raw_response("this port requires TLS; use https://"))
            return
        protocol = _Protocol(self._app, self._requests, connection)
        transport, _ = await asyncio.get_running_loop().connect_accepted_socket(
            lambda: protocol, client, ssl=self._tls() if self._tls else None
        )
        try:
            await protocol.lost.wait()
        except asyncio.CancelledError:
            if protocol.serving and protocol.serving.response is not None:
                # Reset the connection, because in HTTP/1.0 a normal close marks a complete
                # response.
                with suppress(OSError):
                    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            transport.abort()
            await protocol.lost.wait()
            raise


@dataclass(slots=True)
class Connection:
    """The client connection on which an HTTP request arrived.

    ``certificate`` is the common name in the verified client certificate, or empty if there is
    none.
    """

    owner: Connections
    task: asyncio.Task[None]
    certificate: str = ""
    transport: asyncio.Transport = field(init=False)

    async def abort(self) -> None:
        """Closes the connection at once, so the client can see that the response is incomplete."""
        self.task.cancel()
        await asyncio.wait([self.task])


class _Protocol(HttpProtocol):
    def __init__(
        self, app: ASGIApp, tasks: set[asyncio.Task[None]], connection: Connection
    ) -> None:
        super().__init__(app, {"connection": connection}, tasks)
        self._connection = connection
        self._send_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: Any) -> None:
        super().connection_made(transport)
        self._connection.certificate = common_name(transport)
        self._connection.transport = transport

    def pause_writing(self) -> None:
        super().pause_writing()
        task = self._connection.task
        self._send_timer = task.get_loop().call_later(SEND_S, task.cancel)

    def resume_writing(self) -> None:
        super().resume_writing()
        if self._send_timer:
            self._send_timer.cancel()


async def _readable(source: socket.socket) -> None:
    loop, ready, number = asyncio.get_running_loop(), asyncio.Event(), source.fileno()
    loop.add_reader(number, ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_reader(number)
