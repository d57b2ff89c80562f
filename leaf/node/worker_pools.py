"""Starts the worker processes of a leaf.

A new process imports this module before any other of the leaf, so it must import none of them:
they make Arrow values as they load, for which pyarrow would import pandas.
"""

import os
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from multiprocessing.context import SpawnContext, SpawnProcess
from typing import Final

from alder.runtime.child_process import end_with_parent
from alder.runtime.import_blocker import leave_out_pandas
from alder.runtime.logs.setup import log_like_parent
from alder.runtime.memory_allocator import share_memory
from alder.runtime.quick_import import quick_import

LOWEST_PRIORITY: Final = 19
LOW_PRIORITY: Final = 10
"""For splits and merges of shards: somebody waits, and the lowest would starve on a busy leaf."""


def seal_pool(workers: int) -> ProcessPoolExecutor:
    """Processes with the priority of the leaf."""
    return ProcessPoolExecutor(workers, SpawnContext(), _begin)


def merge_pool() -> ProcessPoolExecutor:
    """One process that works at the lowest priority."""
    return ProcessPoolExecutor(1, SpawnContext(), _begin_merging)


def low_priority_pool() -> ProcessPoolExecutor:
    """One process that gives way to the leaf."""
    return ProcessPoolExecutor(1, _LowPriority(), _begin)


class _LowPriorityProcess(SpawnProcess):
    """Gives way from its start on: for a small shard, its imports are most of its work."""

    def start(self) -> None:
        super().start()
        if self.pid:
            with suppress(ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, self.pid, os.nice(0) + LOW_PRIORITY)


class _LowPriority(SpawnContext):
    Process = _LowPriorityProcess


def _begin_merging() -> None:
    _begin()
    os.nice(LOWEST_PRIORITY)


def _begin() -> None:
    log_like_parent()
    leave_out_pandas()
    share_memory()
    end_with_parent()
    quick_import("leaf.segment.merge_job")
