"""Reads a data file of a Delta or Iceberg table with the readers of file sources.

A file has the columns that its table had when it was written. They are matched with the table's
current columns at every depth, by field id or by name.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final

import numpy as np
import pyarrow as pa

from alder.common_errors import unsupported
from tailer.sources.files.typed.orc import orc_runs
from tailer.sources.files.typed.parquet import parquet_runs
from tailer.sources.files.typed.typed_files import Openable, Run
from tailer.sources.lake.deleted_rows import Positions
from tailer.sources.model import ReadLimits

PARQUET, ORC = "PARQUET", "ORC"
_BATCH_BYTES: Final = 8 << 20
_LIMITS: Final = ReadLimits(_BATCH_BYTES, 32_768, _BATCH_BYTES, _BATCH_BYTES)


@dataclass(frozen=True, eq=False)
class Column:
    """A column of a table, or a field, element, key or value inside one.

    - ``declared``: its type in the table. ``children`` has the fields of a struct, the element of
      a list, or the key and the value of a map.
    - ``field_id``: finds it among stored fields that have ids. ``stored_names`` finds it among the
      others; None if the table has no names for them, so that such a file can't be read.
    - ``default``: its value in a file that lacks it. Without one, a required column must be there.
    """

    name: str
    declared: pa.DataType
    children: Sequence[Column] = ()
    field_id: int | None = None
    stored_names: Sequence[str] | None = ()
    ignores_case: bool = False
    default: object = None
    is_required: bool = False

    @cached_property
    def type(self) -> pa.DataType:
        """The type of its arrays. It is the same for all files, so that batches can be combined."""
        inner = [child.type for child in self.children]
        if pa.types.is_struct(self.declared):
            return pa.struct(zip((child.name for child in self.children), inner, strict=True))
        if pa.types.is_map(self.declared):
            return pa.map_(*inner)
        if inner:
            return pa.list_(*inner)
        narrow = {pa.large_string(): pa.string(), pa.large_binary(): pa.binary()}
        return next((to for wide, to in narrow.items() if wide == self.declared), self.declared)


PartitionValues = Mapping[Column, object]
"""The values that a file's entry in the table gives to columns which the file lacks."""


def read_rows(
    file: Openable,
    file_format: str,
    columns: Sequence[Column],
    partition: PartitionValues,
    deleted: Positions,
) -> Iterator[pa.RecordBatch]:
    """Yields the rows that are not deleted, with the table's columns."""
    names, begin = [column.name for column in columns], 0
    for run in _runs(file, file_format, _has_nanoseconds(columns)):
        for batch in run.read():
            assert isinstance(batch, pa.RecordBatch)
            members = _members(batch.to_struct_array(), columns, partition)
            rows, end = pa.RecordBatch.from_arrays(members, names), begin + len(batch)
            own = deleted[deleted.searchsorted(begin) : deleted.searchsorted(end)]
            if len(own):
                is_kept = np.ones(len(rows), np.bool_)
                is_kept[own - begin] = False
                rows = rows.filter(pa.array(is_kept))
            if len(rows):
                yield rows
            begin = end


def _runs(file: Openable, file_format: str, needs_nanoseconds: bool) -> Iterator[Run]:
    if file_format == PARQUET:
        return parquet_runs(file, _LIMITS, needs_nanoseconds)
    if file_format == ORC:
        return orc_runs(file, _LIMITS)
    raise unsupported(f"it has a file in the format {file_format}; rewrite its files as Parquet")


def _has_nanoseconds(columns: Sequence[Column]) -> bool:
    return any(
        (pa.types.is_timestamp(column.type) and column.type.unit == "ns")
        or _has_nanoseconds(column.children)
        for column in columns
    )


def _members(
    stored: pa.StructArray, columns: Sequence[Column], partition: PartitionValues
) -> list[pa.Array]:
    """The values of each column among the fields of a stored struct, or of a whole file."""
    by_id, by_name = dict[int, int](), dict[str, int]()
    uses_ids = any(column.field_id is not None for column in columns)
    for index, field in enumerate(stored.type):
        metadata = (field.metadata if uses_ids else None) or {}
        if field_id := metadata.get(b"PARQUET:field_id") or metadata.get(b"iceberg.id"):
            by_id[int(field_id)] = index
        else:
            by_name[field.name] = index
    if by_name and not by_id and any(column.stored_names is None for column in columns):
        raise unsupported("it identifies columns by id, but a data file has no field ids")
    by_lower_name = {name.lower(): index for name, index in reversed(by_name.items())}
    members = []
    for column in columns:
        matches = [] if column.field_id is None else [by_id.get(column.field_id)]
        for name in column.stored_names or ():
            matches.append(
                by_lower_name.get(name.lower()) if column.ignores_case else by_name.get(name)
            )
        match = next((index for index in matches if index is not None), None)
        if match is None:
            members.append(_constant(column, partition, len(stored)))
        else:
            members.append(_convert(stored.field(match), column, partition))
    return members


def _constant(column: Column, partition: PartitionValues, count: int) -> pa.Array:
    """The values of a column that a file lacks."""
    value = partition.get(column, column.default)
    if value is not None:
        return pa.repeat(pa.scalar(value, column.type), count)
    if column.is_required:
        raise unsupported(f"a data file lacks the required column {column.name}")
    return pa.nulls(count, column.type)


def _convert(values: pa.Array, column: Column, partition: PartitionValues) -> pa.Array:
    """Stored values in the column's current type, which may be wider or have other fields."""
    wanted = column.type
    if not column.children and values.type == wanted:
        return values
    if pa.types.is_null(values.type):
        return pa.nulls(len(values), wanted)
    if not pa.types.is_nested(wanted):
        if isinstance(wanted, pa.BaseExtensionType):
            values = values.cast(wanted.storage_type)
        # Like Spark, this drops the nanoseconds of a column that is declared without them.
        has_nanoseconds = pa.types.is_timestamp(values.type) and values.type.unit == "ns"
        return values.cast(wanted, safe=not has_nanoseconds)
    nulls = values.is_null() if values.null_count else None
    if pa.types.is_struct(wanted):
        members = _members(values, column.children, partition)
        return pa.StructArray.from_arrays(members, wanted.names, mask=nulls)
    if pa.types.is_fixed_size_list(values.type):
        values = values.cast(pa.list_(values.type.value_field))
    offsets = pa.array(values.offsets.to_numpy(), pa.int32())
    if pa.types.is_list(wanted):
        elements = _convert(values.values, column.children[0], partition)
        return pa.ListArray.from_arrays(offsets, elements, mask=nulls)
    keys = _convert(values.keys, column.children[0], partition)
    items = _convert(values.items, column.children[1], partition)
    return pa.MapArray.from_arrays(offsets, keys, items, mask=nulls)
