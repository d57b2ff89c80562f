"""The port on which several processes accept the connections of clients."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager

from alder_common.rpc.server import address_taken


@contextmanager
def reserved(listen: str) -> Iterator[str]:
    """Reserves a port for the query processes and yields its address. Port 0 picks a free port.

    The query processes share the port with SO_REUSEPORT, so a second server could bind the same
    port unnoticed and receive half of the connections. To prevent that, the port is first bound
    exclusively, which fails if another server uses it.
    """
    host, _, port = listen.rpartition(":")
    try:
        family, *_, address = socket.getaddrinfo(host.strip("[]"), port, type=socket.SOCK_STREAM)[0]
        with socket.create_server(address, family=family) as alone:
            address = alone.getsockname()
        held = socket.socket(family)
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        held.bind(address)
        # SO_REUSEADDR allowed binding despite connections left by an earlier server. Turning it off
        # now keeps other servers from binding the port.
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)
    except OSError as error:
        raise address_taken(listen) from error
    with held:
        yield f"{host}:{address[1]}"
