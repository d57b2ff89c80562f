"""Prevents other websites from using the server through a visitor's browser."""

import ipaddress
import re
import socket
from functools import lru_cache
from typing import Final

from alder.common_errors import forbidden

_HOST: Final = re.compile(r"(?:\[([0-9a-f:.]+)\]|([a-z0-9._-]+))(?::[0-9]{1,5})?")


@lru_cache(maxsize=64)
def check_host(host: str, allowed: str = "") -> None:
    """Protects against DNS rebinding by refusing requests with an unknown Host header.

    An attacker can point any domain name at this machine. Therefore only these names are accepted:
    localhost, this machine's host name, and those in the comma-separated list ``allowed``. IP
    addresses are accepted too, because they involve no DNS lookup.
    """
    name = _name_of(host)
    if name and name in map(_name_of, ("localhost", socket.gethostname(), *allowed.split(","))):
        return
    try:
        ipaddress.ip_address(name)
    except ValueError:
        raise forbidden(
            "the Host header must be localhost, an IP address or the server's host name; "
            "to allow another name, start the server with --allowed-hosts NAME or --auth required"
        ) from None


def check_origin(origin: str | None, host: str) -> None:
    """Refuses a cross-origin request, that is, a request from a web page of another server."""
    if origin is not None and origin.lower().partition("://")[2] != (host.lower() or None):
        raise forbidden(
            "requests from another Origin are refused; use the server's own web page, or a "
            "client that is not a browser"
        )


def _name_of(host: str) -> str:
    found = _HOST.fullmatch(host.strip().lower())
    return (found[1] or found[2]) if found else ""
