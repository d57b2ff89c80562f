"""Authenticates callers, and encodes a caller's identity for calls forwarded to another node."""

import math
from collections.abc import Sequence
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Final

import orjson

from alder.auth import tokens
from alder.auth.access_list import AccessList
from alder.auth.model import CERTIFICATE, NODE, Credentials, Principal
from alder.auth.settings import AuthSettings, JwtSettings
from alder.errors import AlderError, Reason

if TYPE_CHECKING:
    from alder_common.auth.jwts import Jwts

A_NODE: Final = Principal("", NODE)


class Authenticator:
    """Determines who a caller is (the principal) from the caller's credentials.

    An access token takes precedence over a client certificate, so several users can share one
    mutual TLS connection.
    """

    def __init__(self, settings: AuthSettings, secrets: Sequence[str]) -> None:
        self._secrets = frozenset(map(tokens.digest_of, secrets))
        self._access = AccessList()
        self._accepted: dict[bytes, Principal] = {}
        self._node_certificate = settings.node_certificate
        self._jwts = _jwts(settings.jwt) if settings.jwt.issuer else None

    async def principal_of(self, shown: Credentials, access: AccessList) -> Principal:
        """Authenticates the credentials. Raises AlderError(UNAUTHENTICATED, UNAVAILABLE)."""
        if shown.token:
            digest = tokens.digest_of(shown.token)
            if digest in self._secrets:
                return A_NODE
            if self._jwts is not None and "." in shown.token:
                return await self._jwts.principal_of(shown.token)
            if access is not self._access:
                self._access, self._accepted = access, {}
            if digest not in self._accepted:
                self._accepted[digest] = access.principal_of_token(shown.token)
            return self._accepted[digest]
        if shown.proven_token_id:
            return access.principal_of_id(shown.proven_token_id)
        if shown.certificate:
            is_node = fnmatchcase(shown.certificate, self._node_certificate)
            return A_NODE if is_node else Principal(shown.certificate, CERTIFICATE)
        raise AlderError(
            Reason.UNAUTHENTICATED,
            "this server needs a token; set ALDER_TOKEN, or send `Authorization: Bearer TOKEN` "
            "(`alder token create` creates one)",
        )


def header_of(principal: Principal, roles: Sequence[str], client: str) -> bytes:
    """Encodes the header that identifies the original caller of a forwarded call.

    ``roles`` contains role names from the caller's JWT. The size of a header is limited, so pass
    only the roles that exist in the catalog.
    """
    return orjson.dumps([principal.user, principal.proof, roles, principal.expires_s, client])


def from_header(header: bytes) -> tuple[Principal, str]:
    """Decodes the original caller and client host from the header of a forwarded call.

    If the credentials never expire, the expiry time in the header is null, because JSON can't
    represent infinity.
    """
    user, proof, roles, expires_s, client, *_ = orjson.loads(header)
    return Principal(user, proof, tuple(roles), expires_s or math.inf), client


def _jwts(settings: JwtSettings) -> Jwts:
    from alder_common.auth.issuer_keys import IssuerKeys
    from alder_common.auth.jwts import Jwts

    return Jwts(settings, IssuerKeys(settings.keys))
