"""The edge of a moving window: a cached copy of the rows in the cells of its ends.

Queries read the copy like a chunk of the live tail, so they cost the edge and not its segments.
The copy does not depend on a query's conditions, and includes rows that are not visible. It is
cached with the kernels' inputs, because it is larger than most partials and easier to replace.
"""

from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple, cast

import numpy as np
import pyarrow as pa
from pyroaring import FrozenBitMap

from leaf.scan.batches import row_bytes
from leaf.scan.row_values import Rows, RowValue
from leaf.scan.tasks import ScanTask, copied_rows
from leaf.segment.dead_rows import NO_ROWS, bitmap_of, rows_of
from leaf.segment.descriptions import DOCUMENTS
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.partial_cache import hidden_rows
from leaf.snapshot.selection import ColumnNeeds, SelectedRows
from leaf.windows import cutting
from leaf.windows.ranges import Span
from leaf.windows.values import RangeValues

_CELLS_MAX: Final = 4
"""No copy is made of more rows than so many ordinary cells have."""
_COPY_BYTES_MAX: Final = 4 << 20


class CellCopy(NamedTuple):
    """The ``rows`` of a segment in a cell, and their columns; None if they are too large."""

    key: Hashable
    rows: Rows
    table: pa.Table | None
    bitmap: FrozenBitMap = NO_ROWS
    """The same rows."""

    @property
    def size_bytes(self) -> int:
        """Bytes in memory."""
        return self.rows.nbytes + (0 if self.table is None else self.table.get_total_buffer_size())


@dataclass(frozen=True, slots=True)
class Edges:
    """Makes the edges of one query. ``owner_of`` gives the owner of a cache entry by its key.

    Methods raise Unsupported, and AlderError: CORRUPT, DEADLINE.
    """

    values: RangeValues
    value: RowValue
    needs: ColumnNeeds
    owner_of: Callable[[Hashable], object]

    def copy_of(self, task: ScanTask, cell: Span) -> CellCopy:
        """The rows of a task's segment in a cell."""
        segment, needs = cast(Segment, task.shard_part.data), self.needs
        key = CellCopy, segment.scope, self.value.key, cell, needs.stored, needs.row_ids
        if needs.reads_lists or DOCUMENTS in needs.stored:
            return CellCopy(key, np.empty(0, np.intp), None)

        def load() -> CellCopy:
            rows = self.values.rows(task.shard_part, self.value, cell)
            size_bytes = len(rows) * row_bytes(needs.stored, segment)
            if len(rows) > _CELLS_MAX * cutting.CELL_ROWS or size_bytes > _COPY_BYTES_MAX:
                return CellCopy(key, rows[:0].copy(), None)
            table = copied_rows(SelectedRows(segment, rows), needs)
            return CellCopy(key, rows, table, bitmap_of(rows))

        owner = self.owner_of(key)
        cache = self.values.inputs_of(segment)
        return cache.get_or_load(key, load, lambda one: one.size_bytes, owner)

    def joined(self, copies: Sequence[tuple[ScanTask, CellCopy]]) -> ScanTask:
        """The visible rows of some copies, which are of one shard and not empty, as one task."""
        key = MemtableChunk, *[one.key for _, one in copies]
        chunk = self.values.inputs_of(copies[0][0].shard_part.data).get_or_load(
            key,
            lambda: MemtableChunk(0, pa.concat_tables([one.table for _, one in copies])),
            lambda one: one.size_bytes,  # The kernels' inputs for it are at most as large.
            self.owner_of(key),
        )
        rows = None
        if not all(task.selected.is_whole for task, _ in copies):
            rows = np.flatnonzero(np.concatenate([_visible(*one) for one in copies]))
        return ScanTask(replace(copies[0][0].shard_part, data=chunk), SelectedRows(chunk, rows))


def _visible(task: ScanTask, copy: CellCopy) -> np.ndarray:
    mask = np.ones(len(copy.rows), np.bool_)
    mask[copy.rows.searchsorted(rows_of(copy.bitmap & hidden_rows(task.selected)))] = False
    return mask
