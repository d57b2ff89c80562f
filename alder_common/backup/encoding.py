"""The format of owner records and restore points: a checksum, a version and a protobuf message."""

from typing import Final, TypeVar

import xxhash
import zstandard
from google.protobuf.message import Message

from alder.common_errors import corrupt, unsupported

POINT_FORMAT: Final = 1
_CHECKSUM_BYTES: Final = 8
_Message = TypeVar("_Message", bound=Message)


def encode(message: Message) -> bytes:
    """Serializes a message for the store."""
    body = bytes([POINT_FORMAT]) + zstandard.compress(message.SerializeToString(), 1)
    return xxhash.xxh3_64_digest(body) + body


def decode(kind: type[_Message], data: bytes, where: str) -> _Message:
    """The inverse of :func:`encode`. Raises AlderError(CORRUPT, UNSUPPORTED)."""
    checksum, body = data[:_CHECKSUM_BYTES], data[_CHECKSUM_BYTES:]
    if not body or checksum != xxhash.xxh3_64_digest(body):
        raise corrupt(f"{where} is damaged")
    if body[0] > POINT_FORMAT:
        raise unsupported(f"a newer version of Alder wrote {where}; use that version")
    return kind.FromString(zstandard.decompress(body[1:]))
