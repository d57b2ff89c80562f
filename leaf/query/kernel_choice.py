"""Chooses between the kernels and DuckDB for an aggregation that both can run.

The kernels read whole columns, with keys as codes of dictionaries that the leaf shares, and cache
these inputs. A query builds missing inputs itself if that costs about as much as a scan. If indexes
leave few rows, or the keys may have too many values, DuckDB runs the query instead, and inputs that
are needed again are built in the background. The top-N groups of nearly unique keys need no codes.
"""

from collections.abc import Sequence
from enum import Enum
from math import prod
from typing import Final

from alder_common.fragments.physical_plan import SELECTIVE_SHARE
from leaf.format.dictionary import TERMS_MAX
from leaf.kernels.runner import KernelJob
from leaf.kernels.states import is_number
from leaf.kernels.unique_keys import grouping_name, seem_unique
from leaf.query.estimate import distinct_values
from leaf.query.shard_read import ShardAtCut
from leaf.scan.row_values import plain_column
from leaf.scan.unsupported import Unsupported
from leaf.segment.reader import Segment
from leaf.windows.window import Window

BUILT_ROWS_MAX: Final = 1 << 18
"""A query may always build the inputs for this many rows, such as those of new segments."""
_BUILT_SHARE: Final = 8
"""It may also build them for 1/N of the rows that DuckDB would have to scan."""
_SCANNED_SHARE: Final = 4
"""With few groups, building beats a scan of 1/N of the rows."""
_BUILT_FACTOR: Final = 64
"""Bounds the work that is lost if the kernels give up, as a multiple of BUILT_ROWS_MAX."""
_SEARCHED_ROWS_FEW: Final = 1 << 10
_SEARCHED_SHARE: Final = 1 << 13
"""DuckDB reads a page of strings to test a candidate for words. For more than 1/N of the rows, that
costs as much as a pass over all rows."""
_NARROW_BYTES_MAX: Final = 16
_COPIED_FACTOR: Final = 4
_GROUPS_FEW: Final = 1 << 16
_HASHED_BYTES: Final = 16
"""The memory for each key or aggregate of a row whose keys are hashed."""
_PASS_ROWS_MAX: Final = 1 << 23
"""Above this many rows, a scan of the 1/N that indexes leave beats a pass over cached columns."""


class Choice(Enum):
    """What runs an aggregation. The values for DuckDB give the reason."""

    KERNELS = "kernels"
    INPUTS_MISSING = "a scan costs less than building the inputs"
    BUILD_INPUTS = "the inputs are being built in the background"


