"""Limits the memory that the buffered requests of one port take together."""

from typing import Final

from alder.errors import AlderError, Reason

LARGE_BYTES: Final = 1 << 20
"""Smaller bodies and lines are always accepted."""
HELD_BYTES_MAX: Final = 256 << 20


class HeldBodies:
    """The sizes of the large bodies in memory. Use it on one event loop only."""

    def __init__(self) -> None:
        self._held: dict[object, int] = {}

    def hold(self, request: object, size_bytes: int) -> None:
        """Sets the size of a request's body; 0 releases it.

        Raises AlderError(OVERLOADED) if the bodies of all requests together would exceed the limit.
        """
        self._held.pop(request, None)
        if size_bytes > LARGE_BYTES:
            if size_bytes + sum(self._held.values()) > HELD_BYTES_MAX:
                raise AlderError(
                    Reason.OVERLOADED, "too many large requests are in progress; retry shortly", 1.0
                )
            self._held[request] = size_bytes
