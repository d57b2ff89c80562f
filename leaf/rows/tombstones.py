"""Tombstones, and the rules for which rows are alive at a cut (invariant I4).

A tombstone identifies a deleted row and the row that deleted it. The deleting row is a later
document with the same key, or a deletion. A row is alive at a cut if the cut includes the row, but
includes no row that deleted it. Both tests use the same cut, so a query result depends only on the
cut and does not change while new rows arrive.

Only recent tombstones are in memory. The others are *archived*: they stay on disk, and each segment
has a bitmap of the rows that they delete. This module does no I/O of its own.
"""

import secrets
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import chain
from typing import Final, Protocol

import numpy as np
import xxhash
from numpy.typing import NDArray
from pyroaring import FrozenBitMap

from leaf.rows.row_ids import RowIds, last_row_ids, streams_of

Mask = NDArray[np.bool_]
BY_TRUNCATION: Final = -(1 << 63)
"""Replaces the log time in the tombstones of a truncation (:mod:`leaf.rows.truncations`)."""
BY_DELETION: Final = BY_TRUNCATION + 1
"""The same for a deletion record (:mod:`alder_common.records.row_deletions`)."""


PAGE_FIELDS: Final = ("count", "first_deleted", "last_deleted", "first_deleter", "last_deleter")
PAGE_SUMMARY: Final = np.dtype([(name, np.int64) for name in PAGE_FIELDS])
"""Describes a page of archived tombstones. Its deleting rows are all from one source partition."""


@dataclass(frozen=True, slots=True)
class DeletedRows:
    """Sorted, distinct row ids, and a hash of them."""

    row_ids: RowIds
    digest: int

    @classmethod
    def of(cls, ascending: RowIds) -> DeletedRows:
        """Removes the duplicates of sorted row ids."""
        is_first = np.ones(len(ascending), np.bool_)
        is_first[1:] = ascending[1:] != ascending[:-1]
        row_ids = ascending[is_first]
        return cls(row_ids, xxhash.xxh3_128_intdigest(row_ids.data))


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
    def of_rows(cls, rows: Sequence[tuple[int, ...]]) -> TombstoneBlock:
        """Builds a block from (deleted, deleted by, time, version number) tuples."""
        return cls(*np.asarray(rows, dtype=np.int64).reshape(-1, 4).T)

    @property
    def columns(self) -> tuple[NDArray[np.int64], ...]:
        """The block's four arrays: deleted row ids, deleting row ids, times and version numbers."""
        return self.deleted, self.deleted_by, self.times, self.numbers

    @property
    def by_key(self) -> Mask:
        """A mask of the tombstones that link two versions of a key."""
        mask: Mask = self.times > BY_DELETION
        return mask

    @cached_property
    def order_by_deleter(self) -> NDArray[np.int64]:
        """The permutation that sorts the tombstones by the id of the deleting row."""
        return np.argsort(self.deleted_by, kind="stable")

    @cached_property
    def deleters_ascending(self) -> RowIds:
        """The ids of the deleting rows (``deleted_by``), in ascending order."""
        return self.deleted_by[self.order_by_deleter]

    @cached_property
    def last_deleters(self) -> RowIds:
        """The largest id of a deleting row in each source partition."""
        return last_row_ids(self.deleted_by)

    @cached_property
    def deleted_rows(self) -> DeletedRows:
        """The rows that are deleted at a cut that includes the whole block."""
        return DeletedRows.of(self.deleted)

    def chosen(self, places: NDArray[np.int64] | Mask) -> TombstoneBlock:
        """Returns a block with only the tombstones that an index array or a mask selects."""
        return TombstoneBlock(*(column[places] for column in self.columns))

    @staticmethod
    def merged(blocks: Iterable[TombstoneBlock]) -> TombstoneBlock:
        """Combines blocks of tombstones into a single block."""
        columns = zip(np.empty((4, 0), np.int64), *(one.columns for one in blocks), strict=True)
        return TombstoneBlock(*map(np.concatenate, columns))


class TombstoneRun(Protocol):
    """An immutable list of archived tombstones, stored in pages."""

    @property
    def number(self) -> int:
        """The run's number, which no other run or segment of the shard has."""
        ...

    @property
    def pages(self) -> NDArray[np.void]:
        """A PAGE_SUMMARY for each page."""
        ...

    def read(self, page: int, cached: bool = False) -> TombstoneBlock:
        """Reads a page; with ``cached``, through the page cache. Raises AlderError(CORRUPT)."""
        ...


