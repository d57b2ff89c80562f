"""Applies an aggregation's conditions to a whole segment, or to a chunk of the live tail.

Conditions on columns of numbers or dictionary codes go through the row filter, as do those on
words. The result of any other is cached as one flag per row. Once few rows are left, a condition
whose input is not cached reads only these.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from operator import ge, gt, le, lt
from typing import Final, cast

import numpy as np

from leaf.format.segment_meta import Index
from leaf.indexes.zones import matches
from leaf.kernels.column_codes import FLAGS, ColumnCodes
from leaf.kernels.grouping import Mask
from leaf.scan.checks import Check, Comparison
from leaf.scan.conditions import EQUAL_OR_IN
from leaf.scan.row_filter import RowCondition
from leaf.scan.row_values import Rows, ShardPart, ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.segment.reader import Segment

_RANGES: Final[Mapping[str, Callable[..., bool]]] = {"<": lt, "<=": le, ">": gt, ">=": ge}
_INTEGRAL: Final = "int:", "timestamp:", "date:", "_time"
_ZONED_ROWS_MIN: Final = 1 << 17
_CROSSED_MAX: Final = 4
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
        if _holds_for_all(part, condition):
            continue
        found = _among_few(part, condition, columns, mask)
        found = mask_of(part, condition, columns) if found is None else found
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
    if isinstance(part.data, Segment) and (zoned := _by_zones(part.data, condition)):
        return _mask_by_zones(part.data, condition, *zoned)
    found = None
    is_direct = _is_search(condition, columns.reader)
    if is_direct or not isinstance(part.data, Segment) or _checked_column(part.data, condition):
        found = condition.mask(columns.batch(part), columns.reader)
    return columns.flags(part, condition) if found is None else found


def is_cached(part: ShardPart, condition: RowCondition, columns: ColumnCodes) -> bool:
    """True if the condition has no input to build first. Raises Unsupported.

    Words count as cached, because a scan would search for them in the same way.
    """
    if _is_search(condition, columns.reader) or _holds_for_all(part, condition):
        return True
    if isinstance(part.data, Segment) and (name := _checked_column(part.data, condition)):
        return part.data.has_cached(name) or _by_zones(part.data, condition) is not None
    return columns.has(part, condition.value, FLAGS)


def needs_flags(part: ShardPart, condition: RowCondition, reader: ValueReader) -> bool:
    """True if DuckDB has to evaluate the condition for a segment. Raises Unsupported."""
    if _is_search(condition, reader) or _holds_for_all(part, condition):
        return False
    return isinstance(part.data, Segment) and not _checked_column(part.data, condition)


def _is_search(condition: RowCondition, reader: ValueReader) -> bool:
    return condition.words is not None and reader.finds_words


def _among_few(
    part: ShardPart, condition: RowCondition, columns: ColumnCodes, left: Mask | None
) -> Mask | None:
    """Tests only the rows that are left; None if they are many, or a test of all costs little."""
    is_search = _is_search(condition, columns.reader)
    if left is None or not (is_search or _must_read(part, condition, columns)):
        return None
    if np.count_nonzero(left) >= _SHARE_MASKED_MIN * len(left):
        return None
    batch, found = columns.batch(part).narrowed(left), np.zeros_like(left)
    own = condition.mask(batch, columns.reader) if is_search else None
    if not is_search and columns.reads_partly(part, condition.value, FLAGS, batch.numbers()):
        own = columns.tested(part, condition, batch.numbers())
    if own is None:
        return None
    found[batch.numbers()] = own
    return found


def _must_read(part: ShardPart, condition: RowCondition, columns: ColumnCodes) -> bool:
    return isinstance(part.data, Segment) and not is_cached(part, condition, columns)


def _holds_for_all(part: ShardPart, condition: RowCondition) -> bool:
    """True if a segment's integers or times all lie in a range, as most do in a range of time."""
    segment = part.data

    def holds(check: Check) -> bool:
        if not isinstance(check, Comparison) or check.operator not in _RANGES:
            return False
        if not isinstance(segment, Segment) or not segment.has(check.column):
            return False
        zone, (value,) = segment.bounds(check.column), check.values
        are_integers = all(isinstance(one, int) for one in (zone.low, zone.high, value))
        inside = (_RANGES[check.operator](end, value) for end in (zone.low, zone.high))
        return are_integers and not zone.nulls and all(inside)

    return bool(condition.checks) and all(map(holds, condition.checks))


def _by_zones(segment: Segment, condition: RowCondition) -> tuple[Mask, list[int]] | None:
    """For a range of integers or times that few zones cross: the zones inside it, and those few."""
    name, checks = condition.value.stored or "", cast(Sequence[Comparison], condition.checks)
    if segment.rows < _ZONED_ROWS_MIN or not name.startswith(_INTEGRAL) or not segment.has(name):
        return None
    if not checks or any(
        type(one) is not Comparison or one.operator not in _RANGES for one in checks
    ):
        return None
    own = segment.zones(name)
    possible, sure = np.logical_and.reduce(
        [matches(own, one.operator, one.values) for one in checks]
    )
    crossed = np.flatnonzero(possible > sure).tolist()
    return (sure, crossed) if len(crossed) <= _CROSSED_MAX else None


def _mask_by_zones(
    segment: Segment, condition: RowCondition, sure: Mask, crossed: list[int]
) -> Mask:
    name = str(condition.value.stored)
    sizes = segment.zones(name).sizes
    mask, ends = sure.repeat(sizes), sizes.cumsum()
    for zone in crossed:
        rows = range(int(ends[zone] - sizes[zone]), int(ends[zone]))
        values = segment.compact(name, rows)
        met = [cast(Comparison, one).of(values) for one in condition.checks]
        mask[rows.start : rows.stop] = np.logical_and.reduce(met)
    return mask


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
