"""Measures the time, CPU and memory of loading files until their segments are merged."""

import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from bench.harness.alder import MERGED_S, SEAL_ROWS, Alder, await_rows
from bench.harness.memory import Peak

_STEP_S: Final = 0.25
_BUSY_CORES: Final = 0.5


class Cost(NamedTuple):
    """What a load took."""

    visible_s: float
    merged_s: float
    cpu_us_per_row: float
    peak_mb: float
    peak_pss_mb: float
    disk_mb: float


def load_cost(alder: Alder, files: Mapping[str, Path], counts: Mapping[str, int]) -> Cost:
    """Loads each file as the source of a new collection, until its segments are merged."""
    with Peak(alder.pid) as peak:
        begun_s, cpu_before_s = time.perf_counter(), alder.processor_s()
        for table, file in files.items():
            alder.plain.create_collection(table, source_urls=[f"file://{file}"])
        for table, count in counts.items():
            await_rows(alder.plain, table, count, _STEP_S)
        visible_s = time.perf_counter()
        merged_s, cpu_s = _last_change(alder, [one for one in files if counts[one] >= SEAL_ROWS])
    cpu_us = (cpu_s - cpu_before_s) / sum(counts.values()) * 1e6
    megabytes = peak.rss_bytes / 1e6, peak.pss_bytes / 1e6, sum(map(alder.leaf_bytes, files)) / 1e6
    return Cost(visible_s - begun_s, merged_s - begun_s, cpu_us, *megabytes)


def _last_change(alder: Alder, tables: list[str]) -> tuple[float, float]:
    """Waits until the server is at rest. Returns its time and CPU time at the last new segment."""
    seen: object = None
    active_s, cpu_s = changed = time.perf_counter(), alder.processor_s()
    while time.perf_counter() - active_s < MERGED_S:
        status = alder.plain.status()
        state = [(one.segments, one.tail_rows) for name in tables for one in status.shards(name)]
        before_s, cpu_s = cpu_s, alder.processor_s()
        # A long merge changes nothing in the status until it ends, but it keeps a core busy.
        if state != seen or cpu_s - before_s > _BUSY_CORES * _STEP_S:
            active_s = time.perf_counter()
        if state != seen:
            seen, changed = state, (active_s, cpu_s)
        time.sleep(_STEP_S)
    return changed
