"""Histograms of how long the stages of appends, pushes and queries take.

The histograms are in memory that forked processes share, with one row per process, so that one
metrics port covers the whole server. No lock is needed, because each process writes only its own
row, and the interpreter does not switch threads while it adds to a cell.
"""

import mmap
import time
from bisect import bisect_left
from collections.abc import Iterator
from contextlib import contextmanager
from enum import IntEnum
from itertools import accumulate
from typing import Final

PROCESSES_MAX: Final = 74
"""The writer process, 64 query processes, the log process and 8 tailer processes."""
BOUNDS_S: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 10, 60)
_ROW: Final = len(BOUNDS_S) + 2


class Timed(IntEnum):
    """The operations and stages that have a latency histogram, such as ``QUERY_PLAN``.

    The ``ANSWER_*`` members instead group queries by what the leaves send to the aggregator (see
    :class:`alder.rpc.plan_classes.PlanClass`).
    """

    APPEND_TOTAL = 0
    APPEND_WRITE = 1
    PUSH_DECODE = 2
    PUSH_WAIT = 3
    PUSH_APPLY = 4
    QUERY_TOTAL = 5
    QUERY_WAIT = 6
    QUERY_PLAN = 7
    QUERY_LEAVES = 8
    QUERY_FINISH = 9
    ANSWER_PARTIALS = 10
    ANSWER_ROWS = 11
    ANSWER_GATHER = 12
    ANSWER_NONE = 13
    FRAGMENT_TOTAL = 14
    SEGMENT_SEAL = 15
    SEGMENT_MERGE = 16


def shared_cells(count: int) -> memoryview[float]:
    """Allocates zeroed floats that are shared with processes forked later.

    A memoryview is used because updating one element is faster than with numpy.
    """
    return memoryview(mmap.mmap(-1, 8 * count)).cast("d")


class Latencies:
    """The latency histograms of all timed stages.

    Each histogram has a count per bucket, a count of durations above the last bucket, and the sum
    of all durations.
    """

    def __init__(self) -> None:
        self._cells = [shared_cells(PROCESSES_MAX * _ROW) for _ in Timed]
        self.process = 0
        """The row of the shared histograms that this process writes to."""

    def observe(self, stage: Timed, seconds: float) -> None:
        """Adds a duration to its histogram."""
        cells, first = self._cells[stage], self.process * _ROW
        cells[first + bisect_left(BOUNDS_S, seconds)] += 1
        cells[first + _ROW - 1] += seconds

    @contextmanager
    def timing(self, stage: Timed) -> Iterator[None]:
        """Adds the duration of the ``with`` block to a histogram, unless the block raises."""
        begun_s = time.monotonic()
        yield
        self.observe(stage, time.monotonic() - begun_s)

    def totals(self, stage: Timed) -> tuple[list[float], float]:
        """Returns the cumulative bucket counts and the total time, summed over all processes."""
        *counts, sum_s = (sum(self._cells[stage][column::_ROW]) for column in range(_ROW))
        return list(accumulate(counts)), sum_s


LATENCIES: Final = Latencies()
