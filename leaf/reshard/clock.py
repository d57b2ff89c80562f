"""Derives the initial log time of a split or merged shard from the shards that it replaces.

A shard's log time decides which rows have expired (:mod:`leaf.rows.retention`). If it were derived
from the new shard's own rows, it could be earlier than before, and expired rows that are still
stored would reappear in query results. Once the new shard receives another row, it has the same log
time as if it had been built from the log.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace

import numpy as np

from alder_common.records.clock_records import CLOCK_PARTITION
from alder_common.records.folds import Fold
from leaf.reshard.parent import Parent
from leaf.rows.clock_marks import ClockMark
from leaf.rows.retention import StepStart
from leaf.rows.row_ids import places_of
from leaf.snapshot.view import ShardView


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
        floors = time.step_floors()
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
    floors = replace(parents[0].view.log_time, streams=tuple(joined)).step_floors()
    # The child's history must not reach back to cuts from which a parent has removed rows.
    for stream in np.flatnonzero(whole_from > floors).tolist():
        first = int(whole_from[stream])
        later = [replace(one, place=max(one.place, first)) for one in in_history[stream]]
        joined[stream] = _rising(before_history[stream] + later)
    return joined


def clock_marks(parents: Sequence[Parent]) -> list[ClockMark]:
    """The clock records of the new shard."""
    end = parents[0].child.at[CLOCK_PARTITION]
    return [mark for mark in _furthest(parents).log_time.marks if mark.offset < end]


def folds(parents: Sequence[Parent]) -> dict[int, Fold]:
    """The fold records of the new shard, by offset."""
    end = parents[0].child.at[CLOCK_PARTITION]
    return {at: fold for at, fold in _furthest(parents).folds.by_offset.items() if at < end}


def _furthest(parents: Sequence[Parent]) -> ShardView:
    """The parent that is furthest ahead has the shortest history, and so decides the child's."""
    return max((one.view for one in parents), key=lambda view: view.positions[CLOCK_PARTITION])


def _rising(starts: Iterable[StepStart]) -> tuple[StepStart, ...]:
    """Sorts the points at which log time steps begin, by their position in the partition.

    A point is dropped unless its time is later than the time of all earlier points.
    """
    found: list[StepStart] = []
    for start in sorted(starts, key=lambda one: (one.place, -one.time_us)):
        if not found or start.time_us > found[-1].time_us:
            found.append(start)
    return tuple(found)
