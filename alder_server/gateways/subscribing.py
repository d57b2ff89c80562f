"""What the HTTP and PostgreSQL gateways do alike when a subscription begins."""

import asyncio
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

UNSENT_BYTES_MAX: Final = 16 << 10
_TCP_NOTSENT_LOWAT: Final = 25
"""Linux's number. Builds of Python for an old C library lack the name."""


@contextmanager
def small_send_buffers(transport: asyncio.WriteTransport) -> Iterator[None]:
    """Makes a slow reader block its stream early, so that it gets one difference, not a queue.

    The kernel would buffer megabytes. Unlike SO_SNDBUF, this does not limit the data in flight.
    """

    def limit(size_bytes: int | None) -> None:
        if not transport.is_closing():
            transport.set_write_buffer_limits(size_bytes)
            if sys.platform == "linux":
                with suppress(OSError):
                    client = transport.get_extra_info("socket")
                    client.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, size_bytes or 0)

    limit(UNSENT_BYTES_MAX)
    try:
        yield
    finally:
        limit(None)
