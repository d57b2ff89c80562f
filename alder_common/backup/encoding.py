"""The format of owner records and restore points: a checksum, a version and a protobuf message."""

from typing import Final

import xxhash
import zstandard
from google.protobuf.message import Message

from alder.common_errors import corrupt, unsupported

POINT_FORMAT: Final = 1
_CHECKSUM_BYTES: Final = 8


def encode(message: Message) -> bytes:
    """Serializes a message for the store."""
    body = bytes([POINT_FORMAT]) + zstandard.compress(message.SerializeToString(), 1)
    return xxhash.xxh3_64_digest(body) + body


def decode[M: Message](kind: type[M], data: bytes, where: str) -> M:
    """The inverse of :func:`encode`. Raises AlderError(CORRUPT, UNSUPPORTED)."""
    checksum, body = data[:_CHECKSUM_BYTES], data[_CHECKSUM_BYTES:]
    if not body or checksum != xxhash.xxh3_64_digest(body):
        raise corrupt(f"{where} is damaged")
    if body[0] > POINT_FORMAT:
        raise unsupported(f"a newer version of Alder wrote {where}; use that version")
    return kind.FromString(zstandard.decompress(body[1:]))
