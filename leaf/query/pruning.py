"""Excludes whole segments by their summaries, for all segments at once and without any read.

The rules are those of the index filter (:mod:`leaf.query.index_filter`) for zone maps, with each
segment as one zone.
"""

from collections.abc import Sequence
from functools import reduce

import numpy as np

from alder_common.fragments.merged_paths import field_path, merged_path
from leaf.indexes import zones
from leaf.query.index_filter import ABSENT, BIRTHS, IndexScope, columns_of
from leaf.rows.tombstones import Mask
from leaf.scan.conditions import NULL_TESTS, Condition, values_for
from leaf.segment.segment_list import Segments


def pruned(
    segments: Segments, within: Mask, wanted: Sequence[Condition], scope: IndexScope
) -> tuple[Mask, list[str]]:
    """Those segments ``within`` that may have a matching row, and the access paths that helped."""
    paths: list[str] = []
    for condition in wanted if segments else ():
        found = _possible(segments, condition, scope)
        if found and found[0] is segments.none:
            return segments.none, paths + found[1]
        if found and (within > found[0]).any():
            within = within & found[0]
            paths += found[1]
    return within, paths


def _possible(
    segments: Segments, condition: Condition, scope: IndexScope
) -> tuple[Mask, list[str]] | None:
    """None if summaries exclude no segment."""
    path, operator = condition.path, condition.operator
    if (row_ids := scope.row_ids_of(condition)) is not None:
        return segments.may_have(row_ids), [f"{BIRTHS}({path})"]
    if condition.tags or zones.KIND in scope.excluded_indexes:
        return None
    if condition.branches:
        every = np.ones(len(segments), np.bool_)
        masks, paths = zip(
            *(pruned(segments, every, one, scope) for one in condition.branches), strict=True
        )
        return reduce(np.logical_or, masks), [path for own in paths for path in own]
    columns = {"_time": "timestamp"} if path == "_time" else columns_of(condition, scope)
    if not columns or (operator in NULL_TESTS and len(columns) > 1):
        return None
    possible, present, mixed = segments.none, False, len(columns) > 1
    for name, tag in columns.items():
        values = () if operator in NULL_TESTS else values_for(condition, tag, mixed)
        if values is None and not merged_path(path):
            return None
        if values is None:
            possible = possible | (segments.bounds(name).nulls < segments.bounds(name).sizes)
            continue
        whole, common, is_filled = segments.extent(name)
        outcome = zones.outcome(whole, common, operator, values) if values else None
        if outcome and is_filled:
            return None
        if outcome is False:
            present = True
        elif values or operator in NULL_TESTS:
            bounds = segments.bounds(name)
            possible = possible | (own := zones.matches(bounds, operator, values)[0])
            present = present or bool(((bounds.nulls < bounds.sizes) > own).any())
    return possible, [f"{zones.PATH if present else ABSENT}({field_path(path)})"]
