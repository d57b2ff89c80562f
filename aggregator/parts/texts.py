"""Converts cuts and parts to the opaque texts that clients hold, and back."""

import base64
import zlib
from dataclasses import dataclass
from typing import Final

import msgspec

from aggregator.statement.privileges import needs_own_privileges
from aggregator.subscriptions.position import OPAQUE, PositionCipher
from alder.common_errors import invalid, unsupported
from alder.errors import AlderError

_BYTES_MAX: Final = 64 << 20


@dataclass(frozen=True, slots=True, repr=False)
class Texts:
    """The texts of one user.

    ``lent_by`` names a view that the user reads with its publisher's privileges. The texts are then
    encrypted with ``secret``, because they name hidden fields and count hidden rows, and because a
    forged cut would allow time travel.
    """

    secret: bytes
    user: str
    lent_by: str

    def encode(self, value: object) -> str:
        """The text for a value that msgspec can encode. Raises AlderError(UNSUPPORTED)."""
        text = base64.urlsafe_b64encode(zlib.compress(msgspec.msgpack.encode(value))).decode()
        return self._cipher().encrypt(text) if self.lent_by else text

    def decode[T](self, text: str, kind: type[T]) -> T:
        """The value of a text. Raises AlderError: INVALID_ARGUMENT, FORBIDDEN."""
        is_encrypted = text.startswith(OPAQUE)
        if self.lent_by and not is_encrypted:
            raise needs_own_privileges("a cut that is not opaque", self.lent_by)
        try:
            data = base64.urlsafe_b64decode(self._cipher().decrypt(text) if is_encrypted else text)
            packed = zlib.decompressobj().decompress(data, _BYTES_MAX)
            return msgspec.msgpack.decode(packed, type=kind)
        except AlderError, ValueError, zlib.error, msgspec.DecodeError:
            raise invalid(
                "the cut or part is damaged, or is from another user or server; pass it on as it "
                "arrived"
            ) from None

    def _cipher(self) -> PositionCipher:
        if not self.secret:
            raise unsupported(
                "the server has no key for opaque cuts yet; it is created as soon as an "
                "administrator grants a privilege or creates a token"
            )
        # With the key of subscriptions, one of their errors could quote the decrypted text.
        return PositionCipher(self.secret + b"parts", self.user)
