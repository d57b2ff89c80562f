"""Starts the HTTP gateway."""

import socket
from contextlib import AsyncExitStack

from alder_server.gateways.backend import Backend


async def serve(stack: AsyncExitStack, backend: Backend, listener: socket.socket) -> None:
    """Serves HTTP on a listening socket until ``stack`` closes. Processes may share the socket."""
    # Imported late, so that a server without an HTTP port does not load these libraries.
    from alder_server.gateways.http.app import App
    from alder_server.gateways.http.connections import Connections

    connections = Connections(App(backend), backend.tls, listener, backend.start_sibling)
    stack.push_async_callback(connections.close)
