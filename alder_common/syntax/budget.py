"""Limits the work of planning one statement, and stops that work when its query ends.

Many rewrites use an argument twice, so a short statement can stand for a huge tree. Such a tree
costs nothing while its parts are shared. It costs time and memory once it is walked, copied or
printed. So the functions of :mod:`alder_common.syntax.tree` that do this spend from the budget,
and a new rewrite needs no limit of its own.
"""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final

from alder.common_errors import over_limit
from alder.errors import AlderError

STEPS_MAX: Final = 30_000_000
"""A step is the visit of one node."""
COPY_STEPS: Final = 16
"""The cost of copying a node. It is high so that the budget also limits memory."""
WRITTEN_NODES_MAX: Final = 1_000_000
"""The limit for a tree once its aliases, views, coercions and shared parts are written out."""
WRITTEN_BYTES_MAX: Final = 96 << 20
"""The limit for a printed tree, as an estimate of the memory that DuckDB needs to parse it."""


class _Exhausted(BaseException):
    """Not an Exception, so that no fallback of the planner can catch it and continue."""


class Budget:
    """The steps that one piece of planning work has left."""

    __slots__ = ("spent", "steps_max")

    def __init__(self) -> None:
        self.spent = 0
        self.steps_max = STEPS_MAX

    def run[T](self, work: Callable[[], T]) -> T:
        """Calls ``work``. Raises AlderError(LIMIT) if it exceeds the budget or is stopped."""
        mark = _CURRENT.set(self)
        try:
            return work()
        except _Exhausted:
            pass  # The error is raised below, so that its context does not keep the trees alive.
        finally:
            _CURRENT.reset(mark)
        raise too_large()

    def stop(self) -> None:
        """Ends the work at its next step. Any thread may call this."""
        self.steps_max = -1


_CURRENT: Final[ContextVar[Budget | None]] = ContextVar("planning_budget", default=None)


def spend(steps: int) -> None:
    """Counts work against the budget that this thread runs under, if there is one."""
    budget = _CURRENT.get()
    if budget is not None:
        budget.spent += steps
        if budget.spent > budget.steps_max:
            raise _Exhausted


def too_large() -> AlderError:
    """The error for a statement that has grown too large to plan."""
    return over_limit(
        "the statement is too large once its parameters, aliases, views and coercions are written "
        "out; nest fewer expressions, shorten its lists, or cast mixed values to one type early"
    )
