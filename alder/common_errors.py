"""Shortcuts for raising and ignoring the most common errors.

They are internal, so they are kept out of :mod:`alder.errors`, which is public API.
"""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from alder.errors import AlderError, Reason

BEFORE_HISTORY_KEY: Final = "before_history"
"""In the metadata of OUT_OF_RANGE if the cause is a cut that is too old, and not a value."""
MEMORY_LIMIT_KEY: Final = "memory_limit_bytes"
SPARK_ADVICE: Final = "for a larger join or sort, read the collections with Spark (alder.spark)"


def invalid(message: str) -> AlderError:
    """The error for an invalid argument or setting."""
    return AlderError(Reason.INVALID_ARGUMENT, message)


def unavailable(message: str) -> AlderError:
    """The error for a node, disk or service that can't be used for now."""
    return AlderError(Reason.UNAVAILABLE, message)


def over_limit(message: str) -> AlderError:
    """The error for a request that exceeds a limit."""
    return AlderError(Reason.LIMIT, message)


def over_memory(message: str, limit_bytes: int) -> AlderError:
    """The error for a query that exceeds a memory limit.

    The limit is in the metadata, so that the aggregator can tell whether it was the user's quota.
    """
    return AlderError(Reason.LIMIT, message, None, **{MEMORY_LIMIT_KEY: str(limit_bytes)})


def conflict(message: str) -> AlderError:
    """The error for a request that conflicts with the current state or with another change."""
    return AlderError(Reason.CONFLICT, message)


def transaction_error(state: str, message: str) -> AlderError:
    """The error for a request that the state of its transaction does not allow.

    ``state`` tells the cases apart for PostgreSQL's SQLSTATEs.
    """
    return AlderError(Reason.INVALID_ARGUMENT, message, transaction=state)


def unsupported(message: str) -> AlderError:
    """The error for a valid request that Alder does not support."""
    return AlderError(Reason.UNSUPPORTED, message)


def forbidden(message: str) -> AlderError:
    """The error for a request that the caller is not allowed to make."""
    return AlderError(Reason.FORBIDDEN, message)


def corrupt(message: str) -> AlderError:
    """The error for damaged data."""
    return AlderError(Reason.CORRUPT, message)


@contextmanager
def ignoring(*reasons: Reason) -> Iterator[None]:
    """Suppresses an AlderError that has one of these reasons."""
    try:
        yield
    except AlderError as error:
        if error.reason not in reasons:
            raise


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


def incomplete_result() -> AlderError:
    """The error for a result that has ended without its trailer."""
    return AlderError(Reason.INTERNAL, "the result ended before it was complete; retry the query")
