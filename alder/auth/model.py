"""The data types of access control: credentials, identities and privileges."""

import enum
import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Final, Literal

from alder.auth.quotas import NO_QUOTAS, Quotas, quota_reached
from alder.common_errors import forbidden
from alder.errors import AlderError, Reason

ALL: Final = "*"
ADMIN: Final = "admin"
"""The built-in role that has every privilege on all names."""
TOKEN_CHARACTERS_MAX: Final = 16_384
"""The maximum length of a token. A JWT that lists 200 groups has about 12,000 characters."""


class Right(enum.StrEnum):
    """A privilege that can be granted. No privilege implies another."""

    QUERY = "query"
    APPEND = "append"
    DEFINE = "define"
    OPERATE = "operate"
    DELETE = "delete"


@dataclass(frozen=True, slots=True, order=True)
class Grant:
    """A privilege on the collections, views and saved queries whose names match a pattern."""

    right: Right
    pattern: str = ALL


FIRST_RIGHTS: Final = Right.QUERY, Right.APPEND, Right.DEFINE, Right.OPERATE
"""These privileges on all names make an administrator, even without ``delete``."""
EVERY_GRANT: Final = frozenset(map(Grant, Right))


@dataclass(frozen=True, slots=True)
class Identity:
    """An authenticated caller and its privileges. ``node`` is True for a cluster process."""

    user: str
    grants: frozenset[Grant] = frozenset()
    roles: tuple[str, ...] = ()
    node: bool = False
    quotas: Quotas = NO_QUOTAS
    claimed_roles: tuple[str, ...] = field(default=(), compare=False, kw_only=True)
    """Those of its roles that were in the caller's JWT."""
    claims: Mapping[str, object] | None = field(default=None, compare=False, repr=False)
    """The claims of the caller's JWT. Only the node that verified the JWT has them."""

    def may(self, right: Right, name: str = ALL) -> bool:
        """True if the caller has the privilege on ``name`` (by default, on all names)."""
        name = name.partition("#")[0]  # As in x#next, or the name of a private collection.
        return self.node or any(
            one.right is right and fnmatchcase(name, one.pattern) for one in self.grants
        )

    @property
    def is_admin(self) -> bool:
        """True if the caller may manage access, and so can get every privilege."""
        return all(map(self.may, FIRST_RIGHTS))

    def sees(self, name: str) -> bool:
        """True if the caller may learn whether an object with this name exists."""
        return any(self.may(right, name) for right in Right)

    def require(self, right: Right, name: str = ALL) -> None:
        """Raises AlderError(FORBIDDEN) unless the caller has the privilege on ``name``."""
        if not self.may(right, name):
            raise forbidden(
                f"{self.user} lacks the privilege {right} on {name!r}; ask an operator to grant it"
            )

    def check_count(self, quota: Literal["collections", "alerts"], names: Iterable[str]) -> None:
        """Raises AlderError(LIMIT) if the caller may not add to the objects with these names.

        Objects count by privilege and not by creator, so more users don't give a tenant more.
        """
        if count_max := getattr(self.quotas, quota):
            count = sum(self.may(Right.DEFINE, name) for name in names)
            if count >= count_max:
                usage = f"has the privilege define on {count:,} {quota}"
                raise quota_reached(self.user, self.quotas, quota, usage, "drop one")


UNRESTRICTED: Final = Identity("", node=True)
"""The identity of internal work, and of every caller when authentication is off."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """The credentials of a call. Each call is checked, so revocation is immediate.

    - ``token``: an Alder access token or a JWT.
    - ``certificate``: the common name of a client certificate that TLS has verified.
    - ``proven_token_id``: the id of the access token that the caller used in a SCRAM login.
    - ``on_behalf_of``: the original caller, when a node forwards a call.
    """

    token: str = field(default="", repr=False)
    certificate: str = ""
    proven_token_id: str = ""
    on_behalf_of: bytes = b""


NO_CREDENTIALS: Final = Credentials()


@dataclass(frozen=True, slots=True)
class Publisher:
    """The user who published a view or saved query, which runs with this user's privileges.

    ``claimed_roles`` are the roles that were in the user's JWT.
    """

    user: str
    claimed_roles: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Principal:
    """An authenticated user, without privileges.

    Privileges can change at any time, so they are looked up in the catalog when needed. ``proof``
    says how the user was authenticated: the id of an access token, or one of :data:`JWT`,
    :data:`CERTIFICATE` and :data:`NODE`.
    """

    user: str
    proof: str
    claimed_roles: tuple[str, ...] = ()
    expires_s: float = math.inf
    claims: Mapping[str, object] | None = field(default=None, compare=False, repr=False)


JWT: Final = "jwt"
CERTIFICATE: Final = "certificate"
NODE: Final = "node"


def not_accepted() -> AlderError:
    """The error for an invalid token.

    Wrong tokens, revoked tokens and tokens of other servers all get the same message, so that an
    unauthenticated caller learns nothing.
    """
    return AlderError(
        Reason.UNAUTHENTICATED,
        "the token is not valid here; check that it is complete and for this server, or ask for a "
        "new one (`alder token create`)",
    )


@dataclass(frozen=True, slots=True)
class ScramKeys:
    """The keys that SCRAM-SHA-256 (RFC 5802) stores for one access token."""

    token_id: str
    stored_key: bytes = field(repr=False)
    server_key: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class ScramVerifier:
    """The data needed to verify a user's SCRAM login.

    All tokens of a user share one salt, because the server sends the salt before it knows which
    token the client has.
    """

    salt: bytes
    iterations: int
    keys: tuple[ScramKeys, ...]
