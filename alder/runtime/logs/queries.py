"""Adds query and trace ids to log records, and chooses the log level of failed queries."""

import logging
from contextvars import ContextVar
from typing import Final

from alder.errors import AlderError, Reason

QUERY_ID: Final[ContextVar[str]] = ContextVar("query_id", default="")
"""The id of the current query, added to each log line. Each call has its own task and context."""
TRACEPARENT: Final[ContextVar[str]] = ContextVar("traceparent", default="")
"""The current span, as ``version-trace-span-flags``; empty if tracing is off."""
_LEVELS: Final = {
    Reason.INTERNAL: logging.ERROR,
    Reason.CORRUPT: logging.ERROR,
    Reason.UNAVAILABLE: logging.WARNING,
    Reason.OVERLOADED: logging.WARNING,
    Reason.QUARANTINED: logging.WARNING,
    Reason.IDENTITY_CHANGED: logging.WARNING,
    Reason.DEADLINE: logging.WARNING,
    Reason.NOT_OWNER: logging.INFO,
    Reason.LIMIT: logging.INFO,
    Reason.CANCELLED: logging.INFO,
}


def level_of(error: AlderError) -> int:
    """The log level for a failed query. A mistake in the user's statement is logged at DEBUG."""
    return _LEVELS.get(error.reason, logging.DEBUG)


def add_query_id(record: logging.LogRecord) -> bool:
    """A logging filter that adds the query id and trace id to each log record. It drops nothing."""
    record.__dict__.setdefault("query_id", QUERY_ID.get())
    if traceparent := TRACEPARENT.get():
        record.__dict__["trace_id"] = traceparent.split("-")[1]
    return True
