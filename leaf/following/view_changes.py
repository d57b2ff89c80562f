"""Computes the difference between two snapshots (views) of a replica, and applies it to a copy.

The difference is found by comparing the two snapshots, not by logging operations. So every kind of
change reaches the copies: pushes, seals, merges, expiry and redrives.

Unchanged segments and live tail chunks remain the same objects in the copy, so the partials that
were cached for them stay valid.
"""

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from itertools import pairwise
from math import inf
from operator import is_
from pathlib import Path
from typing import Any, Final, NamedTuple

import pyarrow as pa
from pyroaring import FrozenBitMap

from alder_common.records.sparse_columns import concat_rows
from leaf.rows.tombstones import TombstoneBlock, Tombstones, changed_bitmaps
from leaf.segment.reader import Segment
from leaf.segment.segment_list import Segments
from leaf.segment.tombstone_runs import StoredRun
from leaf.snapshot.mapped_rows import mapped_tables
from leaf.snapshot.memtable import EncodedRows, MemtableChunk
from leaf.snapshot.view import ShardView

_SMALL: Final = {one.name for one in fields(ShardView)} - {
    "segments", "tail", "tombstones", "replica", "number", "derived",
}  # fmt: skip
"""The fields of a view that are sent in full when they change."""


type NewRows = pa.Table | EncodedRows | Path | None
Stored = Segment | StoredRun
"""What has a segment number, and blocks that a query process reads through hard links."""


class StoredName(NamedTuple):
    """Identifies a segment or a run of tombstones.

    The number alone is not enough, because a number may be reused after a crash.
    """

    number: int
    checksum: int
    is_run: bool

    @classmethod
    def of(cls, stored: Stored) -> StoredName:
        """The identity of an opened segment or run."""
        return cls(stored.number, stored.checksum, isinstance(stored, StoredRun))


class ListChange(NamedTuple):
    """A new list of segments or runs: the first ``kept`` of the earlier list, and then ``rest``."""

    kept: int
    rest: tuple[StoredName, ...]

    @classmethod
    def between(cls, before: Sequence[Any], after: Sequence[Any]) -> ListChange | None:
        """The difference between two lists; None if they are equal."""
        if before is after or before == after:
            return None
        same = list(map(is_, before, after, strict=False))
        kept = same.index(False) if False in same else len(same)
        return cls(kept, tuple(map(StoredName.of, after[kept:])))


@dataclass(frozen=True, slots=True)
class ViewChange:
    """The difference between two snapshots (views) of a replica.

    ``segments`` and ``runs`` are None if they are unchanged. ``tail`` has one entry per live tail
    chunk: the number of the chunk's first block, and the chunk's new rows, their file or None.

    ``tombstones`` has one entry per block of recent tombstones: the block itself if it is new, and
    otherwise its index in the earlier snapshot. ``dead`` and ``located`` have the bitmaps of the
    archived and of the recent tombstones that have changed, with None for those that are gone.
    """

    small: Mapping[str, Any]
    segments: ListChange | None
    tail: Mapping[int, NewRows]
    tombstones: tuple[TombstoneBlock | int, ...]
    runs: ListChange | None
    dead: Mapping[int, FrozenBitMap | None]
    located: Mapping[Hashable, FrozenBitMap | None]

    def stored_changes(self, before: ShardView | None) -> tuple[set[StoredName], list[Stored]]:
        """The segments and runs that are new, and those of the earlier snapshot that are gone."""
        names, earlier = set[StoredName](), dict[StoredName, Stored]()
        for change, own in zip((self.segments, self.runs), _stored(before), strict=True):
            if change is not None:
                names.update(change.rest)
                earlier.update((StoredName.of(one), one) for one in own[change.kept :])
        return names - earlier.keys(), [one for name, one in earlier.items() if name not in names]


def change_between(before: ShardView | None, after: ShardView) -> ViewChange:
    """The difference between two snapshots of a replica.

    If there is no earlier snapshot (``before`` is None), the result describes the whole replica.
    """
    small = {
        name: value
        for name in _SMALL
        if (value := getattr(after, name)) is not getattr(before, name, None)
    }
    earlier = _joined_into([chunk.first_block for chunk in after.tail], before)
    tail: dict[int, NewRows] = {}
    for chunk, parts in zip(after.tail, earlier, strict=True):
        known = sum(part.rows for part in parts)
        if known == chunk.rows:
            tail[chunk.first_block] = None
        elif chunk.newest is not None and known + chunk.newest.rows == chunk.rows:
            tail[chunk.first_block] = chunk.newest
        else:
            tail[chunk.first_block] = chunk.file.path if chunk.file else chunk.table.slice(known)
    old, new = Tombstones() if before is None else before.tombstones, after.tombstones
    segments, runs = map(ListChange.between, _stored(before), _stored(after), strict=True)
    return ViewChange(
        small,
        segments,
        tail,
        tuple(old.recent.index(one) if one in old.recent else one for one in new.recent),
        runs,
        {} if new.archive is old.archive else new.archive.changes_from(old.archive),
        {} if new is old else changed_bitmaps(old.ready, new.ready),
    )


def changed(
    before: ShardView | None, change: ViewChange, added: Mapping[StoredName, Stored]
) -> ShardView:
    """Returns the shard snapshot that results from applying a change to an earlier snapshot.

    ``added`` has the new segments and runs. Raises OSError if a file of rows can't be mapped.
    """
    if before is None:
        before = ShardView(segments=Segments(), tail=(), tombstones=Tombstones(), **change.small)
    recent, archive = before.tombstones.recent, before.tombstones.archive.with_dead(change.dead)
    segments = before.segments
    if change.segments is not None:
        segments = Segments(_applied(change.segments, segments, added), segments)
    if change.runs is not None:
        archive = replace(archive, runs=_applied(change.runs, archive.runs, added))
    earlier = _joined_into(list(change.tail), before)
    located = {**before.tombstones.located, **change.located}
    return replace(
        before,
        segments=segments,
        tail=tuple(map(_chunk, change.tail, earlier, change.tail.values(), strict=True)),
        tombstones=Tombstones(
            tuple(recent[one] if isinstance(one, int) else one for one in change.tombstones),
            archive,
            {name: rows for name, rows in located.items() if rows is not None},
        ),
        **change.small,
    )


def _stored(view: ShardView | None) -> tuple[Sequence[Any], Sequence[Any]]:
    return ((), ()) if view is None else (view.segments, view.tombstones.archive.runs)


def _applied(
    change: ListChange, before: Sequence[Any], added: Mapping[StoredName, Stored]
) -> tuple[Any, ...]:
    known = {StoredName.of(one): one for one in before[change.kept :]} | dict(added)
    return (*before[: change.kept], *map(known.__getitem__, change.rest))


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


def _chunk(first_block: int, parts: Sequence[MemtableChunk], new: NewRows) -> MemtableChunk:
    if isinstance(new, Path):
        return MemtableChunk(first_block, mapped_tables(new)[0])
    if new is None and len(parts) == 1:
        return parts[0]
    if isinstance(new, EncodedRows):
        new = new.table()
    tables = [part.table for part in parts] + ([] if new is None else [new])
    return MemtableChunk(first_block, concat_rows(tables), parts)
