"""Runs parsing and planning outside the event loop, so that a slow plan does not block others."""

import asyncio
import sys
import threading
from collections.abc import Callable
from typing import Final

from aggregator.planning.planner import Planner
from aggregator.statement import security
from aggregator.statement.evaluator import Evaluator
from alder.common_errors import over_limit
from alder_common.syntax.budget import Budget
from alder_common.syntax.parsing import too_deep
from alder_common.tasks.lanes import Workers, watched

THREADS: Final = 2
"""One may be busy with a slow plan. More would only compete for the interpreter lock."""


class _InUse(threading.local):
    evaluator: Evaluator
    planner: Planner


class PlanningThreads:
    """Runs planning work, each piece with its own budget, evaluator and planner."""

    def __init__(self) -> None:
        self.functions: Final = security.Catalog.of_engine()
        self._workers = Workers(THREADS, "alder-plan")
        self._in_use = _InUse()
        self._idle = [self._open_tools()]
        """A stack, so that the evaluator with the warmest caches is used next."""

    @property
    def evaluator(self) -> Evaluator:
        """The evaluator of the calling work. Use it only inside :meth:`run`."""
        return self._in_use.evaluator

    @property
    def planner(self) -> Planner:
        """The planner of the calling work. Use it only inside :meth:`run`."""
        return self._in_use.planner

    async def close(self) -> None:
        """Waits for running work and releases the evaluators and planners."""
        await asyncio.to_thread(self._workers.threads.shutdown)
        for evaluator, planner in self._idle:
            planner.close()
            evaluator.close()

    async def run[T](self, call: Callable[[], T]) -> T:
        """Calls a function on a planning thread, and stops it if the caller is cancelled.

        The function may be started more than once. Raises AlderError(LIMIT) if its trees are too
        large or too deep.
        """
        return await self._workers.run(lambda: self._attempt(call))

    async def _attempt[T](self, call: Callable[[], T]) -> T:
        # Only the event loop changes the stack, so an interrupt never hits the next user's work.
        tools = self._idle.pop() if self._idle else None
        budget = Budget()

        def work() -> T:
            nonlocal tools
            tools = tools or self._open_tools()
            self._in_use.evaluator, self._in_use.planner = tools
            return budget.run(call)

        def interrupt() -> None:
            budget.stop()
            if tools is not None:
                tools[0].interrupt()

        try:
            return await watched(self._workers.threads, work, interrupt)
        except RecursionError as error:
            raise too_deep() from error
        except ValueError as error:
            # Python has no class for this error, which any int() of a literal can raise.
            if "integer string conversion" not in str(error):
                raise
            raise over_limit(
                f"a number has more than {sys.get_int_max_str_digits()} digits; use a smaller one"
            ) from error
        finally:
            if tools is not None:
                self._idle.append(tools)

    def _open_tools(self) -> tuple[Evaluator, Planner]:
        return Evaluator(), Planner(self.functions)
