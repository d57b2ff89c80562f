"""Computes the difference between two snapshots (views) of a replica, and applies it to a copy.

The difference is found by comparing the two snapshots, not by logging operations. So every kind of
change reaches the copies: pushes, seals, merges, expiry and redrives.

Unchanged segments and live tail chunks remain the same objects in the copy, so the partials that
were cached for them stay valid.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from itertools import pairwise
from math import inf
from pathlib import Path
from typing import Any, Final

import pyarrow as pa

from alder_common.records.sparse_columns import concat_rows
from leaf.rows.tombstones import TombstoneBlock, Tombstones
from leaf.segment.reader import Segment
from leaf.snapshot.mapped_rows import mapped_tables
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.view import ShardView

_SMALL: Final = {one.name for one in fields(ShardView)} - {
    "segments", "tail", "tombstones", "replica", "number",
}  # fmt: skip
"""The fields of a view that are sent in full when they change."""


@dataclass(frozen=True, slots=True)
class SegmentName:
    """Identifies a segment by its number, its row count and its last row ids.

    The number alone is not enough, because a number may be reused after a crash.
    """

    number: int
    rows: int
    last_row_ids: bytes

    @classmethod
    def of(cls, segment: Segment) -> "SegmentName":
        """The identity of an opened segment."""
        return cls(segment.number, segment.rows, segment.last_row_ids.tobytes())


@dataclass(frozen=True, slots=True)
class ViewChange:
    """The difference between two snapshots (views) of a replica.

    ``segments`` lists all segments, or is None if the list is unchanged. ``tail`` has one entry per
    live tail chunk: the number of the chunk's first block, and the chunk's new rows, their file
    or None.

    ``tombstones`` has one entry per tombstone block: the block itself if it is new, and otherwise
    its index in the earlier snapshot.
    """

    small: Mapping[str, Any]
    segments: tuple[SegmentName, ...] | None
    tail: Mapping[int, pa.Table | Path | None]
    tombstones: tuple[TombstoneBlock | int, ...]


def change_between(before: ShardView | None, after: ShardView) -> ViewChange:
    """The difference between two snapshots of a replica.

    If there is no earlier snapshot (``before`` is None), the result describes the whole replica.
    """
    small = {
        name: value
        for name in _SMALL
        if (value := getattr(after, name)) is not getattr(before, name, None)
    }
    same = before is not None and before.segments == after.segments
    earlier = _joined_into([chunk.first_block for chunk in after.tail], before)
    tail: dict[int, pa.Table | Path | None] = {}
    for chunk, parts in zip(after.tail, earlier, strict=True):
        known = sum(part.rows for part in parts)
        if known == chunk.rows:
            tail[chunk.first_block] = None
        else:
            tail[chunk.first_block] = chunk.file.path if chunk.file else chunk.table.slice(known)
    blocks = () if before is None else before.tombstones.blocks
    return ViewChange(
        small,
        None if same else tuple(map(SegmentName.of, after.segments)),
        tail,
        tuple(blocks.index(one) if one in blocks else one for one in after.tombstones.blocks),
    )


def changed(
    before: ShardView | None, change: ViewChange, segment_of: Callable[[SegmentName], Segment]
) -> ShardView:
    """Returns the shard snapshot that results from applying a change to an earlier snapshot.

    Raises the errors of ``segment_of``, and OSError if a file of rows can't be mapped.
    """
    if before is None:
        before = ShardView(segments=(), tail=(), tombstones=Tombstones(), **change.small)
    blocks, names = before.tombstones.blocks, change.segments
    earlier = _joined_into(list(change.tail), before)
    return replace(
        before,
        segments=before.segments if names is None else tuple(map(segment_of, names)),
        tail=tuple(map(_chunk, change.tail, earlier, change.tail.values())),
        tombstones=Tombstones(
            tuple(blocks[one] if isinstance(one, int) else one for one in change.tombstones)
        ),
        **change.small,
    )


def _joined_into(
    first_blocks: Sequence[int], before: ShardView | None
) -> list[list[MemtableChunk]]:
    """For each chunk of a newer live tail, finds the older chunks that it contains.

    The older chunks come from the snapshot ``before``. ``first_blocks`` contains the first block
    number of each newer chunk. Chunks may be concatenated, but are never split.
    """
    chunks = () if before is None else before.tail
    return [
        [chunk for chunk in chunks if begin <= chunk.first_block < end]
        for begin, end in pairwise([*first_blocks, inf])
    ]


def _chunk(
    first_block: int, parts: Sequence[MemtableChunk], new: pa.Table | Path | None
) -> MemtableChunk:
    if isinstance(new, Path):
        return MemtableChunk(first_block, mapped_tables(new)[0])
    if new is None and len(parts) == 1:
        return parts[0]
    tables = [part.table for part in parts] + ([] if new is None else [new])
    return MemtableChunk(first_block, concat_rows(tables), parts)
