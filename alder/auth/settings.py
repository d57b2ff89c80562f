"""The table ``[auth]`` of a settings file."""

import re
from dataclasses import dataclass
from typing import Final

from alder.common_errors import invalid

MODES: Final = ("off", "required")


@dataclass(frozen=True, slots=True)
class JwtSettings:
    """Which JWTs are accepted. ``keys`` is a file or URL with the issuer's public keys.

    ``audience_claim`` is the claim that must contain ``audience``.
    """

    issuer: str = ""
    audience: str = ""
    keys: str = ""
    user_claim: str = "sub"
    roles_claim: str = "roles"
    audience_claim: str = "aud"

    def __post_init__(self) -> None:
        needed = self.issuer, self.audience, self.keys
        if any(needed) and not all(needed):
            raise invalid("auth.jwt needs all of issuer, audience and keys")
        if self.audience_claim in ("", "iss", "exp"):
            raise invalid(
                f"auth.jwt.audience_claim can't be {self.audience_claim!r}; name the claim that "
                "says which application a JWT is for, such as aud or client_id"
            )


@dataclass(frozen=True, slots=True)
class AuthSettings:
    """How a process authenticates callers.

    - ``secret_file``: the file with the secret that nodes use to authenticate to each other.
    - ``node_certificate``: a pattern for the common name of client certificates. A caller whose
      certificate matches is treated as a node.
    - ``audit_file``: the file for the audit log. By default, audit entries go to the server log.
    - ``metrics_token_file``: the file with the token that Prometheus sends. That token gives access
      only to metrics.
    - ``allowed_hosts``: more names, separated by commas, under which the HTTP port may be reached
      while authentication is off.
    - ``allowed_sources``: the folders and addresses, separated by commas, that any caller may add
      as sources while authentication is off.

    Without a ``mode``, authentication is off, and the process may listen only on loopback.
    """

    mode: str = ""
    secret_file: str = ""
    node_certificate: str = ""
    audit_file: str = ""
    metrics_token_file: str = ""
    jwt: JwtSettings = JwtSettings()
    allowed_hosts: str = ""
    allowed_sources: str = ""

    def __post_init__(self) -> None:
        if self.mode and self.mode not in MODES:
            raise invalid(f"auth.mode must be {' or '.join(MODES)}, not {self.mode!r}")
        if not re.fullmatch(r"[A-Za-z0-9._:, -]*", self.allowed_hosts):
            raise invalid(
                f"auth.allowed_hosts must be host names such as alder,logs.example.com, not "
                f"{self.allowed_hosts!r}"
            )

    @property
    def required(self) -> bool:
        """True if every caller must authenticate."""
        return self.mode == "required"
