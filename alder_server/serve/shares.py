"""How many query processes a server has, and the share of its budgets that each one gets."""

import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from aggregator.protection.admission import AdmissionSettings
from alder_server.serve.standalone import StandaloneSettings

CORES_MIN: Final = 4
"""On fewer cores the processes would only take turns, and handing rows over costs time."""
PROCESSES_DEFAULT_MAX: Final = 4
"""With more, each would have too little of the default caches and threads."""


def usable_cores(quota: Path = Path("/sys/fs/cgroup/cpu.max")) -> int:
    """The cores of this process, within the limit of its container; 1 where Linux does not run.

    Only Linux spreads the connections of a port over several processes.
    """
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else 1
    with suppress(OSError, ValueError):
        allowed_us, period_us = map(int, quota.read_text().split())
        cores = min(cores, allowed_us // period_us)
    return cores


def query_processes_for(cores: int) -> int:
    """The default: two cores for applying and sealing, and two for each query process."""
    return 0 if cores < CORES_MIN else min(cores // 2 - 1, PROCESSES_DEFAULT_MAX)


def share_of(settings: StandaloneSettings, processes: int) -> StandaloneSettings:
    """The settings of each process where so many answer queries. Limits of one query stay."""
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
            # The applying process has the live tails, and each of the others a copy.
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
