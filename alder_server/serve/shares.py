"""Chooses the default numbers of processes, and divides memory and threads among them."""

import sys
from dataclasses import replace
from typing import Final

from alder.system.resources import usable_cores
from alder_server.nodes.budget import (
    AGGREGATOR_WEIGHT,
    INGEST_RESERVE_BYTES,
    LEAF_CACHE_WEIGHTS,
    LEAF_WEIGHT,
    PROCESS_RESERVE_BYTES,
    MemoryBudget,
    Table,
    aggregator_defaults,
    leaf_defaults,
    memory_budget,
    with_defaults,
)
from alder_server.nodes.processes.shares import (
    PROCESSES_DEFAULT_MAX,
    aggregator_share,
    leaf_share,
    query_processes_for,
)
from alder_server.serve.standalone import StandaloneSettings

TAILERS_DEFAULT_MAX: Final = 3
"""All tailers push to the one writer process, so more of them would wait for each other."""
_CORES_PER_TAILER: Final = 3
_BYTES_PER_TAILER: Final = 8 << 30
WRITER_CACHE_DIVISOR: Final = 16
"""The caches of the writer process are this many times smaller than those of the query processes.

It reads segments only for upserts, accelerated views, index checks and rare forwarded fragments.
"""
_WRITER_WEIGHT: Final = -(-sum(LEAF_CACHE_WEIGHTS.values()) // WRITER_CACHE_DIVISOR)


def default_query_processes(memory_bytes: int = 0) -> int:
    """Returns the default number of query processes for this machine and memory budget.

    It is 0 outside Linux, because only Linux spreads a port's connections over processes.
    """
    if sys.platform != "linux":
        return 0
    return query_processes_for(usable_cores(), server_budget(memory_bytes, 1).size_bytes)


def tailer_processes_for(cores: int, memory_bytes: int) -> int:
    """Returns how many further tailers to run, on the cores that query processes leave free."""
    free_cores = cores - 2 * (1 + PROCESSES_DEFAULT_MAX)
    fitting = min(free_cores // _CORES_PER_TAILER, memory_bytes // _BYTES_PER_TAILER)
    return max(0, min(fitting, TAILERS_DEFAULT_MAX))


def server_budget(size_bytes: int, processes: int, tailers: int = 0) -> MemoryBudget:
    """The budget with this many query and tailer processes; see :func:`memory_budget`."""
    reserve_bytes = INGEST_RESERVE_BYTES + PROCESS_RESERVE_BYTES * (max(processes, 1) + 2 * tailers)
    weight = LEAF_WEIGHT + AGGREGATOR_WEIGHT + (_WRITER_WEIGHT if processes else 0)
    return memory_budget(size_bytes, reserve_bytes, weight)


def within_budget(
    settings: StandaloneSettings, given: Table, budget: MemoryBudget, processes: int, leaves: int
) -> StandaloneSettings:
    """Derives from the budget those sizes and thread counts that the file ``given`` leaves open."""
    leaf, aggregator = given.get("leaf", {}), given.get("aggregator", {})
    defaults = {
        "leaf": leaf_defaults(budget, leaf, processes, leaves),
        "aggregator": aggregator_defaults(budget, aggregator, processes or 1),
        # The leaves don't learn that a query process waits, and a local advance is cheap.
        "tailer": {"advance_interval_s": 0.0},
    }
    return with_defaults(settings, given, defaults)


def writer_share(settings: StandaloneSettings, processes: int, leaves: int) -> StandaloneSettings:
    """The settings of the writer process, in which each of the leaves has its own small caches."""
    share = share_of(settings, processes)
    divisor = WRITER_CACHE_DIVISOR * leaves
    caches = {name: getattr(settings.leaf, name) // divisor for name in LEAF_CACHE_WEIGHTS}
    return replace(share, leaf=replace(share.leaf, **caches))


def share_of(settings: StandaloneSettings, processes: int) -> StandaloneSettings:
    """Divides the server's budgets among its query processes. Per-query limits are unchanged."""
    return replace(
        settings,
        # The writer process holds the live tails, and each query process a copy.
        leaf=leaf_share(settings.leaf, processes, tail_copies=processes + 1),
        aggregator=aggregator_share(settings.aggregator, processes),
    )
