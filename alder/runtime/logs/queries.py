"""The id of the query that a task works for, and how much the failure of a query matters."""

import logging
from contextvars import ContextVar
from typing import Final

from alder.errors import AlderError, Reason

QUERY_ID: Final[ContextVar[str]] = ContextVar("query_id", default="")
"""Every line that the task logs has it. Each call has a task of its own, so nobody resets it."""
TRACEPARENT: Final[ContextVar[str]] = ContextVar("traceparent", default="")
"""The span that the task works for, as ``version-trace-span-flags``; empty without traces."""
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
    """The level of the line about a failed query; DEBUG for a mistake in the statement."""
    return _LEVELS.get(error.reason, logging.DEBUG)


def add_query_id(record: logging.LogRecord) -> bool:
    """A filter that lets every record through, with the ids of its query and its trace."""
    record.__dict__.setdefault("query_id", QUERY_ID.get())
    if traceparent := TRACEPARENT.get():
        record.__dict__["trace_id"] = traceparent.split("-")[1]
    return True
