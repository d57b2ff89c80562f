"""Sets up authentication and TLS for one process, and warns about insecure settings."""

from collections.abc import Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from google.protobuf.descriptor import ServiceDescriptor

from alder.auth.node_secret import node_secrets
from alder.auth.settings import AuthSettings
from alder.common_errors import invalid
from alder.config import NodeConfig, TlsSettings, settings_from
from alder.rpc.ports import is_loopback
from alder.rpc.security import ChannelSecurity
from alder.rpc.tls import TlsFiles
from alder_common.cluster.membership import CatalogFollower
from alder_common.rpc.server import Server
from alder_server.guard.allowed_sources import AllowedSources
from alder_server.guard.service import Guard, OthersHave
from alder_server.guard.sources import SourceGuard

Services = Mapping[ServiceDescriptor, object]
UNPROTECTED: Final = (
    "anyone who can reach {} may read, change and drop all data; start it with --auth required, "
    "or listen on 127.0.0.1"
)


@dataclass(frozen=True, slots=True)
class Security:
    """The authentication and TLS setup of one process.

    ``channels`` has the credentials and TLS settings for outgoing calls to other nodes. ``guard``
    checks incoming calls, and is None if authentication is off. Then ``sources`` checks those that
    name a source.
    """

    channels: ChannelSecurity
    guard: Guard | None
    allowed_hosts: str = ""
    sources: SourceGuard = field(default_factory=lambda: SourceGuard(AllowedSources()))

    def follow(self, follower: CatalogFollower, others_have: OthersHave | None = None) -> None:
        """Sets the catalog follower from which users and their access tokens are read.

        Until this method is called, all access tokens are rejected.
        """
        if self.guard:
            self.guard.follow(follower, others_have)
        self.sources.follow(follower)

    def service[T](self, service: ServiceDescriptor, implementation: T) -> T:
        """Wraps a service so that each call's privileges are checked."""
        return (self.guard or self.sources).service(service, implementation)

    def services(self, services: Services) -> Services:
        """Wraps services so that each call's privileges are checked."""
        return {service: self.service(service, one) for service, one in services.items()}

    def server(self, shared_port: bool = False, reconnect_ms: int = 0) -> Server:
        """Creates a gRPC server that authenticates callers.

        The server does not check privileges; wrap its services with :meth:`services` for that.
        """
        authenticate = self.guard.authenticate if self.guard else None
        return Server(shared_port, authenticate, self.channels.tls, reconnect_ms)

    def without_tls(self) -> Security:
        """Returns a copy without TLS, for the Unix sockets between the processes of one server."""
        return replace(self, channels=ChannelSecurity(self.channels.token))


async def secure(
    stack: AsyncExitStack, auth: AuthSettings, tls: TlsSettings, data: Path | None = None
) -> Security:
    """Sets up TLS and access control for one process.

    ``data`` is the data directory of ``alder serve``, which stores its node secret there. Nodes of
    a cluster pass None.
    """
    if not tls.cert and tls != TlsSettings():
        message = "a server needs its own certificate for TLS; set it with --tls-cert and --tls-key"
        raise invalid(message)
    files = TlsFiles(tls) if tls.cert else None
    secrets = node_secrets(auth, data)
    guard = Guard(auth, secrets) if auth.required else None
    if guard:
        await guard.start()
        stack.push_async_callback(guard.close)
    channels = ChannelSecurity(next(iter(secrets), ""), files)
    sources = SourceGuard(AllowedSources.parse(auth.allowed_sources))
    return Security(channels, guard, auth.allowed_hosts, sources)


async def secure_node(stack: AsyncExitStack, config: NodeConfig) -> Security:
    """Sets up TLS and access control for a cluster node from its configuration."""
    return await secure(stack, auth_of(config), config.tls)


def auth_of(config: NodeConfig) -> AuthSettings:
    """Parses the ``[auth]`` table of a node's configuration."""
    return settings_from(AuthSettings, config.auth, "auth")


def metrics_token_file(auth: AuthSettings) -> str | None:
    """Returns the path of the token file for metrics, or None if authentication is off."""
    return auth.metrics_token_file if auth.required else None


def is_unprotected(listen: str, auth: AuthSettings, tls: TlsSettings) -> bool:
    """True if callers on other machines can use this server without authenticating."""
    return not (auth.required or tls.mutual or is_loopback(listen))


def check_security(listen: str, auth: AuthSettings, tls: TlsSettings) -> None:
    """Raises AlderError(INVALID_ARGUMENT) for settings that a server must not start with."""
    AllowedSources.parse(auth.allowed_sources)
    if not auth.mode and is_unprotected(listen, auth, tls):
        raise invalid(
            f"{UNPROTECTED.format(listen)}. If only trusted programs can reach it, give --auth off"
        )


def warnings_of(listen: str, auth: AuthSettings, tls: TlsSettings) -> list[str]:
    """Returns warnings about insecure settings, each with its remedy."""
    if is_unprotected(listen, auth, tls):
        return [UNPROTECTED.format(listen)]
    if not (tls.cert or is_loopback(listen)):
        return [
            f"tokens and data reach {listen} unencrypted; start it with --tls-cert and --tls-key"
        ]
    return []
