"""Benchmark statistics: percentiles, geometric means, and interleaved timing of systems."""

import math
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

RUNS_MIN: Final = 3


def percentile(samples: Sequence[float], share: float) -> float:
    """The nearest-rank percentile, for ``share`` between 0 and 1.

    Raises ValueError without samples.
    """
    if not samples:
        raise ValueError("no samples")
    ordered = sorted(samples)
    return ordered[max(math.ceil(share * len(ordered)) - 1, 0)]


def median(samples: Sequence[float]) -> float:
    """The 50th percentile."""
    return percentile(samples, 0.5)


def geometric_mean(values: Sequence[float]) -> float:
    """The geometric mean; all values must be above 0."""
    return math.exp(math.fsum(map(math.log, values)) / len(values))


def timed_s[T](run: Callable[[], T]) -> tuple[float, T]:
    """Calls ``run`` and returns the elapsed seconds and its result."""
    begun = time.perf_counter()
    result = run()
    return time.perf_counter() - begun, result


@dataclass(slots=True)
class Run[T]:
    """One system's timings in seconds, and the results of the same calls."""

    samples_s: list[float]
    results: list[T]

    @property
    def p50_ms(self) -> float:
        """The median in milliseconds."""
        return median(self.samples_s) * 1e3


def repeated[K, T](
    over: Callable[[], bool], tasks: Sequence[K], work: Callable[[K], T]
) -> dict[K, Run[T]]:
    """Cycles through all tasks until ``over()`` is true, completing at least one round."""
    runs: dict[K, Run[T]] = {task: Run([], []) for task in tasks}
    while not over() or not all(run.samples_s for run in runs.values()):
        for task, run in runs.items():
            taken_s, result = timed_s(lambda task=task: work(task))
            run.samples_s.append(taken_s)
            run.results.append(result)
    return runs


def interleaved[K, T](
    systems: Mapping[str, Callable[[K], T]], tasks: Sequence[K], budget_s: float, warm_up: bool
) -> dict[str, Run[T]]:
    """Runs every task on every system in turn, so that machine noise affects all equally.

    A system stops once it has ``RUNS_MIN`` samples and has used ``budget_s``, so only slow systems
    get fewer samples. With ``warm_up``, each system first runs the first task once, untimed. The
    order of the systems rotates with every task.
    """
    runs: dict[str, Run[T]] = {name: Run([], []) for name in systems}
    if warm_up:
        for work in systems.values():
            work(tasks[0])
    names = list(systems)
    for number, task in enumerate(tasks):
        turn = number % len(names)
        for name in names[turn:] + names[:turn]:
            run = runs[name]
            if len(run.samples_s) >= RUNS_MIN and sum(run.samples_s) >= budget_s:
                continue
            taken_s, result = timed_s(lambda name=name, task=task: systems[name](task))
            run.samples_s.append(taken_s)
            run.results.append(result)
    return runs
