"""Finds the records that don't count in totals, because their keys have been folded.

The key map outlives the rows, so such a record gets a tombstone for the version that it replaces.
It is a *repeat* if that version is closed. A version is closed if it is a repeat itself, or if it
lies before the fold's settled positions and is no longer a row that waits for its fold.

A fold record lists the repeats up to its cut. Later ones are found here, from the tombstones after
that cut. A shard keeps those tombstones and their rows (:mod:`leaf.shard.expiry`), so all replicas
find the same repeats, whatever else they have removed.
"""

from collections.abc import Iterable
from itertools import chain

import numpy as np

from alder_common.records.erasures import sorted_union
from alder_common.records.folds import Fold
from leaf.rows.erasure_state import RecordRows
from leaf.rows.fold_marks import settled_rows
from leaf.rows.key_map import Version
from leaf.rows.row_ids import RowIds, cut_ends
from leaf.rows.tombstones import Mask, TombstoneBlock, before, is_member
from leaf.rows.upserts import VersionOrder
from leaf.segment.reader import Segment
from leaf.segment.row_lookup import rows_with_ids
from leaf.snapshot.selection import parts_with
from leaf.snapshot.view import ShardView


class Repeats:
    """The repeats of one shard after a fold. Methods may raise AlderError(CORRUPT)."""

    def __init__(self, view: ShardView, fold: Fold) -> None:
        self._view, self._fold = view, fold
        self._settled = settled_rows(fold, view.streams)
        self._counted_ends = cut_ends(view.streams, fold.counted_at)
        self.listed = RecordRows(view.streams, fold.repeats).firsts
        """The ascending ids of the repeats that the fold record has, also of other shards."""

    def later(self, ends: RowIds) -> RowIds:
        """The ascending ids of the repeats between the fold's cut and this one."""
        found = np.empty(0, np.int64)
        if not (self._fold.settled.offsets or len(self.listed)):
            return found
        links = self._in_window(self._suspects(), ends)
        while len(links):
            replaced = self._predecessors(np.setdiff1d(links.deleted_by, found), ends)
            is_closed = is_member(replaced.deleted, found) | self._are_closed(replaced.deleted)
            added = np.sort(replaced.deleted_by[is_closed])
            found = sorted_union(found, added)
            links = self._in_window(self._view.tombstones.deleting(added), ends)
            links = links.chosen(is_member(links.deleted, added))
        return found

    def still_needed(self) -> RowIds:
        """The listed repeats, without those that the settled positions alone would close."""
        is_settled = before(self.listed, self._settled.ends)
        is_needed = ~is_settled
        is_needed[is_settled] = self._wait_for_fold(self.listed[is_settled])
        needed: RowIds = self.listed[is_needed]
        return needed

    def _suspects(self) -> list[TombstoneBlock]:
        """The tombstones after the fold whose versions may be closed. They are usually few."""
        tombstones, ends = self._view.tombstones, self._counted_ends

        def of(blocks: Iterable[TombstoneBlock]) -> TombstoneBlock:
            return TombstoneBlock.merged(
                block.chosen(self._may_be_closed(block.deleted) & ~before(block.deleted_by, ends))
                for block in blocks
            )

        archive, name = tombstones.archive, ("repeats", self._fold.since_us, self._fold.before_us)
        if name not in archive.derived:
            archive.derived[name] = of(archive.read(~before(archive.pages["last_deleter"], ends)))
        return [archive.derived[name], of(tombstones.recent)]

    def _may_be_closed(self, row_ids: RowIds) -> Mask:
        return before(row_ids, self._settled.ends) | is_member(row_ids, self.listed)

    def _are_closed(self, row_ids: RowIds) -> Mask:
        """Whether versions were closed at the fold's cut."""
        is_settled = before(row_ids, self._settled.ends)
        is_settled[is_settled] = ~self._wait_for_fold(row_ids[is_settled])
        return is_settled | is_member(row_ids, self.listed)

    def _wait_for_fold(self, row_ids: RowIds) -> Mask:
        """A mask of the versions that were live rows at the fold's cut, and too young for it."""
        wanted, young = np.unique(row_ids), [np.empty(0, np.int64)]
        for part in parts_with(self._view, wanted) if len(wanted) else ():
            if part.time_high_us >= self._settled.before_us:
                if isinstance(part, Segment):
                    rows = rows_with_ids(part, wanted).rows().astype(np.int64)
                else:
                    rows = np.flatnonzero(is_member(part.row_ids(), wanted))
                young.append(part.row_ids()[rows][part.times()[rows] >= self._settled.before_us])
        mask = is_member(row_ids, np.sort(np.concatenate(young)))
        mask[mask] = ~self._view.tombstones.are_deleted(row_ids[mask], self._counted_ends)
        return mask

    def _in_window(self, blocks: Iterable[TombstoneBlock], ends: RowIds) -> TombstoneBlock:
        """The tombstones by key whose deleting versions lie between the fold's cut and this one."""
        block = TombstoneBlock.merged(blocks)
        is_inside = before(block.deleted_by, ends) & ~before(block.deleted_by, self._counted_ends)
        return block.chosen(is_inside & block.by_key)

    def _predecessors(self, row_ids: RowIds, ends: RowIds) -> TombstoneBlock:
        """For each of these sorted versions, the tombstone of the highest one that it replaces.

        A version also deletes the lower ones of its key in other partitions.
        """
        tombstones, pages = self._view.tombstones, self._view.tombstones.archive.pages
        firsts, lasts = pages["first_deleter"], pages["last_deleter"]
        archived = tombstones.archive.read(
            row_ids.searchsorted(firsts) < row_ids.searchsorted(lasts + 1), cached=True
        )
        block = TombstoneBlock.merged(
            one.chosen(is_member(one.deleted_by, row_ids) & one.by_key & before(one.deleted, ends))
            for one in chain(archived, tombstones.recent)
        )
        _, begins, counts = np.unique(
            block.deleters_ascending, return_index=True, return_counts=True
        )
        highest = block.order_by_deleter[begins]
        beats = VersionOrder(self._view.streams, self._view.generations).beats

        def version(index: int) -> Version:
            return Version(
                *(one.item(index) for one in (block.deleted, block.numbers, block.times))
            )

        for deleter in np.flatnonzero(counts > 1).tolist():
            begin = begins[deleter]
            for rival in block.order_by_deleter[begin + 1 : begin + counts[deleter]].tolist():
                if beats(version(rival), version(highest[deleter])):
                    highest[deleter] = rival
        return block.chosen(highest)
