"""Sends signed requests to the hosts that the operator allows.

Signatures follow https://github.com/standard-webhooks/standard-webhooks. Errors and log lines never
have a URL's path, which is a credential at many services.
"""

import asyncio
import base64
import hmac
import re
import ssl
import time
from typing import Final, NamedTuple

from alder.common_errors import forbidden, invalid, unavailable

TIMEOUT_S: Final = 15.0
_URL: Final = re.compile(
    r"(https?)://([a-z0-9_.-]{1,253}|\[[0-9a-f:]{2,39}\])(?::([0-9]{1,5}))?"
    r"(/[\w.~%!$&'()*+,;=:@/?-]{0,2000})?",
    re.ASCII | re.IGNORECASE,
)
"""Much stricter than the standard, so that no other parser can find another host in a URL."""


class Origin(NamedTuple):
    """The part of a URL that the operator allows."""

    scheme: str
    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.scheme}://{self.host}:{self.port}"


def split_url(url: str) -> tuple[Origin, str] | None:
    """The origin and the path of a URL; None if it is not valid for a webhook."""
    if (found := _URL.fullmatch(url)) is None:
        return None
    scheme = found[1].lower()
    origin = Origin(scheme, found[2].lower(), int(found[3] or (443 if scheme == "https" else 80)))
    return (origin, found[4] or "/") if 0 < origin.port < 1 << 16 else None


def secret_text(secret: bytes) -> str:
    """A signing key in the form that the libraries of Standard Webhooks take."""
    return f"whsec_{base64.b64encode(secret).decode()}"


class Webhooks:
    """Checks and calls webhooks. Methods raise AlderError."""

    def __init__(self, hosts: str | None) -> None:
        """``hosts`` is the setting ``webhook_hosts``."""
        self._allowed: set[Origin] = set()
        self._tls: ssl.SSLContext | None = None
        for entry in (hosts or "").replace(",", " ").split():
            parts = split_url(entry if "://" in entry else f"https://{entry}")
            if parts is None or parts[1] != "/":
                raise invalid(
                    f"webhook_hosts has the invalid entry {entry!r}; write HOST, HOST:PORT or "
                    "http://HOST:PORT, without a path or wildcard"
                )
            self._allowed.add(parts[0])

    def checked(self, url: str) -> str:
        """Returns a URL in its normal form, if it is allowed."""
        if (parts := split_url(url)) is None:
            raise invalid(
                "the webhook's URL is invalid; write https://HOST[:PORT]/PATH without a user name "
                "or fragment, with a percent-encoded path of up to 2,000 characters"
            )
        origin, path = parts
        if origin not in self._allowed:
            raise forbidden(
                f"webhooks to {origin} are not allowed; ask an operator to add it to the "
                "aggregator's setting webhook_hosts"
            )
        return f"{origin}{path}"

    async def send(self, url: str, secret: bytes, message_id: str, body: bytes) -> None:
        """Makes one attempt, which succeeds if the receiver responds with a status of 2xx."""
        import httpx2  # Most servers have no alerts, and the import is slow.

        url, now_s = self.checked(url), int(time.time())
        signature = hmac.digest(secret, f"{message_id}.{now_s}.".encode() + body, "sha256")
        headers = {
            "content-type": "application/json",
            "user-agent": "alder",
            "webhook-id": message_id,
            "webhook-timestamp": str(now_s),
            "webhook-signature": f"v1,{base64.b64encode(signature).decode()}",
        }
        if self._tls is None:
            self._tls = await asyncio.to_thread(ssl.create_default_context)
        try:
            # Unlike a client, a transport follows no redirect, reads no body and logs no URL.
            async with httpx2.AsyncHTTPTransport(self._tls) as http, asyncio.timeout(TIMEOUT_S):
                request = httpx2.Request("POST", url, headers=headers, content=body)
                response = await http.handle_async_request(request)
                await response.aclose()
        except TimeoutError:
            raise unavailable(f"the webhook did not respond within {TIMEOUT_S:g} s") from None
        except (httpx2.ConnectError, httpx2.InvalidURL, OSError) as error:
            raise unavailable(f"can't connect to the webhook: {error}") from None
        except httpx2.HTTPError as error:
            # The message could quote the response.
            raise unavailable(f"the webhook's response failed: {type(error).__name__}") from None
        if not response.is_success:
            advice = "; redirects are not followed" if response.is_redirect else ""
            raise unavailable(f"the webhook responded with status {response.status_code}{advice}")
