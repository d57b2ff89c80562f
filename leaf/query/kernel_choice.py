"""Chooses between the kernels and DuckDB for an aggregation that both can run.

The kernels win if their inputs are cached: whole columns as codes of dictionaries that the leaf
shares. Building these takes several times as long as a scan, so no query does it for many rows.
DuckDB runs the query instead, and inputs that are needed again are built in the background.
"""

from collections.abc import Sequence
from enum import Enum
from typing import Final

from leaf.kernels.runner import KernelJob
from leaf.query.shard_read import ShardAtCut
from leaf.segment.reader import Segment

BUILT_ROWS_MAX: Final = 1 << 18
"""A query may always build the inputs for this many rows, such as those of new segments."""
_BUILT_SHARE: Final = 8
"""It may also build them for 1/N of the rows that DuckDB would have to scan."""
_DISTINCT_FACTOR: Final = 8
"""With DISTINCT, building beats a scan, so a query may build for this many times more rows."""
_SELECTIVE_SHARE: Final = 32
_PASS_ROWS_MAX: Final = 1 << 23
"""Above this many rows, a scan of the 1/N that indexes leave beats a pass over cached columns."""


class Choice(Enum):
    """What runs an aggregation."""

    KERNELS = "kernels"
    ENGINE = "engine"
    INPUTS_MISSING = "engine, because the kernels' inputs are missing"
    BUILD_INPUTS = "engine, while the kernels' inputs are built"


def choose(shards: Sequence[ShardAtCut], job: KernelJob) -> Choice:
    """Chooses how to run an aggregation, and marks the tasks that indexes rule out.

    Raises AlderError: CORRUPT, DEADLINE.
    """
    rows = sum(shard.rows_total for shard in shards)
    if rows <= BUILT_ROWS_MAX or job.has_all_partials():
        return Choice.KERNELS
    candidates = _candidates(shards) if rows > _PASS_ROWS_MAX else None
    if candidates is not None and candidates * _SELECTIVE_SHARE <= rows:
        return Choice.ENGINE
    missing = job.missing()
    if missing is None:
        return Choice.ENGINE
    if not missing.rows:
        return Choice.KERNELS
    if candidates is None:
        candidates = _candidates(shards)
    is_distinct = any(call.distinct for call in job.fragment.aggregation.aggregates)
    built_max = min(BUILT_ROWS_MAX, candidates * _SELECTIVE_SHARE)
    if is_distinct:
        built_max = max(built_max, min(BUILT_ROWS_MAX * _DISTINCT_FACTOR, 2 * candidates))
    if missing.rows <= max(built_max, candidates // _BUILT_SHARE):
        return Choice.KERNELS
    return Choice.BUILD_INPUTS if job.is_worth_building(missing) else Choice.INPUTS_MISSING


def is_selective(shards: Sequence[ShardAtCut]) -> bool:
    """True if there are many rows, and indexes leave so few that no cache would save much."""
    rows = sum(shard.rows_total for shard in shards)
    return rows > BUILT_ROWS_MAX and _candidates(shards) * _SELECTIVE_SHARE <= rows


def _candidates(shards: Sequence[ShardAtCut]) -> int:
    """Counts the rows that indexes leave, and marks the tasks that have none."""
    total = 0
    for shard in shards:
        for task in shard.tasks:
            part, rows = task.selected.part, task.selected.rows_count
            if isinstance(part, Segment) and shard.filter.wanted:
                rows = min(rows, shard.filter.of_segment(part).count)
                task.pruned = not rows
            total += rows
    return total
