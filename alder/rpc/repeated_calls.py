"""What both ends agree on for a stream that carries one call after another.

That costs half as much CPU as a gRPC call each. The methods in :data:`REUSABLE` are also served
under their name plus `Many`, as a stream in both directions. A request there is the timeout in
seconds, as a little-endian double, and then the usual message. Its last response has the trailer,
or the field `error`. A response without such a field can't report an error, which then ends the
stream.

A stream carries one call at a time, so cancellation and flow control work as for any call: they end
or stall the stream. If a stream ends with the status OK, the server has not begun the request that
has no response, so the caller may send that request again.
"""

import math
import struct
from dataclasses import replace
from typing import Final

from google.protobuf.message import Message

from alder.rpc.methods import Method

REUSABLE: Final = frozenset({"/alder.v1.Leaf/Execute", "/alder.v1.Query/Execute"})
SERVED_S_MAX: Final = 10.0
"""A server begins no further call on a stream of this age. Callers replace their streams sooner."""
_TIMEOUT: Final = struct.Struct("<d")


def repeated(method: Method) -> Method:
    """The variant of a method that takes any number of requests."""
    return replace(method, path=f"{method.path}Many", client_streaming=True)


def join_request(timeout_s: float | None, request: Message) -> bytes:
    """Serializes a request for a stream."""
    return _TIMEOUT.pack(math.inf if timeout_s is None else timeout_s) + request.SerializeToString()


def split_request(data: bytes) -> tuple[float | None, bytes]:
    """The timeout and the serialized message of a request on a stream."""
    (timeout_s,) = _TIMEOUT.unpack_from(data)
    return timeout_s if math.isfinite(timeout_s) else None, data[_TIMEOUT.size :]
