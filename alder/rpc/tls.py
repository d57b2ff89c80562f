"""Loads and validates TLS certificates and keys, and reloads them when they change.

gRPC's errors for an invalid file are unhelpful, so the files are checked here first.
"""

import logging
import ssl
import time
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import grpc

from alder.common_errors import invalid
from alder.config import SYSTEM_CA, TlsSettings
from alder.errors import AlderError

logger = logging.getLogger(__name__)
RELOAD_S: Final = 1.0
"""The minimum time between two checks for changed files."""
FILE_BYTES_MAX: Final = 4 << 20


@dataclass(frozen=True, slots=True)
class Pem:
    """The contents of the TLS files; None for a file that is not configured."""

    cert: bytes | None
    key: bytes | None = field(repr=False)
    ca: bytes | None

    def channel_credentials(self) -> grpc.ChannelCredentials:
        """The gRPC credentials for the client side of a connection."""
        return grpc.ssl_channel_credentials(self.ca, self.key, self.cert)


class TlsFiles:
    """Holds the newest valid contents of the TLS certificate, key and CA files.

    Changed files are reloaded when the contents are requested; nothing runs in the background.
    """

    def __init__(self, settings: TlsSettings) -> None:
        """Loads the files. Raises AlderError(INVALID_ARGUMENT) if one is invalid."""
        self.settings = settings
        self._complaint = ""
        self._read_s = time.monotonic()
        self._take(self._read())

    def pem(self) -> Pem:
        """Returns the current contents of the TLS files.

        The same object is returned until the files change, so callers can detect a change by
        identity.
        """
        if time.monotonic() - self._read_s >= RELOAD_S:
            self._read_s = time.monotonic()
            self._reload()
        return self._pem

    def server_context(self) -> ssl.SSLContext:
        """The SSL context for the next connection to a gateway."""
        self.pem()
        return self._context

    def server_credentials(self) -> grpc.ServerCredentials:
        """Credentials for a gRPC server, which checks for changed files at each new connection."""
        given: Pem | None = None

        def configuration(pem: Pem) -> grpc.ServerCertificateConfiguration:
            pair = pem.key or b"", pem.cert or b""
            return grpc.ssl_server_certificate_configuration([pair], pem.ca)

        def news() -> Any:
            """Returns a new certificate configuration if the TLS files changed, and otherwise None.

            gRPC accepts None here, although its type hints don't say so.
            """
            nonlocal given
            before, given = given, self.pem()
            return None if given is before else configuration(given)

        return grpc.dynamic_ssl_server_credentials(
            configuration(self._pem), news, self.settings.mutual
        )

    def _reload(self) -> None:
        try:
            if (pem := self._read()) != self._pem:
                self._take(pem)
                logger.info("the TLS files have changed; new connections use them")
            self._complaint = ""
        except AlderError as error:
            if error.message != self._complaint:
                logger.warning(
                    "the changed TLS files are invalid, so the previous ones stay in use: %s", error
                )
            self._complaint = error.message

    def _read(self) -> Pem:
        ca = "" if self.settings.ca == SYSTEM_CA else self.settings.ca
        return Pem(*map(_content, (self.settings.cert, self.settings.key, ca)))

    def _take(self, pem: Pem) -> None:
        self._context = _checked_context(self.settings, pem)
        self._pem = pem


def _content(path: str) -> bytes | None:
    if not path:
        return None
    if "-----" in path:
        raise invalid("TLS takes the paths of files, not their content")
    try:
        with Path(path).open("rb") as file:
            return file.read(FILE_BYTES_MAX)
    except OSError as error:
        raise invalid(f"can't read {path}, which TLS needs: {error.strerror}") from error


def _checked_context(settings: TlsSettings, pem: Pem) -> ssl.SSLContext:
    def password() -> str:
        raise invalid(f"the key {settings.key} has a password; decrypt it with `openssl pkey`")

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    if pem.ca is not None:
        _check_valid(settings.ca, _periods(settings.ca, pem.ca))
    if pem.cert is None:
        return context
    _check_valid(settings.cert, _periods(settings.cert, pem.cert)[:1])
    if b"PRIVATE KEY-----" not in (pem.key or b""):
        raise invalid(f"{settings.key} has no private key in PEM format")
    try:
        context.load_cert_chain(settings.cert, settings.key, password)
        if settings.mutual:
            context.load_verify_locations(settings.ca)
            context.verify_mode = ssl.CERT_REQUIRED
    except OSError as error:
        cause = getattr(error, "reason", None) or "unreadable"
        raise invalid(
            f"the key {settings.key} can't be used with the certificate {settings.cert} "
            f"({cause.lower().replace('_', ' ')}); specify a matching pair"
        ) from error
    return context


def _periods(path: str, pem: bytes) -> list[tuple[datetime, datetime]]:
    """The validity period of each certificate in a file."""
    from cryptography import x509  # Imported late to save time and memory without TLS.

    try:
        certificates = x509.load_pem_x509_certificates(pem)
    except (ValueError, x509.InvalidVersion) as error:
        raise invalid(f"{path} has no certificate in PEM format") from error
    return [(one.not_valid_before_utc, one.not_valid_after_utc) for one in certificates]


def _check_valid(path: str, periods: list[tuple[datetime, datetime]]) -> None:
    now = datetime.now(UTC)
    if any(begin <= now <= end for begin, end in periods):
        return
    begin, end = periods[0]
    if end < now:
        raise invalid(f"the certificate {path} expired on {end:%F %R} UTC; renew it")
    raise invalid(f"the certificate {path} is not valid before {begin:%F %R} UTC; check the clock")
