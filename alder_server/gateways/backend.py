"""The services and settings that a gateway gets from its server."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from typing import Protocol

from alder.auth.model import Identity, ScramVerifier
from alder.contract.cluster import ClusterClient
from alder.contract.interfaces import CatalogClient, LogClient, QueryService
from alder.v1.log_pb2 import AppendRequest


class Login(Protocol):
    """Authenticates the credentials that a gateway has set in :mod:`alder.rpc.caller`."""

    async def authenticate(self, action: str) -> Identity:
        """Returns the caller's identity, or audits ``action`` and raises UNAUTHENTICATED."""
        ...

    def scram_verifier(self, user: str) -> ScramVerifier:
        """Returns the user's SCRAM verifier.

        An unknown user gets one without keys, so that a caller can't find out which users exist.
        """
        ...


@dataclass(frozen=True, slots=True)
class Backend:
    """The services that a gateway calls. Each checks the caller's privileges.

    A gateway must set ``CALLER`` and ``CREDENTIALS`` in its task first. ``login`` is None if
    authentication is off. ``tls`` returns the SSL context with the newest certificate.
    ``unguarded_query`` does no checks: it is for PostgreSQL cancel requests, which carry a
    session's secret key but no credentials.
    """

    query: QueryService
    log: LogClient
    catalog: CatalogClient
    cluster: ClusterClient
    login: Login | None = None
    tls: Callable[[], ssl.SSLContext] | None = None
    unguarded_query: QueryService | None = None


def common_name(transport: asyncio.BaseTransport) -> str:
    """The common name in the client's verified certificate, or "" if it sent none."""
    subject = (transport.get_extra_info("peercert") or {}).get("subject", ())
    return next((value for part in subject for key, value in part if key == "commonName"), "")


async def as_stream(request: AppendRequest) -> AsyncIterator[AppendRequest]:
    """A stream of one request, because the log's ``append`` takes a stream."""
    yield request
