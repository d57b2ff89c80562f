"""Accepts PostgreSQL connections, limits their number, and handles cancel requests."""

import asyncio
import hashlib
import importlib
import logging
import secrets
import socket
from contextlib import AsyncExitStack, closing, suppress
from typing import TYPE_CHECKING, Final

from pygwire import messages

from alder.auth.model import NO_CREDENTIALS
from alder.errors import AlderError
from alder.v1 import query_pb2
from alder_common.rpc.caller import CALLER, CREDENTIALS
from alder_server.gateways.backend import CROWDED_CONNECTIONS, Backend, StartSibling
from alder_server.gateways.postgres import startup
from alder_server.gateways.postgres.errors import Fatal, PgError, State, translated
from alder_server.gateways.postgres.wire import Wire
from alder_server.gateways.silence import Silence, to_evict

if TYPE_CHECKING:
    from alder_server.gateways.postgres.catalog.service import SystemCatalog
    from alder_server.gateways.postgres.session.protocol import Session

SESSIONS_MAX: Final = 500
STREAMS_MAX: Final = 2_000
"""Up to this many sessions that serve a subscription don't count towards SESSIONS_MAX."""
LOGINS_MAX: Final = 256
"""The maximum number of connections that have not logged in yet.

Above this limit the oldest such connection is closed, so idle clients can't block other clients.
"""
LOGIN_S_MAX: Final = 10.0
_BACKLOG: Final = 1_024
_KEEPALIVE: Final = {"TCP_KEEPIDLE": 60, "TCP_KEEPINTVL": 10, "TCP_KEEPCNT": 6}
logger = logging.getLogger(__name__)


async def serve(stack: AsyncExitStack, backend: Backend, listener: socket.socket) -> None:
    """Serves PostgreSQL clients on a listening socket until ``stack`` closes.

    Several processes may share the socket.
    """
    # Connections inherit TCP keepalive, which ends the sessions of clients that vanished.
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in _KEEPALIVE.items():
        if hasattr(socket, name):
            listener.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
    gateway = _Gateway(backend)
    stack.push_async_callback(gateway.close)
    if backend.start_sibling:
        accepting = gateway.accept_with_pause(listener, backend.start_sibling)
        stack.callback(asyncio.create_task(accepting).cancel)
    else:
        stack.callback((await gateway.accept(listener)).close)


