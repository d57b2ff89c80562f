"""Credentials, the identity that they prove, and its rights."""

import enum
import math
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Final

from alder.errors import AlderError, Reason

ALL: Final = "*"
ADMIN: Final = "admin"
"""The built-in role, which has every right on all names."""


class Right(enum.StrEnum):
    """What can be granted. None includes another."""

    QUERY = "query"
    APPEND = "append"
    DEFINE = "define"
    OPERATE = "operate"


@dataclass(frozen=True, slots=True, order=True)
class Grant:
    """A right on the collections, views and saved queries whose names match a pattern."""

    right: Right
    pattern: str = ALL


EVERY_GRANT: Final = frozenset(map(Grant, Right))


@dataclass(frozen=True, slots=True)
class Identity:
    """A caller whose credentials were accepted. ``node``: it is a process of the cluster."""

    user: str
    grants: frozenset[Grant] = frozenset()
    roles: tuple[str, ...] = ()
    node: bool = False

    def may(self, right: Right, name: str = ALL) -> bool:
        """True if it has the right on this name; without a name, on all."""
        name = name.partition("#")[0]  # What a rebuild makes of x is called x#next.
        return self.node or any(
            one.right is right and fnmatchcase(name, one.pattern) for one in self.grants
        )

    @property
    def is_admin(self) -> bool:
        """True if it has every right on all names."""
        return all(map(self.may, Right))

    def sees(self, name: str) -> bool:
        """True if it may know whether something of this name exists."""
        return any(self.may(right, name) for right in Right)

    def require(self, right: Right, name: str = ALL) -> None:
        """Raises AlderError(FORBIDDEN) unless it has the right."""
        if not self.may(right, name):
            raise AlderError(
                Reason.FORBIDDEN,
                f"{self.user} lacks the right {right} on {name!r}; ask an operator to grant it",
            )


UNRESTRICTED: Final = Identity("", node=True)
"""Every caller of a server without authentication, and work that a process does by itself."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """What a caller has shown. It is checked anew at each call, so that revoking works at once.

    - ``token``: one of Alder's, or a JWT.
    - ``certificate``: the common name of a client certificate that TLS has verified.
    - ``proven_token_id``: the id of a token that the caller has proved by SCRAM to know.
    - ``on_behalf_of``: from a node that passes a call on, whose call it is.
    """

    token: str = field(default="", repr=False)
    certificate: str = ""
    proven_token_id: str = ""
    on_behalf_of: bytes = b""


NO_CREDENTIALS: Final = Credentials()


@dataclass(frozen=True, slots=True)
class Publisher:
    """With whose rights a view or saved query runs. ``claimed_roles``: those that a JWT named."""

    user: str
    claimed_roles: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Principal:
    """What credentials have proved. Its rights follow from the catalog, so they may change.

    ``proof``: the id of a token, or one of :data:`JWT`, :data:`CERTIFICATE` and :data:`NODE`.
    """

    user: str
    proof: str
    claimed_roles: tuple[str, ...] = ()
    expires_s: float = math.inf


JWT: Final = "jwt"
CERTIFICATE: Final = "certificate"
NODE: Final = "node"


def not_accepted() -> AlderError:
    """The same for wrong, revoked and foreign tokens, so that a stranger learns nothing."""
    return AlderError(
        Reason.UNAUTHENTICATED,
        "the token is not valid here; check that it is complete and for this server, or ask for a "
        "new one (`alder token create`)",
    )


@dataclass(frozen=True, slots=True)
class ScramKeys:
    """What SCRAM-SHA-256 (RFC 5802) stores of one token."""

    token_id: str
    stored_key: bytes = field(repr=False)
    server_key: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class ScramVerifier:
    """The tokens of a user share a salt, since it is sent before the client proves any of them."""

    salt: bytes
    iterations: int
    keys: tuple[ScramKeys, ...]
