"""Keeps other sites' pages from using the server through a visitor's browser."""

import ipaddress
import re
import socket
from typing import Final

from alder.errors import AlderError, Reason

_HOST: Final = re.compile(r"(?:\[([0-9a-f:.]+)\]|([a-z0-9._-]+))(?::[0-9]{1,5})?")


def check_host(host: str) -> None:
    """Refuses names that a stranger could point at this machine (DNS rebinding).

    An IP address is safe: a page that has it as its origin was loaded from there.
    """
    found = _HOST.fullmatch(host.lower())
    name = (found[1] or found[2]) if found else ""
    if name in ("localhost", socket.gethostname().lower()):
        return
    try:
        ipaddress.ip_address(name)
    except ValueError:
        raise AlderError(
            Reason.FORBIDDEN,
            "a server without a login refuses this Host; call it as localhost or by its IP "
            "address, or start it with --auth required",
        ) from None


def check_origin(origin: str | None, host: str) -> None:
    """Refuses a request that a browser makes for a page which this port has not served."""
    if origin is not None and origin.lower().partition("://")[2] != (host.lower() or None):
        raise AlderError(
            Reason.FORBIDDEN,
            "pages of another Origin can't call this server; use its own page, or a program",
        )