class _Gateway:
    """Manages the PostgreSQL connections of one process."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._wires: set[Wire] = set()
        self._logins: dict[Wire, None] = {}
        self._sessions: dict[str, Session] = {}
        self._clients: dict[Wire, tuple[str, Silence]] = {}
        self._catalog: SystemCatalog | None = None
        self._crowded = asyncio.Event()

    async def accept(self, listener: socket.socket) -> asyncio.Server:
        loop = asyncio.get_running_loop()
        return await loop.create_server(lambda: Wire(self.serve), sock=listener, backlog=_BACKLOG)

    async def accept_with_pause(self, listener: socket.socket, start_sibling: StartSibling) -> None:
        """Accepts connections, but leaves them in the socket's queue while the sibling starts."""
        with closing(await self.accept(listener.dup())):
            await self._crowded.wait()
        await start_sibling()
        with closing(await self.accept(listener)):
            await asyncio.Future()

    async def close(self) -> None:
        for wire in self._wires:
            wire.send(Fatal(State.SHUTDOWN, "the server is shutting down").to_message())
            wire.task.cancel()
        await asyncio.gather(*(wire.task for wire in self._wires), return_exceptions=True)
        if self._catalog is not None:
            self._catalog.close()

    async def serve(self, wire: Wire) -> None:
        self._wires.add(wire)
        if len(self._wires) >= CROWDED_CONNECTIONS:
            self._crowded.set()
        try:
            host, port, *_ = wire.transport.get_extra_info("peername") or ("", 0)
            CALLER.set(f"ipv6:[{host}]:{port}" if ":" in host else f"ipv4:{host}:{port}")
            CREDENTIALS.set(NO_CREDENTIALS)
            if (parameters := await self._admit(wire)) is not None:
                await self._run_session(wire, parameters)
        except (PgError, AlderError) as error:
            wire.send(Fatal(translated(error).fields["C"], str(error)).to_message())
        except OSError as error:
            logger.debug("the PostgreSQL client %s did not log in: %r", CALLER.get(), error)
        except Exception:
            logger.exception("the connection of the PostgreSQL client %s failed", CALLER.get())
        finally:
            self._wires.remove(wire)
            wire.close()

    async def _admit(self, wire: Wire) -> dict[str, str] | None:
        """Logs a client in and returns its startup parameters.

        Returns None for a cancel request.
        """
        if len(self._logins) >= LOGINS_MAX:
            oldest = next(iter(self._logins))
            del self._logins[oldest]
            oldest.task.cancel()
        self._logins[wire] = None
        try:
            async with asyncio.timeout(LOGIN_S_MAX):
                request = await startup.opening(wire, self._backend)
                if isinstance(request, messages.CancelRequest):
                    # Some clients disconnect as soon as they have sent the cancel request.
                    wire.ends_with_client = False
                    await self._cancel(_session_id(request))
                    return None
                user = request.params.get("user", "")
                if self._backend.login is not None:
                    user = await startup.log_in(wire, self._backend.login, user)
                return request.params | {"user": user}
        finally:
            self._logins.pop(wire, None)

    async def _run_session(self, wire: Wire, parameters: dict[str, str]) -> None:
        # Most servers never get a PostgreSQL session, so the code is loaded on first use.
        if self._catalog is None:
            await asyncio.to_thread(importlib.import_module, f"{__package__}.session.protocol")
        from alder_server.gateways.postgres.catalog.service import SystemCatalog
        from alder_server.gateways.postgres.session.protocol import Session
        from alder_server.gateways.postgres.session.queries import Queries

        streams = sum(one.is_streaming for one in self._clients)
        if len(self._clients) >= SESSIONS_MAX + min(streams, STREAMS_MAX):
            self._evict_for(parameters["user"])
        self._catalog = self._catalog or SystemCatalog(self._backend)
        key = messages.BackendKeyData(secrets.randbits(31), secrets.token_bytes(4))
        session_id = _session_id(key)
        queries = Queries(self._backend, self._catalog, parameters, session_id)
        session = self._sessions[session_id] = Session(wire, self._backend.login, queries)
        self._clients[wire] = parameters["user"], wire.silence
        try:
            wire.send(messages.AuthenticationOk())
            wire.send(key)
            await session.run()
        finally:
            del self._sessions[session_id]
            self._clients.pop(wire, None)

    def _evict_for(self, user: str) -> None:
        """Closes an idle session to admit one of ``user``. Raises Fatal if none may be closed."""
        full = f"too many connections (the limit is {SESSIONS_MAX})"
        wire = to_evict(self._clients, user)
        if wire is None:
            raise Fatal(State.TOO_MANY_CONNECTIONS, f"{full}; close some, or use a smaller pool")
        del self._clients[wire]
        reason = f"this idle session was closed because the server has {full}; connect again"
        wire.send(Fatal(State.IDLE_SESSION, reason).to_message())
        wire.task.cancel()

    async def _cancel(self, session_id: str) -> None:
        """Handles a cancel request by cancelling the running statement of a session.

        The session may belong to another query process. In that case, this method finds the newest
        query whose id starts with the session id, and asks the query service to cancel that query.
        """
        if session_id in self._sessions:
            self._sessions[session_id].cancel()
            return
        service = self._backend.unguarded_query or self._backend.query
        with suppress(AlderError):
            running = (await service.list_queries(query_pb2.ListQueriesRequest())).queries
            if ids := [one.query_id for one in running if one.query_id.startswith(session_id)]:
                await service.cancel_query(query_pb2.CancelQueryRequest(query_id=ids[-1]))


def _session_id(key: messages.BackendKeyData | messages.CancelRequest) -> str:
    """Derives a session's id from its cancel key. All of the session's query ids start with it.

    Other users can see query ids, so the session id is a hash that does not reveal the secret key.
    """
    return "pg-" + hashlib.sha256(key.process_id.to_bytes(4) + key.secret_key).hexdigest()[:20]
