"""Formats errors as JSON, with an HTTP status and a suggested remedy for each error reason."""

import math
from collections.abc import Mapping
from typing import Final

import orjson
from starlette.responses import Response

from alder.common_errors import invalid
from alder.errors import AlderError, Reason

JSON: Final = "application/json"
_RETRY: Final = 503, "Send the request again in a moment."
OUTCOMES: Final[Mapping[Reason, tuple[int, str]]] = {
    Reason.SYNTAX: (400, "Correct the statement."),
    Reason.UNSUPPORTED: (400, "Write the request in a way that Alder supports."),
    Reason.UNAUTHENTICATED: (401, "Send a valid token in the header Authorization: Bearer TOKEN."),
    Reason.FORBIDDEN: (
        403,
        "Ask for the privilege if the message names one; otherwise change the request.",
    ),
    Reason.UNKNOWN_COLLECTION: (404, "SHOW TABLES lists the collections."),
    Reason.UNKNOWN_COLUMN: (400, "DESCRIBE NAME lists the columns of a collection."),
    Reason.WRONG_TYPE: (400, "Convert the value with CAST or TRY_CAST."),
    Reason.INVALID_ARGUMENT: (400, "Correct the argument that the message names."),
    Reason.ALREADY_EXISTS: (409, "Choose another name."),
    Reason.OUT_OF_RANGE: (400, "Choose a value within the range."),
    Reason.CONFLICT: (409, "Check the current state before you send the request again."),
    Reason.NOT_OWNER: _RETRY,
    Reason.STALE_ASSIGNMENT: _RETRY,
    Reason.SCHEMA_CHANGED: _RETRY,
    Reason.IDENTITY_CHANGED: (409, "`alder status` says what to do."),
    Reason.UNAVAILABLE: _RETRY,
    Reason.DEADLINE: (504, "Allow more time with timeout_s, or query less data."),
    Reason.CANCELLED: (409, "Run the query again if you still need it."),
    Reason.LIMIT: (413, "Send or query less data at once."),
    Reason.QUARANTINED: (409, "SHOW QUARANTINED STATEMENTS says why; RELEASE allows it again."),
    Reason.OVERLOADED: (429, "Wait, then send the request again."),
    Reason.CORRUPT: (500, "`alder status` says what is damaged, and what to do."),
    Reason.INTERNAL: (500, "Check the server's log, and report the error."),
}


def error_response(error: AlderError) -> Response:
    """Builds the HTTP response for a failed request."""
    status, remedy = OUTCOMES[error.reason]
    body = {"reason": error.reason, "message": error.message, "cure": remedy}
    return json_response(
        {"error": {**body, "details": error.metadata}}, status, error_headers(error)
    )


def error_headers(error: AlderError) -> dict[str, str]:
    """The headers that tell a client when to retry and how to authenticate."""
    headers = {}
    if error.retry_s is not None:
        headers["retry-after"] = str(math.ceil(error.retry_s))
    if error.reason is Reason.UNAUTHENTICATED:
        headers["www-authenticate"] = "Bearer"
    return headers


def json_response(
    value: object, status: int = 200, headers: Mapping[str, str] | None = None
) -> Response:
    """Builds a JSON response. It ends with a newline, so a shell prompt starts on a new line."""
    return Response(orjson.dumps(value) + b"\n", status, headers, JSON)


def raw_response(message: str) -> bytes:
    """Builds a raw 400 response for input that could not be parsed as an HTTP request."""
    response = error_response(invalid(message))
    headers = b"".join(b"%s: %s\r\n" % header for header in response.raw_headers)
    return b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\n%s\r\n%s" % (headers, response.body)
