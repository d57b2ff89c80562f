"""Converts errors to PostgreSQL error messages, each with a five-character SQLSTATE code."""

import enum
from collections.abc import Mapping
from typing import Final

from pygwire import messages

from alder.errors import AlderError, Reason


class State(enum.StrEnum):
    """The SQLSTATEs of errors that the gateway itself raises."""

    PROTOCOL_VIOLATION = "08P01"
    NOT_SUPPORTED = "0A000"
    NOT_UTF8 = "22021"
    INVALID_VALUE = "22023"
    INVALID_TEXT = "22P02"
    INVALID_BINARY = "22P03"
    BAD_COPY_FORMAT = "22P04"
    ACTIVE_TRANSACTION = "25001"
    READ_ONLY = "25006"
    NO_TRANSACTION = "25P01"
    FAILED_TRANSACTION = "25P02"
    IDLE_TRANSACTION = "25P03"
    UNKNOWN_STATEMENT = "26000"
    NOT_AUTHORIZED = "28000"
    WRONG_PASSWORD = "28P01"
    UNKNOWN_CURSOR = "34000"
    UNKNOWN_SAVEPOINT = "3B001"
    COMPLETION_UNKNOWN = "40003"
    SYNTAX = "42601"
    UNKNOWN_SETTING = "42704"
    DUPLICATE_CURSOR = "42P03"
    DUPLICATE_STATEMENT = "42P05"
    TOO_MANY_CONNECTIONS = "53300"
    LIMIT = "54000"
    CANCELLED = "57014"
    SHUTDOWN = "57P01"
    IDLE_SESSION = "57P05"


STATES: Final[Mapping[Reason, str]] = {
    Reason.SYNTAX: State.SYNTAX,
    Reason.UNSUPPORTED: State.NOT_SUPPORTED,
    Reason.UNAUTHENTICATED: State.NOT_AUTHORIZED,
    Reason.FORBIDDEN: "42501",
    Reason.UNKNOWN_COLLECTION: "42P01",
    Reason.UNKNOWN_COLUMN: "42703",
    Reason.WRONG_TYPE: "42804",
    Reason.INVALID_ARGUMENT: State.INVALID_VALUE,
    Reason.ALREADY_EXISTS: "42P07",
    Reason.OUT_OF_RANGE: "22003",
    Reason.CONFLICT: "40001",
    Reason.NOT_OWNER: "40001",
    Reason.STALE_ASSIGNMENT: "40001",
    Reason.SCHEMA_CHANGED: "40001",
    Reason.IDENTITY_CHANGED: "55000",
    Reason.UNAVAILABLE: "58000",
    Reason.DEADLINE: State.CANCELLED,
    Reason.CANCELLED: State.CANCELLED,
    Reason.LIMIT: State.LIMIT,
    Reason.QUARANTINED: "55000",
    Reason.OVERLOADED: "53000",
    Reason.CORRUPT: "XX001",
    Reason.INTERNAL: "XX000",
}
_FINER_STATES: Final = {"Could not convert": State.INVALID_TEXT, "there is no function": "42883"}
"""SQLSTATEs by message prefix, for errors that PostgreSQL classifies more finely than Alder."""
_TRANSACTION_STATES: Final = {
    "active": State.ACTIVE_TRANSACTION,
    "read only": State.READ_ONLY,
    "none": State.NO_TRANSACTION,
    "failed": State.FAILED_TRANSACTION,
    "idle": State.IDLE_TRANSACTION,
    "no savepoint": State.UNKNOWN_SAVEPOINT,
}
"""SQLSTATEs by the argument of :func:`alder.common_errors.transaction_error`."""
_MESSAGE_CHARACTERS_MAX: Final = 2_000


class PgError(Exception):
    """An error that fails the current statement but keeps the session open."""

    severity = "ERROR"

    def __init__(self, state: str, message: str) -> None:
        super().__init__(message)
        self.fields = _fields(self.severity, state, message)

    def to_message(self) -> messages.ErrorResponse:
        """Converts the error to its protocol message."""
        return messages.ErrorResponse(self.fields)


class Fatal(PgError):
    """An error that closes the connection."""

    severity = "FATAL"


class ColumnsChanged(PgError):
    """Raised if a prepared statement's result no longer has the columns that the client expects."""

    def __init__(self) -> None:
        super().__init__(State.NOT_SUPPORTED, "cached plan must not change result type")
        # Drivers recognize this message and routine name, and prepare the statement again.
        self.fields["R"] = "RevalidateCachedQuery"
        self.fields["H"] = "A collection has new fields or types; prepare the statement again."


def translated(error: AlderError | PgError) -> PgError:
    """Converts an error to a PgError with its SQLSTATE. Authentication errors become Fatal."""
    if isinstance(error, PgError):
        return error
    kind = Fatal if error.reason is Reason.UNAUTHENTICATED else PgError
    finer = (state for begin, state in _FINER_STATES.items() if error.message.startswith(begin))
    state = next(finer, STATES[error.reason])
    state = _TRANSACTION_STATES.get(error.metadata.get("transaction", ""), state)
    if state == STATES[Reason.CONFLICT] and "rows_stored" in error.metadata:
        state = State.COMPLETION_UNKNOWN  # After 40001, programs repeat the statement.
    failure = kind(state, error.message)
    if query_id := error.metadata.get("query_id"):
        failure.fields["D"] = f"query {query_id}"
    return failure


def warning(message: str) -> messages.NoticeResponse:
    """Builds a warning message for the client. A warning does not fail the statement."""
    return messages.NoticeResponse(_fields("WARNING", "01000", message))


def notice(message: str) -> messages.NoticeResponse:
    """Builds a hint for the client, which is less urgent than a warning."""
    return messages.NoticeResponse(_fields("NOTICE", "00000", message))


def _fields(severity: str, state: str, message: str) -> dict[str, str]:
    # A zero byte would end the field.
    text = message[:_MESSAGE_CHARACTERS_MAX].replace("\0", "\\0")
    return {"S": severity, "V": severity, "C": state, "M": text}
