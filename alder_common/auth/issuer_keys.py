"""Loads the public keys of a JWT issuer from a file or URL, and refreshes them periodically."""

import asyncio
import logging
import math
import time
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from http.client import HTTPException
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import orjson
from joserfc.errors import JoseError
from joserfc.jwk import ECKey, OKPKey, RSAKey

from alder.common_errors import invalid
from alder.errors import AlderError, Reason

logger = logging.getLogger(__name__)
Key = RSAKey | ECKey | OKPKey
REFRESH_S: Final = 300.0
PAUSE_S: Final = 10.0
"""Minimum time between two reads of the keys, even if many tokens name an unknown key."""
STALE_S: Final = 86_400.0
"""How long cached keys stay in use while refreshing them fails."""
_READ_S_MAX: Final = 5.0
_BYTES_MAX: Final = 1 << 20
_KINDS: Final[dict[str, type[Key]]] = {"RSA": RSAKey, "EC": ECKey, "OKP": OKPKey}
_LOOPBACK: Final = ("localhost", "127.0.0.1", "::1")


class IssuerKeys:
    """A cache of one issuer's public keys. Use it from a single event loop."""

    def __init__(self, place: str, monotonic_s: Callable[[], float] = time.monotonic) -> None:
        """Sets up the cache for the keys at ``place``, which is a file path or a URL.

        A file is read at once, and AlderError is raised if the file is invalid. A URL is fetched
        later, so that the server can start while the issuer is down.
        """
        self._place = place
        self._monotonic_s = monotonic_s
        self._keys: tuple[Key, ...] = ()
        self._read_s = self._tried_s = -math.inf
        self._reading: asyncio.Task[None] | None = None
        if "://" in place:
            _check_url(place)
        else:
            self._keys, self._read_s = _read(place), monotonic_s()

    def current(self) -> tuple[Key, ...]:
        """Returns the cached keys, and starts a background refresh if they are old."""
        age_s = self._monotonic_s() - self._read_s
        if age_s > REFRESH_S:
            self._begin_reading()
        return self._keys if age_s < STALE_S else ()

    async def newest(self) -> tuple[Key, ...]:
        """Reloads the issuer's keys and returns them.

        The reload is skipped if the last attempt was very recent.

        Raises AlderError(UNAVAILABLE) if there are no usable keys.
        """
        await asyncio.wait([self._begin_reading()], timeout=_READ_S_MAX)
        if keys := self.current():
            return keys
        message = (
            "the server can't check JWTs now (see the server's log for the cause); try again later"
        )
        raise AlderError(Reason.UNAVAILABLE, message, PAUSE_S)

    def _begin_reading(self) -> asyncio.Task[None]:
        is_due = self._monotonic_s() - self._tried_s >= PAUSE_S
        if self._reading is None or (self._reading.done() and is_due):
            self._reading = asyncio.create_task(self._read_again())
        return self._reading

    async def _read_again(self) -> None:
        try:
            self._keys = await asyncio.to_thread(_read, self._place)
            self._read_s = self._monotonic_s()
        except AlderError as error:
            logger.warning("%s", error)
        finally:
            self._tried_s = self._monotonic_s()


class _NoRedirects(urllib.request.HTTPRedirectHandler):
    """Refuses HTTP redirects, because a redirect could lead to a URL without TLS."""

    def redirect_request(self, *_: Any, **__: Any) -> None:
        return None


def _check_url(url: str) -> None:
    with suppress(ValueError):
        parts = urlsplit(url)
        is_local = parts.scheme == "http" and parts.hostname in _LOOPBACK
        if (parts.scheme == "https" or is_local) and "@" not in parts.netloc:
            return
    message = "auth.jwt.keys must be a file, or an https:// URL without a user name or password"
    raise invalid(message)


def _read(place: str) -> tuple[Key, ...]:
    opener = urllib.request.build_opener(_NoRedirects)
    # The firewalls of some issuers refuse urllib's default User-Agent.
    opener.addheaders = [("User-Agent", "alder")]
    try:
        with (
            opener.open(place, timeout=_READ_S_MAX) if "://" in place else Path(place).open("rb")
        ) as file:
            keys = keys_in(file.read(_BYTES_MAX))
    except (OSError, HTTPException, ValueError) as error:
        message = f"can't read the keys for JWTs at {place} ({error}); check auth.jwt.keys"
        raise invalid(message) from error
    if not keys:
        raise invalid(
            f"{place} has no public key for JWTs; the content must be a JWK Set, or a single key "
            "in PEM format"
        )
    return keys


def keys_in(data: bytes) -> tuple[Key, ...]:
    """Parses the keys of a JWK Set or PEM file. Skips symmetric keys and unknown key types."""
    try:
        entries = [(one["kty"], one) for one in orjson.loads(data)["keys"]]
    except ValueError, KeyError, TypeError:
        entries = [(kind, data) for kind in _KINDS]
    keys = []
    for kind, entry in entries:
        with suppress(JoseError, ValueError, KeyError, TypeError):
            keys.append(_KINDS[kind].import_key(entry))
    return tuple(keys)
