"""Starts the worker processes of a leaf.

A new worker process imports this module first. So this module must not import other leaf modules:
they create Arrow values at import time, which would make pyarrow import pandas before the worker
can prevent that.
"""

import os
import resource
import signal
import sys
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from multiprocessing.context import SpawnContext, SpawnProcess
from typing import Final

from alder.system.import_blocker import leave_out_pandas
from alder.system.quick_import import quick_import
from alder_common.logs.setup import log_like_parent
from alder_common.processes.child_process import end_with_parent, spawn_with_safe_path
from alder_common.processes.memory_allocator import share_memory

LOWEST_PRIORITY: Final = 19
SEAL_PRIORITY: Final = 5
"""With this nice value, a seal gets a quarter of a core that it shares with a query."""
LOW_PRIORITY: Final = 10
"""The nice value for shard splits and merges. It is moderate, because a user waits for them."""

spawn_with_safe_path()


def seal_pool(workers: int) -> ProcessPoolExecutor:
    """A pool of processes for sealing, which yield to queries and appends without starving."""
    return ProcessPoolExecutor(workers, SpawnContext(), _begin_sealing)


def merge_pool(workers: int = 1) -> ProcessPoolExecutor:
    """A pool of processes for merging segments, at the lowest priority. They start on demand."""
    return ProcessPoolExecutor(workers, SpawnContext(), _begin_merging)


def low_priority_pool() -> ProcessPoolExecutor:
    """A pool with one process at a lower priority than the leaf."""
    return ProcessPoolExecutor(1, _LowPriority(), _begin)


class _LowPriorityProcess(SpawnProcess):
    """A process whose priority is lowered by its parent right after the start.

    If the process lowered its own priority, its imports would still run at normal priority. These
    imports may be most of its work.
    """

    def start(self) -> None:
        super().start()
        if self.pid:
            with suppress(ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, self.pid, os.nice(0) + LOW_PRIORITY)


class _LowPriority(SpawnContext):
    Process = _LowPriorityProcess


def _begin_sealing() -> None:
    _begin()
    os.nice(SEAL_PRIORITY)


def _begin_merging() -> None:
    # systemd and shells signal all processes of a server. The leaf then ends the merge itself.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    _begin()
    os.nice(LOWEST_PRIORITY)


def _begin() -> None:
    log_like_parent()
    leave_out_pandas()
    share_memory()
    # The leaf's watchdog may have lowered the limit at the moment when this process inherited it.
    _, hard = resource.getrlimit(resource.RLIMIT_DATA)
    if sys.platform == "linux":
        resource.setrlimit(resource.RLIMIT_DATA, (hard, hard))
    end_with_parent()
    quick_import("leaf.segment.merge_job")
