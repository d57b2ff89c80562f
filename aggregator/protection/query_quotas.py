"""Enforces the caller's quotas on queries, and names the quota in the errors that it causes.

This happens here and not in the guard, because only the aggregator can tell a query from a command
such as CANCEL, which must work for a user who is at the limit. Internal work has no quotas.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Final

from alder.auth.model import Identity
from alder.auth.quotas import QUOTA_KEY
from alder.common_errors import MEMORY_LIMIT_KEY
from alder.errors import AlderError, Reason
from alder.rpc.caller import IDENTITY

_RETRY_S: Final = 0.5
_UNLIMITED: Final = nullcontext()


def time_limit_s(timeout_s: float) -> float:
    """Lowers a timeout to the caller's time quota."""
    return min(timeout_s, IDENTITY.get().quotas.query_time_s or timeout_s)


def memory_quota_bytes() -> int:
    """The caller's memory quota, also in a view with its publisher's privileges; 0 for none."""
    return IDENTITY.get().quotas.query_memory_bytes


class QueryQuotas:
    """Counts the queries of each user in this process. Use it on one event loop only."""

    def __init__(self) -> None:
        self._running: Counter[str] = Counter()

    def enforced(self, limit_s: float, exempt: bool = False) -> AbstractContextManager[None]:
        """Wraps the execution of one statement, whose timeout is ``limit_s``.

        Raises AlderError(OVERLOADED) if the caller may not run another query.
        """
        caller = IDENTITY.get()
        return _UNLIMITED if exempt or caller.node else self._counted(caller, limit_s)

    @contextmanager
    def _counted(self, caller: Identity, limit_s: float) -> Iterator[None]:
        user, count_max = caller.user, caller.quotas.concurrent_queries
        if 0 < count_max <= self._running[user]:
            raise AlderError(
                Reason.OVERLOADED,
                f"{user} has reached the quota concurrent_queries ({count_max:,}); retry when one "
                "of the running queries has ended, or stop one with SHOW QUERIES and CANCEL",
                _RETRY_S,
                **{QUOTA_KEY: "concurrent_queries"},
            )
        self._running[user] += 1
        try:
            yield
        except AlderError as error:
            if (named := _quota_error(error, caller, limit_s)) is None:
                raise
            raise named from error
        finally:
            self._running[user] -= 1
            if not self._running[user]:
                del self._running[user]


def _quota_error(error: AlderError, caller: Identity, limit_s: float) -> AlderError | None:
    """The error to raise instead, if the limit that a query hit was one of the caller's quotas."""
    quotas = caller.quotas
    if error.reason is Reason.DEADLINE and 0 < limit_s == quotas.query_time_s:
        name, value = "query_time_s", f"{limit_s:g} s"
        advice = "a longer timeout has no effect, so read fewer rows, retry under less load"
    elif error.metadata.get(MEMORY_LIMIT_KEY) == str(quotas.query_memory_bytes):
        name, value = "query_memory_bytes", f"{quotas.query_memory_bytes >> 20:,} MiB"
        advice = "a retry would fail too, so filter more, read fewer columns"
    else:
        return None
    message = (
        f"the query exceeded the quota {name} ({value}) of {caller.user}; {advice} or ask an "
        "admin to raise the quota"
    )
    return AlderError(error.reason, message, **{**error.metadata, QUOTA_KEY: name})
