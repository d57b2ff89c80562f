"""Derives identities and privileges from a catalog's users, roles and tokens. Does no I/O."""

import hmac
import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final

from alder.auth import tokens
from alder.auth.model import (
    ADMIN,
    CERTIFICATE,
    EVERY_GRANT,
    FIRST_RIGHTS,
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
from alder.auth.quotas import NO_QUOTAS, Quotas, combined
from alder.errors import AlderError, Reason
from alder.v1 import access_pb2

NAME_CHARACTERS_MAX: Final = 255
PROMOTE_ADVICE: Final = (
    "if this server replaces its original, an administrator runs `alder backup promote`"
)
_IDENTITIES_MAX: Final = 10_000


@dataclass(frozen=True)
class AccessList:
    """The users, roles and access tokens of one catalog snapshot.

    The data stays in its protobuf message, so that loading a snapshot costs no work per token.
    Callers must not modify that message.
    """

    message: access_pb2.AccessList = field(default_factory=access_pb2.AccessList, repr=False)
    _identities: dict[tuple[str, tuple[str, ...]], Identity] = field(
        default_factory=dict, compare=False, repr=False
    )

    @classmethod
    def copy_of(cls, message: access_pb2.AccessList) -> "AccessList":
        """Creates an access list from a copy of ``message``.

        The message is nested in a catalog snapshot. A reference to it would keep the whole snapshot
        in memory.
        """
        copy = access_pb2.AccessList()
        copy.CopyFrom(message)
        return cls(copy)

    def __bool__(self) -> bool:
        return bool(self.message.users or self.message.roles)

    def principal_of_token(self, token: str) -> Principal:
        """Authenticates an Alder access token. Raises AlderError(UNAUTHENTICATED)."""
        token_id = tokens.id_of(token)
        known = self.message.tokens.get(token_id)
        if known is None or not hmac.compare_digest(known.hashes.sha256, tokens.digest_of(token)):
            raise not_accepted()
        return self.principal_of_id(token_id)

    def principal_of_id(self, token_id: str) -> Principal:
        """Looks up the owner of an access token by the token's id.

        The client must already have proved that it has the token, for example in a SCRAM login.
        Raises AlderError(UNAUTHENTICATED) if no token has this id.
        """
        known = self.message.tokens.get(token_id)
        if known is None:
            raise not_accepted()
        return Principal(known.user, token_id, (), known.expires_us / 1e6 or math.inf)

    def identity_of(self, principal: Principal, now_s: float) -> Identity:
        """Returns the current identity of an authenticated principal.

        Raises AlderError(UNAUTHENTICATED) if the principal's credentials are no longer valid.
        """
        if principal.proof == NODE:
            return UNRESTRICTED
        if principal.proof == CERTIFICATE:
            if principal.user not in self.message.users:
                raise AlderError(
                    Reason.UNAUTHENTICATED,
                    "the client certificate does not match any user; send a token, or have a "
                    "role assigned to the certificate's common name (`alder user assign`)",
                )
        elif principal.proof != JWT and principal.proof not in self.message.tokens:
            raise not_accepted()
        if now_s >= principal.expires_s:
            raise expired()
        if self.message.is_held:
            self._check_not_held(principal)
        identity = self.privileges_of(principal)
        if not principal.claims and not principal.claimed_roles:
            return identity
        claimed_roles = tuple(role for role in identity.roles if role in principal.claimed_roles)
        return replace(identity, claims=principal.claims or None, claimed_roles=claimed_roles)

    def privileges_of(self, who: Publisher | Principal) -> Identity:
        """Returns a user's current privileges.

        The privileges come from the roles that the catalog assigns to the user, and from the roles
        in the user's JWT. For a user who is not in the catalog, only the JWT's roles count.
        """
        key = who.user, who.claimed_roles
        identity = self._identities.get(key)
        if identity is None:
            if len(self._identities) >= _IDENTITIES_MAX:
                self._identities.clear()
            assigned = self.message.users.get(who.user, access_pb2.User()).roles
            roles = tuple(sorted(filter(self.has_role, {*assigned, *who.claimed_roles})))
            grants = frozenset(one for role in roles for one in self._grants_of(role))
            quotas = self._quotas_of(roles)
            identity = self._identities[key] = Identity(who.user, grants, roles, quotas=quotas)
        return identity

    def has_role(self, role: str) -> bool:
        return role == ADMIN or role in self.message.roles

    def scram_verifier(self, user: str) -> ScramVerifier:
        """Returns the salt and keys for checking a user's SCRAM login.

        An unknown user has no keys.
        """
        salt = tokens.salt_of(user, self.message.salt_seed)
        return ScramVerifier(salt, tokens.SCRAM_ITERATIONS, tuple(self._keys.get(user, ())))

    def _check_not_held(self, principal: Principal) -> None:
        """After a restore, only tokens that were created since are known not to be revoked."""
        token = self.message.tokens.get(principal.proof)
        if token is None or token.is_held:
            raise AlderError(
                Reason.UNAUTHENTICATED,
                "this server was restored, and accepts only new tokens, because older credentials "
                f"may have been revoked since the backup; {PROMOTE_ADVICE} with `--secret-file`",
            )

    def _grants_of(self, role: str) -> Iterable[Grant]:
        return EVERY_GRANT if role == ADMIN else grants_of(self.message.roles[role])

    def _quotas_of(self, roles: Sequence[str]) -> Quotas:
        if ADMIN in roles:
            return NO_QUOTAS
        return combined(Quotas.from_proto(self.message.roles[role].quotas) for role in roles)

    @cached_property
    def _keys(self) -> Mapping[str, Sequence[ScramKeys]]:
        by_user = defaultdict(list)
        for token_id, one in self.message.tokens.items():
            hashes = one.hashes
            by_user[one.user].append(ScramKeys(token_id, hashes.stored_key, hashes.server_key))
        return by_user


def is_name(text: object) -> bool:
    """True if ``text`` is a valid user or role name.

    The rules are loose because JWT issuers use all kinds of characters.
    """
    return (
        isinstance(text, str)
        and 0 < len(text) <= NAME_CHARACTERS_MAX
        and text.isprintable()
        and text == text.strip()
    )


def expired() -> AlderError:
    """Returns the error for an expired token.

    Verify that the token is genuine first, so that a forged token never gets this message.
    """
    return AlderError(Reason.UNAUTHENTICATED, "the token has expired; get a new one")


def grants_from(messages: Iterable[access_pb2.Grant]) -> tuple[Grant, ...]:
    """Converts protobuf messages to grants."""
    return tuple(Grant(Right(one.right), one.pattern) for one in messages)


def grants_of(holder: access_pb2.Role | access_pb2.WhoAmIResponse) -> tuple[Grant, ...]:
    """All grants of a role or caller."""
    return grants_from([*holder.grants, *holder.later_grants])


def set_grants(
    holder: access_pb2.Role | access_pb2.WhoAmIResponse, grants: Iterable[Grant]
) -> None:
    """Replaces the grants of a role or caller."""
    del holder.grants[:], holder.later_grants[:]
    for one in grant_messages(grants):
        (holder.grants if one.right in FIRST_RIGHTS else holder.later_grants).append(one)


def grant_messages(grants: Iterable[Grant]) -> list[access_pb2.Grant]:
    """Converts grants to protobuf messages, in sorted order."""
    return [access_pb2.Grant(right=one.right.value, pattern=one.pattern) for one in sorted(grants)]
