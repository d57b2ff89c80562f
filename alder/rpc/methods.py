"""The methods of a gRPC service, for clients and the server.

The methods are read from the generated protobuf code, so that no list of methods has to be
maintained.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cache
from typing import Any, Final

from google.protobuf import message_factory
from google.protobuf.descriptor import ServiceDescriptor
from google.protobuf.message import Message

from alder.protocol import numbered_path

MESSAGE_BYTES_MAX: Final = 64 << 20
KEEPALIVE_MS: Final = 60_000
CONNECT_MS_MAX: Final = 5_000
"""The time limit of one attempt to connect. A refused connection is tried again much sooner."""
IDLE_MS_MAX: Final = 120_000
"""A server closes a connection that has had no call for between one and two times this long."""
CHANNEL_OPTIONS: Final[Sequence[tuple[str, int | str]]] = (
    ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
    ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
    ("grpc.keepalive_time_ms", KEEPALIVE_MS),
    # An idle client disconnects first, because a call would fail if the server closed the
    # connection at that moment. The next call reconnects.
    ("grpc.client_idle_timeout_ms", IDLE_MS_MAX // 3),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", CONNECT_MS_MAX),
    ("grpc.max_reconnect_backoff_ms", 2_000),
    # Otherwise all channels of a program share one connection, and so use only one of the server's
    # query processes.
    ("grpc.use_local_subchannel_pool", 1),
)
SILENCE_MS_MAX: Final = 5_000
NODE_CHANNEL_OPTIONS: Final[Sequence[tuple[str, int | str]]] = tuple(
    {
        **dict(CHANNEL_OPTIONS),
        # Servers close a connection whose pings are less than 10 s apart.
        "grpc.keepalive_time_ms": 11_000,
        "grpc.http2.max_pings_without_data": 0,
        "grpc.http2.ping_timeout_ms": SILENCE_MS_MAX,
        # Also limits how long TCP waits until what it has sent is acknowledged.
        "grpc.keepalive_timeout_ms": SILENCE_MS_MAX,
        "grpc.dns_min_time_between_resolutions_ms": 1_000,
    }.items()
)
"""Channel options between nodes, which drop and reopen an unresponsive connection.

TCP alone would back off further and further, and so stay silent long after the network has
recovered.
"""
LEADER_HEALTH: Final = "leader"
"""The service name for the health check that reports whether a controller is the leader."""
_WORD = re.compile(r"(?<!^)(?=[A-Z])")


@dataclass(frozen=True, slots=True)
class Method:
    """An RPC method: its ``name`` in snake case, its ``path`` on the wire, its message classes."""

    name: str
    path: str
    request: type[Message]
    response: type[Message]
    client_streaming: bool
    server_streaming: bool

    @property
    def kind(self) -> str:
        """gRPC's name for the streaming type of the method, such as ``unary_stream``."""
        names = ("unary", "stream")
        return f"{names[self.client_streaming]}_{names[self.server_streaming]}"

    def numbered(self) -> "Method":
        """This method under the path that has the protocol number (:mod:`alder.protocol`)."""
        return replace(self, path=numbered_path(self.path))

    def on(
        self,
        channel: Any,
        serializer: Callable[[Any], bytes] | None = None,
        parser: Callable[[bytes], Any] | None = None,
    ) -> Any:
        """Returns gRPC's callable for this method on a blocking or an asynchronous channel.

        ``serializer`` and ``parser`` are for requests and responses that are not protobuf messages.
        """
        return getattr(channel, self.kind)(
            self.path,
            request_serializer=serializer or self.request.SerializeToString,
            response_deserializer=parser or self.response.FromString,
        )


@cache
def methods(service: ServiceDescriptor) -> tuple[Method, ...]:
    """The methods of a service."""
    return tuple(
        Method(
            name=_WORD.sub("_", method.name).lower(),
            path=f"/{service.full_name}/{method.name}",
            request=message_factory.GetMessageClass(method.input_type),
            response=message_factory.GetMessageClass(method.output_type),
            client_streaming=method.client_streaming,
            server_streaming=method.server_streaming,
        )
        for method in service.methods
    )
