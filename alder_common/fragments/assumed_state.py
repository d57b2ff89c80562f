"""The error by which a query learns that it must ask the leaves for positions and schemas."""

from typing import Final

from alder.errors import AlderError, Reason

_KEY: Final = "outdated"


def outdated(why: str) -> AlderError:
    """The error for a query that was planned from remembered state, which does not hold."""
    return AlderError(Reason.SCHEMA_CHANGED, f"{why}; run the query again", **{_KEY: "true"})


def is_outdated(error: AlderError) -> bool:
    """True for a result of :func:`outdated`, also after it has crossed the network."""
    return _KEY in error.metadata
