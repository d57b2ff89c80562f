"""What the conversion of a request needs from its encoding, which is protobuf or JSON."""

from collections.abc import Callable, Sequence
from typing import Any, Final, Protocol

import pyarrow as pa
from google.protobuf.descriptor import Descriptor
from google.protobuf.message import DecodeError

from alder.common_errors import over_limit

MALFORMED: Final = (DecodeError, ValueError, RecursionError)
"""What an encoding raises for malformed data."""


class Encoding(Protocol):
    """Parses one level of a request at a time, and leaves the levels below it serialized.

    Parsed messages have the attributes and default values of protobuf's classes.
    """

    def resources(self, request: Descriptor, data: bytes) -> Sequence[bytes]:
        """The parts of a request, one for each resource."""
        ...

    def parts(self, message: Descriptor, data: bytes) -> tuple[bytes, Sequence[bytes]]:
        """A resource with its scopes, or a scope with its records."""
        ...

    def parser(self, message: Descriptor) -> Callable[[bytes], Any]:
        """Parses a record, scope or resource, except for its attributes."""
        ...

    def array(self, attributes: list[bytes]) -> pa.Array:
        """Serialized attributes as a binary array."""
        ...

    def pairs(self, attributes: list[bytes]) -> Sequence[Any]:
        """Parses attributes as ``KeyValue``."""
        ...


def check_limit(count: int, limit: int, what: str) -> None:
    """Raises AlderError(LIMIT) if a request has too many of ``what``."""
    if count > limit:
        raise over_limit(f"the request has more than {limit:,} {what}; export smaller batches")
