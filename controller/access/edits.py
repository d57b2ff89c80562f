"""Applies requests that change users, roles and access tokens.

Each function modifies the given access list in place, and raises AlderError for an invalid request.
The caller must pass a copy of the catalog's list.
"""

import re
import secrets
from collections.abc import Iterable, Sized
from typing import Final

from alder.auth import tokens
from alder.auth.access_list import (
    NAME_CHARACTERS_MAX,
    grants_from,
    grants_of,
    is_name,
    set_grants,
)
from alder.auth.model import ADMIN, Grant, Right
from alder.auth.quotas import check_quota
from alder.catalog.periods import PERIOD_US_MAX
from alder.common_errors import invalid, over_limit
from alder.v1 import access_pb2
from alder.v1.access_pb2 import AccessList

ENTRIES_MAX: Final = 10_000
"""The maximum number of users, of roles and of tokens. Every catalog snapshot contains them all."""
EACH_MAX: Final = 100
"""The maximum number of roles per user, of tokens per user and of grants per role.

The limit is low because logins and requests scan these lists.
"""
_PATTERN: Final = re.compile(r"[A-Za-z0-9_*]{1,63}")


def create_token(
    access: AccessList, request: access_pb2.CreateTokenRequest, token: str, now_us: int
) -> None:
    """Adds the token, and creates its user if necessary."""
    if not 0 <= request.lifetime_us <= PERIOD_US_MAX:
        raise invalid("the lifetime of a token can't be negative or above 1,000 years")
    _check_count(request.note, NAME_CHARACTERS_MAX, "characters in a note")
    change_user(access, access_pb2.ChangeUserRequest(user=request.user, assigned=request.roles))
    access.salt_seed = access.salt_seed or secrets.token_bytes(32)
    access.tokens[tokens.id_of(token)].CopyFrom(
        access_pb2.AccessToken(
            user=request.user,
            note=request.note,
            created_us=now_us,
            expires_us=request.lifetime_us and now_us + request.lifetime_us,
            hashes=tokens.hashes_of(token, tokens.salt_of(request.user, access.salt_seed)),
        )
    )
    _check_count(access.tokens, ENTRIES_MAX, "tokens")
    _check_count(_tokens_of(access, request.user), EACH_MAX, "tokens of one user")


def revoke_token(access: AccessList, request: access_pb2.RevokeTokenRequest) -> None:
    """Deletes a token."""
    if request.token_id not in access.tokens:
        raise invalid("no token has this id; see `alder token list`")
    del access.tokens[request.token_id]


def change_role(access: AccessList, request: access_pb2.ChangeRoleRequest) -> None:
    """Creates, changes or drops a role.

    Revoking a grant that the role does not have is an error. Otherwise the user would think that
    the access was revoked, although a grant with a wider pattern may still allow it.
    """
    name = _checked_name(request.role, "role")
    if name == ADMIN:
        raise invalid(f"the role {ADMIN} is built in and can't be changed; create another role")
    if request.drop or request.revoked:
        _check_role(access, name)
    if request.drop:
        del access.roles[name]
        for user in access.users.values():
            user.roles[:] = [role for role in user.roles if role != name]
        return
    _check_count([*request.granted, *request.revoked], EACH_MAX, "grants in one call")
    grants = {*grants_of(access.roles[name]), *_checked_grants(request.granted)}
    for one in _checked_grants(request.revoked):
        if one not in grants:
            raise invalid(
                f"the role {name} has no grant of {one.right} on {one.pattern!r}; write it "
                "exactly as `alder role list` shows it"
            )
        grants.remove(one)
    # A server whose users all have JWTs needs the seed too, for the positions of subscriptions.
    access.salt_seed = access.salt_seed or secrets.token_bytes(32)
    changed = access.roles[name]
    set_grants(changed, grants)
    for quota, value in request.quotas.ListFields():
        check_quota(quota.name, value)
        setattr(changed.quotas, quota.name, value)
    _check_count(grants, EACH_MAX, "grants of one role")
    _check_count(access.roles, ENTRIES_MAX, "roles")


def change_user(access: AccessList, request: access_pb2.ChangeUserRequest) -> None:
    """Changes the roles of a user, or drops the user and their tokens."""
    name = _checked_name(request.user, "user")
    if request.drop:
        if name not in access.users:
            raise invalid(f"there is no user {name!r}; see `alder user list`")
        del access.users[name]
        for token_id in _tokens_of(access, name):
            del access.tokens[token_id]
        return
    roles = {*access.users[name].roles, *request.assigned}
    for role in request.assigned:
        _check_role(access, role)
    if lacking := set(request.unassigned) - roles:
        raise invalid(f"{name} does not have the role {min(lacking)!r}; see `alder user list`")
    access.users[name].roles[:] = sorted(roles - set(request.unassigned))
    _check_count(access.users[name].roles, EACH_MAX, "roles of one user")
    _check_count(access.users, ENTRIES_MAX, "users")


def _tokens_of(access: AccessList, user: str) -> list[str]:
    return [token_id for token_id, one in access.tokens.items() if one.user == user]


def _checked_name(name: str, what: str) -> str:
    if not is_name(name) or tokens.id_of(name):
        raise invalid(
            f"the name of a {what} must have 1 to {NAME_CHARACTERS_MAX} printable characters, "
            "must not begin or end with a space, and must not be an access token"
        )
    return name


def _checked_grants(grants: Iterable[access_pb2.Grant]) -> set[Grant]:
    for one in grants:
        if one.right not in set(Right):
            raise invalid(f"there is no privilege {one.right!r}; choose from {', '.join(Right)}")
        if not _PATTERN.fullmatch(one.pattern):
            raise invalid(
                f"{one.pattern!r} is not a pattern; write a name, with * for any characters"
            )
    return set(grants_from(grants))


def _check_role(access: AccessList, role: str) -> None:
    if role != ADMIN and role not in access.roles:
        raise invalid(f"there is no role {role!r}; `alder role grant` creates one")


def _check_count(entries: Sized, count_max: int, what: str) -> None:
    if len(entries) > count_max:
        raise over_limit(f"too many {what}: the limit is {count_max:,}; remove some first")
