"""gRPC channels with an access token or TLS, and diagnosis of TLS connection failures."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

import grpc
import grpc.aio

from alder.rpc.tls import TlsFiles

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
    return next((hint for words, hint in _TLS_MISTAKES.items() if re.search(words, details)), "")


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

    def open_blocking_channel(self, address: str, options: Options) -> grpc.Channel:
        """Opens a blocking channel. The caller must pass :attr:`metadata` to each call."""
        if self.tls is None:
            return grpc.insecure_channel(address, options)
        return grpc.secure_channel(address, self.tls.pem().channel_credentials(), options)


PLAIN: Final = ChannelSecurity()
