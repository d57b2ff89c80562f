"""Chooses the default number of query processes, and divides memory and threads among them."""

import os
import sys
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from aggregator.protection.admission import AdmissionSettings
from alder_server.serve.standalone import StandaloneSettings

PROCESSES_DEFAULT_MAX: Final = 4
"""With more processes, each would get too small a share of the default caches and threads."""


def usable_cores(quota: Path = Path("/sys/fs/cgroup/cpu.max")) -> int:
    """The number of cores that this process may use on Linux, within its container's limit."""
    cores = len(os.sched_getaffinity(0))
    with suppress(OSError, ValueError):
        allowed_us, period_us = map(int, quota.read_text().split())
        cores = min(cores, allowed_us // period_us)
    return cores


def default_query_processes() -> int:
    """Returns the default number of query processes for this machine.

    It is 0 outside Linux, because only Linux spreads a port's connections over processes.
    """
    return query_processes_for(usable_cores()) if sys.platform == "linux" else 0


def query_processes_for(cores: int) -> int:
    """Returns how many query processes to run on a machine with ``cores`` cores.

    It allows two cores for the writer process and two for each query process. Even a small machine
    gets one query process, so that queries don't compete with ingest for the interpreter lock.
    """
    return max(1, min(cores // 2 - 1, PROCESSES_DEFAULT_MAX))


def share_of(settings: StandaloneSettings, processes: int) -> StandaloneSettings:
    """Divides the server's budgets among its query processes. Per-query limits are unchanged."""
    leaf, aggregator = settings.leaf, settings.aggregator

    def part(whole: int) -> int:
        return -(-whole // processes)

    return replace(
        settings,
        leaf=replace(
            leaf,
            cache_bytes=part(leaf.cache_bytes),
            codes_bytes=part(leaf.codes_bytes),
            dictionary_bytes=part(leaf.dictionary_bytes),
            partials_bytes=part(leaf.partials_bytes),
            block_cache_bytes=part(leaf.block_cache_bytes),
            query_threads=part(leaf.query_threads),
            # The writer process holds the live tails, and each query process a copy.
            tail_bytes_max=leaf.tail_bytes_max // (processes + 1),
        ),
        aggregator=replace(
            aggregator,
            admission=AdmissionSettings(
                part(aggregator.admission.running_max), part(aggregator.admission.waiting_max)
            ),
            query_threads=part(aggregator.query_threads),
            known_values_bytes=part(aggregator.known_values_bytes),
        ),
    )
