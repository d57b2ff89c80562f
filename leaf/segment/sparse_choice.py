"""Chooses the columns that a segment stores as sparse columns.

The sparse columns of one type share two stored columns, whose rows are *entries* in the order of
their paths: one has the values, the other the row of each. So they cost a segment no pages, zone
maps or indexes of their own.
"""

from collections.abc import Iterable, Mapping, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.field_types import column_name, split_column_name
from alder.catalog.index_settings import NONE, IndexSetting
from alder_common.records import sparse_columns
from alder_common.records.sparse_columns import RARE_COLUMNS_MIN, SortedEntries, TableColumns


def pinned_paths(cluster_by: Sequence[str], indexes: Iterable[IndexSetting]) -> set[str]:
    """The paths that need ordinary columns, to sort by them or to index them."""
    return {*cluster_by, *(one.path for one in indexes if one.kind != NONE)}


def rare_columns(counts: Mapping[str, int], rows: int, pinned: set[str]) -> set[str]:
    """Chooses the sparse columns of a segment, given the number of values in each candidate."""
    rare = {
        name
        for name, count in counts.items()
        if sparse_columns.is_rare(count, rows) and split_column_name(name)[1] not in pinned
    }
    return rare if len(rare) >= RARE_COLUMNS_MIN else set()


def with_sparse_packed(table: pa.Table, pinned: set[str]) -> pa.Table:
    """The same rows, in which exactly the sparse columns of their segment are packed."""
    table = sparse_columns.pack(table)
    counts: dict[str, int] = {}
    for name in table.column_names:
        if tag := sparse_columns.packed_tag(name):
            paths, own = pc.value_counts(sparse_columns.entries_of(table[name]).paths).flatten()
            names = (column_name(tag, path) for path in paths.to_pylist())
            counts.update(zip(names, own.to_pylist(), strict=True))
    for name in table.column_names:
        counts.pop(name, None)
    rare = rare_columns(counts, table.num_rows, pinned)
    return sparse_columns.unpack(table, lambda name: name not in rare)


def sorted_entries(table: pa.Table) -> dict[str, SortedEntries]:
    """The entries of a table's packed columns, by their type."""
    tags = filter(None, map(sparse_columns.packed_tag, table.column_names))
    return {tag: entries for tag in tags if (entries := TableColumns(table).entries(tag))}
