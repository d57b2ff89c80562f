"""Sparse columns: the values of many rare fields, packed into one column for each type.

An ordinary column takes memory for every row, and time in every step of the write path. With
thousands of fields, of which each document has a few, nearly all of that would be spent on nulls.
So a table of rows may have a *packed* column for each type, in which a row lists the paths and
values of its rare fields. Arrow slices, filters and concatenates it like any other column.

Packing changes no value, and no result may depend on it. The same field may be packed in some rows
of a table and have an ordinary column for the others.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import accumulate
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.arrow_take import take_rows
from alder.catalog.field_types import arrow_type, column_name, split_column_name
from alder_common.arrays.buffers import list_offsets, single_array, validity
from alder_common.records.row_layout import LAYOUTS

RARE_SHARE: Final = 32
"""A column is rare if fewer than 1/N of the rows have a value."""
RARE_COLUMNS_MIN: Final = 64
"""Fewer rare columns are not packed: they cost little, and keep their indexes and templates."""
_PREFIX: Final = "_sparse "
Rows = NDArray[np.int64]


class Entries(NamedTuple):
    """Values of one type, each with its path and its row. None of them is null."""

    paths: pa.Array
    rows: Rows
    values: pa.Array

    def at(self, places: Rows) -> Entries:
        """The entries with these indexes."""
        return Entries(*(one.take(places) for one in self))


@dataclass(frozen=True, slots=True)
class SortedEntries:
    """Entries in the order of their paths, and then rows. ``ranges`` has those of each path."""

    ranges: Mapping[str, range]
    rows: Rows
    values: pa.Array

    def of(self, path: str) -> tuple[Rows, pa.Array]:
        """The rows that have a value at a path, and these values."""
        own = self.ranges[path]
        return self.rows[own.start : own.stop], self.values[own.start : own.stop]


class TableColumns:
    """Reads the columns of a table by their names, whether they are packed or not. Thread-safe."""

    def __init__(self, table: pa.Table) -> None:
        self.table: Final = table
        self._sorted: dict[str, SortedEntries | None] = {}

    def names(self) -> list[str]:
        """The names of all columns, with those of packed fields in place of the packed columns."""
        names = dict.fromkeys(self.table.column_names)
        for name in packed_names(self.table):
            del names[name]
            paths = pc.unique(entries_of(self.table[name]).paths).to_pylist()
            names |= {column_name(name.removeprefix(_PREFIX), path): None for path in paths}
        return list(names)

    def has(self, name: str) -> bool:
        """True if the table has a column. An ordinary column may have only nulls."""
        return self.is_ordinary(name) or self._packed(name) is not None

    def is_ordinary(self, name: str) -> bool:
        """True if the table has a column of this very name."""
        return bool(self.table.schema.get_field_index(name) >= 0)

    def column(self, name: str) -> pa.ChunkedArray:
        """Reads a column that the table has."""
        if (found := self._packed(name)) is None:
            return self.table.column(name)
        values = pa.chunked_array([spread(*found, self.table.num_rows)])
        return _coalesced(self.table.column(name), values) if self.is_ordinary(name) else values

    def first_row(self, name: str) -> int | None:
        """The first row in which a column that the table has is not null; None if there is none."""
        rows = [int(found[0][0])] if (found := self._packed(name)) else []
        if self.is_ordinary(name) and (own := self.table.column(name)).null_count < len(own):
            rows.append(int(np.argmax(own.is_valid().to_numpy())) if own.null_count else 0)
        return min(rows, default=None)

    def entries(self, tag: str) -> SortedEntries | None:
        """The packed values of one type; None if the table has no such column."""
        if tag not in self._sorted:
            is_there = self.is_ordinary(name := packed_name(tag))
            self._sorted[tag] = sort_entries(entries_of(self.table[name])) if is_there else None
        return self._sorted[tag]

    def _packed(self, name: str) -> tuple[Rows, pa.Array] | None:
        tag, path = split_column_name(name)
        entries = self.entries(tag)
        return entries.of(path) if entries and path in entries.ranges else None


def packed_name(tag: str) -> str:
    """The name of the packed column for values of one type."""
    return _PREFIX + tag


def packed_tag(name: str) -> str | None:
    """The type of the values in a packed column; None for any other column."""
    return name.removeprefix(_PREFIX) if name.startswith(_PREFIX) else None


def packed_names(table: pa.Table) -> list[str]:
    """The names of a table's packed columns."""
    return [name for name in table.column_names if name.startswith(_PREFIX)]


@cache
def packed_type(tag: str) -> pa.DataType:
    """The Arrow type of a packed column. Raises ValueError for an unknown tag."""
    return pa.list_(pa.struct([("path", pa.string()), ("value", arrow_type(tag))]))


def is_rare(values: float, rows: float) -> bool:
    """True if a column with this many values is rare among this many rows."""
    return values * RARE_SHARE < rows


def entries_of(column: pa.Array | pa.ChunkedArray) -> Entries:
    """The entries of a packed column, in the order of their rows."""
    lists = single_array(column)
    # Arrow's `flatten` would copy the entries in pieces, one between any two nulls.
    offsets = list_offsets(lists)
    rows = np.arange(len(lists)).repeat(np.diff(offsets))
    paths, values = lists.values[offsets[0] : offsets[-1]].flatten()
    entries = Entries(paths, rows, values)
    if lists.null_count and not (is_listed := validity(lists)[rows]).all():
        return entries.at(np.flatnonzero(is_listed))
    return entries


