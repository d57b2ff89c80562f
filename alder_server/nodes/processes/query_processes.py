"""Gives a leaf or an aggregator further processes that run queries.

The node's main process runs queries too, and keeps the node's process id, lease and metrics port.
Before it starts gRPC or a thread, it forks a supervisor. On request, that forks the query
processes, and restarts any that exits. All of them end with the main process.
"""

import asyncio
import gc
import multiprocessing
import signal
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from multiprocessing.process import BaseProcess
from typing import Final

from alder.common_errors import invalid
from alder.config import NodeConfig
from alder_common.telemetry.latency import LATENCIES
from alder_server.nodes.budget import memory_budget
from alder_server.nodes.processes.child import Child
from alder_server.nodes.processes.demand import Demand
from alder_server.nodes.processes.shares import query_processes_for, starts_on_demand
from alder_server.nodes.processes.siblings import Siblings
from alder_server.nodes.processes.socket_directory import SocketDirectory
from alder_server.nodes.processes.supervisor import Supervisor
from alder_server.nodes.watched_process import offences_file
from leaf.following.watermark import Watermark

COUNT_MAX: Final = 63
MAIN: Final = 1
"""The number of the main process. The further ones follow it."""
BuildProcess = Callable[[Siblings, int, AsyncExitStack], Awaitable[str]]
"""Starts the components of the query process with the given number."""


def further_processes(config: NodeConfig) -> tuple[int, bool]:
    """How many query processes a node has beside its main one, and whether they start on demand."""
    if (count := config.query_processes) is not None:
        if not 0 <= count <= COUNT_MAX:
            raise invalid(f"query_processes must be from 0 to {COUNT_MAX}, not {count}")
        return count, False
    if sys.platform != "linux":
        return 0, False
    budget = memory_budget(config.memory_bytes, 0, 1)
    processes = query_processes_for(budget.cores, budget.size_bytes)
    return processes - 1, starts_on_demand(budget.cores, processes)


@dataclass(frozen=True, slots=True)
class QueryProcesses:
    """The main process's handle on its query processes. ``demand`` starts them."""

    siblings: Siblings
    demand: Demand
    supervisor: BaseProcess

    async def start_unless_on_demand(self) -> None:
        """Starts the processes and waits briefly for them, unless they start on demand."""
        if self.siblings.demand is None:
            await self.demand.start_sibling()

    async def stop(self) -> None:
        """Drains the processes, and waits until they have ended."""
        self.supervisor.terminate()
        await asyncio.to_thread(self.supervisor.join)


@contextmanager
def query_processes(count: int, on_demand: bool, build: BuildProcess) -> Iterator[QueryProcesses]:
    """Forks the supervisor of ``count`` query processes. Call it before any thread is started."""
    with closing(SocketDirectory()) as sockets, closing(Demand()) as demand:
        if sys.platform == "linux":
            offences_file()
        names = [f"query-{number}" for number in range(MAIN, MAIN + count + 1)]
        counters = Watermark(len(names) + 1), Watermark(len(names)), Watermark(len(names))
        siblings = Siblings(sockets.path, names, *counters, demand if on_demand else None)

        async def start(number: int, stack: AsyncExitStack) -> str:
            name = await build(siblings, number, stack)
            demand.report_started()
            return name

        def supervise() -> None:
            with closing(Supervisor()) as supervisor:
                numbered = list(enumerate(names, MAIN))[1:]
                children = [Child(n, name, partial(start, n)) for n, name in numbered]
                supervisor.start([])
                supervisor.start_later(children, demand.requested)
                supervisor.run_until_signal(on_orphaned=sockets.close)

        gc.freeze()  # The garbage collector would unshare the pages of the modules.
        process = multiprocessing.get_context("fork").Process(target=supervise, name="supervisor")
        interrupt = signal.signal(signal.SIGINT, signal.SIG_IGN)
        process.start()
        signal.signal(signal.SIGINT, interrupt)
        LATENCIES.process = MAIN
        try:
            yield QueryProcesses(siblings, demand, process)
        finally:
            process.terminate()
            process.join()