def choose(shards: Sequence[ShardAtCut], job: KernelJob, has_words: bool) -> Choice:
    """Chooses how to run an aggregation, and marks the tasks that indexes rule out.

    ``has_words``: the kernels can evaluate a condition on words without reading the strings.
    Raises Unsupported, and AlderError: CORRUPT, DEADLINE.
    """
    rows = sum(shard.rows_total for shard in shards)
    if rows <= BUILT_ROWS_MAX or job.has_all_partials():
        return Choice.KERNELS
    job.reader.cancellation.may_take_long()
    if job.window and job.is_moving:
        rows = job.window.rows
        if 0 < 2 * job.missing().rows <= rows:
            return Choice.KERNELS  # Most partials are there, whereas DuckDB would read all rows.
    candidates = _candidates(shards) if has_words or rows > _PASS_ROWS_MAX else None
    few = max(_SEARCHED_ROWS_FEW, rows // _SEARCHED_SHARE)
    saves_strings = has_words and (candidates or 0) > few and _reads_narrow_columns(job)
    if saves_strings:
        candidates = rows
    if candidates is not None and candidates * SELECTIVE_SHARE <= rows:
        raise Unsupported("indexes leave few rows")
    missing = job.missing()
    if _has_unique_keys(shards, job, bool(missing.rows)):
        job.reader.unique_keys.add(grouping_name(job.plan()))
        return Choice.KERNELS
    if not missing.rows:
        return Choice.KERNELS
    if candidates is None:
        candidates = _candidates(shards)
        if any(task.pruned for task in job.tasks):
            missing = job.missing()
    built_max = min(BUILT_ROWS_MAX, candidates * SELECTIVE_SHARE)
    if missing.rows > built_max and job.fits(missing) and _is_cheap_to_build(job, saves_strings):
        built_max = min(candidates * _SCANNED_SHARE, BUILT_ROWS_MAX * _BUILT_FACTOR)
    if missing.rows <= max(built_max, candidates // _BUILT_SHARE):
        return Choice.KERNELS
    return Choice.BUILD_INPUTS if job.is_worth_building(missing) else Choice.INPUTS_MISSING


def is_selective(shards: Sequence[ShardAtCut], window: Window) -> bool:
    """True if there are many rows, and indexes leave so few that no cache would save much."""
    rows = window.rows if window.motion else sum(shard.rows_total for shard in shards)
    return rows > BUILT_ROWS_MAX and _candidates(shards) * SELECTIVE_SHARE <= rows


def _has_unique_keys(shards: Sequence[ShardAtCut], job: KernelJob, lacks_inputs: bool) -> bool:
    """True if the first groups of many rows are wanted, and most rows have a group of their own."""
    plan = job.plan()
    if plan.top is None or plan.distinct is not None or not plan.keys or job.is_moving:
        return False
    known = job.kernels.inputs.are_unique.get(name := grouping_name(plan))
    if known is False or not (lacks_inputs or len(plan.keys) > 1):
        return False
    rows = sum(task.selected.rows_count for task in job.tasks)
    if rows * (len(plan.keys) + len(plan.states)) * _HASHED_BYTES > job.kernels.codes_bytes:
        return False
    if not _reads_narrow_columns(job) or _candidates(shards) * _SCANNED_SHARE < rows:
        return False
    if known is None:
        part = max((task.shard_part for task in job.tasks), key=lambda one: one.data.rows)
        segments = [part.data] if isinstance(part.data, Segment) else []
        counts = (
            0 if key.sql else distinct_values(segments, key.stored or "") for key in plan.keys
        )
        known = prod(count or rows for count in counts) >= min(part.data.rows, TERMS_MAX) // 2
        known = known and seem_unique(plan.keys, part, job.reader)
        job.kernels.inputs.are_unique.put(name, known)
    return known


def _reads_narrow_columns(job: KernelJob) -> bool:
    """True if, apart from its words, an aggregation reads numbers and codes in most rows."""
    plan = job.plan()
    conditions = [*plan.conditions, *(one.only for one in plan.states if one.only)]
    values = [*plan.grouped_by, *(one.argument for one in plan.states if one.argument)]
    values += [one.value for one in conditions if not one.words]
    names = [plain_column(binding) for one in values for binding in one.bindings]
    parts = (task.selected.part for task in job.tasks if not task.pruned)
    wide = (
        part.rows
        for part in parts
        if isinstance(part, Segment)
        and any(not name or part.row_bytes(name) > _NARROW_BYTES_MAX for name in names)
    )
    return sum(wide) <= BUILT_ROWS_MAX


def _is_cheap_to_build(job: KernelJob, saves_strings: bool) -> bool:
    """True if building an aggregation's inputs costs about as much time and memory as a scan."""
    plan, parts = job.plan(), [task.selected.part for task in job.tasks if not task.pruned]
    segments = [part for part in parts if isinstance(part, Segment)]
    # Checks read a column in the form in which it is cached, so codes don't become strings.
    checked = {one.value.stored for one in plan.conditions if one.checks}
    lengths = (one.argument for one in plan.states if one.argument and one.argument.is_byte_length)
    unread = {one.stored for one in lengths} - {one.stored for one in plan.grouped_by}
    size_bytes = sum(
        part.rows * (part.cached_row_bytes(name) if name in checked else part.row_bytes(name))
        for part in segments
        for name in (() if saves_strings else job.projected.needs.stored)
        if name not in unread
    )
    names = [key.stored for key in plan.grouped_by if key.stored and not key.sql]
    # Strings without a stored dictionary are copied several times on their way into a shared one.
    strings = [name for name in names if name.startswith("string:")]
    copied = sum(
        s.rows for name in strings for s in segments if s.has(name) and not s.is_coded(name)
    )
    if size_bytes > job.kernels.codes_bytes or copied > BUILT_ROWS_MAX * _COPIED_FACTOR:
        return False
    # The kernels would refuse a decimal only after they have filtered all rows.
    arguments = (one.argument for one in plan.states if one.state.function != "count")
    if not all(is_number(job.reader.kind(one)) for one in arguments if one):
        return False
    stored = (str(key.stored) for key in plan.keys if key.stored in names)
    counts = (distinct_values(segments, name) for name in stored)
    return len(plan.keys) < 2 or prod(count or 1 for count in counts) <= _GROUPS_FEW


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
