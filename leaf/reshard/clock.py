"""Derives the initial log time of a split or merged shard from the shards that it replaces.

A shard's log time decides which rows have expired (:mod:`leaf.rows.retention`). If it were derived
from the new shard's own rows, it could be earlier than before, and expired rows that are still
stored would reappear in query results. Once the new shard receives another row, it has the same log
time as if it had been built from the log.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace

import numpy as np

from leaf.reshard.parent import Parent
from leaf.rows.retention import StepStart
from leaf.rows.row_ids import places_of


def step_starts(parents: Sequence[Parent]) -> list[tuple[StepStart, ...]]:
    """Computes the log time of the new shard from the log times of the old shards.

    Log time advances in fixed steps. For each source partition, the result lists the positions at
    which the steps begin.
    """
    count = len(parents[0].child.streams)
    before_history: list[list[StepStart]] = [[] for _ in range(count)]
    in_history: list[list[StepStart]] = [[] for _ in range(count)]
    whole_from = np.zeros(count, dtype=np.int64)
    for parent in parents:
        time, ends = parent.view.log_time, places_of(parent.ends)
        floors = places_of(time.floor())
        for stream, starts, floor, end in zip(
            parent.numbers, time.streams, floors, ends, strict=True
        ):
            before_history[stream] += (one for one in starts if one.place < floor)
            in_history[stream] += (
                one for one in starts if floor <= one.place <= max(floor, end - 1)
            )
        if parent.rows_removed:
            np.maximum.at(whole_from, parent.numbers, floors)
    joined = [_rising(old + new) for old, new in zip(before_history, in_history, strict=True)]
    floors = places_of(replace(parents[0].view.log_time, streams=tuple(joined)).floor())
    # The child's history must not reach back to cuts from which a parent has removed rows.
    for stream in np.flatnonzero(floors < whole_from).tolist():
        first = int(whole_from[stream])
        later = [replace(one, place=max(one.place, first)) for one in in_history[stream]]
        joined[stream] = _rising(before_history[stream] + later)
    return joined


def _rising(starts: Iterable[StepStart]) -> tuple[StepStart, ...]:
    """Sorts the points at which log time steps begin, by their position in the partition.

    A point is dropped unless its time is later than the time of all earlier points.
    """
    found: list[StepStart] = []
    for start in sorted(starts, key=lambda one: (one.place, -one.step)):
        if not found or start.step > found[-1].step:
            found.append(start)
    return tuple(found)
