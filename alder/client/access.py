"""Manages access tokens, roles and users: ``connection.access``."""

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from google.protobuf.message import Message

from alder.auth.access_list import grants_of
from alder.auth.model import ALL, Grant, Identity
from alder.auth.quotas import Quotas
from alder.auth.tokens import id_of
from alder.catalog.periods import PERIOD_US_MAX
from alder.client.channel import Channel
from alder.dbapi_errors import invalid_argument
from alder.v1 import access_pb2

_CALL_S_MAX: Final = 30.0
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class AccessToken:
    """The id, user, note and lifetime of an access token.

    ``secret`` is the credential itself. It is set only in the result of
    :meth:`Access.create_token`.
    """

    token_id: str
    user: str
    note: str
    created: datetime
    expires: datetime | None
    secret: str = field(default="", repr=False)


class Access:
    """Manages access tokens, roles and users. Failures raise subclasses of Error.

    All methods except :meth:`whoami` need the role admin. The argument ``rights`` lists privileges:
    "query", "append", "define" or "operate". The argument ``on`` is the name of the collection,
    view or saved query to which the privileges apply. A ``*`` in the name matches any characters.
    """

    def __init__(self, open_channel: Callable[[], Channel]) -> None:
        self._open_channel = open_channel

    def create_token(
        self,
        user: str,
        roles: Iterable[str] = (),
        lifetime_s: float | None = None,
        note: str = "",
    ) -> AccessToken:
        """Creates an access token for a user, and assigns ``roles`` to that user.

        If the user does not exist yet, the user is created too.
        """
        if lifetime_s is not None and not 0 < lifetime_s * 1e6 <= PERIOD_US_MAX:
            message = "the lifetime of a token must be above 0 and at most 1,000 years"
            raise invalid_argument(message)
        request = access_pb2.CreateTokenRequest(user=user, roles=_listed(roles), note=note)
        request.lifetime_us = math.ceil((lifetime_s or 0) * 1e6)
        made = self._call("create_token", request)
        return _token(made.token_id, made.token, made.secret)

    def revoke_token(self, token_id: str) -> None:
        """Deletes an access token. ``token_id`` may be the token's id or the whole secret token."""
        request = access_pb2.RevokeTokenRequest(token_id=id_of(token_id) or token_id)
        self._call("revoke_token", request)

    def tokens(self) -> list[AccessToken]:
        """Lists all access tokens, including expired ones, the oldest first."""
        found = (_token(*entry) for entry in self._describe().tokens.items())
        return sorted(found, key=lambda one: one.created)

    def grant(self, role: str, rights: Iterable[str], on: str = ALL) -> None:
        """Grants privileges to a role, and creates the role if it is new."""
        request = access_pb2.ChangeRoleRequest(role=role, granted=_grants(rights, on))
        self._call("change_role", request)

    def revoke(self, role: str, rights: Iterable[str], on: str = ALL) -> None:
        """Revokes privileges from a role. The ``on`` pattern must be the same as in the grant."""
        request = access_pb2.ChangeRoleRequest(role=role, revoked=_grants(rights, on))
        self._call("change_role", request)

    def drop_role(self, role: str) -> None:
        """Deletes a role, and removes it from all users."""
        self._call("change_role", access_pb2.ChangeRoleRequest(role=role, drop=True))

    def roles(self) -> dict[str, tuple[Grant, ...]]:
        """Returns the privileges granted to each role, by role name."""
        roles = self._describe().roles
        return {name: grants_of(roles[name]) for name in sorted(roles)}

    def set_quotas(
        self,
        role: str,
        *,
        concurrent_queries: int | None = None,
        query_time_s: float | None = None,
        query_memory_bytes: int | None = None,
        append_bytes_per_s: int | None = None,
        collections: int | None = None,
        alerts: int | None = None,
        stored_bytes: int | None = None,
    ) -> None:
        """Sets quotas for each user of a role, and creates the role if it is new.

        A quota that is not given keeps its value, and 0 removes a quota.
        """
        try:
            quotas = access_pb2.Quotas(
                concurrent_queries=concurrent_queries,
                query_time_s=query_time_s,
                query_memory_bytes=query_memory_bytes,
                append_bytes_per_s=append_bytes_per_s,
                collections=collections,
                alerts=alerts,
                stored_bytes=stored_bytes,
            )
        except (TypeError, ValueError) as error:
            message = f"invalid quota ({error}); counts and bytes must be 64-bit integers"
            raise invalid_argument(message) from error
        self._call("change_role", access_pb2.ChangeRoleRequest(role=role, quotas=quotas))

    def quotas(self) -> dict[str, Quotas]:
        """Returns the quotas of each role, by role name."""
        roles = self._describe().roles
        return {name: Quotas.from_proto(roles[name].quotas) for name in sorted(roles)}

    def assign(self, user: str, roles: Iterable[str]) -> None:
        """Assigns roles to a user, and creates the user if it is new."""
        self._call("change_user", access_pb2.ChangeUserRequest(user=user, assigned=_listed(roles)))

    def unassign(self, user: str, roles: Iterable[str]) -> None:
        """Removes roles from a user."""
        request = access_pb2.ChangeUserRequest(user=user, unassigned=_listed(roles))
        self._call("change_user", request)

    def drop_user(self, user: str) -> None:
        """Deletes a user and all of the user's access tokens."""
        self._call("change_user", access_pb2.ChangeUserRequest(user=user, drop=True))

    def users(self) -> dict[str, tuple[str, ...]]:
        """Returns the roles of each user, by user name."""
        users = self._describe().users
        return {name: tuple(users[name].roles) for name in sorted(users)}

    def whoami(self) -> Identity:
        """Returns this connection's user, privileges and quotas.

        The user's name is empty if authentication is off.
        """
        me = self._call("who_am_i", access_pb2.WhoAmIRequest())
        grants = frozenset(grants_of(me))
        return Identity(me.user, grants, tuple(me.roles), quotas=Quotas.from_proto(me.quotas))

    def _describe(self) -> Any:
        return self._call("describe_access", access_pb2.DescribeAccessRequest())

    def _call(self, method: str, request: Message) -> Any:
        return self._open_channel().unary(f"Access.{method}", request, _CALL_S_MAX)


def _listed(names: Iterable[str]) -> list[str]:
    return [names] if isinstance(names, str) else list(names)


def _grants(rights: Iterable[str], pattern: str) -> list[access_pb2.Grant]:
    return [access_pb2.Grant(right=right, pattern=pattern) for right in _listed(rights)]


def _token(token_id: str, known: access_pb2.AccessToken, secret: str = "") -> AccessToken:
    created = _EPOCH + timedelta(microseconds=known.created_us)
    expires = _EPOCH + timedelta(microseconds=known.expires_us) if known.expires_us else None
    return AccessToken(token_id, known.user, known.note, created, expires, secret)
