"""Chooses how many processes run queries, and divides memory and threads among them.

This module imports no tier, because a node loads only its own.
"""

import sys
from dataclasses import replace
from typing import Any, Final, cast

PROCESSES_DEFAULT_MAX: Final = 4
"""With more processes, each would get too small a share of the default caches and threads."""
_BYTES_PER_QUERY_PROCESS: Final = 1 << 30
_BYTES_FOR_TWO_PROCESSES: Final = 4 << 30


def query_processes_for(cores: int, memory_bytes: int = sys.maxsize) -> int:
    """Returns how many query processes to run with this many cores and this memory budget.

    A large machine has two cores for ingestion and two for each query process. A small one gets two
    processes if it has the memory, because short queries keep an interpreter on one core. It always
    gets one, so that queries don't compete with ingestion for the interpreter lock.
    """
    fitting = min(cores // 2 - 1, memory_bytes // _BYTES_PER_QUERY_PROCESS)
    least = 2 if cores >= 2 and memory_bytes >= _BYTES_FOR_TWO_PROCESSES else 1
    return max(least, min(fitting, PROCESSES_DEFAULT_MAX))


def starts_on_demand(cores: int, processes: int) -> bool:
    """True if the second of the default query processes should start only when it is needed.

    That is so on a small machine, where it has no cores of its own.
    """
    return processes == 2 and cores // 2 - 1 < processes


def leaf_share[T](settings: T, processes: int, tail_copies: int) -> T:
    """Divides a leaf's caches and threads among processes. Per-query limits are unchanged."""
    caches = "cache_bytes", "codes_bytes", "dictionary_bytes", "partials_bytes", "block_cache_bytes"
    share: Any = _divided(settings, processes, *caches, "query_threads")
    return cast(T, replace(share, tail_copies=tail_copies))


def aggregator_share[T](settings: T, processes: int) -> T:
    """Divides an aggregator's budgets among processes. Per-query limits are unchanged."""
    names = "query_threads", "gathered_total_bytes_max", "known_values_bytes"
    share: Any = _divided(settings, processes, *names)
    admission = _divided(share.admission, processes, "running_max", "waiting_max")
    return cast(T, replace(share, admission=admission))


def _divided[T](settings: T, processes: int, *names: str) -> T:
    parts = {name: -(-getattr(settings, name) // processes) for name in names}
    return cast(T, replace(cast(Any, settings), **parts))
