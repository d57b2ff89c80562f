"""`alder certs dev`: creates a CA and certificates for trying out TLS."""

import ipaddress
import os
import re
import socket
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

import click
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from alder.auth.node_secret import SECRET_FILE, new_secret_file
from alder.cli.errors import CommandError

NODE_NAME: Final = "alder-node"
_USER: Final = re.compile(r"\w[\w.@-]{0,62}", re.ASCII)
_HOST: Final = re.compile(r"(\*\.)?[\w-]+(\.[\w-]+)*", re.ASCII)


@click.group()
def certs() -> None:
    """Create TLS certificates."""


@certs.command()
@click.argument("directory", type=click.Path(file_okay=False, path_type=Path), default="certs")
@click.option("--host", "hosts", multiple=True, help="Additional server host name or IP address.")
@click.option(
    "--user",
    "users",
    multiple=True,
    default=["admin"],
    show_default=True,
    help="User to create a client certificate for.",
)
@click.option(
    "--days",
    type=click.IntRange(1, 3650),
    default=90,
    show_default=True,
    help="Validity of the certificates, in days.",
)
def dev(directory: Path, hosts: Sequence[str], users: Sequence[str], days: int) -> None:
    """Create a CA, certificates and the node secret.

    The files are written to DIRECTORY (default: certs). The CA's private key is discarded, so it
    can't be used to sign more certificates.
    """
    write_certificates(directory, [socket.gethostname(), *hosts], users, days)
    if not (directory / SECRET_FILE).exists():
        new_secret_file(directory / SECRET_FILE)
    node, user, ca = directory / "node", directory / users[0], directory / "ca.pem"
    click.echo(
        f"made certificates for {days} days in {directory}\n"
        f"servers: --tls-cert {node}.pem --tls-key {node}.key --tls-ca {ca}\n"
        f"nodes of a cluster also: --secret-file {directory / SECRET_FILE}\n"
        f"clients: export ALDER_TLS_CA={ca}\n"
        f"clients of a server with --tls-mutual: export ALDER_TLS_CERT={user}.pem "
        f"ALDER_TLS_KEY={user}.key"
    )


def write_certificates(
    directory: Path, hosts: Sequence[str] = (), users: Sequence[str] = ("admin",), days: int = 1
) -> None:
    """Creates a new CA and writes its certificate, along with certificates that it has signed.

    All nodes share one certificate and key. Each user gets a separate certificate and key.

    The files are ``ca.pem``, ``node.pem``, ``node.key``, ``USER.pem`` and ``USER.key``.
    """
    for user in users:
        if not _USER.fullmatch(user) or user in ("ca", "node", NODE_NAME):
            raise CommandError(f"{user!r} is invalid or reserved as a user name; choose another")
    ca = _CertificateAuthority(ec.generate_private_key(ec.SECP256R1()), days)
    names = dict.fromkeys([NODE_NAME, "localhost", "127.0.0.1", "::1", *hosts])
    files = {"ca.pem": ca.own_certificate()}
    files["node.pem"], files["node.key"] = ca.issue(NODE_NAME, list(names))
    for user in users:
        files[f"{user}.pem"], files[f"{user}.key"] = ca.issue(user, [])
    if any((directory / name).exists() for name in files):
        raise CommandError(f"{directory} already contains certificates; choose another directory")
    directory.mkdir(parents=True, exist_ok=True)
    for name, content in files.items():
        mode = 0o600 if name.endswith(".key") else 0o644
        with open(
            os.open(directory / name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb"
        ) as to:
            to.write(content)


@dataclass(frozen=True, slots=True)
class _CertificateAuthority:
    key: ec.EllipticCurvePrivateKey
    days: int

    @property
    def name(self) -> str:
        """The CA's name, which is derived from its key.

        Two trial CAs therefore get different names, and a client can trust both at once.
        """
        return f"Alder trial authority {self.key.public_key().public_numbers().x % 10**8:08}"

    def own_certificate(self) -> bytes:
        signs_certificates = x509.KeyUsage(
            True, False, False, False, False, True, True, False, False
        )
        return self._sign(self.name, self.key, [x509.BasicConstraints(True, 0), signs_certificates])

    def issue(self, name: str, hosts: Sequence[str]) -> tuple[bytes, bytes]:
        """Returns a new certificate and its private key.

        Without ``hosts``, the certificate can identify only a client, not a server.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        uses = [ExtendedKeyUsageOID.CLIENT_AUTH]
        extensions: list[x509.ExtensionType] = [x509.BasicConstraints(False, None)]
        if hosts:
            uses.append(ExtendedKeyUsageOID.SERVER_AUTH)
            extensions.append(x509.SubjectAlternativeName(map(_host, hosts)))
        certificate = self._sign(name, key, [*extensions, x509.ExtendedKeyUsage(uses)])
        return certificate, key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )

    def _sign(
        self, name: str, key: ec.EllipticCurvePrivateKey, extensions: Sequence[x509.ExtensionType]
    ) -> bytes:
        now = datetime.now(UTC)
        builder = (
            x509.CertificateBuilder()
            .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]))
            .issuer_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, self.name)]))
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - timedelta(hours=1))  # Allow for clock skew.
            .not_valid_after(now + timedelta(days=self.days))
        )
        for one in (
            *extensions,
            x509.SubjectKeyIdentifier.from_public_key(key.public_key()),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()),
        ):
            critical = isinstance(one, x509.BasicConstraints | x509.KeyUsage)
            builder = builder.add_extension(one, critical)
        return builder.sign(self.key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def _host(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        if not _HOST.fullmatch(name):
            raise CommandError(
                f"invalid host {name!r}; give only a host name or an IP address"
            ) from None
        return x509.DNSName(name)
