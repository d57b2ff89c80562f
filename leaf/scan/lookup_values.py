"""Reads the columns of a fragment for a few rows without DuckDB, for point lookup.

It supports columns whose stored values are the answer, or become it by one cast that can't fail.
The types are those that DuckDB would give. Any other column is refused, and DuckDB runs the
fragment.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.field_types import (
    EMPTY_LIST,
    NULL_TYPE,
    arrow_type,
    column_name,
    single_sql_type,
)
from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import single_array
from alder_common.catalog.members import SCALARS
from alder_common.fragments.derived_columns import derived_column
from leaf.engine.projection import is_stored, reads_lists
from leaf.rows.pushed_rows import column_type
from leaf.rows.row_ids import Streams
from leaf.scan import list_reads
from leaf.scan.batches import BATCH_BYTES_MAX, CODED, engine_schema
from leaf.scan.unsupported import Unsupported
from leaf.segment.page_reader import ELEMENT
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import ColumnNeeds, SelectedRows, row_id_columns, stored_column

_SYSTEM: Final = {
    "_id": pa.string(),
    "_time": pa.timestamp("us"),
    "_log_time": pa.timestamp("us"),
    "_source": pa.string(),
    "_partition": pa.int32(),
    "_offset": pa.int64(),
    "_doc": pa.string(),
}
_FROM_ROW_IDS: Final = {
    "_id": ColumnNeeds((), source=True, partition=True, offset=True, ordinal=True),
    "_source": ColumnNeeds((), source=True),
    "_partition": ColumnNeeds((), partition=True),
    "_offset": ColumnNeeds((), offset=True),
}
_NUMBERS: Final = frozenset({"int", "float"})
_ELEMENTS_MAX: Final = 1 << 13


class BoundColumn:
    """One column of a fragment; ``kind`` is its Arrow type."""

    def __init__(self, binding: leaf_pb2.ColumnBinding, tags: Iterable[str], keyed: bool) -> None:
        """``tags`` are the types that values at the path have here.

        Raises Unsupported for a binding that is left to the engine.
        """
        path = binding.path
        present = sorted(set(tags) & set(binding.types))
        self._made_of_birth = path == "_id" and not keyed
        if is_stored(binding):
            self.kind = _kind(binding, present)
            self._needs = ColumnNeeds(tuple(column_name(tag, path) for tag in present))
        elif (derived := derived_column(path)) and derived.tag == "bool":
            self.kind, self._needs = pa.bool_(), ColumnNeeds((derived.name,))
        elif path not in _SYSTEM:
            raise Unsupported
        else:
            self.kind = _SYSTEM[path]
            name = "_key" if path == "_id" and keyed else path
            self._needs = _FROM_ROW_IDS.get(name) or ColumnNeeds((name,))
        self.needed: Final = (*self._needs.stored, *["_birth"] * self._needs.row_ids)
        """The stored columns from which the values are made."""
        is_copied = len(self.needed) == 1 and not self._needs.row_ids
        is_copied = is_copied and column_type(self.needed[0]) == self.kind
        self.stored: Final = self.needed[0] if is_copied else ""
        """The stored column that has exactly these values, if there is one."""
        self.needs_streams: Final = self._needs.row_ids

    def of(self, selected: SelectedRows, streams: Streams) -> pa.Array | pa.ChunkedArray:
        """The values of the selected rows. Raises AlderError(CORRUPT)."""
        stored = {name: stored_column(selected, name) for name in self.needed}
        return self.build(stored, selected.rows_count, streams)

    def build(
        self, stored: Mapping[str, pa.Array | pa.ChunkedArray], rows: int, streams: Streams
    ) -> pa.Array | pa.ChunkedArray:
        """Makes the values of some rows from their values in the ``needed`` columns."""
        if not self.needed:
            return pa.nulls(rows, self.kind)
        if self._needs.row_ids:
            columns = row_id_columns(np.asarray(stored["_birth"]), streams, self._needs, None)
        else:
            columns = [*map(stored.__getitem__, self.needed)]
        made = [self._converted(one) for one in columns if one.null_count < rows] or [
            pa.nulls(rows, self.kind)
        ]
        if self._made_of_birth:
            return pc.binary_join_element_wise(*made, "/", null_handling="skip")
        return made[0] if len(made) == 1 else pc.coalesce(*made)

    def _is_kind(self, kind: pa.DataType) -> bool:
        """Unlike ``==``, this also compares the name of a list's elements."""
        return bool(kind.equals(self.kind, check_metadata=True))

    def _converted(self, column: pa.Array | pa.ChunkedArray) -> pa.Array | pa.ChunkedArray:
        if self._is_kind(column.type):
            return column
        if not isinstance(self.kind, pa.ListType) or isinstance(column.type, pa.ListType):
            return column.cast(self.kind, safe=False)
        # Lists that are empty, or have only nulls, are stored as their JSON.
        texts = single_array(column).dictionary_encode()
        lists = pa.array(map(orjson.loads, texts.dictionary.to_pylist()), self.kind)
        return lists.take(texts.indices)


def flat_rows(selected: SelectedRows, streams: Streams, needs: ColumnNeeds) -> SelectedRows:
    """The flat rows of some documents, as a temporary chunk. Raises Unsupported for too many."""
    batch = list_reads.whole_batch(selected, streams)
    if list_reads.elements_count(batch, needs) > _ELEMENTS_MAX:
        raise Unsupported
    needs = replace(needs, stored=("_birth", *needs.stored))
    rows = list_reads.record_batch(batch, needs, engine_schema(needs, needs.schema().names, []))
    # A lookup copies a document's strings for each element, whereas a scan repeats only codes.
    lengths = (pc.binary_length(one.dictionary) for one in rows.columns if one.type == CODED)
    if rows.nbytes * len(rows) > BATCH_BYTES_MAX and (
        sum(pc.max(one).as_py() or 0 for one in lengths) * len(rows) > BATCH_BYTES_MAX
    ):
        raise Unsupported
    return SelectedRows(MemtableChunk(0, pa.Table.from_batches([rows])), None)


def _kind(binding: leaf_pb2.ColumnBinding, present: Sequence[str]) -> pa.DataType:
    """The Arrow type in which the engine would give the values."""
    if binding.overflow or (reads_lists(binding) and binding.types[0] not in SCALARS):
        raise Unsupported
    if binding.sql_type == NULL_TYPE:
        return pa.null()
    if binding.sql_type == "DOUBLE" and _NUMBERS.issuperset(present):
        return pa.float64()
    if binding.sql_type.endswith("[]") or (binding.sql_type == "JSON" and "json" in present):
        present = [tag for tag in present if tag != EMPTY_LIST]
    for tag in present or binding.types:
        if tag != EMPTY_LIST and single_sql_type(tag) == binding.sql_type and len(present) < 2:
            kind = arrow_type(tag)
            if pa.types.is_list(kind):
                return pa.list_(pa.field(ELEMENT, kind.value_type))
            return kind
    raise Unsupported
