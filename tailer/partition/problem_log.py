"""Logs the problems of sources: one line when a problem has begun, and one when it is over.

Both wait for a while. Leaves learn of a new collection a moment after the tailer does, and a
dropped one loses its log a moment before the catalog says so: such errors pass, and are no news.
And an error that is gone only between two attempts is not over.
"""

import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from alder.contract.source_state import Cause
from alder.runtime.logs.repeats import ALWAYS

logger = logging.getLogger(__name__)


@dataclass(slots=True)
class _Problem:
    first_seen_s: float
    last_seen_s: float
    logged: str = ""


class ProblemLog:
    """Compares the problems of a tailer with those that it had before."""

    def __init__(self, grace_s: float, is_read: Callable[[str, str], bool]) -> None:
        """``is_read`` is false for a collection and source that is dropped or paused."""
        self._grace_s = grace_s
        self._is_read = is_read
        self._known: dict[Cause, _Problem] = {}

    def update(self, problems: Mapping[Cause, str], now_s: float) -> None:
        """Takes all problems of this moment; ``now_s`` by the monotonic clock."""
        for cause, line in problems.items():
            known = self._known.setdefault(cause, _Problem(now_s, now_s))
            known.last_seen_s = now_s
            if not known.logged and now_s - known.first_seen_s >= self._grace_s:
                known.logged = line
                logger.warning("%s", line, extra=ALWAYS)
        for cause in self._known.keys() - problems.keys():
            known = self._known[cause]
            if not self._is_read(cause.collection, cause.source):
                del self._known[cause]
            elif now_s - known.last_seen_s >= self._grace_s:
                del self._known[cause]
                if known.logged:
                    lasted_s = known.last_seen_s - known.first_seen_s
                    logger.info("resolved after %.0f s: %s", lasted_s, known.logged, extra=ALWAYS)
