"""Channels with a token or TLS, and what it means when they can't connect."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partialmethod
from typing import Any, Final, Self, cast

import grpc
import grpc.aio

from alder.rpc.caller import ON_BEHALF_KEY, on_behalf_of
from alder.rpc.methods import CHANNEL_OPTIONS
from alder.rpc.tls import Pem, TlsFiles

Options = Sequence[tuple[str, int | str]]
AUTHORIZATION: Final = "authorization"
EXPECTED_NAME: Final = "grpc.ssl_target_name_override"
"""The option with the name that a server's certificate must have, if not that in the address."""
_TLS_MISTAKES: Final = {
    "WRONG_VERSION_NUMBER": "it does not use TLS; turn TLS on there, or off here",
    "certificate has expired": "its certificate has expired; renew it",
    "not yet valid": "its certificate is not valid yet; check the clocks",
    "CERTIFICATE_VERIFY_FAILED": "its certificate is from an authority that is not trusted here; "
    "name the file of that authority (ALDER_TLS_CA; for a node, --tls-ca)",
    "not in peer certificate|Hostname Verification": "its certificate is for another host; connect "
    "by a name that the certificate has, or have one made for this name",
    "Socket closed|Connection reset|Broken pipe|Handshake read failed|_ALERT_": "it closed the "
    "connection at once; check that it runs. If it uses TLS, name its authority (ALDER_TLS_CA; for "
    "a node, --tls-ca); if it asks for a client certificate, name one of its authority "
    "(ALDER_TLS_CERT and ALDER_TLS_KEY; for a node, --tls-cert and --tls-key)",
}
"""By the words of gRPC, which has no codes for them."""


def tls_mistake(details: str) -> str:
    """Why no connection was made and what to do, if TLS may be the cause; else empty."""
    if not details.startswith("failed to connect"):
        return ""
    return next((cure for words, cure in _TLS_MISTAKES.items() if re.search(words, details)), "")


@dataclass(frozen=True, slots=True)
class ChannelSecurity:
    """What a client or a node shows to the servers that it calls, and whom it trusts."""

    token: str = field(default="", repr=False)
    tls: TlsFiles | None = None

    @property
    def metadata(self) -> tuple[tuple[str, str], ...] | None:
        """For each call. gRPC's own call credentials work only with TLS, and cost a thread."""
        return ((AUTHORIZATION, f"Bearer {self.token}"),) if self.token else None

    def open_channel(self, address: str, options: Options = CHANNEL_OPTIONS) -> grpc.aio.Channel:
        """It connects at its first use, and again after a failure. Its calls have the token."""
        if self == PLAIN:
            return grpc.aio.insecure_channel(address, options)
        if self.tls and self.tls.settings.peer_name:
            options = tuple({**dict(options), EXPECTED_NAME: self.tls.settings.peer_name}.items())
        return cast(grpc.aio.Channel, _SecuredChannel(address, options, self))

    def open_blocking_channel(self, address: str, options: Options) -> grpc.Channel:
        """Its calls have to be given :attr:`metadata`."""
        if self.tls is None:
            return grpc.insecure_channel(address, options)
        return grpc.secure_channel(address, self.tls.pem().channel_credentials(), options)


PLAIN: Final = ChannelSecurity()


class _SecuredChannel:
    """gRPC can't change the certificates of a channel, so new files get a new channel.

    Running calls stay on the old one, which gRPC closes once they have ended.
    """

    def __init__(self, address: str, options: Options, security: ChannelSecurity) -> None:
        self._address = address
        self._options = options
        self._tls = security.tls
        self._metadata = security.metadata or ()
        self._open(self._tls.pem() if self._tls else None)

    def _open(self, pem: Pem | None) -> None:
        self._pem = pem
        self._channel = (
            grpc.aio.secure_channel(self._address, pem.channel_credentials(), self._options)
            if pem
            else grpc.aio.insecure_channel(self._address, self._options)
        )

    def _method(self, kind: str, path: str, **codecs: Any) -> Callable[..., Any]:
        def call(request: Any, timeout: float | None = None) -> Any:
            if self._tls and (pem := self._tls.pem()) is not self._pem:
                self._open(pem)
            method = getattr(self._channel, kind)(path, **codecs)
            user = on_behalf_of(path)
            metadata = (*self._metadata, (ON_BEHALF_KEY, user)) if user else self._metadata
            return method(request, timeout=timeout, metadata=metadata)

        return call

    unary_unary = partialmethod(_method, "unary_unary")
    unary_stream = partialmethod(_method, "unary_stream")
    stream_unary = partialmethod(_method, "stream_unary")
    stream_stream = partialmethod(_method, "stream_stream")

    def get_state(self) -> grpc.ChannelConnectivity:
        return self._channel.get_state()

    async def close(self) -> None:
        self._tls = None  # Or new files would open it again.
        await self._channel.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
