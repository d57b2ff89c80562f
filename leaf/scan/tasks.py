"""The rows that a fragment reads from one part of a shard, and copies of such rows."""

from dataclasses import dataclass, replace

import pyarrow as pa

from alder_common.arrays.buffers import integer_array
from leaf.scan.row_values import ShardPart
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import ColumnNeeds, SelectedRows, stored_column


@dataclass(slots=True)
class ScanTask:
    """Rows of one part of a shard that a fragment reads, with statistics.

    ``cache_hit``: a cached partial stood in for the rows. ``cache_missed``: one was built and
    cached. ``pruned``: indexes have shown that no row matches.
    """

    shard_part: ShardPart
    selected: SelectedRows
    rows_matched: int = 0
    cache_hit: bool = False
    cache_missed: bool = False
    pruned: bool = False

    @classmethod
    def of_copy(cls, table: pa.Table, origin: ShardPart) -> ScanTask:
        """The task for a copy of some rows of a shard, which only one query reads."""
        chunk = MemtableChunk(0, table)
        return cls(replace(origin, data=chunk, temporary=True), SelectedRows(chunk, None))


def copied_rows(selected: SelectedRows, needs: ColumnNeeds) -> pa.Table:
    """The needed stored columns of some rows, as a table for a chunk. Raises CORRUPT."""
    columns = {name: stored_column(selected, name) for name in needs.stored}
    if needs.row_ids:
        columns["_birth"] = stored_column(selected, "_birth")
    # A chunk must have row ids, even if nothing reads them.
    return pa.table({"_birth": integer_array(bytes(8 * selected.rows_count))} | columns)
