"""Refuses the URL parameters and headers that an endpoint would otherwise ignore."""

import re
from collections.abc import Mapping
from typing import Final

from starlette.requests import Request

from alder.common_errors import invalid, unsupported
from alder_server.gateways.http.call import Endpoint
from alder_server.gateways.intake.first_use import check_own_headers

REFUSED_HEADERS: Final = frozenset(
    {
        "content-range",
        "if-match",
        "if-none-match",
        "if-unmodified-since",
        "x-http-method-override",
    }
)
"""They restrict or redirect a write. Proxies add headers freely, so others are accepted."""
_CHARSET: Final = re.compile(r';\s*charset="?([^";\s]*)', re.IGNORECASE)
CHARSETS: Final = frozenset({"utf-8", "utf8", "us-ascii", "iso-8859-1"})
"""Java's clients declare the last one by default, whatever they send."""
_REPEATABLE: Final = "option"


def checked_parameters(endpoint: Endpoint, request: Request) -> dict[str, str]:
    """The URL parameters of a request. Raises AlderError(INVALID_ARGUMENT)."""
    if not request.scope["query_string"]:
        return {}
    given = request.query_params
    if not given.keys() <= set(endpoint.parameters):
        # The error omits the unknown parameter, because it may be an access token.
        known = ", ".join(endpoint.parameters) or "no parameters"
        raise invalid(
            f"unknown URL parameter: this URL takes {known}; send an access token only in the "
            "header Authorization"
        )
    for name in given.keys() - {_REPEATABLE}:
        if len(set(given.getlist(name))) > 1:
            raise invalid(f"the URL parameter {name} has several values; give only one")
    return dict(given)


def check_headers(endpoint: Endpoint, headers: Mapping[str, str]) -> None:
    """Raises AlderError(INVALID_ARGUMENT, UNSUPPORTED)."""
    check_own_headers(headers, endpoint.headers)
    if endpoint.method != "GET" and (refused := REFUSED_HEADERS.intersection(headers)):
        raise unsupported(f"Alder does not support the header {min(refused)}; leave it out")
    charset = _CHARSET.search(headers.get("content-type", ""))
    if charset and charset[1].lower() not in CHARSETS:
        raise unsupported(f"Alder does not convert the charset {charset[1][:40]}; send UTF-8")
