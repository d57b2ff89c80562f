"""Separates the few *odd rows*, which have a field in one of its rare types, from the usual rows.

A fragment may come with a simpler form for the usual rows (:mod:`aggregator.reads.usual_rows`). An
aggregate runs in that form on these, in its general form on the odd rows, and the partials are put
together. For a selection, the simpler form only finds the usual rows that are worth reading.
"""

from dataclasses import replace
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.v1 import leaf_pb2
from leaf.kernels.top_groups import NONE_REQUESTED, RequestedGroups
from leaf.query.shard_read import ShardAtCut
from leaf.scan.tasks import ScanTask
from leaf.scan.unsupported import Unsupported
from leaf.snapshot.rare_values import RareValues
from leaf.snapshot.selection import SelectedRows

_INTEGERS: Final = "BIGINT"


def usual_form(fragment: leaf_pb2.Fragment) -> leaf_pb2.Fragment:
    """A copy of the fragment's form for the usual rows."""
    usual = leaf_pb2.Fragment()
    usual.CopyFrom(fragment.usual)
    usual.time_zone = fragment.time_zone
    return usual


def odd_tasks(shard: ShardAtCut, rare: RareValues) -> list[ScanTask]:
    """The visible odd rows of the parts that may match. Raises AlderError(CORRUPT)."""
    places = sorted(rare.places.intersection(shard.places))
    tasks = (*map(shard.task_at, places), *shard.tail_tasks)
    found = (replace(one, selected=rare.among(one.selected)) for one in tasks)
    return [one for one in found if one.selected.rows_count]


def keep_candidates(shard: ShardAtCut, usual: ShardAtCut, rare: RareValues) -> None:
    """Narrows a shard to its odd rows and to those that are left in ``usual``."""
    odd = odd_tasks(shard, rare)
    left = (replace(one, selected=usual.filter.matching(one.selected)[0]) for one in usual.tasks)
    by_part: dict[int, list[ScanTask]] = {}
    for task in (*left, *odd):
        by_part.setdefault(id(task.selected.part), []).append(task)
    shard.tasks = [_united(*own) for own in by_part.values()]
    shard.access_paths |= usual.access_paths


def _united(task: ScanTask, other: ScanTask | None = None) -> ScanTask:
    if other is None:
        return task
    rows = np.concatenate([task.selected.numbers(), other.selected.numbers()])
    return replace(task, selected=SelectedRows(task.selected.part, np.sort(rows, kind="stable")))


def check_distinct_counts(usual: leaf_pb2.Fragment, odd: pa.Table) -> None:
    """Raises Unsupported if a value may be counted among both kinds of rows."""
    counts = (odd[one.name] for one in usual.aggregation.aggregates if one.distinct)
    if any(pc.sum(one).as_py() for one in counts):
        raise Unsupported("odd rows have values that are counted with DISTINCT")


def without_empty_total(usual: leaf_pb2.Fragment, odd: pa.Table) -> pa.Table:
    """Drops the one partial of an aggregate without keys, if it adds nothing to the others."""
    if not usual.HasField("aggregation") or usual.aggregation.keys:
        return odd
    counts = {one.name for one in usual.aggregation.aggregates if one.function.startswith("count")}
    is_empty = all(
        not pc.sum(states).as_py() if name in counts else states.null_count == len(odd)
        for name, states in zip(odd.column_names, odd.columns, strict=True)
    )
    return odd.slice(0, 0) if is_empty else odd


def request_groups(
    usual: leaf_pb2.Fragment, requested: RequestedGroups, odd: pa.Table
) -> RequestedGroups:
    """The groups that the usual rows must give beside the groups ``odd``. Changes ``usual``."""
    if not (len(odd) and usual.aggregation.HasField("top")):
        return (
            replace(requested, keys=_usual_keys(usual, requested.keys))
            if requested.keys
            else requested
        )
    if requested is not NONE_REQUESTED:
        # The search across leaves takes each row for a leaf's whole share of its group.
        return RequestedGroups(all_groups=True)
    # An odd row may push its group out of the first ones. The number is rounded up, because it is a
    # part of the name of cached partials.
    usual.aggregation.top.rows += 1 << len(odd).bit_length()
    return RequestedGroups(keys=_usual_keys(usual, odd))


def _usual_keys(usual: leaf_pb2.Fragment, groups: pa.Table) -> pa.Table:
    """Keys for at least the usual groups among these. A fraction becomes some integer."""
    integers = {one.name for one in usual.columns if one.sql_type == _INTEGERS}
    return pa.table(
        {
            key.name: groups[key.name].cast(pa.int64(), safe=False)
            if not key.value.sql and key.value.columns[0] in integers
            else groups[key.name]
            for key in usual.aggregation.keys
        }
    )


def join_partials(usual: pa.Table, odd: pa.Table) -> pa.Table:
    """The partials of all rows, in the columns of the general form."""
    columns = [
        usual[one.name].cast(one.type)
        if one.name in usual.column_names
        else pa.nulls(len(usual), one.type)
        for one in odd.schema
    ]
    return pa.concat_tables([pa.table(columns, schema=odd.schema), odd])
