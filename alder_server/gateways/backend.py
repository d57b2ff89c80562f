"""What a gateway gets from the server that it is a part of."""

import ssl
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from alder.auth.model import Identity, ScramVerifier
from alder.contract.cluster import ClusterClient
from alder.contract.interfaces import CatalogClient, LogClient, QueryService


class Login(Protocol):
    """Checks the credentials in :mod:`alder.rpc.caller`."""

    async def authenticate(self, action: str) -> Identity:
        """Who calls. Raises AlderError(UNAUTHENTICATED); the audit log then names ``action``."""
        ...

    def scram_verifier(self, user: str) -> ScramVerifier:
        """An unknown user has one without keys, so that a stranger can't tell the difference."""
        ...


@dataclass(frozen=True, slots=True)
class Backend:
    """Services that check each call; a gateway sets ``CALLER`` and ``CREDENTIALS`` in its task.

    ``login`` is None without authentication. ``tls`` gives the context with the newest certificate.
    ``unguarded_query`` checks nobody. It is for PostgreSQL's cancel requests, which come with the
    secret of a session and without credentials.
    """

    query: QueryService
    log: LogClient
    catalog: CatalogClient
    cluster: ClusterClient
    login: Login | None = None
    tls: Callable[[], ssl.SSLContext] | None = None
    unguarded_query: QueryService | None = None
