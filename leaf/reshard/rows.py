"""Copies rows to the new shard of a split or merge, including rows that are marked as deleted.

The stored columns are copied as they are. Decoding the documents again would lose type information
that is not in their JSON text.
"""

from collections.abc import Iterator

import numpy as np
import pyarrow as pa

from leaf.reshard.parent import Parent
from leaf.reshard.slots import SlotFinder
from leaf.reshard.writer import ChildWriter
from leaf.rows.pushed_rows import times_of
from leaf.rows.retention import LogTime
from leaf.rows.row_ids import RowIds
from leaf.rows.tombstones import Mask, is_member
from leaf.snapshot.view import ShardView


def copy_rows(parent: Parent, finder: SlotFinder, writer: ChildWriter) -> RowIds:
    """Copies the rows that belong to the new shard. Returns their row ids in the old shard."""
    view = parent.view
    copied = [np.empty(0, dtype=np.int64)]
    late_unseen = view.counters.rows_late
    for table in _tables(view):
        row_ids = table.column("_birth").to_numpy()
        mine = parent.in_cut(row_ids)
        if len(view.erasures.hidden):
            mine &= ~is_member(row_ids, view.erasures.hidden)
        if parent.inherited != parent.slots:
            mine &= parent.inherited_mask(finder.of_rows(view.streams, table))
        if view.counters.rows_late and view.log_time.retain_us:
            late = _came_late(view.log_time, table)
            late_unseen -= int(late.sum())
            writer.rows_late += int(late[mine].sum())
        if mine.any():
            copied.append(row_ids[mine])
            rows = table.drop_columns("_birth").filter(pa.array(mine))
            writer.add_rows(rows.add_column(0, "_birth", pa.array(parent.renumbered(copied[-1]))))
    writer.rows_late += parent.share(max(0, late_unseen))
    if parent.rows_removed:
        # A later shard merge must know that rows may be missing, however few.
        writer.rows_removed += max(1, parent.share(parent.rows_removed))
    return np.concatenate(copied)


def _tables(view: ShardView) -> Iterator[pa.Table]:
    for segment in view.segments:
        yield from segment.tables()
    for chunk in view.tail:
        yield chunk.table


def _came_late(log_time: LogTime, rows: pa.Table) -> Mask:
    times, log_times = times_of(rows)
    return log_time.late(times, log_time.rounded(log_times))
