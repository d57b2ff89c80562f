"""Verifies the JWTs of one issuer.

Import this module only when it is needed, because its cryptography library loads slowly.
"""

import base64
import logging
from collections.abc import Sequence
from typing import Any, Final

import orjson
from joserfc import jws, jwt
from joserfc.errors import ExpiredTokenError, JoseError

from alder.auth.access_list import expired, is_name
from alder.auth.model import JWT, TOKEN_CHARACTERS_MAX, Principal, not_accepted
from alder.auth.settings import JwtSettings
from alder.errors import AlderError
from alder_common.auth.claims import claim_of
from alder_common.auth.issuer_keys import IssuerKeys, Key
from alder_common.lru import LruCache
from alder_common.telemetry.metrics import Cache

logger = logging.getLogger(__name__)
CLOCK_SKEW_S: Final = 60
"""How far the issuer's clock may be ahead of ours. This tolerance does not apply to expiry."""
_VERIFIED_MAX: Final = 10_000
"""Each tenant has a token of its own."""
_LAST_SECOND: Final = 2**53
_REGISTRY: Final = jws.JWSRegistry(
    algorithms=[
        *(f"{family}{bits}" for family in ("RS", "PS", "ES") for bits in (256, 384, 512)),
        "EdDSA",
        "Ed25519",
    ],
    # Issuers add headers of their own.
    strict_check_header=False,
)
# The default of 512 bytes is too small for a header with a certificate chain (x5c).
_REGISTRY.max_header_length = TOKEN_CHARACTERS_MAX
_MALFORMED: Final = (JoseError, ValueError, TypeError, KeyError, AttributeError, RecursionError)


class Jwts:
    """Verifies JWTs, and caches each result until the issuer's keys are refreshed."""

    def __init__(self, settings: JwtSettings, keys: IssuerKeys) -> None:
        self._settings = settings
        self._keys = keys
        self._verified: LruCache[str, tuple[Sequence[Key], Principal]] = LruCache(
            _VERIFIED_MAX, Cache.JWTS
        )
        self._claims = jwt.JWTClaimsRegistry(
            leeway=CLOCK_SKEW_S,
            iss={"essential": True, "value": settings.issuer},
            exp={"essential": True},
        )

    async def principal_of(self, token: str) -> Principal:
        """Verifies a JWT and returns its user, roles, expiry time and claims.

        Raises AlderError(UNAUTHENTICATED, UNAVAILABLE).
        """
        keys = self._keys.current()
        known = self._verified.get(token)
        if known is not None and known[0] is keys:
            return known[1]
        key_id = _key_id(token)
        if not any(key.kid and key.kid == key_id for key in keys):
            keys = await self._keys.newest()
        principal = self._principal(_signed_claims(token, key_id, keys))
        self._verified.put(token, (keys, principal))
        return principal

    def _principal(self, claims: dict[str, Any]) -> Principal:
        try:
            self._claims.validate(claims)
        except ExpiredTokenError:
            raise expired() from None
        except JoseError as error:
            raise _refused(error.description) from None
        name = self._settings.audience_claim
        audiences = claim_of(claims, name)
        if self._settings.audience not in (
            audiences if isinstance(audiences, list) else [audiences]
        ):
            raise _refused(
                f"its claim {name} is {audiences!r:.200}; check auth.jwt.audience and "
                "auth.jwt.audience_claim"
            )
        user = claim_of(claims, self._settings.user_claim)
        if not is_name(user):
            raise _refused(f"its claim {self._settings.user_claim} is not a valid user name")
        claimed = claim_of(claims, self._settings.roles_claim)
        roles = filter(is_name, claimed if isinstance(claimed, list) else [claimed])
        return Principal(user, JWT, tuple(roles), min(claims["exp"], _LAST_SECOND), claims)


def _key_id(token: str) -> object:
    if len(token) > TOKEN_CHARACTERS_MAX:
        raise _refused(f"it has {len(token):,} characters, the limit is {TOKEN_CHARACTERS_MAX:,}")
    try:
        return orjson.loads(base64.urlsafe_b64decode(token.partition(".")[0] + "==")).get("kid")
    except _MALFORMED:
        raise _refused("its header is not a JSON object in base64") from None


def _signed_claims(token: str, key_id: object, keys: Sequence[Key]) -> dict[str, Any]:
    cause = "no key has its kid"
    for key in keys:
        if key_id is None or key.kid in (None, key_id):
            try:
                return jwt.decode(token, key, registry=_REGISTRY).claims
            except _MALFORMED as error:
                cause = f"{str(error)!r:.200}"
    raise _refused(f"it is not signed by any key in auth.jwt.keys ({cause})")


def _refused(why: str) -> AlderError:
    """Logs why a JWT was rejected, and returns an error that hides the reason from the client."""
    logger.info("a JWT was refused: %s", why)
    return not_accepted()
