"""Runs parsing and planning outside the event loop."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final, TypeVar

from aggregator.planning.planner import Planner
from aggregator.statement import security
from aggregator.statement.syntax import Parser, too_deep

T = TypeVar("T")


class PlanningThreads:
    """Runs planning work. Only that work may use ``parser`` and ``planner``."""

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, "alder-plan")
        self.functions: Final = security.Catalog.of_engine()
        self.parser: Final = Parser()
        self.planner: Final = Planner(self.parser, self.functions)

    async def close(self) -> None:
        """Waits for running work and releases the parser and the planner."""
        await asyncio.to_thread(self._thread.shutdown)
        self.planner.close()
        self.parser.close()

    async def run(self, call: Callable[[], T]) -> T:
        """Calls a function on a planning thread. Raises AlderError(LIMIT) for a too deep tree."""
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, call)
        except RecursionError as error:
            raise too_deep() from error
