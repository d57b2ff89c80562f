"""The users, roles and tokens of one catalog, and what follows from them. Without I/O."""

import hmac
import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from alder.auth import tokens
from alder.auth.model import (
    ADMIN,
    CERTIFICATE,
    EVERY_GRANT,
    JWT,
    NODE,
    UNRESTRICTED,
    Grant,
    Identity,
    Principal,
    Publisher,
    Right,
    ScramKeys,
    ScramVerifier,
    not_accepted,
)
from alder.errors import AlderError, Reason
from alder.v1 import access_pb2

NAME_CHARACTERS_MAX: Final = 255
_IDENTITIES_MAX: Final = 10_000


@dataclass(frozen=True)
class AccessList:
    """It stays a message, so that a new snapshot costs no work per token. Don't modify it."""

    message: access_pb2.AccessList = field(default_factory=access_pb2.AccessList, repr=False)
    _identities: dict[tuple[str, tuple[str, ...]], Identity] = field(
        default_factory=dict, compare=False, repr=False
    )

    @classmethod
    def copy_of(cls, message: access_pb2.AccessList) -> "AccessList":
        """A part of a snapshot's message would keep the whole of it in memory."""
        copy = access_pb2.AccessList()
        copy.CopyFrom(message)
        return cls(copy)

    def __bool__(self) -> bool:
        return bool(self.message.users or self.message.roles)

    def principal_of_token(self, token: str) -> Principal:
        """Whom one of Alder's tokens proves. Raises AlderError(UNAUTHENTICATED)."""
        token_id = tokens.id_of(token)
        known = self.message.tokens.get(token_id)
        if known is None or not hmac.compare_digest(known.hashes.sha256, tokens.digest_of(token)):
            raise not_accepted()
        return self.principal_of_id(token_id)

    def principal_of_id(self, token_id: str) -> Principal:
        """Likewise, for a token that the caller has proved to know."""
        known = self.message.tokens.get(token_id)
        if known is None:
            raise not_accepted()
        return Principal(known.user, token_id, (), known.expires_us / 1e6 or math.inf)

    def identity_of(self, principal: Principal, now_s: float) -> Identity:
        """Raises AlderError(UNAUTHENTICATED) if what proved it is no longer valid."""
        if principal.proof == NODE:
            return UNRESTRICTED
        if principal.proof == CERTIFICATE:
            if principal.user not in self.message.users:
                raise AlderError(
                    Reason.UNAUTHENTICATED,
                    "the client certificate names no user; send a token, or ask for a role for the "
                    "certificate's common name (`alder user assign`)",
                )
        elif principal.proof != JWT and principal.proof not in self.message.tokens:
            raise not_accepted()
        if now_s >= principal.expires_s:
            raise expired()
        return self.rights_of(principal)

    def rights_of(self, who: Publisher | Principal) -> Identity:
        """What a user may do now: nothing, if it was dropped and claims no roles."""
        key = who.user, who.claimed_roles
        identity = self._identities.get(key)
        if identity is None:
            if len(self._identities) >= _IDENTITIES_MAX:
                self._identities.clear()
            assigned = self.message.users.get(who.user, access_pb2.User()).roles
            roles = tuple(sorted(filter(self.has_role, {*assigned, *who.claimed_roles})))
            grants = frozenset(one for role in roles for one in self._grants_of(role))
            identity = self._identities[key] = Identity(who.user, grants, roles)
        return identity

    def has_role(self, role: str) -> bool:
        """True if there is a role of this name."""
        return role == ADMIN or role in self.message.roles

    def scram_verifier(self, user: str) -> ScramVerifier:
        """An unknown user has one without keys."""
        salt = tokens.salt_of(user, self.message.salt_seed)
        return ScramVerifier(salt, tokens.SCRAM_ITERATIONS, tuple(self._keys.get(user, ())))

    def _grants_of(self, role: str) -> Iterable[Grant]:
        return EVERY_GRANT if role == ADMIN else grants_from(self.message.roles[role].grants)

    @cached_property
    def _keys(self) -> Mapping[str, Sequence[ScramKeys]]:
        by_user = defaultdict(list)
        for token_id, one in self.message.tokens.items():
            hashes = one.hashes
            by_user[one.user].append(ScramKeys(token_id, hashes.stored_key, hashes.server_key))
        return by_user


def is_name(text: object) -> bool:
    """True if it can name a user or a role. Issuers of JWTs use all kinds of characters."""
    return (
        isinstance(text, str)
        and 0 < len(text) <= NAME_CHARACTERS_MAX
        and text.isprintable()
        and text == text.strip()
    )


def expired() -> AlderError:
    """Only for a caller who has shown a genuine token."""
    return AlderError(Reason.UNAUTHENTICATED, "the token has expired; get a new one")


def grants_from(messages: Iterable[access_pb2.Grant]) -> tuple[Grant, ...]:
    """The grants in a message."""
    return tuple(Grant(Right(one.right), one.pattern) for one in messages)


def grant_messages(grants: Iterable[Grant]) -> list[access_pb2.Grant]:
    """The grants for a message, sorted."""
    return [access_pb2.Grant(right=one.right.value, pattern=one.pattern) for one in sorted(grants)]
