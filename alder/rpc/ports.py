"""Checks and opens listening addresses.

A server checks its addresses at startup, before it touches its data.
"""

import errno
import ipaddress
import socket
from typing import Final

from alder.common_errors import unavailable
from alder.errors import AlderError

_ADVICE: Final[dict[int | None, str]] = {
    errno.EADDRINUSE: "the port is taken; stop the program that has it, or choose another port",
    errno.EADDRNOTAVAIL: "this machine has no such address; use one that it has, or 0.0.0.0",
    errno.EACCES: "this user may not use that port; choose port 1024 or higher",
}


def check_ports(listen: str, metrics_port: int) -> None:
    """Raises AlderError(UNAVAILABLE) if a port can't be bound. ``metrics_port`` is 0 for none."""
    host, _, port = listen.rpartition(":")
    for number in (int(port), metrics_port):
        try:
            _bind_any(host.strip("[]"), number)
        except (OSError, UnicodeError) as error:
            raise _unusable(host, number, error) from error


def listening_socket(host: str, port: int) -> socket.socket:
    """Opens a listening socket, preferring IPv4. Raises AlderError(UNAVAILABLE) on failure."""
    try:
        family, *_, address = min(
            socket.getaddrinfo(host.strip("[]"), port, type=socket.SOCK_STREAM)
        )
        listener = socket.create_server(
            address, family=family, backlog=socket.SOMAXCONN, dualstack_ipv6=host == "[::]"
        )
    except (OSError, UnicodeError) as error:
        raise _unusable(host, port, error) from error
    listener.setblocking(False)
    return listener


def is_loopback(address: str) -> bool:
    """True if only this machine can reach ``host:port``."""
    try:
        found = socket.getaddrinfo(address.rpartition(":")[0].strip("[]"), None)
    except (OSError, UnicodeError):
        return False
    return all(ipaddress.ip_address(to[0]).is_loopback for *_, to in found)


def _unusable(host: str, port: int, error: OSError | UnicodeError) -> AlderError:
    return unavailable(f"can't listen on {host}:{port}: {_why(error)}")


def _why(error: OSError | UnicodeError) -> str:
    if isinstance(error, socket.gaierror | UnicodeError):
        return "the name of the host is not known; check its spelling"
    return _ADVICE.get(error.errno, str(error))


def _bind_any(host: str, port: int) -> None:
    """Checks that the port can be bound, without listening on it.

    The check follows gRPC's rules: binding one of the host's addresses is enough, and binding IPv4
    is enough for ``::``. The check must not listen on the port. Otherwise a command that waits for
    the port to open would conclude that the server has started.
    """
    failures = []
    for family, *_, address in socket.getaddrinfo(
        None if host == "::" else host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
    ):
        try:
            with socket.socket(family) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind(address)
                return
        except OSError as error:
            failures.append(error)
    raise next((one for one in failures if one.errno == errno.EADDRINUSE), failures[0])
