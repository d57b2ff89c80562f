"""gRPC channels with an access token or TLS, and diagnosis of TLS connection failures."""

import re
from collections.abc import Callable, Iterable, Sequence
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
"""The channel option that overrides the name expected in the server's certificate."""
_TLS_MISTAKES: Final = {
    "WRONG_VERSION_NUMBER": "it does not use TLS; turn TLS on for the server, or off here",
    "certificate has expired": "its certificate has expired; renew it",
    "not yet valid": "its certificate is not valid yet; check the clocks",
    "CERTIFICATE_VERIFY_FAILED": (
        "its certificate is signed by a CA that is not trusted here; specify that CA's file "
        "(ALDER_TLS_CA; for a node, --tls-ca)"
    ),
    "not in peer certificate|Hostname Verification": (
        "its certificate is for another host; connect by a name that is in the certificate, or "
        "get a certificate for this name"
    ),
    "Socket closed|Connection reset|Broken pipe|Handshake read failed|_ALERT_": (
        "it closed the connection at once; check that it runs. If it uses TLS, specify its CA "
        "(ALDER_TLS_CA; for a node, --tls-ca); if it requires a client certificate, specify one "
        "signed by its CA (ALDER_TLS_CERT and ALDER_TLS_KEY; for a node, --tls-cert and "
        "--tls-key)"
    ),
}
"""Advice for TLS failures, keyed by patterns of gRPC's messages, as there are no error codes."""


def tls_mistake(details: str) -> str:
    """Returns the likely TLS cause of a connection failure, with advice; "" if there is none."""
    if not details.startswith("failed to connect"):
        return ""
    return next((cure for words, cure in _TLS_MISTAKES.items() if re.search(words, details)), "")


@dataclass(frozen=True, slots=True)
class ChannelSecurity:
    """The access token and TLS files that a client or node uses to call servers."""

    token: str = field(default="", repr=False)
    tls: TlsFiles | None = None

    @property
    def metadata(self) -> tuple[tuple[str, str], ...] | None:
        """The metadata to send with each call.

        gRPC's own call credentials are not used, because they need TLS and an extra thread.
        """
        return ((AUTHORIZATION, f"Bearer {self.token}"),) if self.token else None

    def open_channel(self, address: str, options: Options = CHANNEL_OPTIONS) -> grpc.aio.Channel:
        """Opens a channel that connects lazily, reconnects, and sends the token with each call."""
        if self == PLAIN:
            return grpc.aio.insecure_channel(address, options)
        if self.tls and self.tls.settings.peer_name:
            options = tuple({**dict(options), EXPECTED_NAME: self.tls.settings.peer_name}.items())
        return cast(grpc.aio.Channel, _SecuredChannel(address, options, self))

    def open_blocking_channel(self, address: str, options: Options) -> grpc.Channel:
        """Opens a blocking channel. The caller must pass :attr:`metadata` to each call."""
        if self.tls is None:
            return grpc.insecure_channel(address, options)
        return grpc.secure_channel(address, self.tls.pem().channel_credentials(), options)


PLAIN: Final = ChannelSecurity()


class _SecuredChannel:
    """A channel that sends the access token and picks up renewed certificates.

    gRPC can't change the certificates of a channel, so a new channel is opened when the certificate
    files change. Running calls stay on the old channel, which gRPC closes once those calls have
    ended.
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
        def call(
            request: Any, timeout: float | None = None, metadata: Iterable[tuple[str, Any]] = ()
        ) -> Any:
            if self._tls and (pem := self._tls.pem()) is not self._pem:
                self._open(pem)
            method = getattr(self._channel, kind)(path, **codecs)
            if user := on_behalf_of(path):
                metadata = (*metadata, (ON_BEHALF_KEY, user))
            return method(request, timeout=timeout, metadata=(*self._metadata, *metadata))

        return call

    unary_unary = partialmethod(_method, "unary_unary")
    unary_stream = partialmethod(_method, "unary_stream")
    stream_unary = partialmethod(_method, "stream_unary")
    stream_stream = partialmethod(_method, "stream_stream")

    def get_state(self) -> grpc.ChannelConnectivity:
        return self._channel.get_state()

    async def close(self) -> None:
        self._tls = None  # Otherwise changed files would reopen the channel.
        await self._channel.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
