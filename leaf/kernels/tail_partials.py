"""Partials of live tails: a query reuses that of the first rows, and adds the later ones.

A tail only grows at its end, until a segment replaces its beginning. So the partial of its first
rows stays right while the same ones are selected. If not, the whole tail is grouped again.
"""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import xxhash

from leaf.kernels.grouping import CodePartial
from leaf.scan.tasks import ScanTask
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import SelectedRows, stored_column


@dataclass(frozen=True, slots=True)
class TailPartial:
    """The partial of the first ``rows`` rows of a live tail.

    ``gaps`` is a hash of those among them that were not selected. ``origin`` is for the caller to
    tell one tail from the next.
    """

    rows: int
    partial: CodePartial
    gaps: bytes = b""
    origin: Hashable = None

    @classmethod
    def of(cls, tasks: Sequence[ScanTask], partial: CodePartial, origin: Hashable) -> TailPartial:
        """For the partial of the selected rows of these chunks. It ends with the last of them."""
        begin = rows = 0
        for task in tasks:
            selected, size = task.selected, task.shard_part.data.rows
            if selected.rows_count:
                rows = begin + (size if selected.rows is None else int(selected.rows[-1]) + 1)
            begin += size
        return cls(rows, partial, _gaps(tasks, rows) or b"", origin)

    @property
    def name(self) -> Hashable:
        """Names its rows."""
        return self.origin, self.rows, self.gaps

    def is_beginning_of(self, tasks: Sequence[ScanTask]) -> bool:
        """True if these chunks of the tail, in order, begin with the same selected rows."""
        return _gaps(tasks, self.rows) == self.gaps


def tails(tasks: Sequence[ScanTask]) -> dict[int, list[ScanTask]]:
    """The chunks of each replica's live tail, in their order."""
    by_replica: dict[int, list[ScanTask]] = {}
    for task in tasks:
        by_replica.setdefault(task.shard_part.replica, []).append(task)
    return by_replica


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
    return [ScanTask.of_copy(table, tasks[0].shard_part)]


def _gaps(tasks: Sequence[ScanTask], rows: int) -> bytes | None:
    """A hash of the first ``rows`` rows that are not selected; None if there are fewer rows."""
    gaps, begin = [], 0
    for task in tasks:
        here, selected = min(rows - begin, task.shard_part.data.rows), task.selected.rows
        if selected is not None and (count := selected.searchsorted(here)) < here:
            is_gap = np.ones(here, np.bool_)
            is_gap[selected[:count]] = False
            gaps.append(begin + np.flatnonzero(is_gap))
        begin += here
    if begin < rows:
        return None
    return xxhash.xxh3_128_digest(np.concatenate(gaps).tobytes()) if gaps else b""
