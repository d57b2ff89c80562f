"""Partials of live tails: a query reuses that of the first rows, and adds the later ones.

A tail only grows at its end, until a segment replaces its beginning. So the partial of its first
rows stays right while all of them are alive. Once one is dead, the whole tail is grouped again.
"""

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa

from leaf.kernels.grouping import CodePartial
from leaf.scan.row_values import ShardPart
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import SelectedRows, stored_column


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


@dataclass(frozen=True, slots=True)
class TailPartial:
    """The partial of the first ``rows`` rows of a live tail."""

    rows: int
    partial: CodePartial

    def is_beginning_of(self, tasks: Sequence[ScanTask]) -> bool:
        """True if these chunks of the tail, in order, begin with those rows, all of them alive."""
        left = self.rows
        for task in tasks:
            here = min(left, task.shard_part.data.rows)
            if not _begins_alive(task.selected, here):
                return False
            left -= here
        return not left


def tails(tasks: Sequence[ScanTask]) -> Iterator[tuple[Hashable, list[ScanTask]]]:
    """The chunks of each live tail in their order, and a key that lasts while the tail grows."""
    by_replica: dict[int, list[ScanTask]] = {}
    for task in tasks:
        by_replica.setdefault(task.shard_part.replica, []).append(task)
    for replica, own in by_replica.items():
        first = own[0].shard_part.data
        yield (replica, first.first_block if isinstance(first, MemtableChunk) else None), own


def later_rows(tasks: Sequence[ScanTask], rows: int, columns: Sequence[str] = ()) -> list[ScanTask]:
    """The chunks of a tail without its first ``rows`` rows, as one chunk; none if that is all.

    Each chunk costs several calls of DuckDB, no matter how few rows it has. The chunk has the
    selected rows only, with their row ids and these stored ``columns``.
    """
    tables, names = list[pa.Table](), list(dict.fromkeys(["_birth", *columns]))
    for task in tasks:
        chunk, alive = task.shard_part.data, task.selected.rows
        begin = min(rows, chunk.rows)
        rows -= begin
        if begin == chunk.rows or not isinstance(chunk, MemtableChunk):
            continue
        if alive is None and "_doc" not in names and all(map(chunk.has, names)):
            table = pa.Table.from_arrays([*map(chunk.columns.column, names)], names).slice(begin)
        else:
            later = np.arange(begin, chunk.rows) if alive is None else alive[alive >= begin]
            selected = SelectedRows(chunk, later)
            table = pa.table([stored_column(selected, name) for name in names], names)
        tables.append(table)
    if not tables:
        return []
    table = tables[0] if len(tables) == 1 else pa.concat_tables(tables)
    joined = MemtableChunk(0, table)
    part = replace(tasks[0].shard_part, data=joined, temporary=True)
    return [ScanTask(part, SelectedRows(joined, None))]


def _begins_alive(selected: SelectedRows, rows: int) -> bool:
    """True if the first ``rows`` rows of the part are all selected."""
    if selected.rows is None or not rows:
        return True
    return len(selected.rows) >= rows and int(selected.rows[rows - 1]) == rows - 1
