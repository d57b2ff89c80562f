"""Finds the rows that recent tombstones delete, as positions in each segment and tail chunk.

The writer does this once for each commit, except for the pushes of a bulk load. Query processes get
the bitmaps with the snapshot. A push only adds its own tombstones to the earlier bitmaps.

A part gets no bitmap if that would need object storage, or if it can't be read. A query then finds
its dead rows itself, as it does for an earlier cut (:mod:`leaf.snapshot.visibility`).
"""

from collections.abc import Hashable, Sequence
from contextlib import suppress
from dataclasses import replace

import numpy as np
from pyroaring import FrozenBitMap

from alder.errors import AlderError
from leaf.rows.row_ids import RowIds
from leaf.rows.tombstones import DeletedRows, TombstoneBlock
from leaf.segment.dead_rows import NO_ROWS, bitmap_of, bitmap_of_ids
from leaf.segment.reader import Segment
from leaf.segment.row_lookup import expect_searches
from leaf.segment.segment_list import Segments
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import parts_with
from leaf.snapshot.view import ShardView


def name_of(part: Segment | MemtableChunk) -> Hashable:
    """The key of a part in :attr:`Tombstones.located`, which is the same in all processes."""
    return part.number if isinstance(part, Segment) else part.identity


def locate_tombstones(view: ShardView) -> ShardView:
    """The snapshot with a bitmap for each of its parts."""
    tombstones, segments = view.tombstones, view.segments
    if not tombstones.recent:
        return view
    earlier, local = tombstones.located, _local_segments(segments)
    parts = local.copy()
    parts.update((chunk.identity, chunk) for chunk in view.tail)
    if not tombstones.unlocated and earlier.keys() == parts.keys():
        return view
    located = {name: earlier[name] for name in earlier.keys() & parts.keys()}
    if tombstones.unlocated:
        row_ids = _deleted_rows(tombstones.unlocated)
        for part in parts_with(view, row_ids):
            if (known := located.pop(name := name_of(part), None)) is not None:
                with suppress(AlderError):
                    added = _find_rows(part, row_ids)
                    located[name] = known | added if added else known
    for name in parts.keys() - located.keys():
        with suppress(AlderError):
            part = parts[name]
            located[name] = _find_rows(part, _deleted_rows(tombstones.recent, part))
    return replace(view, tombstones=replace(tombstones, located=located, unlocated=()))


def _local_segments(segments: Segments) -> dict[Hashable, Segment | MemtableChunk]:
    return segments.derived(
        "local", lambda: {one.number: one for one in segments if not one.blocks.location}
    )


def _deleted_rows(
    blocks: Sequence[TombstoneBlock], near: Segment | MemtableChunk | None = None
) -> RowIds:
    """The ascending ids of the deleted rows: all, or those in the range of a part."""
    pieces = [block.deleted for block in blocks]
    if near is not None:
        first = near.row_id_floors[0] if isinstance(near, Segment) else near.row_id_range[0]
        bounds = first, near.last_row_ids[-1] + 1
        pieces = [piece[slice(*piece.searchsorted(bounds))] for piece in pieces]
    return DeletedRows.of(np.sort(np.concatenate(pieces), kind="stable")).row_ids


def _find_rows(part: Segment | MemtableChunk, row_ids: RowIds) -> FrozenBitMap:
    if isinstance(part, Segment):
        if len(row_ids):
            expect_searches(part)
        return bitmap_of_ids(part, row_ids)
    rows = part.rows_with_ids(row_ids)
    return bitmap_of(rows) if len(rows) else NO_ROWS
