"""For a part of a result: the rows at a cut whose records are in a range of the sources.

A row keeps its id when its shard is moved, split or merged, so a range always has the same rows.
Segments outside the range are excluded by their summaries.
"""

from dataclasses import dataclass

import numpy as np

from alder.v1 import common_pb2, leaf_pb2
from leaf.rows.row_ids import PLACE_BITS, PLACE_MAX, RowIds, Streams
from leaf.rows.tombstones import Mask, before
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import SelectedRows
from leaf.snapshot.visibility import Visibility


@dataclass(frozen=True, slots=True)
class RowsInRange:
    """The visible rows whose ids are from ``begins`` up to ``ends`` in their partition."""

    at: Visibility
    begins: RowIds
    ends: RowIds

    @classmethod
    def of(cls, at: Visibility, records: leaf_pb2.RecordRange) -> RowsInRange:
        """Converts a range of records to the row ids of a shard."""
        ends = _ends_before(records.end, at.streams) if records.HasField("end") else at.ends
        return cls(at, _ends_before(records.begin, at.streams), ends)

    def segments(self) -> Mask:
        """A mask of the segments that may have a row in the range. Reads no block."""
        return self.at.segments.any_between(self.begins, self.ends)

    def selected(self, part: MemtableChunk | Segment) -> SelectedRows:
        """The visible rows of a segment or chunk that are in the range. Raises CORRUPT."""
        row_ids = part.row_ids()
        inside = before(row_ids, self.ends) & ~before(row_ids, self.begins)
        if not inside.any():
            return SelectedRows(part, np.empty(0, np.int64))
        return self.at.of(part).narrowed(None if inside.all() else np.flatnonzero(inside))


def _ends_before(record: common_pb2.Position, streams: Streams) -> RowIds:
    """For each source partition, the first row id that does not sort before a record."""
    key, offset = (record.source, record.partition), max(record.next_offset, 0)
    offsets = [PLACE_MAX if one < key else offset if one == key else 0 for one in streams]
    firsts = np.arange(len(streams), dtype=np.int64) << PLACE_BITS
    return firsts | streams.first_places(np.asarray(offsets, np.int64))
