"""The position of a batch, which is all that an aggregator needs to resume a subscription.

Its text is a cut, then ``#`` and what is needed to check that the query still has the same result
at that cut. ``AS OF POSITION`` ignores that second part.
"""

import base64
import hmac
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from alder.catalog.positions import EVERY_COLLECTION, PositionVector, vectors_of_text, vectors_text
from alder.common_errors import invalid

OPAQUE: Final = "opaque:"
_CHECKS: Final = re.compile(r"([0-9a-f]{16})\.([0-9a-f]{16})(?:\.([0-9]{1,17}))?")
_OFFSET: Final = re.compile(r"(?<=:)\d+")
_SALT_BYTES: Final = 16
_NONCE: Final = bytes(12)
"""A constant nonce is safe, because each position is encrypted with a key of its own."""


@dataclass(frozen=True, slots=True)
class Position:
    """A cut by collection name, and what else determines a result. A plain cut has only ``cut``.

    ``origin``: a hash of the statement and the ids of its collections. ``content``: a hash of the
    result; for a filter, whose result is not kept, a hash of everything that can alter it at a
    fixed cut. ``now_us``: the value of now(), if the statement uses it.
    """

    cut: Mapping[str, PositionVector]
    origin: str = ""
    content: str = ""
    now_us: int | None = None

    @classmethod
    def from_text(cls, text: str) -> Position:
        """Parses a position or a plain cut. Raises AlderError(INVALID_ARGUMENT)."""
        _, has_checks, checks = text.partition("#")
        if not has_checks:
            return cls(vectors_of_text(text))
        found = _CHECKS.fullmatch(checks.strip())
        if found is None:
            raise invalid(f"the position {text[:80]!r} is incomplete; pass it on as it arrived")
        return cls(vectors_of_text(text), found[1], found[2], int(found[3]) if found[3] else None)

    def __str__(self) -> str:
        clock = "" if self.now_us is None else f".{self.now_us}"
        return f"{vectors_text(self.cut)}#{self.origin}.{self.content}{clock}"

    def reaches(self, other: Position) -> bool:
        """True if no partition is behind the other position."""
        default = other.cut.get(EVERY_COLLECTION, PositionVector())
        return all(own.reaches(other.cut.get(name, default)) for name, own in self.cut.items())


@dataclass(frozen=True, slots=True, repr=False)
class PositionCipher:
    """Encrypts the positions of a user who may read only a view.

    Offsets would reveal how many rows the view hides, and a forged position would allow time
    travel. ``secret`` is known to all aggregators and to no user.
    """

    secret: bytes
    user: str

    def encrypt(self, text: str) -> str:
        """Returns an opaque position. Neither its length nor a repetition reveals an offset."""
        salt = os.urandom(_SALT_BYTES)
        padded = _OFFSET.sub(lambda offset: offset[0].zfill(18), text)
        sealed = self._key(salt).encrypt(_NONCE, padded.encode(), self.user.encode())
        return OPAQUE + base64.urlsafe_b64encode(salt + sealed).decode()

    def decrypt(self, text: str) -> str:
        """Raises AlderError(INVALID_ARGUMENT) unless the position was encrypted for this user."""
        try:
            data = base64.urlsafe_b64decode(text.removeprefix(OPAQUE))
            salt, sealed = data[:_SALT_BYTES], data[_SALT_BYTES:]
            return self._key(salt).decrypt(_NONCE, sealed, self.user.encode()).decode()
        except ValueError, InvalidTag:
            raise invalid(
                "the position is not from one of your subscriptions on this server; subscribe "
                "without a position"
            ) from None

    def _key(self, salt: bytes) -> AESGCM:
        # The secret also yields the public salts of users, but from messages of another length.
        return AESGCM(hmac.digest(self.secret, b"position" + salt, "sha256"))
