"""Tombstones, and which rows are alive at a cut of the log (invariant I4). No I/O.

A tombstone records that one row was deleted by another: a later document with the same key, or a
deletion. A row is alive at a cut if it is in the cut and nothing that deleted it is. Both are
compared with the same position vector, so a result depends only on that vector and does not change
while new rows arrive.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

import numpy as np
from numpy.typing import NDArray

from leaf.rows.row_ids import RowIds, streams_of

Mask = NDArray[np.bool_]


class TombstoneBlock:
    """A block of tombstones: row ``deleted[i]`` is deleted by row ``deleted_by[i]``.

    The deleting row is a later document with the same key, or a deletion. ``deleted`` is sorted,
    and a row may appear several times if several rows delete it. ``times`` and ``numbers`` are the
    log times (in microseconds) and version numbers of the deleted rows.
    """

    def __init__(
        self,
        deleted: RowIds,
        deleted_by: RowIds,
        times: NDArray[np.int64],
        numbers: NDArray[np.int64],
    ) -> None:
        order = np.argsort(deleted, kind="stable")
        self.deleted = deleted[order]
        self.deleted_by = deleted_by[order]
        self.times = times[order]
        self.numbers = numbers[order]

    def __len__(self) -> int:
        return len(self.deleted)

    @classmethod
    def of_rows(cls, rows: Sequence[tuple[int, ...]]) -> "TombstoneBlock":
        """Builds a block from (deleted, deleted by, time, version number) tuples."""
        return cls(*np.asarray(rows, dtype=np.int64).reshape(-1, 4).T)

    @property
    def columns(self) -> tuple[NDArray[np.int64], ...]:
        """The four columns, in the order of the constructor's arguments."""
        return self.deleted, self.deleted_by, self.times, self.numbers

    @cached_property
    def order_by_deleter(self) -> NDArray[np.int64]:
        """The permutation that sorts ``deleted_by``."""
        return np.argsort(self.deleted_by, kind="stable")

    @cached_property
    def deleters_ascending(self) -> RowIds:
        """``deleted_by``, sorted."""
        return self.deleted_by[self.order_by_deleter]

    def chosen(self, places: NDArray[np.int64] | Mask) -> "TombstoneBlock":
        """The tombstones that an array of indexes or a mask selects."""
        return TombstoneBlock(*(column[places] for column in self.columns))

    @staticmethod
    def merged(blocks: Sequence["TombstoneBlock"]) -> "TombstoneBlock":
        """Concatenates one or more blocks."""
        columns = zip(*(block.columns for block in blocks), strict=True)
        return TombstoneBlock(*map(np.concatenate, columns))


@dataclass(frozen=True, slots=True)
class Tombstones:
    """All tombstones of a shard, in blocks of decreasing size, so that adding more is cheap."""

    blocks: tuple[TombstoneBlock, ...] = ()

    def __len__(self) -> int:
        return sum(len(block) for block in self.blocks)

    def added(self, block: TombstoneBlock) -> "Tombstones":
        """A copy with one more block, which is merged with the last blocks if they are small."""
        if not len(block):
            return self
        blocks = [*self.blocks, block]
        while len(blocks) > 1 and len(blocks[-2]) <= 2 * len(blocks[-1]):
            blocks[-2:] = [TombstoneBlock.merged(blocks[-2:])]
        return Tombstones(tuple(blocks))


@dataclass(frozen=True, slots=True)
class Horizon:
    """What decides a row's visibility in one shard at a cut.

    ``ends`` has the first row id after the cut for each stream. ``dead`` has the sorted ids of the
    rows that are deleted at the cut. Rows with an event time before ``oldest_us`` have expired; it
    is None if rows never expire.
    """

    ends: RowIds
    dead: RowIds
    oldest_us: int | None = None


def horizon(ends: RowIds, tombstones: Tombstones, oldest_us: int | None = None) -> Horizon:
    """Computes the horizon of a cut; ``ends`` come from :func:`leaf.rows.row_ids.cut_ends`."""
    dead_rows = [block.deleted[before(block.deleted_by, ends)] for block in tombstones.blocks]
    dead = np.concatenate(dead_rows) if dead_rows else np.empty(0, dtype=np.int64)
    return Horizon(ends, np.sort(dead, kind="stable"), oldest_us)


def before(row_ids: RowIds, ends: RowIds) -> Mask:
    """True for the row ids inside the cut."""
    mask: Mask = row_ids < ends[streams_of(row_ids)]
    return mask


def alive(row_ids: RowIds, at: Horizon) -> Mask:
    """True for the rows that are in the cut and not deleted. Expiry is not checked."""
    mask = before(row_ids, at.ends)
    if len(at.dead):
        mask &= ~is_member(row_ids, at.dead)
    return mask


def is_member(values: RowIds, members: RowIds) -> Mask:
    """True for each value that is in ``members``, which must be sorted and not empty."""
    places = np.searchsorted(members, values)
    places[places == len(members)] = 0
    mask: Mask = members[places] == values
    return mask
