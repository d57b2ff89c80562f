"""Authentication and TLS of one process, and what it says where they are missing."""

from collections.abc import Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Final, TypeVar

from google.protobuf.descriptor import ServiceDescriptor

from alder.auth.node_secret import node_secrets
from alder.auth.settings import AuthSettings
from alder.cluster.membership import CatalogFollower
from alder.config import NodeConfig, TlsSettings, settings_from
from alder.errors import AlderError, Reason
from alder.rpc.ports import is_loopback
from alder.rpc.security import ChannelSecurity
from alder.rpc.server import Server
from alder.rpc.tls import TlsFiles
from alder_server.guard.service import Guard, OthersHave

T = TypeVar("T")
Services = Mapping[ServiceDescriptor, object]
UNPROTECTED: Final = (
    "whoever can reach {} may read, change and drop all data; start it with --auth required, or "
    "listen on 127.0.0.1"
)


@dataclass(frozen=True, slots=True)
class Security:
    """``channels``: for calls to other nodes. ``guard`` is None without authentication."""

    channels: ChannelSecurity
    guard: Guard | None

    def follow(self, follower: CatalogFollower, others_have: OthersHave | None = None) -> None:
        """Says where users come from. Until then only nodes are let in."""
        if self.guard:
            self.guard.follow(follower, others_have)

    def service(self, service: ServiceDescriptor, implementation: T) -> T:
        """The same service, which checks each call."""
        return self.guard.service(service, implementation) if self.guard else implementation

    def services(self, services: Services) -> Services:
        """The same services, which check each call."""
        return self.guard.services(services) if self.guard else services

    def server(self, shared_port: bool = False) -> Server:
        """A server that refuses strangers; rights are checked by :meth:`services`."""
        return Server(
            shared_port, self.guard.authenticate if self.guard else None, self.channels.tls
        )

    def without_tls(self) -> "Security":
        """For the sockets between the processes of one server."""
        return Security(ChannelSecurity(self.channels.token), self.guard)


async def secure(
    stack: AsyncExitStack, auth: AuthSettings, tls: TlsSettings, data: Path | None = None
) -> Security:
    """``data``: where a server that is no part of a cluster keeps its secret."""
    if not tls.cert and tls != TlsSettings():
        message = (
            "a server needs its own certificate for TLS; name it with --tls-cert and --tls-key"
        )
        raise AlderError(Reason.INVALID_ARGUMENT, message)
    files = TlsFiles(tls) if tls.cert else None
    secrets = node_secrets(auth, data)
    guard = Guard(auth, secrets) if auth.required else None
    if guard:
        await guard.start()
        stack.push_async_callback(guard.close)
    return Security(ChannelSecurity(next(iter(secrets), ""), files), guard)


async def secure_node(stack: AsyncExitStack, config: NodeConfig) -> Security:
    """Of a node of a cluster."""
    return await secure(stack, auth_of(config), config.tls)


def auth_of(config: NodeConfig) -> AuthSettings:
    """The table ``[auth]`` of a node."""
    return settings_from(AuthSettings, config.auth, "auth")


def metrics_token_file(auth: AuthSettings) -> str | None:
    """None if metrics are open to all."""
    return auth.metrics_token_file if auth.required else None


def is_unprotected(listen: str, auth: AuthSettings, tls: TlsSettings) -> bool:
    """True if strangers on other machines get in."""
    return not (auth.required or tls.mutual or is_loopback(listen))


def warnings_of(listen: str, auth: AuthSettings, tls: TlsSettings) -> list[str]:
    """What is unsafe about these settings, with the cure."""
    if is_unprotected(listen, auth, tls):
        return [UNPROTECTED.format(listen)]
    if not (tls.cert or is_loopback(listen)):
        return [
            f"tokens and data reach {listen} unencrypted; start it with --tls-cert and --tls-key"
        ]
    return []
