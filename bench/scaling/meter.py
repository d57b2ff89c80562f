"""Measures the CPU time, calls and bytes of each role of a local cluster."""

import time
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import psutil

from bench.scaling.relays import Relays

ROLES: Final = ("aggregator", "leaf", "tailer", "controller")
IDLE_S: Final = 3.0


@dataclass(frozen=True, slots=True)
class Usage:
    """What one unit of work costs, beyond what idle nodes use.

    ``amounts`` is keyed by role and measure. The measures are `cpu_s` and those of the relays.
    """

    amounts: Mapping[tuple[str, str], float]
    wall_s: float

    def total(self, measure: str) -> float:
        """The sum of a measure over all roles."""
        return sum(self.amounts.get((role, measure), 0.0) for role in ROLES)


class Meter:
    """Measures the nodes among this process's children whose files are under ``folder``."""

    def __init__(self, folder: str, relays: Relays | None = None) -> None:
        self._relays = relays
        self._nodes = [
            (role, one)
            for one in psutil.Process().children()
            if any(word.startswith(folder) for word in one.cmdline())
            for role in set(ROLES).intersection(one.cmdline())
        ]
        self._idle: Mapping[tuple[str, str], float] = {}

    def measure_idle(self, seconds: float = IDLE_S) -> Usage:
        """The usage per second without work. It is subtracted from later measurements."""
        self._idle = {}
        idle = self.measure(lambda: time.sleep(seconds), units=seconds)
        self._idle = idle.amounts
        return idle

    def measure(self, work: Callable[[], object], times: int = 1, units: float = 1) -> Usage:
        """Calls ``work`` some times. Each call does that many ``units`` of work."""
        before, begun_s = self._totals(), time.monotonic()
        for _ in range(times):
            work()
        after, taken_s = self._totals(), time.monotonic() - begun_s
        amounts = {
            key: max(total - before[key] - self._idle.get(key, 0.0) * taken_s, 0) / times / units
            for key, total in after.items()
        }
        return Usage(amounts, taken_s / times / units)

    def _totals(self) -> Counter[tuple[str, str]]:
        totals = Counter(dict(self._relays.totals) if self._relays else {})
        for role, node in self._nodes:
            for process in [node, *node.children(recursive=True)]:
                with suppress(psutil.NoSuchProcess):
                    totals[role, "cpu_s"] += sum(process.cpu_times()[:4])
        return totals
