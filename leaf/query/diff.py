"""For DIFF: the rows that are in the answer at one cut and not at another, and what changed them.

Such a row was written after the other cut, or was deleted in it, or is too old there. Both cuts are
read as answers are, so that the rows at one are always those at the other without what DIFF takes
away and with what it adds.

Only rows that may have changed are read. Of segments that lie within the other cut, these are the
deleted and the old ones.
"""

from dataclasses import dataclass
from functools import reduce

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from leaf.rows.row_ids import RowIds, streams_of
from leaf.rows.tombstones import Mask, TombstoneBlock, before, is_member
from leaf.segment.reader import Segment
from leaf.segment.row_lookup import rows_with_ids
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import Rows, SelectedRows
from leaf.snapshot.visibility import Visibility


@dataclass(frozen=True, slots=True)
class Changes:
    """The rows of a shard that are alive at ``at`` and not at ``except_at``.

    ``deleted`` has the rows that were deleted in between, ascending, once for each row in
    ``except_at`` that deleted it; ``deleted_by`` has those.
    """

    at: Visibility
    except_at: Visibility
    deleted: RowIds
    deleted_by: RowIds
    distinct: RowIds
    """``deleted`` without repeats. It may include rows that were deleted at ``at`` already."""

    @classmethod
    def of(cls, at: Visibility, except_at: Visibility) -> Changes:
        """The changes of a shard between two cuts. Raises AlderError(CORRUPT)."""
        found = TombstoneBlock.merged(at.tombstones.between(at.ends, except_at.ends))
        order = np.lexsort((found.deleted_by, found.deleted))
        distinct = found.deleted_rows.row_ids
        return cls(at, except_at, found.deleted[order], found.deleted_by[order], distinct)

    def segments(self) -> Mask:
        """A mask of the segments that may have a changed row. Reads no block."""
        segments, oldest_us = self.at.segments, self.except_at.hidden_before_us
        found = segments.any_after(self.except_at.ends) | segments.may_have(self.distinct)
        return found if oldest_us is None else found | (segments.time_lows_us < oldest_us)

    def selected(self, part: MemtableChunk | Segment) -> SelectedRows:
        """The rows of a part of a shard that changed. Raises AlderError(CORRUPT)."""
        found = []
        last = part.last_row_ids
        if not before(last, self.except_at.ends).all():
            found.append(np.flatnonzero(~before(part.row_ids(), self.except_at.ends)))
        if len(self.deleted):
            found.append(_born(part, self.distinct))
        oldest_us = self.except_at.hidden_before_us
        if oldest_us is not None and part.time_low_us < oldest_us:
            old = np.flatnonzero(part.times() < oldest_us)
            if oldest_us != self.except_at.oldest_us:  # Rows after a longer retention may be there.
                old = np.setdiff1d(old, self.except_at.of(part).numbers(), assume_unique=True)
            found.append(old)
        if not any(map(len, found)):
            return SelectedRows(part, np.empty(0, dtype=np.int64))
        return self.at.of(part).narrowed(reduce(np.union1d, found))

    def causes(self, row_ids: RowIds) -> pa.Array:
        """For each of these rows the records that changed it, as ``source/partition/offset``.

        That is the record that wrote the row, or those that deleted it, at most one per partition.
        A row that is only too old at the other cut has none.
        """
        begins = np.searchsorted(self.deleted, row_ids, "left")
        counts = np.searchsorted(self.deleted, row_ids, "right") - begins
        born = ~before(row_ids, self.except_at.ends)
        counts[born] = 1
        ends = np.cumsum(counts)
        places = np.arange(counts.sum()) + np.repeat(begins - (ends - counts), counts)
        by = np.repeat(row_ids, counts)
        killed = ~np.repeat(born, counts)
        by[killed] = self.deleted_by[places[killed]]
        offsets = pa.array(np.concatenate([[0], ends]), pa.int32())
        return pa.ListArray.from_arrays(offsets, self._ids(by))

    def _ids(self, row_ids: RowIds) -> pa.Array:
        streams = self.at.streams
        partitions = pa.array([f"{source}/{number}/" for source, number in streams])
        within = partitions.cast(pa.string()).take(pa.array(streams_of(row_ids)))
        offsets = pa.array(streams.offsets_of(row_ids)).cast(pa.string())
        return pc.binary_join_element_wise(within, offsets, "")


def _born(part: MemtableChunk | Segment, row_ids: RowIds) -> Rows:
    """The ascending numbers of a part's rows that have these ascending row ids."""
    if isinstance(part, Segment):
        return rows_with_ids(part, row_ids).rows().astype(np.int64)
    return np.flatnonzero(is_member(part.row_ids(), row_ids))
