"""Estimates how many rows meet a fragment's conditions, from indexes and zone maps alone.

Aggregators order the stages of a join by these estimates (Estimate in ``leaf.proto``). Conditions
on different paths are taken to be independent, and the live tail to be like the segments.
"""

from collections import defaultdict
from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from alder.catalog.field_types import column_name
from alder.v1 import leaf_pb2
from leaf.format.dictionary import TERMS_MAX
from leaf.query.index_filter import IndexScope, filter_by_indexes
from leaf.query.model import FragmentResult
from leaf.query.pruning import pruned
from leaf.query.shard_read import ShardAtCut
from leaf.scan.conditions import Condition
from leaf.segment.reader import Segment
from leaf.segment.segment_list import Segments


def estimated(shards: Sequence[ShardAtCut], fragment: leaf_pb2.Fragment) -> FragmentResult:
    """The result of a fragment that asks for an estimate. Raises AlderError(CORRUPT)."""
    rows, decided = 0.0, fragment.terms_exact
    for shard in shards:
        by_path: dict[str, list[Condition]] = defaultdict(list)
        for condition in shard.filter.wanted:
            by_path[condition.path].append(condition)
        decided = decided and len(shard.filter.wanted) == len(fragment.terms)
        own = float(shard.rows_total)
        for conditions in by_path.values() if own else ():
            share = _share(shard.view.segments, conditions, shard.filter.scope)
            own *= 1 if share is None else share
            decided = decided and share is not None
        rows += own
    result = {"n": [round(rows)], "decided": [decided]}
    every = [shard.view.segments for shard in shards]
    for binding in fragment.columns:
        if binding.name in fragment.estimate.columns:
            names = [column_name(tag, binding.path) for tag in binding.types]
            counts = (distinct_values(_fullest(every, one), one) for one in names)
            result[binding.name] = [max(counts, default=0)]
    return FragmentResult(pa.table(result))


def _fullest(shards: Sequence[Segments], name: str) -> list[Segment]:
    """The segment of each shard that has the most values in a column."""
    return [own[int((own.rows - own.bounds(name).nulls).argmax())] for own in shards if own]


def _share(segments: Segments, conditions: Sequence[Condition], scope: IndexScope) -> float | None:
    """The share of rows that may meet the conditions on one path; None if no index can tell."""
    rows, every = int(segments.rows.sum()), np.ones(len(segments), np.bool_)
    counts: dict[str, int] = {}
    is_known = False
    for condition in conditions:
        # One condition at a time, because an intersection would read the rows of each.
        possible = segments.chosen(pruned(segments, every, [condition], scope)[0])
        found = [filter_by_indexes(segment, [condition], scope) for segment in possible]
        count, kind = sum(one.count for one in found), condition.operator[0]
        is_known = is_known or count < rows or any(one.exact for one in found)
        counts[kind] = min(count, counts.get(kind, rows))
    if not is_known:
        return None
    if "<" in counts and ">" in counts and not conditions[0].tags:
        # Each value meets one bound of a range, and those inside it meet both.
        path = conditions[0].path
        names = [column_name(tag, path) for tag in scope.fields.get(path, ())]
        values = sum(rows - int(segments.bounds(name).nulls.sum()) for name in names)
        nulls = rows - values if names else 0
        counts["<"] = min(counts["<"], max(counts["<"] + counts[">"] - rows + nulls, 0))
    return min(counts.values()) / rows


def _values(segment: Segment, name: str) -> int:
    return segment.rows - segment.bounds(name).nulls if segment.has(name) else 0


def distinct_values(segments: Sequence[Segment], name: str) -> int:
    """The distinct values of a column in the segment with the most values, at a low estimate."""
    segment = max(segments, key=lambda one: _values(one, name), default=None)
    if segment is None or not segment.has(name) or not name.startswith(("int:", "string:")):
        return 0
    if segment.has_repeated_values(name):
        return segment.terms_count(name)
    # Values that repeat would have an index of terms, unless the collection's settings forbid it.
    bounds, found = segment.bounds(name), min(_values(segment, name) // 2, TERMS_MAX)
    if isinstance(bounds.low, int) and isinstance(bounds.high, int):
        return min(found, bounds.high - bounds.low + 1)
    return found
