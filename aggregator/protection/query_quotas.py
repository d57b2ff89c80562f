"""Enforces the caller's quotas on queries, and names the quota in the errors that it causes.

This happens here and not in the guard, because only the aggregator can tell a query from a command
such as CANCEL, which must work for a user who is at the limit. Internal work has no quotas.
"""

import hashlib
import mmap
from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Final

import numpy as np

from alder.auth.model import Identity
from alder.auth.quotas import QUOTA_KEY
from alder.common_errors import MEMORY_LIMIT_KEY
from alder.errors import AlderError, Reason
from alder_common.rpc.caller import IDENTITY
from alder_common.telemetry.latency import LATENCIES

_RETRY_S: Final = 0.5
_UNLIMITED: Final = nullcontext()
_RUNNING: Final[Counter[str]] = Counter()
"""The queries and file uploads of each user in this process."""
_USERS_MAX: Final = 256
"""For so many users with a quota, a process can show its running queries to the others."""


class _OtherProcesses:
    """A table with a row for each process of a node, and in it pairs of user hash and count."""

    def __init__(self) -> None:
        self.table = np.zeros((0, _USERS_MAX, 2), np.int64)
        self._shown: set[str] = set()

    def is_shown(self, user: str) -> bool:
        """True if this process shows running queries of the user."""
        return user in self._shown

    def show(self, user: str, count: int) -> int:
        """Shows this process's count for a user, and returns the sum of the others' counts."""
        if not len(self.table):
            return 0
        (self._shown.add if count else self._shown.discard)(user)
        key = int.from_bytes(hashlib.blake2b(user.encode(), digest_size=7).digest()) + 1
        own = self.table[LATENCIES.process]
        slots = np.flatnonzero(own[:, 0] == key)
        for slot in (slots if len(slots) else np.flatnonzero(own[:, 1] == 0))[:1]:
            own[slot] = key, count
        counts = np.where(self.table[..., 0] == key, self.table[..., 1], 0).sum(axis=1)
        return int(counts.sum() - counts[LATENCIES.process])


_OTHERS: Final = _OtherProcesses()


def share_running_queries(processes: int) -> None:
    """Makes ``concurrent_queries`` apply to forked processes together. Their numbers are lower."""
    memory = mmap.mmap(-1, processes * _USERS_MAX * 16)
    _OTHERS.table = np.frombuffer(memory, np.int64).reshape(processes, _USERS_MAX, 2)


def forget_running_queries() -> None:
    """Clears what a killed process with this one's number has left in the shared table."""
    _OTHERS.table[LATENCIES.process] = 0


def time_limit_s(timeout_s: float) -> float:
    """Lowers a timeout to the caller's time quota."""
    return min(timeout_s, IDENTITY.get().quotas.query_time_s or timeout_s)


def memory_quota_bytes() -> int:
    """The caller's memory quota, also in a view with its publisher's privileges; 0 for none."""
    return IDENTITY.get().quotas.query_memory_bytes


@contextmanager
def counted_as_query(caller: Identity) -> Iterator[None]:
    """Counts work against the quota ``concurrent_queries``. Raises AlderError(OVERLOADED)."""
    user, count_max = caller.user, caller.quotas.concurrent_queries
    _RUNNING[user] += 1
    try:
        if count_max and _RUNNING[user] + _OTHERS.show(user, _RUNNING[user]) > count_max:
            raise AlderError(
                Reason.OVERLOADED,
                f"{user} has reached the quota concurrent_queries ({count_max:,}); retry when one "
                "of the running queries or uploads has ended, or stop one with SHOW QUERIES and "
                "CANCEL",
                _RETRY_S,
                **{QUOTA_KEY: "concurrent_queries"},
            )
        yield
    finally:
        _RUNNING[user] -= 1
        if _OTHERS.is_shown(user):
            _OTHERS.show(user, _RUNNING[user])
        if not _RUNNING[user]:
            del _RUNNING[user]


class QueryQuotas:
    """Applies the caller's quotas to statements. Use it on one event loop only."""

    def enforced(self, limit_s: float, exempt: bool = False) -> AbstractContextManager[None]:
        """Wraps the execution of one statement, whose timeout is ``limit_s``.

        Raises AlderError(OVERLOADED) if the caller may not run another query.
        """
        caller = IDENTITY.get()
        return _UNLIMITED if exempt or caller.node else self._counted(caller, limit_s)

    @contextmanager
    def _counted(self, caller: Identity, limit_s: float) -> Iterator[None]:
        with counted_as_query(caller):
            try:
                yield
            except AlderError as error:
                if (named := _quota_error(error, caller, limit_s)) is None:
                    raise
                raise named from error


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
