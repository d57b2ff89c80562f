"""The error type of the whole product, and how it is sent over gRPC.

An :class:`AlderError` says in one sentence what is wrong and what to do. The error is sent as a
``google.rpc.Status`` with an ``ErrorInfo``, and with a ``RetryInfo`` if it is known when to try
again. Each receiver rebuilds the error from these messages, so the client gets the original error
even if several servers forwarded it.
"""

import enum
import re
from collections.abc import Mapping
from typing import Final

import grpc
import grpc.aio
from google.protobuf.message import DecodeError
from google.rpc.error_details_pb2 import ErrorInfo, RetryInfo
from google.rpc.status_pb2 import Status

DOMAIN: Final = "alder"
DETAILS_KEY: Final = "grpc-status-details-bin"
_SECRET: Final = re.compile(
    r"(alder_[0-9a-f]{12}_)[0-9a-f]+|(://[^\s/:@]*:)[^\s@?\"]{1,200}(?=@)"
    r"|(?<![\w-])(eyJ)[\w-]+\.[\w-]+\.[\w-]+"  # A JWT begins with {" in Base64.
    r"|((?i:WEBHOOK\s{0,99}'https?)://[\w.:\[\]-]+/)[^\s']+"
)


class Reason(enum.StrEnum):
    """Why a call failed. Programs should check this code, because error messages may change."""

    SYNTAX = "SYNTAX"
    UNSUPPORTED = "UNSUPPORTED"
    UNAUTHENTICATED = "UNAUTHENTICATED"
    FORBIDDEN = "FORBIDDEN"
    UNKNOWN_COLLECTION = "UNKNOWN_COLLECTION"
    UNKNOWN_COLUMN = "UNKNOWN_COLUMN"
    WRONG_TYPE = "WRONG_TYPE"
    INVALID_ARGUMENT = "INVALID_ARGUMENT"
    ALREADY_EXISTS = "ALREADY_EXISTS"
    OUT_OF_RANGE = "OUT_OF_RANGE"
    CONFLICT = "CONFLICT"
    NOT_OWNER = "NOT_OWNER"
    STALE_ASSIGNMENT = "STALE_ASSIGNMENT"
    SCHEMA_CHANGED = "SCHEMA_CHANGED"
    IDENTITY_CHANGED = "IDENTITY_CHANGED"
    UNAVAILABLE = "UNAVAILABLE"
    DEADLINE = "DEADLINE"
    CANCELLED = "CANCELLED"
    LIMIT = "LIMIT"
    QUARANTINED = "QUARANTINED"
    OVERLOADED = "OVERLOADED"
    CORRUPT = "CORRUPT"
    INTERNAL = "INTERNAL"


_CODES: Final[Mapping[Reason, grpc.StatusCode]] = {
    Reason.SYNTAX: grpc.StatusCode.INVALID_ARGUMENT,
    Reason.UNSUPPORTED: grpc.StatusCode.UNIMPLEMENTED,
    Reason.UNAUTHENTICATED: grpc.StatusCode.UNAUTHENTICATED,
    Reason.FORBIDDEN: grpc.StatusCode.PERMISSION_DENIED,
    Reason.UNKNOWN_COLLECTION: grpc.StatusCode.NOT_FOUND,
    Reason.UNKNOWN_COLUMN: grpc.StatusCode.INVALID_ARGUMENT,
    Reason.WRONG_TYPE: grpc.StatusCode.INVALID_ARGUMENT,
    Reason.INVALID_ARGUMENT: grpc.StatusCode.INVALID_ARGUMENT,
    Reason.ALREADY_EXISTS: grpc.StatusCode.ALREADY_EXISTS,
    Reason.OUT_OF_RANGE: grpc.StatusCode.OUT_OF_RANGE,
    Reason.CONFLICT: grpc.StatusCode.ABORTED,
    Reason.NOT_OWNER: grpc.StatusCode.FAILED_PRECONDITION,
    Reason.STALE_ASSIGNMENT: grpc.StatusCode.FAILED_PRECONDITION,
    Reason.SCHEMA_CHANGED: grpc.StatusCode.FAILED_PRECONDITION,
    Reason.IDENTITY_CHANGED: grpc.StatusCode.FAILED_PRECONDITION,
    Reason.UNAVAILABLE: grpc.StatusCode.UNAVAILABLE,
    Reason.DEADLINE: grpc.StatusCode.DEADLINE_EXCEEDED,
    Reason.CANCELLED: grpc.StatusCode.CANCELLED,
    Reason.LIMIT: grpc.StatusCode.RESOURCE_EXHAUSTED,
    Reason.QUARANTINED: grpc.StatusCode.FAILED_PRECONDITION,
    Reason.OVERLOADED: grpc.StatusCode.RESOURCE_EXHAUSTED,
    Reason.CORRUPT: grpc.StatusCode.DATA_LOSS,
    Reason.INTERNAL: grpc.StatusCode.INTERNAL,
}
_REASONS_OF_CODES: Final[Mapping[grpc.StatusCode, Reason]] = {
    grpc.StatusCode.UNAVAILABLE: Reason.UNAVAILABLE,
    grpc.StatusCode.DEADLINE_EXCEEDED: Reason.DEADLINE,
    grpc.StatusCode.RESOURCE_EXHAUSTED: Reason.LIMIT,
    grpc.StatusCode.CANCELLED: Reason.UNAVAILABLE,
}
_REASONS: Final[Mapping[str, Reason]] = {reason.value: reason for reason in Reason}
DROPPED_RETRY_S: Final = 0.1
"""The retry delay after the server dropped a call unread, in which case it suggests no delay."""
MESSAGE_BYTES_MAX: Final = 1_500
METADATA_BYTES_MAX: Final = 200
"""The maximum size of a value in an error's metadata.

gRPC drops an error whose trailing metadata exceeds 8 KiB. The trailing metadata also contains the
message twice, once percent-encoded with up to three bytes per byte.
"""


