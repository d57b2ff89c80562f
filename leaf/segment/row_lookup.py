"""Finds the rows of a segment that have given row ids."""

from itertools import islice
from typing import Final, cast

import numpy as np

from alder_common.arrays.json_tokens import ranges
from leaf.format.segment_meta import Index
from leaf.indexes.paged import by_page
from leaf.indexes.row_sets import RowSet, no_rows, of_numbers
from leaf.rows.row_ids import RowIds
from leaf.rows.tombstones import is_member
from leaf.segment.reader import Rows, Segment

_HASHED_IDS_MAX: Final = 1 << 10
_BY_ID_KEY: Final = b"by id"
_BY_ID_ROW_BYTES: Final = 12
_ZONES_FEW: Final = 16
"""If the wanted row ids span more zones than this, the whole row id column is read."""


def rows_with_ids(segment: Segment, row_ids: RowIds) -> RowSet:
    """The rows that have the given row ids, which must be ascending and distinct.

    Where possible, only the pages that may hold these ids are read. Raises AlderError(CORRUPT).
    """
    if not len(row_ids := _in_ranges(row_ids, segment.row_id_floors, segment.last_row_ids)):
        return no_rows()
    find = _in_any_order if segment.is_clustered else _in_id_order
    return of_numbers(find(segment, row_ids).astype(np.uint32))


def expect_searches(segment: Segment) -> None:
    """Caches the rows of a clustered segment in the order of their ids, if there is free space."""
    size_bytes, blocks = segment.rows * _BY_ID_ROW_BYTES, segment.blocks
    has_space = segment.is_clustered and 2 * size_bytes < blocks.free_cache_bytes
    if has_space and blocks.peek_cached(_BY_ID_KEY) is None:
        row_ids = np.asarray(segment.uncached("_birth"))
        rows = row_ids.argsort().astype(np.uint32)
        blocks.keep(_BY_ID_KEY, (row_ids[rows], rows), size_bytes)


def _in_id_order(segment: Segment, row_ids: RowIds) -> Rows:
    first, last = segment.row_id_floors, segment.last_row_ids
    if (last - first + 1).sum() == segment.rows:
        # There is no gap, so the row ids follow from the ranges.
        starts: Rows = np.cumsum(last - first + 1) - last - 1
        return row_ids + starts[last.searchsorted(row_ids)]
    zones = segment.zones("_birth").lows.searchsorted(row_ids, "right") - 1
    wanted = list(islice(by_page(zones), _ZONES_FEW + 1))
    if len(wanted) > _ZONES_FEW:
        return _places_in(segment.row_ids(), row_ids)
    found, size = [np.empty(0, dtype=np.int64)], segment.zone_rows("_birth")
    for zone, own in (one for one in wanted if one[0] >= 0):
        rows = range(zone * size, min((zone + 1) * size, segment.rows))
        stored = np.asarray(segment.compact("_birth", rows), np.int64)
        found.append(_places_in(stored, row_ids[own]) + rows.start)
    return np.concatenate(found)


def _in_any_order(segment: Segment, row_ids: RowIds) -> Rows:
    """Finds few rows by a hash index, unless that would have to wait for object storage."""
    if (by_id := segment.blocks.peek_cached(_BY_ID_KEY)) is not None:
        ascending, rows = cast("tuple[RowIds, Rows]", by_id)
        return np.sort(rows[_places_in(ascending, row_ids)])
    is_indexed = segment.has_index("_birth", Index.HASHES) and not segment.blocks.location
    if len(row_ids) > _HASHED_IDS_MAX or not is_indexed:
        return np.flatnonzero(is_member(segment.row_ids(), row_ids))
    answers = (index.find("in", row_ids.tolist()) for index in segment.indexes("_birth"))
    rows = next(answer for answer in answers if answer is not None).rows().rows()
    return rows[np.isin(np.asarray(segment.column("_birth", rows)), row_ids)]


def _in_ranges(row_ids: RowIds, firsts: RowIds, lasts: RowIds) -> RowIds:
    """Those of some sorted ids that lie in any of these ascending ranges."""
    begins, ends = row_ids.searchsorted(firsts), row_ids.searchsorted(lasts, "right")
    if len(firsts) == 1:
        return row_ids[begins.item() : ends.item()]
    return row_ids.take(ranges(begins, ends - begins))


def _places_in(values: Rows, wanted: Rows) -> Rows:
    """Finds the index in ``values`` of each element of ``wanted``. Skips absent elements.

    Both arrays must be sorted.
    """
    places = np.searchsorted(values, wanted)
    there = places < len(values)
    there[there] = values[places[there]] == wanted[there]
    return places[there]
