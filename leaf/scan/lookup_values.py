"""Reads the columns of a fragment for a few rows without DuckDB, for point lookup.

It supports columns whose stored values are the answer, or become it by one cast that can't fail.
The types are those that DuckDB would give. Any other column is refused, and DuckDB runs the
fragment.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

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
from alder_common.catalog.members import SCALARS
from alder_common.fragments.derived_columns import derived_column
from leaf.engine.projection import is_stored, reads_lists
from leaf.rows.pushed_rows import column_type
from leaf.rows.row_ids import Streams
from leaf.scan import list_reads
from leaf.scan.batches import BATCH_BYTES_MAX, CODED, engine_schema
from leaf.scan.unsupported import Unsupported
from leaf.segment.documents import DOCUMENTS
from leaf.segment.raw_blocks import FORMS
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import ColumnNeeds, SelectedRows, selected_table, stored_column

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
_ELEMENT: Final = "l"
"""What the engine calls the elements of a list in Arrow."""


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
        names = self._needs.stored
        self.needed: Final = names
        """The stored columns from which the values are made."""
        is_plain = len(names) == 1 and names[0] != DOCUMENTS and not names[0].startswith("json:")
        is_plain = is_plain and column_type(names[0]) == self.kind and self.kind in FORMS
        self.stored: Final = names[0] if is_plain and not derived_column(path) else None
        """The stored column that has exactly these values, if the compiled loops can read it."""

    def of(self, selected: SelectedRows, streams: Streams) -> pa.ChunkedArray:
        """The values of the selected rows. Raises AlderError(CORRUPT)."""
        if self._needs == ColumnNeeds(()):
            return pa.chunked_array([pa.nulls(selected.rows_count, self.kind)])
        if not self._needs.row_ids and len(self._needs.stored) == 1:
            columns = [stored_column(selected, self._needs.stored[0])]
        else:
            columns = selected_table(selected, streams, self._needs).columns
        if self._made_of_birth:
            texts = [one.cast(self.kind) for one in columns]
            return pc.binary_join_element_wise(*texts, "/", null_handling="skip")
        made = [
            one if one.type == self.kind else one.cast(self.kind, safe=False) for one in columns
        ]
        return made[0] if len(made) == 1 else pc.coalesce(*made)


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
    for tag in present or binding.types:
        if tag != EMPTY_LIST and single_sql_type(tag) == binding.sql_type and len(present) < 2:
            kind = arrow_type(tag)
            if pa.types.is_list(kind):
                return pa.list_(pa.field(_ELEMENT, kind.value_type))
            return kind
    raise Unsupported
