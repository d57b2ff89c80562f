"""Applies an aggregation's conditions to a whole segment, or to a chunk of the live tail.

Conditions on columns of numbers or dictionary codes go through the row filter. DuckDB evaluates all
others, and its result is cached as one flag per row.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from leaf.format.segment_meta import Index
from leaf.kernels.column_codes import FLAGS, ColumnCodes
from leaf.kernels.grouping import Mask
from leaf.scan.checks import Comparison
from leaf.scan.conditions import EQUAL_OR_IN
from leaf.scan.row_filter import RowCondition
from leaf.scan.row_values import Rows, ShardPart
from leaf.scan.unsupported import Unsupported
from leaf.segment.reader import Segment

_SHARE_MASKED_MIN: Final = 0.2
"""If more rows match, grouping all rows under a mask is cheaper than picking them."""


@dataclass(frozen=True, slots=True)
class MatchingRows:
    """The rows that match: ``rows`` has their numbers, or ``mask`` marks them; else all do."""

    count: int
    rows: Rows | None = None
    mask: Mask | None = None


def matching_rows(
    part: ShardPart, rows: Rows | None, conditions: Sequence[RowCondition], columns: ColumnCodes
) -> MatchingRows:
    """The rows among ``rows`` (None: all) that meet every condition. Raises like mask_of."""
    mask: Mask | None = None
    for condition in conditions if part.data.rows else ():
        found = mask_of(part, condition, columns)
        mask = found if mask is None else mask & found
        if not mask.any():
            break
    if rows is not None:
        rows = rows if mask is None else rows[mask[rows]]
        return MatchingRows(len(rows), rows)
    if mask is None or (count := int(np.count_nonzero(mask))) == len(mask):
        return MatchingRows(part.data.rows)
    if count < _SHARE_MASKED_MIN * len(mask):
        return MatchingRows(count, np.flatnonzero(mask))
    return MatchingRows(count, mask=mask)


def mask_of(part: ShardPart, condition: RowCondition, columns: ColumnCodes) -> Mask:
    """Which rows of a part meet a condition. Raises Unsupported, AlderError: CORRUPT, DEADLINE."""
    found = None
    if not isinstance(part.data, Segment) or _checked_column(part.data, condition):
        found = condition.mask(columns.batch(part), columns.reader)
    return columns.flags(part, condition.value) if found is None else found


def is_cached(part: ShardPart, condition: RowCondition, columns: ColumnCodes) -> bool:
    """True if :func:`mask_of` need not decode anything. Raises Unsupported."""
    if isinstance(part.data, Segment) and (name := _checked_column(part.data, condition)):
        return part.data.has_cached(name)
    return columns.has(part, condition.value, FLAGS)


def _checked_column(segment: Segment, condition: RowCondition) -> str | None:
    """The column on which the condition is cheap enough to be checked in every query."""
    name = condition.value.stored
    if name is None or not segment.has(name):
        return None
    if segment.is_coded(name) or (condition.checks and segment.is_narrow(name)):
        return name
    operators = {one.operator for one in condition.checks if isinstance(one, Comparison)}
    if operators & EQUAL_OR_IN and segment.has_index(name, Index.HASHES):
        raise Unsupported("an index finds the rows faster")
    return None
