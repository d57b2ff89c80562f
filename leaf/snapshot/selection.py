"""Selects the rows of a shard that a fragment reads, and loads the columns that it needs.

The rows of a shard are stored in segments and in chunks of the live tail; this module calls each of
them a part. Every part yields a table with the same columns, using nulls for a column that the part
lacks. So the tables of all shards can be concatenated without copying.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.field_types import ROW_COLUMN, column_name, split_column_name
from alder.catalog.paths import CAUSES
from alder_common.catalog import members
from alder_common.fragments.derived_columns import derived_column
from alder_common.fragments.flat_rows import ORDINALITY
from leaf.format.shredding import member_type
from leaf.rows.pushed_rows import column_type
from leaf.rows.row_ids import RowIds, Streams, streams_of
from leaf.rows.tombstones import Mask, is_member
from leaf.segment.columns import SPAN_ROWS_MAX
from leaf.segment.dead_rows import DeadRows
from leaf.segment.reader import Segment
from leaf.segment.row_lookup import rows_with_ids
from leaf.snapshot.derived_values import derived_values
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.view import ShardView

Rows = NDArray[np.int64]
ORDINAL: Final = "_ordinal"
"""The column with a document's number within its record; null if records are not split."""
COUNTING_COLUMN: Final = "counting"
"""A dummy column for fragments that need no column, since a table without columns has no rows."""
_DENSE_SHARE: Final = 16
"""From 1/N of a part's rows on, a mask finds them faster than a binary search for each."""


@dataclass(frozen=True, slots=True)
class MemberColumn:
    """A member column. With the tag ``list`` it is read as lists of structs with these fields."""

    tag: str
    path: str
    fields: tuple[tuple[str, MemberColumn], ...] = ()

    @property
    def name(self) -> str:
        """The name of the stored column."""
        return column_name(self.tag, self.path)

    def arrow_type(self, scalar: Callable[[str], pa.DataType] = member_type) -> pa.DataType:
        """Its Arrow type, given that of each scalar column."""
        if self.tag != members.LIST:
            return pa.int64() if self.tag == ORDINALITY else scalar(self.name)
        fields = [(name, one.arrow_type(scalar)) for name, one in self.fields]
        return pa.list_(pa.struct(fields or [(ROW_COLUMN, pa.bool_())]))


def list_paths(path: str) -> list[str]:
    """The paths of the lists that lead from a document to the elements of the lists at a path."""
    return [*list_paths(members.list_path(path)), path] if path else []


@dataclass(frozen=True, slots=True)
class ColumnNeeds:
    """The columns that a fragment needs from a shard.

    The attribute ``stored`` has the names of the columns to read from storage. Each flag requests a
    column that is computed from the row id. If ``unnested`` is the path of a list, there is one row
    for each element. That and ``members`` are read by :mod:`leaf.scan.list_reads`.
    """

    stored: tuple[str, ...]
    source: bool = False
    partition: bool = False
    offset: bool = False
    ordinal: bool = False
    causes: bool = False
    members: tuple[MemberColumn, ...] = ()
    unnested: str = ""

    @property
    def reads_lists(self) -> bool:
        """True if the elements of any list are needed."""
        return bool(self.members or self.unnested)

    @property
    def row_ids(self) -> bool:
        """True if any needed column is computed from row ids."""
        return self.source or self.partition or self.offset or self.ordinal or self.causes

    def schema(self) -> pa.Schema:
        """The Arrow schema of the needed columns, or of one dummy column if none is needed."""
        fields = [(name, column_type(name)) for name in self.stored]
        if self.source:
            fields.append(("_source", pa.string()))
        if self.partition:
            fields.append(("_partition", pa.int32()))
        if self.offset:
            fields.append(("_offset", pa.int64()))
        if self.ordinal:
            fields.append((ORDINAL, pa.int64()))
        if self.causes:
            fields.append((CAUSES, pa.list_(pa.string())))
        fields += [(one.name, one.arrow_type()) for one in self.members]
        return pa.schema(fields or [(COUNTING_COLUMN, pa.bool_())])


class SelectedRows:
    """A selection of rows from one segment or one chunk of the live tail."""

    __slots__ = ("_rows", "dead", "part")

    def __init__(
        self, part: MemtableChunk | Segment, rows: Rows | None, dead: DeadRows | None = None
    ) -> None:
        """Selects these ascending rows or, if ``rows`` is None, all that are not ``dead``."""
        self.part: Final = part
        self.dead: Final = dead
        self._rows = rows

    @property
    def rows(self) -> Rows | None:
        """The ascending row numbers; None if all rows are selected."""
        if self.dead is not None:
            return self.dead.others(self.part)
        return self._rows

    @property
    def is_whole(self) -> bool:
        """True if ``rows`` is None. This does not list the rows that a bitmap leaves."""
        return self._rows is None and self.dead is None

    @property
    def rows_count(self) -> int:
        """The number of selected rows."""
        if self._rows is not None:
            return len(self._rows)
        return self.part.rows - (0 if self.dead is None else len(self.dead.bitmap))

    def numbers(self) -> Rows:
        """The numbers of the selected rows, ascending."""
        return np.arange(self.part.rows) if self.rows is None else self.rows

    def between(self, begin: int, end: int) -> SelectedRows:
        """The slice ``[begin, end)`` of the selection."""
        if self.rows is None:
            return SelectedRows(self.part, np.arange(begin, min(end, self.part.rows)))
        return SelectedRows(self.part, self.rows[begin:end])

    def taken(self, places: Rows) -> SelectedRows:
        """Narrows the selection to the entries at the given ascending positions within it."""
        return SelectedRows(self.part, places if self.rows is None else self.rows[places])

    def narrowed(self, rows: Rows | None) -> SelectedRows:
        """Intersects the selection with ``rows``; None stands for all rows."""
        if rows is None:
            return self
        if self.dead is not None:
            return SelectedRows(self.part, self.dead.subtracted_from(rows))
        if self.rows is None:
            return SelectedRows(self.part, rows)
        few, many = sorted((self.rows, rows), key=len)
        if len(few) * _DENSE_SHARE < self.part.rows:
            return SelectedRows(self.part, few[is_member(few, many)])
        mask = np.zeros(self.part.rows, np.bool_)
        mask[many] = True
        return SelectedRows(self.part, few[mask[few]])