def column_entries(path: str, column: pa.ChunkedArray) -> Entries:
    """The entries for the values of an ordinary column."""
    rows = np.flatnonzero(column.is_valid().to_numpy())
    return Entries(pa.repeat(path, len(rows)), rows, column.drop_null().combine_chunks())


def join_entries(parts: Sequence[Entries]) -> Entries:
    """Concatenates at least one set of entries."""
    paths, rows, values = zip(*parts, strict=True)
    return Entries(pa.concat_arrays(paths), np.concatenate(rows), pa.concat_arrays(values))


def sort_entries(entries: Entries) -> SortedEntries:
    """Sorts entries by path and row. Of several values for one path and row, one is kept."""
    encoded = entries.paths.dictionary_encode()
    order = np.asarray(pc.array_sort_indices(encoded.dictionary))
    codes = np.argsort(order)[np.asarray(encoded.indices)]
    _, places = np.unique(codes << 32 | entries.rows, return_index=True)
    counts = np.bincount(codes[places], minlength=len(order)).tolist()
    paths = encoded.dictionary.take(order).to_pylist()
    ranges = path_ranges(dict(zip(paths, counts, strict=True)))
    return SortedEntries(ranges, entries.rows[places], entries.values.take(places))


def path_ranges(counts: Mapping[str, int]) -> dict[str, range]:
    """The range of each path among sorted entries, given the numbers of their values."""
    ends = accumulate(counts.values())
    return {path: range(end - counts[path], end) for path, end in zip(counts, ends, strict=True)}


def packed_column(tag: str, entries: Entries, row_count: int) -> pa.Array:
    """Builds a packed column. It is null in the rows without an entry."""
    order, kind = np.argsort(entries.rows, kind="stable"), packed_type(tag)
    members = [entries.paths.take(order), entries.values.take(order)]
    counts = np.bincount(entries.rows, minlength=row_count)
    offsets = pa.array(np.append(0, counts.cumsum()), pa.int32())
    structs = pa.StructArray.from_arrays(members, fields=list(kind.value_type))
    return pa.ListArray.from_arrays(offsets, structs, kind, mask=pa.array(counts == 0))


def spread(rows: Rows, values: pa.Array, row_count: int, chosen: Rows | None = None) -> pa.Array:
    """Builds a column with the ``chosen`` values, by default all, in ``rows``; nulls elsewhere."""
    places = np.full(row_count, -1, np.int32)
    places[rows] = np.arange(len(rows)) if chosen is None else chosen
    valid = pa.py_buffer(np.packbits(places >= 0, bitorder="little"))
    return take_rows(
        values, pa.Array.from_buffers(pa.int32(), row_count, [valid, pa.py_buffer(places)])
    )


def pack(table: pa.Table) -> pa.Table:
    """Packs the rare columns of a table, if they are many or some fields are packed already.

    Typed rows stay as they are, because their digests and texts are made from their columns.
    """
    has_packed, rows = bool(packed_names(table)), table.num_rows
    if not (has_packed or table.num_columns >= RARE_COLUMNS_MIN) or LAYOUTS in table.column_names:
        return table
    rare = {
        name: column
        for name, column in zip(table.column_names, table.columns, strict=True)
        if not name.startswith("_") and is_rare(rows - column.null_count, rows)
    }
    if not rare or (len(rare) < RARE_COLUMNS_MIN and not has_packed):
        return table
    by_tag: dict[str, list[Entries]] = {}
    for name, column in rare.items():
        if column.null_count < rows:
            tag, path = split_column_name(name)
            by_tag.setdefault(tag, []).append(column_entries(path, column))
    columns = {name: table[name] for name in table.column_names if name not in rare}
    for tag, parts in by_tag.items():
        earlier = [entries_of(columns[name])] if (name := packed_name(tag)) in columns else []
        columns[name] = packed_column(tag, join_entries([*earlier, *parts]), rows)
    return _table(columns, table)


def unpack(table: pa.Table, is_wanted: Callable[[str], bool] = lambda _: True) -> pa.Table:
    """Turns packed fields into ordinary columns: those whose column names are wanted."""
    if not (names := packed_names(table)):
        return table
    columns = dict(zip(table.column_names, table.columns, strict=True))
    reader, rows = TableColumns(table), table.num_rows
    for name in names:
        tag, entries = name.removeprefix(_PREFIX), entries_of(table[name])
        own = pc.unique(entries.paths).to_pylist()
        wanted = [path for path in own if is_wanted(column_name(tag, path))]
        columns |= {column_name(tag, one): reader.column(column_name(tag, one)) for one in wanted}
        if len(wanted) == len(own):
            del columns[name]
        elif wanted:
            left = np.flatnonzero(~np.asarray(pc.is_in(entries.paths, pa.array(wanted))))
            columns[name] = packed_column(tag, entries.at(left), rows)
    return _table(columns, table)


def concat_rows(tables: Iterable[pa.Table]) -> pa.Table:
    """Copies tables of rows into one, and packs the columns that are rare in the result."""
    return pack(pa.concat_tables(tables, promote_options="default")).combine_chunks()


def _coalesced(first: pa.ChunkedArray, second: pa.ChunkedArray) -> pa.ChunkedArray:
    return pc.if_else(first.is_valid(), first, second)


def _table(columns: Mapping[str, pa.Array | pa.ChunkedArray], like: pa.Table) -> pa.Table:
    """A table that has the rows of ``like`` even if it has no columns."""
    return pa.table(dict(columns)) if columns else like.select([])
