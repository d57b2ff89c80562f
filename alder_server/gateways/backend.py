"""The services and settings that a gateway gets from its server."""

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final, Protocol

from alder.auth.model import Identity, ScramVerifier
from alder_common.cluster.membership import CatalogFollower
from alder_common.interfaces.cluster import ClusterClient
from alder_common.interfaces.tiers import CatalogClient, LogClient, QueryService
from alder_server.gateways.shared_batches import SharedBatches
from alder_server.index_rules import IndexRules

TIMEOUT_S: Final = 30.0
"""The timeout for all service calls other than queries."""
CROWDED_CONNECTIONS: Final = 3
"""With this many open connections, a gateway awaits ``start_sibling`` before it accepts more.

Its connections can't move to another process later, when the load begins.
"""
StartSibling = Callable[[], Awaitable[None]]
_INLINE_BYTES_MAX: Final = 4 << 10


class Login(Protocol):
    """The interface through which a gateway authenticates its clients.

    The gateway first stores the client's credentials in the context variables of
    :mod:`alder_common.rpc.caller`.
    """

    async def authenticate(self, action: str) -> Identity:
        """Authenticates the current caller and returns the caller's identity.

        On failure, it writes the attempted ``action`` to the audit log and raises
        AlderError(UNAUTHENTICATED).
        """
        ...

    def scram_verifier(self, user: str) -> ScramVerifier:
        """Returns the salt and keys that are needed to check a user's SCRAM login.

        For an unknown user, it does not fail but returns a verifier without keys. A caller
        therefore can't find out which users exist.
        """
        ...


@dataclass(frozen=True, slots=True)
class Backend:
    """The services that a gateway calls on behalf of its clients.

    The services check the client's privileges, so the gateway must first set the context variables
    ``CALLER`` and ``CREDENTIALS``. ``login`` is None if authentication is off. ``tls`` returns the
    SSL context with the newest certificate. ``unguarded_query`` is the query service without
    privilege checks. It is for PostgreSQL cancel requests, which carry a session's secret key but
    no credentials, and for waiting until an append is visible. ``follower`` has the unfiltered
    catalog. ``allowed_hosts`` is the setting of that name in ``[auth]``. ``start_sibling`` starts
    the second query process, on a server that does so on demand.
    """

    query: QueryService
    log: LogClient
    catalog: CatalogClient
    cluster: ClusterClient
    follower: CatalogFollower
    login: Login | None = None
    tls: Callable[[], ssl.SSLContext] | None = None
    unguarded_query: QueryService | None = None
    allowed_hosts: str = ""
    index_rules: IndexRules = field(default_factory=IndexRules)
    batches: SharedBatches = field(default_factory=SharedBatches)
    start_sibling: StartSibling | None = None


def common_name(transport: asyncio.BaseTransport) -> str:
    """The common name in the client's verified certificate, or "" if it sent none."""
    subject = (transport.get_extra_info("peercert") or {}).get("subject", ())
    return next((value for part in subject for key, value in part if key == "commonName"), "")


async def sized_work[**P, T](
    size_bytes: int, work: Callable[P, T], *args: P.args, **named: P.kwargs
) -> T:
    """Runs ``work`` on a thread, unless its input is so small that switching would cost more."""
    if size_bytes <= _INLINE_BYTES_MAX:
        return work(*args, **named)
    return await asyncio.to_thread(work, *args, **named)
