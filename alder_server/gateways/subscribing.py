"""What the HTTP and PostgreSQL gateways do alike when a subscription begins."""

import asyncio
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from alder.common_errors import unsupported
from alder.v1.query_pb2 import ExecuteRequest, SubscribeRequest

UNSENT_BYTES_MAX: Final = 16 << 10


def subscription_of(query: ExecuteRequest) -> SubscribeRequest:
    """The request that subscribes to a query. Raises AlderError for settings that it can't obey."""
    if query.as_of or query.min_lsn or query.policy.ListFields():
        raise unsupported(
            "a subscription can't be used with the settings as_of, min_lsn or policy; reset them"
        )
    return SubscribeRequest(
        sql=query.sql,
        parameters=query.parameters,
        time_zone=query.time_zone,
        query_id=query.query_id,
    )


@contextmanager
def small_send_buffers(transport: asyncio.WriteTransport) -> Iterator[None]:
    """Makes a slow reader block its stream early, so that it gets one difference, not a queue.

    The kernel would buffer megabytes. Unlike SO_SNDBUF, this does not limit the data in flight.
    """

    def limit(size_bytes: int | None) -> None:
        if not transport.is_closing():
            transport.set_write_buffer_limits(size_bytes)
            if option := getattr(socket, "TCP_NOTSENT_LOWAT", None):
                with suppress(OSError):
                    client = transport.get_extra_info("socket")
                    client.setsockopt(socket.IPPROTO_TCP, option, size_bytes or 0)

    limit(UNSENT_BYTES_MAX)
    try:
        yield
    finally:
        limit(None)
