"""Fields of bytes in protobuf's wire format, for contents that are too large to be copied often.

See protobuf.dev/programming-guides/encoding.
"""

from typing import Final

_LENGTH_DELIMITED: Final = 2
"""Protobuf's wire type of bytes and messages."""
_LENGTH_BYTES_MAX: Final = 5


def before(number: int, size: int) -> bytes:
    """The bytes before the content of a field: its tag and its length."""
    return _varint(number << 3 | _LENGTH_DELIMITED) + _varint(size)


def first_field(number: int, message: memoryview) -> tuple[memoryview, memoryview] | None:
    """The content of the first field and all after it; None unless :func:`before` begins it."""
    size, start = 0, len(_varint(number << 3))
    for place, byte in enumerate(message[start : start + _LENGTH_BYTES_MAX]):
        size |= (byte & 0x7F) << 7 * place
        if byte <= 0x7F:
            break
    head = before(number, size)
    end = len(head) + size
    if message[: len(head)] != head or end > len(message):
        return None
    return message[len(head) : end], message[end:]


def _varint(value: int) -> bytes:
    """A number in groups of seven bits, the lowest first; the highest bit says that more follow."""
    groups = bytearray()
    while value > 0x7F:
        groups.append(value & 0x7F | 0x80)
        value >>= 7
    groups.append(value)
    return bytes(groups)