class AlderError(Exception):
    """An error with a reason for programs and a message that tells people what to do.

    ``retry_s``: after how many seconds to try again; None if that is unknown.
    """

    def __init__(
        self, reason: Reason, message: str, retry_s: float | None = None, /, **metadata: str
    ) -> None:
        message = _clipped(without_secrets(message), MESSAGE_BYTES_MAX)
        super().__init__(message)
        self.reason = reason
        self.message = message
        self.retry_s = retry_s
        self.metadata = {
            key: _clipped(value, METADATA_BYTES_MAX) for key, value in metadata.items()
        }

    def __reduce__(self) -> tuple[object, ...]:
        """Keeps the class and all fields when the error is pickled for another process.

        By default, pickle would call the class with only the message.
        """
        return _unfilled, (type(self), self.args), self.__dict__

    @property
    def code(self) -> grpc.StatusCode:
        """The gRPC status code that corresponds to this error's reason."""
        return _CODES[self.reason]

    def to_status(self) -> Status:
        """The error as a message, sent in the trailing metadata under :data:`DETAILS_KEY`."""
        code: int = self.code.value[0]
        status = Status(code=code, message=self.message)
        info = ErrorInfo(reason=self.reason.value, domain=DOMAIN, metadata=self.metadata)
        status.details.add().Pack(info)
        if self.retry_s is not None:
            retry = RetryInfo()
            retry.retry_delay.FromMicroseconds(round(self.retry_s * 1e6))
            status.details.add().Pack(retry)
        return status


class Unreachable(AlderError):
    """The connection failed, so it is unknown whether the server has carried out the call.

    If the server rejected a call before reading it, a different error is raised, because such a
    call has certainly changed nothing.
    """


class Silent(Unreachable):
    """The error for a server that does not respond at all, so that the connection timed out.

    The server hangs or the network is partitioned. A crash would have closed the connection.
    """


def _unfilled(kind: type[AlderError], args: tuple[object, ...]) -> AlderError:
    """Creates an empty error object for unpickling.

    ``__init__`` is not called, because its arguments differ between error classes.
    """
    return kind.__new__(kind, *args)


def without_secrets(text: str) -> str:
    """Redacts JWTs, passwords in URLs, paths of webhooks, and the secret part of tokens."""
    return _SECRET.sub(r"\1\2\3\4…", text)


def _clipped(text: str, size_bytes_max: int) -> str:
    data = text.encode(errors="replace")
    if len(data) <= size_bytes_max:
        return data.decode()
    return data[: size_bytes_max - 3].decode(errors="ignore") + "…"


def from_rpc_error(error: grpc.RpcError) -> AlderError:
    """Converts a gRPC error to an AlderError.

    Returns the error that the server sent, or builds one if the failure was in gRPC itself.
    """
    if not isinstance(error, grpc.Call | grpc.aio.AioRpcError):
        return AlderError(Reason.INTERNAL, str(error) or "the call failed without a message")
    for key, value in error.trailing_metadata() or ():
        if key == DETAILS_KEY and isinstance(value, bytes):
            restored = from_details(value)
            if restored is not None:
                return restored
    return from_code(error.code(), error.details() or "the call failed without a message")


def from_code(code: grpc.StatusCode, details: str) -> AlderError:
    """The error for a call that failed in gRPC itself: connection, deadline or size limit."""
    reason = _REASONS_OF_CODES.get(code, Reason.INTERNAL)
    if code is grpc.StatusCode.CANCELLED:
        return AlderError(
            reason,
            f"the server dropped the call ({details}) because it is overloaded or shutting down; "
            f"try again in {DROPPED_RETRY_S:g} s",
            DROPPED_RETRY_S,
        )
    if reason is Reason.UNAVAILABLE:
        return Unreachable(
            reason,
            f"the server can't be reached ({details}); check that it runs at this address",
        )
    if reason is Reason.DEADLINE:
        details = (
            "the deadline passed before the response was complete; try again with a longer timeout"
        )
    return AlderError(reason, details)


def from_details(details: bytes) -> AlderError | None:
    """Restores an error from its serialized status. Returns None if it is not one of Alder's."""
    try:
        status = Status.FromString(details)
        retry_s = None
        for detail in status.details:
            retry = RetryInfo()
            if detail.Unpack(retry):
                retry_s = retry.retry_delay.ToMicroseconds() / 1e6
        for detail in status.details:
            info = ErrorInfo()
            if detail.Unpack(info) and info.domain == DOMAIN:
                reason = _REASONS.get(info.reason, Reason.INTERNAL)
                return AlderError(reason, status.message, retry_s, **dict(info.metadata))
    except DecodeError:
        return None
    return None