@dataclass(frozen=True, eq=False)
class Archive:
    """The tombstones of a shard that stay on disk.

    ``dead`` has the rows that they delete, by segment number and as positions in that segment. None
    of these rows is in the live tail.
    """

    runs: tuple[TombstoneRun, ...] = ()
    dead: Mapping[int, FrozenBitMap] = field(default_factory=dict)

    @cached_property
    def pages(self) -> Mapping[str, NDArray[np.int64]]:
        """For each of PAGE_FIELDS, its value in each page of all runs."""
        every = np.concatenate([np.empty(0, PAGE_SUMMARY), *(run.pages for run in self.runs)])
        return {name: np.ascontiguousarray(every[name]) for name in PAGE_FIELDS}

    @cached_property
    def count(self) -> int:
        """The number of tombstones."""
        return int(self.pages["count"].sum())

    @cached_property
    def last_deleters(self) -> RowIds:
        """The largest id of a deleting row in each source partition."""
        return last_row_ids(self.pages["last_deleter"])

    def serialized(self, segment: int) -> bytes:
        """The bitmap of a segment in Roaring's portable format."""
        if (known := self._serialized.get(segment)) is None:
            known = self._serialized[segment] = self.dead.get(segment, FrozenBitMap()).serialize()
        return known

    @cached_property
    def _serialized(self) -> dict[int, bytes]:
        return {}

    @cached_property
    def derived(self) -> dict[Hashable, TombstoneBlock]:
        """Selections of the tombstones that queries have made."""
        return {}

    @cached_property
    def identity(self) -> bytes:
        """Tells this object from any other, in cache keys."""
        return secrets.token_bytes(16)

    def with_dead(self, changed: Mapping[int, FrozenBitMap | None]) -> Archive:
        """A copy with other bitmaps for some segments. None stands for an empty one."""
        if not any(rows or number in self.dead for number, rows in changed.items()):
            return self
        return replace(
            self, dead={at: rows for at, rows in {**self.dead, **changed}.items() if rows}
        )

    def changes_from(self, earlier: Archive) -> dict[int, FrozenBitMap | None]:
        """The argument for :meth:`with_dead` that turns the bitmaps of ``earlier`` into these."""
        return changed_bitmaps(earlier.dead, self.dead)

    def read(self, pages: Mask | None = None, cached: bool = False) -> Iterator[TombstoneBlock]:
        """Reads the pages that a mask selects, or all. Raises AlderError(CORRUPT)."""
        numbers = np.arange(self._starts[-1]) if pages is None else np.flatnonzero(pages)
        runs = self._starts.searchsorted(numbers, "right") - 1
        for run, page in zip(runs.tolist(), (numbers - self._starts[runs]).tolist(), strict=True):
            yield self.runs[run].read(page, cached)

    @cached_property
    def _starts(self) -> NDArray[np.int64]:
        return np.cumsum([0, *(len(run.pages) for run in self.runs)])


