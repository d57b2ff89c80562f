"""Derives the sizes of caches, the memory limits of queries and thread counts from one budget.

A reserve covers the interpreters and ingestion. The rest of the budget is divided among the caches
and the running queries. The derived values are only defaults: a value in the settings file wins.
This module imports no tier, because a node loads only its own.
"""

import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, cast

from alder.common_errors import invalid
from alder.system.resources import engine_threads, usable_cores, usable_memory_bytes

Table = Mapping[str, Any]

MIB: Final = 1 << 20
DEFAULT_SHARE: Final = 0.8
"""The default budget as a share of the usable memory. The rest is left to the file cache."""
BUDGET_BYTES_MIN: Final = 256 * MIB
INGEST_RESERVE_BYTES: Final = 1024 * MIB
"""For a process that writes shards: its buffers, and the workers that seal and merge."""
PROCESS_RESERVE_BYTES: Final = 256 * MIB
"""For a process that only runs queries: the interpreter, libraries and segment metadata."""

LEAF_CACHE_WEIGHTS: Final = {
    "cache_bytes": 26,
    "codes_bytes": 6,
    "dictionary_bytes": 5,
    "partials_bytes": 2,
}
_FRAGMENTS_WEIGHT: Final = 23
_KNOWN_VALUES_WEIGHT: Final = 1
_FINAL_STAGES_WEIGHT: Final = 23
_GATHERED_WEIGHT: Final = 14
LEAF_WEIGHT: Final = sum(LEAF_CACHE_WEIGHTS.values()) + _FRAGMENTS_WEIGHT
AGGREGATOR_WEIGHT: Final = _KNOWN_VALUES_WEIGHT + _FINAL_STAGES_WEIGHT + _GATHERED_WEIGHT

_QUERY_BYTES_WANTED: Final = 768 * MIB
"""If each query would get less memory than this, fewer queries run at the same time."""
_BUDGET_PER_WORKER_BYTES: Final = 4096 * MIB
"""A worker that seals or merges needs up to an eighth of this."""
_BULK_SEAL_BYTES: Final = 128 * MIB
"""The live tail of one segment in a bulk load. Each seal worker has one, while another fills."""
_QUERY_BYTES_MIN: Final = 64 * MIB
_PROCESS_LIMIT_BYTES_MIN: Final = 768 * MIB

logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class MemoryBudget:
    """The memory and cores of a node or a whole server.

    ``weight`` is the sum of the weights of the tiers that share the budget.
    """

    size_bytes: int
    reserve_bytes: int
    weight: int
    cores: int

    def share(self, weight: int) -> int:
        """The bytes for a consumer of this weight. The reserve takes at most half of the budget."""
        free_bytes = max(self.size_bytes - self.reserve_bytes, self.size_bytes // 2)
        return free_bytes * weight // self.weight

    def log(self) -> None:
        """Logs the budget, as a warning if it exceeds the usable memory."""
        usable_bytes = usable_memory_bytes()
        logger.log(
            logging.WARNING if self.size_bytes > usable_bytes else logging.INFO,
            "memory budget: %d MiB of %d MiB usable; usable cores: %d",
            self.size_bytes // MIB,
            usable_bytes // MIB,
            self.cores,
        )


def memory_budget(size_bytes: int, reserve_bytes: int, weight: int) -> MemoryBudget:
    """Returns this process's budget. If ``size_bytes`` is 0, the default size is used.

    Raises AlderError(INVALID_ARGUMENT) if the size is too small.
    """
    if size_bytes and size_bytes < BUDGET_BYTES_MIN:
        raise invalid(
            f"a memory budget of {size_bytes} bytes is too small; set --memory or memory_bytes "
            f"to at least {BUDGET_BYTES_MIN} ({BUDGET_BYTES_MIN // MIB}MiB)"
        )
    size_bytes = size_bytes or int(usable_memory_bytes() * DEFAULT_SHARE)
    return MemoryBudget(size_bytes, reserve_bytes, weight, usable_cores())


def leaf_defaults(
    budget: MemoryBudget, given: Table, processes: int = 0, leaves: int = 1
) -> dict[str, int]:
    """The defaults of a leaf's settings. ``given`` is the leaf's table in the settings file.

    A server's query ``processes`` divide the caches and threads among them, for all its ``leaves``
    together. Without query processes, each leaf has its own caches and threads.
    """
    copies = 1 if processes else leaves
    fragments_bytes = budget.share(_FRAGMENTS_WEIGHT) // copies
    threads, query_bytes = _queries(fragments_bytes, budget.cores, given, processes or 1)
    workers = max(1, min(budget.cores, budget.size_bytes // _BUDGET_PER_WORKER_BYTES) // leaves)
    seal_workers = given.get("seal_workers", max(1, workers // 2))
    tail_bytes = (seal_workers + 1) * _BULK_SEAL_BYTES
    return {
        **{name: budget.share(weight) // copies for name, weight in LEAF_CACHE_WEIGHTS.items()},
        "query_threads": threads,
        "scan_threads": budget.cores,
        "seal_workers": seal_workers,
        "merge_workers": workers,
        "old_segment_factor": max(
            1, min(4, 4 * budget.size_bytes // leaves // _BUDGET_PER_WORKER_BYTES)
        ),
        "apply_threads": max(2, workers // 2),
        "query_memory_bytes": query_bytes,
        "scan_bytes_max": fragments_bytes,
        "tail_bytes_max": min(tail_bytes, budget.size_bytes // 16 // leaves),
        "write_buffers_bytes": min(128 * MIB, budget.size_bytes // 32 // leaves),
    }


def aggregator_defaults(budget: MemoryBudget, given: Table, processes: int = 1) -> dict[str, Any]:
    """The defaults of an aggregator's settings, for all ``processes`` that run one together."""
    final_bytes, gathered_bytes = budget.share(_FINAL_STAGES_WEIGHT), budget.share(_GATHERED_WEIGHT)
    threads, query_bytes = _queries(final_bytes, budget.cores, given, processes)
    query_bytes = given.get("engine", {}).get("memory_bytes_max", query_bytes)
    return {
        "engine": {
            "memory_bytes_max": query_bytes,
            "result_memory_bytes_max": min(64 * MIB, query_bytes // 8),
            "threads": engine_threads(budget.cores, query_bytes),
        },
        "query_threads": threads,
        "known_values_bytes": budget.share(_KNOWN_VALUES_WEIGHT),
        "gathered_bytes_max": gathered_bytes // processes,
        # Whoever sets the limit for one query expects that every query may reach it.
        "gathered_total_bytes_max": 0 if "gathered_bytes_max" in given else gathered_bytes,
    }


def process_limit_bytes(leaves: Sequence[Any], aggregator: Any, *, ingests: bool) -> int:
    """The memory above which the watchdog stops the queries of a process.

    It is the sum of what the settings of the process's leaves and aggregator allow, so it also
    follows sizes from a settings file. ``aggregator`` is None if the process has none.
    """
    size_bytes = INGEST_RESERVE_BYTES if ingests else 0
    for leaf in leaves:
        size_bytes += sum(getattr(leaf, name) for name in LEAF_CACHE_WEIGHTS)
        size_bytes += max(leaf.query_threads * leaf.query_memory_bytes, leaf.scan_bytes_max)
    if aggregator is not None:
        size_bytes += PROCESS_RESERVE_BYTES + aggregator.known_values_bytes
        size_bytes += aggregator.query_threads * aggregator.engine.memory_bytes_max
        size_bytes += aggregator.gathered_total_bytes_max or (
            aggregator.admission.running_max * aggregator.gathered_bytes_max
        )
    return max(size_bytes, _PROCESS_LIMIT_BYTES_MIN)


def _queries(pool_bytes: int, cores: int, given: Table, processes: int) -> tuple[int, int]:
    """Returns how many queries run at the same time, and the part of the pool that each may use.

    Even on two cores four queries run if memory allows, so that short ones need not wait.
    """
    threads = max(2, min(max(cores, 4), pool_bytes // _QUERY_BYTES_WANTED))
    threads = given.get("query_threads", threads)
    # Each process rounds its share of the threads up.
    running = max(1, -(-threads // processes)) * processes
    return threads, max(pool_bytes // running, _QUERY_BYTES_MIN)


def with_defaults[T](settings: T, given: Table, defaults: Table) -> T:
    """Returns the dataclass ``settings``, with ``defaults`` for the fields that ``given`` lacks."""
    changes = {}
    for name, default in defaults.items():
        if isinstance(default, Mapping):
            changes[name] = with_defaults(getattr(settings, name), given.get(name, {}), default)
        elif name not in given:
            changes[name] = default
    return cast(T, replace(cast(Any, settings), **changes))
