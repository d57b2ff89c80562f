"""What both ends of a stream of appends agree on (``Appends`` in ``log.proto``).

Within one machine, a stream runs on a plain Unix socket. gRPC would wake three threads at each end
for every message, which costs more than the append. On the socket, each message is a *frame*: its
length, and then its bytes. The first frame has the caller's token, and the others are the same
messages as over gRPC. The server sends an empty frame now and then while it owes a result.
"""

import struct
from typing import Final

APPEND_BYTES_MAX: Final = 256 << 10
"""A larger append gets a call of its own, so that small appends don't wait behind it."""
ENTRIES_MAX: Final = 1_024
"""The most appends in one message, and in progress on one stream."""
MESSAGE_BYTES: Final = 4 << 20
"""A sender adds no further append to a message of this size."""
IDLE_S: Final = 10.0
"""A sender closes a stream that has had no append for this long."""
SILENCE_S_MAX: Final = 20.0
"""A sender on a socket concludes that the log hangs if no frame arrives for this long."""
FRAME_LENGTH: Final = struct.Struct("<I")


def frame(data: bytes) -> bytes:
    """Prepares a message for a socket."""
    return FRAME_LENGTH.pack(len(data)) + data
