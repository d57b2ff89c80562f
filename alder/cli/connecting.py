"""Connects commands to a server, and waits if the server is still starting."""

import socket
import time
from typing import Final

import click

from alder import client
from alder.client import Connection
from alder.client.channel import resolve_target

WAIT_S_MAX: Final = 20.0
"""How long a command waits for a starting server to accept connections.

A server usually starts in three seconds, but can take much longer on a busy machine.
"""
SILENT_S: Final = 1.0
"""After this time, the command prints that it is waiting for the server."""
_PAUSE_S: Final = 0.1
_PROBE_S: Final = 1.0


def connect(server: str | None, token: str | None = None) -> Connection:
    """Like :func:`alder.client.connect`, but first waits for a server that is still starting."""
    wait_until_listening(server)
    return client.connect(server, token=token)


def wait_until_listening(server: str | None) -> str:
    """Waits for a starting server, and returns the first address that accepts a connection.

    The wait ends as soon as one address no longer refuses connections, or after :data:`WAIT_S_MAX`
    seconds. If no address accepts a connection, the first address is returned and no error is
    raised; the first RPC then reports the problem.
    """
    target = resolve_target(server)
    addresses = target.split(",")
    begin = time.monotonic()
    is_reported = False
    while True:
        refusals = 0
        for address in addresses:
            failure = _failure_of(address)
            if failure is None:
                return address
            refusals += isinstance(failure, ConnectionRefusedError)
        if refusals < len(addresses) or time.monotonic() - begin >= WAIT_S_MAX:
            return addresses[0]
        if not is_reported and time.monotonic() - begin >= SILENT_S:
            is_reported = True
            click.echo(f"waiting for a server to start at {target} ...", err=True)
        time.sleep(_PAUSE_S)


def _failure_of(address: str) -> Exception | None:
    host, _, port = address.rpartition(":")
    try:
        socket.create_connection((host.strip("[]"), int(port)), timeout=_PROBE_S).close()
    except (OSError, ValueError) as error:
        return error
    return None
