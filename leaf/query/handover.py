"""Hands the input rows of a fragment to a caller in this process, who runs the fragment itself.

The rows of a small collection are handed over as a table, with names for those that never change,
so that the caller can keep them in DuckDB's own format. All others are handed over as a stream.
"""

from collections.abc import Generator, Hashable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

import pyarrow as pa

from alder.v1 import leaf_pb2
from alder_common.fragments.fragment_answer import FixedRows
from alder_common.fragments.physical_plan import (
    PICKED_SHARE,
    TABLE_ROWS_MAX,
    WHOLE_ROWS_MAX,
    accepts_any_rows,
)
from leaf.engine.duckdb_pool import Cancellation
from leaf.engine.projection import Projection, engine_names
from leaf.query.model import FragmentResult
from leaf.query.scan import Scan
from leaf.query.shard_read import ShardAtCut
from leaf.scan.batches import row_bytes
from leaf.segment.descriptions import DOCUMENTS
from leaf.segment.reader import Segment
from leaf.snapshot.selection import ColumnNeeds, SelectedRows, selected_table, whole_table

TABLE_BYTES_MAX: Final = 64 << 20
"""The limit for the needed columns of a collection to be handed over as a table."""
_RANGE_SHARE: Final = 8
"""Rows that lie within 1/N of a segment are picked, because the other pages need no decoding."""


class _Kind(IntEnum):
    """Where rows of a table come from. They are put in this order."""

    SEGMENT = 0
    TAIL = 1
    PICKED = 2


@dataclass(frozen=True, slots=True)
class _Rows:
    """Rows of a part of a shard. ``name`` names a whole segment or chunk, which never changes."""

    table: pa.Table
    kind: _Kind
    name: Hashable = None


def is_small(shards: Sequence[ShardAtCut], needs: ColumnNeeds, fragment: leaf_pb2.Fragment) -> bool:
    """True if the rows should be handed over as a table."""
    rows_total = sum(shard.rows_total for shard in shards)
    if rows_total > TABLE_ROWS_MAX or accepts_any_rows(fragment) or needs.reads_lists:
        return False
    if rows_total > WHOLE_ROWS_MAX and (DOCUMENTS in needs.stored or fragment.key_filters):
        return False
    selections = (task.selected for shard in shards for task in shard.tasks)
    sizes = (one.rows_count * row_bytes(needs.stored, one.part) for one in selections)
    return sum(sizes) <= TABLE_BYTES_MAX


def as_table(
    shards: Sequence[ShardAtCut], plan: Projection, cancellation: Cancellation
) -> FragmentResult:
    """Reads the rows that may match. Raises AlderError: CORRUPT, DEADLINE."""
    tiny = sum(shard.rows_total for shard in shards) <= WHOLE_ROWS_MAX
    found: list[_Rows] = []
    for shard in shards:
        for task in shard.tasks:
            cancellation.check()
            selected = task.selected
            if isinstance(selected.part, Segment):
                picked = selected if tiny else shard.candidates(selected)[0]
                shard.rows_candidate += selected.part.rows if tiny else 0
                if _is_worth_picking(picked):
                    selected = picked
            shard.rows_scanned += selected.rows_count
            if selected.rows_count:
                found.append(_read(shard, selected, plan.needs))
    found.sort(key=lambda rows: rows.kind)
    table = pa.concat_tables([rows.table for rows in found] or [plan.needs.schema().empty_table()])
    named = table.rename_columns(engine_names(table.num_columns))
    fixed = _fixed(found, table.column_names)
    return FragmentResult(named, projection=plan.select_list, fixed=fixed)


def as_stream(scan: Scan, plan: Projection, cancellation: Cancellation) -> FragmentResult:
    """Hands over a scan that has not read any column yet."""
    stream = _HandedOver(scan, cancellation)
    return FragmentResult(
        pa.Table.from_batches([], scan.schema), projection=plan.select_list, stream=stream
    )


class _HandedOver:
    """A scan that its caller may interrupt and start again. Implements RowStream."""

    def __init__(self, scan: Scan, cancellation: Cancellation) -> None:
        self.schema: Final = scan.schema
        self.rows_max: Final = scan.rows_max
        self._scan = scan
        self._cancellation = cancellation

    def batches(self) -> Generator[pa.RecordBatch]:
        self._cancellation.resume()
        return self._scan.batches()

    def interrupt(self) -> None:
        self._cancellation.cancel()


def _is_worth_picking(selected: SelectedRows) -> bool:
    rows, total = selected.rows, selected.part.rows
    if rows is None:
        return False
    return len(rows) * PICKED_SHARE <= total or int(rows[-1] - rows[0]) * _RANGE_SHARE <= total


def _read(shard: ShardAtCut, selected: SelectedRows, needs: ColumnNeeds) -> _Rows:
    view, part = shard.view, selected.part
    fixed = selected.rows is None and not needs.row_ids and DOCUMENTS not in needs.stored
    fixed = fixed and shard.subset is None  # Nobody asks for these rows again.
    if fixed and isinstance(part, Segment):
        return _Rows(whole_table(part, needs), _Kind.SEGMENT, (view.replica, part.number))
    causes = None if shard.changes is None else shard.changes.causes
    table = selected_table(selected, view.streams, needs, causes)
    return _Rows(table, _Kind.TAIL, part.number) if fixed else _Rows(table, _Kind.PICKED)


def _fixed(found: Sequence[_Rows], columns: Sequence[str]) -> tuple[FixedRows, ...]:
    """Names the rows that never change: those of all segments together, and of live tails."""
    fixed: list[FixedRows] = []
    begin = 0
    for kind in (_Kind.SEGMENT, _Kind.TAIL):
        own = [rows for rows in found if rows.kind is kind]
        count = sum(rows.table.num_rows for rows in own)
        if count:
            name = (kind, *(rows.name for rows in own))
            fixed.append(FixedRows(name, tuple(columns), begin, count))
        begin += count
    return tuple(fixed)
