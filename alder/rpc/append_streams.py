"""The limits that both ends of a stream of appends observe (``Appends`` in ``log.proto``)."""

from typing import Final

APPEND_BYTES_MAX: Final = 256 << 10
"""A larger append gets a call of its own, so that small appends don't wait behind it."""
ENTRIES_MAX: Final = 1_024
"""The most appends in one message, and in progress on one stream."""
MESSAGE_BYTES: Final = 4 << 20
"""A sender adds no further append to a message of this size."""
IDLE_S: Final = 10.0
"""A sender closes a stream that has had no append for this long."""