def whole_table(segment: Segment, needs: ColumnNeeds) -> pa.Table:
    """Reads and caches the needed stored columns of a whole segment. Raises AlderError(CORRUPT)."""
    everything = SelectedRows(segment, None)
    columns = [
        segment.blocks.cached(
            b"whole:" + name.encode(),
            partial(stored_column, everything, name),
            pa.ChunkedArray.get_total_buffer_size,
        )
        for name in needs.stored
    ]
    return pa.table(columns or [pa.nulls(segment.rows, pa.bool_())], schema=needs.schema())


def selected_table(
    selected: SelectedRows,
    streams: Streams,
    needs: ColumnNeeds,
    causes: Callable[[Rows], pa.Array] | None = None,
) -> pa.Table:
    """Reads the selected rows into a table with the columns of ``needs.schema()``.

    A DIFF query passes the function ``causes``. It maps each row id to the log records that changed
    the row. Raises AlderError(CORRUPT).
    """
    schema = needs.schema()
    columns = [stored_column(selected, name) for name in needs.stored]
    if needs.row_ids:
        columns += row_id_columns(row_ids_of(selected), streams, needs, causes)
    if not columns:
        columns.append(pa.nulls(selected.rows_count, pa.bool_()))
    return pa.Table.from_arrays(columns, schema=schema)


def stored_column(selected: SelectedRows, name: str) -> pa.ChunkedArray:
    """Reads a column's values in the selected rows. Raises AlderError(CORRUPT).

    The values are all null if the segment or live tail chunk lacks a column that is not derived.
    """
    part = selected.part
    if part.has(name):
        return part.column(name, selected.rows)
    if (derived := derived_column(split_column_name(name)[1])) is None:
        return pa.chunked_array([pa.nulls(selected.rows_count, column_type(name))])
    rows = range(part.rows) if selected.rows is None else selected.rows
    pieces = (rows[at : at + SPAN_ROWS_MAX] for at in range(0, len(rows), SPAN_ROWS_MAX))
    return pa.chunked_array(
        [derived_values(part, derived, one) for one in pieces], column_type(name)
    )


def row_ids_of(selected: SelectedRows) -> Rows:
    """The row ids of the selected rows. Raises AlderError(CORRUPT)."""
    if selected.rows is None:
        return selected.part.row_ids()
    if isinstance(selected.part, MemtableChunk):
        return selected.part.row_ids()[selected.rows]
    return np.asarray(selected.part.column("_birth", selected.rows))


def parts_of(view: ShardView) -> tuple[MemtableChunk | Segment, ...]:
    """Lists a shard's segments, followed by the in-memory chunks of its live tail."""
    return (*view.segments, *view.tail)


def parts_with(
    view: ShardView, row_ids: RowIds, ordinal_bits: int = 0
) -> list[MemtableChunk | Segment]:
    """The parts that may have one of these sorted ids. See :meth:`Segments.may_have`."""
    return [*view.segments.chosen(view.segments.may_have(row_ids, ordinal_bits)), *view.tail]


def are_stored(view: ShardView, row_ids: RowIds) -> Mask:
    """For each row id, whether the shard stores that row. Raises AlderError(CORRUPT)."""
    wanted = np.unique(row_ids)
    found = np.zeros(len(wanted), dtype=bool)
    for part in parts_with(view, wanted) if len(wanted) else ():
        if isinstance(part, Segment):
            present = row_ids_of(SelectedRows(part, rows_with_ids(part, wanted).rows()))
        else:
            present = part.row_ids()
        found[np.searchsorted(wanted, present[is_member(present, wanted)])] = True
    mask: Mask = found[np.searchsorted(wanted, row_ids)]
    return mask


def row_id_columns(
    chosen: Rows, streams: Streams, needs: ColumnNeeds, causes: Callable[[Rows], pa.Array] | None
) -> list[pa.Array]:
    """The needed columns that are computed from the row ids ``chosen``."""
    numbers = streams_of(chosen)
    columns = []
    if needs.source:
        sources = pa.array([source for source, _ in streams], pa.string())
        columns.append(sources.take(pa.array(numbers)))
    if needs.partition:
        partitions = np.asarray([partition for _, partition in streams], dtype=np.int32)
        columns.append(pa.array(partitions[numbers]))
    if needs.offset:
        columns.append(pa.array(streams.offsets_of(chosen)))
    if needs.ordinal:
        columns.append(streams.ordinals_of(chosen))
    if needs.causes and causes is not None:
        columns.append(causes(chosen))
    return columns


def rows_removed(view: ShardView) -> int:
    """How many rows retention and history have removed from a shard or from its parents."""
    erased = int(are_stored(view, view.erasures.hidden).sum())
    return view.counters.rows_born - (view.rows_stored - erased)