@dataclass(frozen=True, slots=True)
class Tombstones:
    """All tombstones of a shard. Immutable. Methods that read the archive may raise CORRUPT.

    The ``recent`` ones are a list of blocks of decreasing size. Adding tombstones is cheap, because
    usually only the small blocks at the end are merged.

    ``located`` has, for segments and chunks of the live tail, the rows that the recent tombstones
    delete, except for the blocks ``unlocated`` (:mod:`leaf.snapshot.located_tombstones`).
    """

    recent: tuple[TombstoneBlock, ...] = ()
    archive: Archive = field(default=Archive())
    located: Mapping[Hashable, FrozenBitMap] = field(default_factory=dict, compare=False)
    unlocated: tuple[TombstoneBlock, ...] = field(default=(), compare=False)

    def __len__(self) -> int:
        return self.recent_count + self.archive.count

    @property
    def recent_count(self) -> int:
        """The number of tombstones in memory."""
        return sum(map(len, self.recent))

    def blocks(self) -> Iterator[TombstoneBlock]:
        """Yields all tombstones, a part at a time."""
        yield from self.archive.read()
        yield from self.recent

    def whole(self) -> TombstoneBlock:
        """All tombstones as one block."""
        return TombstoneBlock.merged(self.blocks())

    def deleting(self, row_ids: RowIds) -> Iterator[TombstoneBlock]:
        """Yields blocks that include all tombstones of these sorted row ids."""
        pages = self.archive.pages
        firsts, lasts = pages["first_deleted"], pages["last_deleted"]
        yield from self.archive.read(row_ids.searchsorted(firsts) < row_ids.searchsorted(lasts + 1))
        yield from self.recent

    def made_by(self, row_id: int) -> Iterator[TombstoneBlock]:
        """Yields blocks that include all tombstones with this deleting row, recent ones first."""
        yield from self.recent
        if self.archive.runs:
            pages = self.archive.pages
            inside = (pages["first_deleter"] <= row_id) & (pages["last_deleter"] >= row_id)
            yield from self.archive.read(inside, cached=True)

    def between(self, begins: RowIds, ends: RowIds) -> Iterator[TombstoneBlock]:
        """Yields the tombstones that the cut ``ends`` includes and the cut ``begins`` does not."""
        pages = self.archive.pages
        inside = before(pages["first_deleter"], ends) & ~before(pages["last_deleter"], begins)
        for block in chain(self.archive.read(inside), self.recent):
            if not before(block.last_deleters, begins).all():
                by = block.deleted_by
                yield block.chosen(before(by, ends) & ~before(by, begins))

    def are_deleted(self, row_ids: RowIds, ends: RowIds | None = None) -> Mask:
        """A mask of the row ids that are deleted at a cut, or by any tombstone."""
        wanted = np.unique(row_ids)
        found = np.zeros(len(wanted), np.bool_)
        for block in self.deleting(wanted):
            deleted = (
                block.deleted if ends is None else block.deleted[before(block.deleted_by, ends)]
            )
            found[wanted.searchsorted(deleted[is_member(deleted, wanted)])] = True
        return found[wanted.searchsorted(row_ids)]

    def with_dead(self, changed: Mapping[int, FrozenBitMap | None]) -> Tombstones:
        """A copy whose archive has other bitmaps for some segments."""
        return replace(self, archive=self.archive.with_dead(changed))

    def added(self, block: TombstoneBlock) -> Tombstones:
        """Returns a copy with ``block`` appended. Small blocks at the end are merged with it."""
        if not len(block):
            return self
        blocks = [*self.recent, block]
        while len(blocks) > 1 and len(blocks[-2]) <= 2 * len(blocks[-1]):
            blocks[-2:] = [TombstoneBlock.merged(blocks[-2:])]
        unlocated = (*self.unlocated, block) if self.located else ()
        return replace(self, recent=tuple(blocks), unlocated=unlocated)

    def with_blocks(self, blocks: Sequence[TombstoneBlock]) -> Tombstones:
        """Like :meth:`added`, but keeps all blocks as they are, and so what is cached for them."""
        return replace(self, recent=(*self.recent, *blocks), unlocated=(*self.unlocated, *blocks))

    @property
    def ready(self) -> Mapping[Hashable, FrozenBitMap]:
        """For the parts in ``located``, the rows that any recent tombstone deletes."""
        return {} if self.unlocated else self.located


def changed_bitmaps[K](
    earlier: Mapping[K, FrozenBitMap], later: Mapping[K, FrozenBitMap]
) -> dict[K, FrozenBitMap | None]:
    """The bitmaps that are new or have been replaced, and None for those that are gone."""
    changed = {name: rows for name, rows in later.items() if earlier.get(name) is not rows}
    return dict.fromkeys(earlier.keys() - later.keys()) | changed


def before(row_ids: RowIds, ends: RowIds) -> Mask:
    """Returns a mask of the row ids that a cut includes.

    ``ends`` has, for each source partition, the first row id after the cut.
    """
    mask: Mask = row_ids < ends[streams_of(row_ids)]
    return mask


def is_member(values: RowIds, members: RowIds) -> Mask:
    """Returns a mask of the values that occur in ``members``, a sorted array."""
    if not len(members):
        return np.zeros(len(values), np.bool_)
    places = np.searchsorted(members, values)
    places[places == len(members)] = 0
    mask: Mask = members[places] == values
    return mask


def chains(tombstones: TombstoneBlock) -> TombstoneBlock:
    """The tombstones that link two versions of a key from the same source partition."""
    is_inside = streams_of(tombstones.deleted) == streams_of(tombstones.deleted_by)
    return tombstones.chosen(is_inside & tombstones.by_key)


def chain_ends(tombstones: TombstoneBlock) -> RowIds:
    """For each tombstone, finds the id of the latest row with the same key as the deleted row.

    That latest row may be a deletion. Only rows from the same source partition as the deleting row
    are considered.
    """
    links = chains(tombstones)
    if not len(links):
        return tombstones.deleted_by

    def followed(row_ids: RowIds, targets: RowIds) -> RowIds:
        places = np.minimum(np.searchsorted(links.deleted, row_ids), len(links) - 1)
        return np.where(links.deleted[places] == row_ids, targets[places], row_ids)

    # Each round doubles the distance that a link spans.
    ends = links.deleted_by
    while not np.array_equal(further := followed(ends, ends), ends):
        ends = further
    return followed(tombstones.deleted_by, ends)
