"""Reads the members of lists for a batch of documents: as lists of structs, or as flat rows.

The elements at each list path form a table (:mod:`alder_common.catalog.members`), so those of a
batch are again a batch, and their columns are read like any others.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Final

import numpy as np
import pyarrow as pa

from alder_common.arrays.buffers import offsets_buffer, taken, validity
from alder_common.catalog import members
from alder_common.fragments.flat_rows import ORDINALITY
from leaf.rows.row_ids import Streams
from leaf.scan.batches import BATCH_BYTES_MAX, CODED, Batch, Part
from leaf.scan.unsupported import Unsupported
from leaf.snapshot.selection import ColumnNeeds, MemberColumn, Rows, SelectedRows, list_paths

_VALUE_BYTES: Final = 8


def record_batch(
    batch: Batch,
    needs: ColumnNeeds,
    schema: pa.Schema,
    causes: Callable[[Rows], pa.Array] | None = None,
) -> pa.RecordBatch:
    """The needed columns, with the names and types of ``schema``. Raises AlderError(CORRUPT)."""
    columns = dict(enumerate(batch.columns(needs, schema.types, causes)))
    wanted = list(enumerate(needs.members, len(columns)))
    for path in ["", *list_paths(needs.unnested)]:
        if path:
            batch, counts = batch.elements(path)
            if columns:
                parents = np.repeat(np.arange(len(counts)), counts)
                columns = {at: _repeated(one, parents) for at, one in columns.items()}
        for at, one in wanted:
            if members.list_path(one.path) == path:
                is_number = one.tag == ORDINALITY
                kind = schema.types[at]
                columns[at] = _numbers(counts) if is_number else _column(batch, one, kind)
    arrays = [columns[at] for at in range(len(columns))] or [pa.nulls(len(batch), pa.bool_())]
    return pa.RecordBatch.from_arrays(arrays, schema=schema)


def whole_batch(selected: SelectedRows, streams: Streams) -> Batch:
    """All selected rows as one batch."""
    rows = range(selected.part.rows) if selected.rows is None else selected.rows
    return Batch(Part(selected.part, streams), rows)


def elements_count(batch: Batch, needs: ColumnNeeds) -> int:
    """The number of elements in all lists of a batch that are read."""
    return _size(batch, dict.fromkeys(element_bytes(needs, lambda _: 0), 1))


def element_bytes(needs: ColumnNeeds, width: Callable[[str], int]) -> dict[str, int]:
    """For each list that is read, the size of one element, given that of each column's values."""
    sizes = dict.fromkeys(list_paths(needs.unnested), 0)
    if needs.unnested:
        sizes[needs.unnested] = _VALUE_BYTES * (len(needs.stored) + 1)
    waiting = list(needs.members)
    for one in waiting:
        if one.tag == members.LIST:
            sizes.setdefault(one.path, 1)
            waiting += [inner for _, inner in one.fields]
        if above := members.list_path(one.path):
            sizes[above] += _VALUE_BYTES if one.tag == ORDINALITY else width(one.name)
    return sizes


def bounded(batch: Batch, sizes: Mapping[str, int]) -> Iterator[Batch]:
    """Halves a batch until its elements fit into BATCH_BYTES_MAX, or it has only one document."""
    if len(batch) == 1 or _size(batch, sizes) <= BATCH_BYTES_MAX:
        yield batch
        return
    middle = len(batch) // 2
    for rows in (batch.rows[:middle], batch.rows[middle:]):
        yield from bounded(Batch(batch.part, rows), sizes)


def lists_of_rows(selected: SelectedRows, streams: Streams, wanted: MemberColumn) -> pa.Array:
    """Reads lists of structs in one batch. Raises Unsupported if they are too large for that."""
    batch = whole_batch(selected, streams)
    sizes = element_bytes(ColumnNeeds((), members=(wanted,)), batch.part.member_bytes)
    if _size(batch, sizes) > BATCH_BYTES_MAX:
        raise Unsupported("the lists are too long")
    return _column(batch, wanted, wanted.arrow_type())


def _size(batch: Batch, sizes: Mapping[str, int]) -> int:
    """The size of a batch's elements, given that of one element of each list."""
    rows, total = batch.rows, 0
    for path, size in sizes.items():
        ends = np.asarray([rows.start, rows.stop] if isinstance(rows, range) else [rows, rows + 1])
        for step in list_paths(path):
            ends = batch.part.offsets(step)[ends]
        total += size * int((ends[1] - ends[0]).sum())
    return total


def _column(batch: Batch, wanted: MemberColumn, kind: pa.DataType) -> pa.Array:
    if not len(batch):
        return pa.nulls(0, kind)
    if wanted.tag != members.LIST:
        return batch.column(wanted.name, kind)
    elements, counts = batch.elements(wanted.path)
    fields = zip(wanted.fields, kind.value_type, strict=False)
    values = [_column(elements, inner, own.type) for (_, inner), own in fields]
    values = values or [pa.repeat(True, len(elements))]
    structs = pa.StructArray.from_arrays(values, fields=list(kind.value_type))
    lengths = batch.compact(wanted.name)
    valid = pa.array(validity(lengths)).buffers()[1] if lengths.null_count else None
    buffers = [valid, offsets_buffer(counts, len(elements))]
    return pa.Array.from_buffers(kind, len(batch), buffers, children=[structs])


def _numbers(counts: Rows) -> pa.Array:
    """The number of each element within its list, from 1."""
    return pa.array(np.arange(1, counts.sum() + 1) - np.repeat(counts.cumsum() - counts, counts))


def _repeated(values: pa.Array, parents: Rows) -> pa.Array:
    if values.type != CODED:
        return taken(values, parents)
    codes = taken(values.indices, parents)
    return pa.DictionaryArray.from_arrays(codes, values.dictionary, safe=False)
