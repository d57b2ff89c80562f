"""The table ``[auth]`` of a settings file."""

from dataclasses import dataclass
from typing import Final

from alder.errors import AlderError, Reason

MODES: Final = ("off", "required")


@dataclass(frozen=True, slots=True)
class JwtSettings:
    """Whose JWTs are accepted. ``keys``: a file or URL with the issuer's public keys."""

    issuer: str = ""
    audience: str = ""
    keys: str = ""
    user_claim: str = "sub"
    roles_claim: str = "roles"

    def __post_init__(self) -> None:
        needed = self.issuer, self.audience, self.keys
        if any(needed) and not all(needed):
            message = "auth.jwt needs all of issuer, audience and keys"
            raise AlderError(Reason.INVALID_ARGUMENT, message)


@dataclass(frozen=True, slots=True)
class AuthSettings:
    """How a process tells who calls.

    - ``secret_file``: has the secret by which nodes prove themselves to each other.
    - ``node_certificate``: client certificates whose common name matches this pattern are nodes.
    - ``audit_file``: takes the audit log, which otherwise is a part of the process's own.
    - ``metrics_token_file``: has the token that Prometheus sends; it opens nothing else.
    """

    mode: str = "off"
    secret_file: str = ""
    node_certificate: str = ""
    audit_file: str = ""
    metrics_token_file: str = ""
    jwt: JwtSettings = JwtSettings()

    def __post_init__(self) -> None:
        if self.mode not in MODES:
            message = f"auth.mode must be {' or '.join(MODES)}, not {self.mode!r}"
            raise AlderError(Reason.INVALID_ARGUMENT, message)

    @property
    def required(self) -> bool:
        """True if every caller has to prove who it is."""
        return self.mode == "required"
