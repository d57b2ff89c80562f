"""Archives and removes tombstones (:mod:`leaf.rows.tombstones`).

A change is prepared from a snapshot, which may write new runs. It then takes effect in one commit.
The runs of a change that is never committed are deleted like any unused segment.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from alder_common.store.rocksdb import Batch
from leaf.format import keyspace
from leaf.format.keyspace import Manifest
from leaf.rows.row_ids import RowIds
from leaf.rows.tombstones import Archive, Mask, TombstoneBlock, TombstoneRun, Tombstones, before
from leaf.segment.dead_rows import NO_ROWS, bitmap_of_ids, united
from leaf.segment.files import SegmentFiles
from leaf.shard.state import ReplicaState
from leaf.snapshot.selection import are_stored
from leaf.snapshot.view import ShardView
from leaf.snapshot.visibility import with_dead

TOMBSTONES_PER_BLOCK: Final = 1 << 18
RUN_TOMBSTONES_MAX: Final = 1 << 20
"""A run is rewritten as a whole, so this bounds the memory of a change."""


@dataclass(frozen=True, slots=True)
class TombstoneChange:
    """New tombstones for the snapshot ``view``. ``recent`` is None if those in memory stay."""

    view: ShardView
    recent: TombstoneBlock | None
    archive: Archive

    def adding(self, added: TombstoneBlock) -> TombstoneChange:
        """The change with further recent tombstones."""
        recent = self.view.tombstones.recent if self.recent is None else [self.recent]
        return replace(self, recent=TombstoneBlock.merged([*recent, added]))

    def put(self, batch: Batch, replica: ReplicaState) -> tuple[Manifest, Tombstones]:
        """Adds the change to a batch. Returns the manifest and the tombstones to publish with it.

        The caller holds the lock. Tombstones that were added since the snapshot are kept. Raises
        AlderError(CORRUPT).
        """
        if self.recent is None:
            return replica.manifest, replace(replica.view.tombstones, archive=self.archive)
        # The new blocks end where the replaced ones did, so that later blocks keep their numbers.
        end = self.view.counters.tombstone_next
        count = min(end, -(-len(self.recent) // TOMBSTONES_PER_BLOCK))
        if (begin := replica.manifest.tombstone_from) < end - count:
            batch.delete_range(keyspace.META, *map(keyspace.tombstone_key, (begin, end - count)))
        tombstones = Tombstones((), self.archive)
        parts = np.array_split(np.arange(len(self.recent)), count) if count else []
        for number, block in enumerate(map(self.recent.chosen, parts), end - count):
            data = keyspace.encode_tombstones(block)
            batch.put(keyspace.META, keyspace.tombstone_key(number), data)
            tombstones = tombstones.added(block)
        for number in range(end, replica.view.counters.tombstone_next):
            later = replica.store.get(keyspace.META, keyspace.tombstone_key(number))
            tombstones = tombstones.added(keyspace.decode_tombstones(later or b""))
        return replace(replica.manifest, tombstone_from=end - count), tombstones


def archived(
    view: ShardView, ends: RowIds, files: SegmentFiles, count_min: int
) -> TombstoneChange | None:
    """Archives the recent tombstones that a cut includes, unless there are too few of them.

    Those of rows in the live tail stay in memory. Raises AlderError: CORRUPT, UNAVAILABLE.
    """
    recent, archive = TombstoneBlock.merged(view.tombstones.recent), view.tombstones.archive
    in_tail = np.concatenate([ends[:0], *(chunk.row_ids() for chunk in view.tail)])
    is_chosen = before(recent.deleted_by, ends) & ~np.isin(recent.deleted, in_tail)
    if np.count_nonzero(is_chosen) < max(1, count_min):
        return None
    chosen, runs = recent.chosen(is_chosen), list(archive.runs)
    archive = archive.with_dead(with_dead(archive.dead, view.segments, chosen.deleted_rows.row_ids))
    # Small runs are merged, so that their number does not grow with the number of changes.
    while runs and _count(runs[-1]) <= min(len(chosen), RUN_TOMBSTONES_MAX - len(chosen)):
        chosen = TombstoneBlock.merged([_whole(runs.pop()), chosen])
    for at in range(0, len(chosen), RUN_TOMBSTONES_MAX):
        places = chosen.order_by_deleter[at : at + RUN_TOMBSTONES_MAX]
        runs.append(files.add_run(chosen.chosen(places)))
    return TombstoneChange(view, recent.chosen(~is_chosen), replace(archive, runs=tuple(runs)))


def without(
    view: ShardView,
    files: SegmentFiles,
    is_obsolete: Callable[[TombstoneBlock], Mask],
    share_min: float = 0,
    ends: RowIds | None = None,
) -> TombstoneChange | None:
    """Removes obsolete tombstones; None if there are none. Raises CORRUPT and UNAVAILABLE.

    A run stays as it is if less than ``share_min`` of it is obsolete, and so do the recent
    tombstones. If all obsolete ones lie before the cut ``ends``, later runs are not read.
    """

    def split(block: TombstoneBlock) -> tuple[TombstoneBlock | None, RowIds]:
        mask = is_obsolete(block)
        if np.count_nonzero(mask) < max(1, share_min * len(block)):
            return None, block.deleted[:0]
        return block.chosen(~mask), block.deleted[mask]

    archive, runs, revived = view.tombstones.archive, list[TombstoneRun](), []
    for run in archive.runs:
        is_later = ends is not None and not before(run.pages["first_deleter"], ends).any()
        kept, rows = (None, None) if is_later else split(_whole(run))
        if kept is None or rows is None:
            runs.append(run)
        else:
            runs += [files.add_run(kept)] if len(kept) else []
            revived.append(rows[are_stored(view, rows)])
    if revived:
        archive = _revived(view, replace(archive, runs=tuple(runs)), np.concatenate(revived))
    recent, _ = split(TombstoneBlock.merged(view.tombstones.recent))
    return TombstoneChange(view, recent, archive) if revived or recent is not None else None


def _revived(view: ShardView, archive: Archive, row_ids: RowIds) -> Archive:
    """Takes those of some rows out of the bitmaps that have no archived tombstone any more."""
    row_ids = np.unique(row_ids[~Tombstones((), archive).are_deleted(row_ids)])
    return archive.with_dead(
        {
            one.number: united(
                [archive.dead.get(one.number, NO_ROWS) - bitmap_of_ids(one, row_ids)]
            )
            for one in view.segments.chosen(view.segments.may_have(row_ids))
        }
    )


def _count(run: TombstoneRun) -> int:
    return int(run.pages["count"].sum())


def _whole(run: TombstoneRun) -> TombstoneBlock:
    return TombstoneBlock.merged(map(run.read, range(len(run.pages))))
