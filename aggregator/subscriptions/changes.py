"""Compares results as multisets of rows. This module does no I/O.

Rows are equal only if their values are identical, because a subscriber must be able to find each
removed row among those that it has received. SQL's equality is looser: it takes one month for 30
days. Arrow also compares small results in a tenth of the time that DuckDB needs to start.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import xxhash
from numpy.typing import NDArray

from alder.arrow_take import decode_dictionary
from alder.conversion.arrow_ipc import SQL_TYPE_KEY

_CHANGE: Final = pa.field("_change", pa.string(), metadata={SQL_TYPE_KEY: b"VARCHAR"})
_LABELS: Final = pa.array(["removed", "added"])
_BYTES: Final = pa.large_binary()
_NOTHING: Final = pa.scalar(b"", _BYTES)
_NULL_LENGTH: Final = pa.scalar(-1, pa.int64())
_SKIP_NULLS: Final = pc.JoinOptions("replace", "")


def row_keys(table: pa.Table) -> pa.Array:
    """One binary value for each row, which is equal only for identical rows."""
    return _joined([_encoded(column.combine_chunks()) for column in table.columns])


def digest(schema: pa.Schema, keys: pa.Array) -> str:
    """A hash of a result's columns and :func:`row_keys`, which ignores the order of rows."""
    hashed = xxhash.xxh3_64(str([(one.name, one.metadata) for one in schema]).encode())
    if len(keys):
        _, offsets, data = keys.take(pc.array_sort_indices(keys)).buffers()
        hashed.update(data[: np.frombuffer(offsets, np.int64)[len(keys)]])
    return hashed.hexdigest()


def labelled(rows: pa.Table, removed: int = 0) -> pa.Table:
    """Adds the column ``_change``: the first ``removed`` rows are removed, the others added."""
    is_added = (np.arange(rows.num_rows) >= removed).view(np.int8)
    return rows.append_column(_CHANGE, _LABELS.take(is_added))


def difference(before: pa.Table, after: pa.Table, keys: Sequence[pa.Array] = ()) -> pa.Table:
    """The changes that turn one result into another. ``keys``: the row keys of both, if known."""
    rows = pa.concat_tables([before, after])
    if not (before.num_rows and after.num_rows):
        return labelled(rows, before.num_rows)
    is_added = np.arange(rows.num_rows) >= before.num_rows
    return _net(rows, pa.concat_arrays(keys) if keys else row_keys(rows), is_added)


def combined(changes: Sequence[pa.Table]) -> pa.Table:
    """Combines consecutive changes. A row that was added and then removed is left out."""
    table = pa.concat_tables(changes)
    last = table.num_columns - 1
    is_added = pc.equal(table.column(last), _LABELS[1]).to_numpy().astype(bool)
    rows = table.remove_column(last)
    return table if is_added.all() else _net(rows, row_keys(rows), is_added)


def _net(rows: pa.Table, keys: pa.Array, is_added: NDArray[np.bool_]) -> pa.Table:
    codes = keys.dictionary_encode().indices.to_numpy()
    counts = np.bincount(codes, np.where(is_added, 1, -1)).astype(np.int64)
    examples = np.empty(len(counts), np.int64)
    examples[codes] = np.arange(len(codes))
    removed, added = (examples.repeat(np.maximum(sign * counts, 0)) for sign in (-1, 1))
    return labelled(rows.take(np.concatenate([removed, added])), len(removed))


def _joined(parts: Sequence[pa.Array]) -> pa.Array:
    """Concatenates binary values row by row. Lengths keep the values and NULL apart."""
    lengths = [_encoded(pc.coalesce(pc.binary_length(one), _NULL_LENGTH)) for one in parts]
    return pc.binary_join_element_wise(*lengths, *parts, _NOTHING, options=_SKIP_NULLS)


def _encoded(values: pa.Array) -> pa.Array:
    """The bytes of each value. NULL stays NULL."""
    kind = values.type
    if pa.types.is_boolean(kind):
        return _encoded(values.cast(pa.int8()))
    if pa.types.is_null(kind) or not len(values):
        return pa.nulls(len(values), _BYTES)
    if pa.types.is_primitive(kind) or pa.types.is_decimal(kind):
        return values.view(pa.binary(kind.byte_width)).cast(_BYTES)
    if isinstance(values, pa.ExtensionArray):
        return _encoded(values.storage)
    if pa.types.is_dictionary(kind):
        return _encoded(decode_dictionary(values))
    if not pa.types.is_nested(kind):
        return values.cast(_BYTES)
    return pc.if_else(values.is_valid(), _nested(values), None)


def _nested(values: pa.Array) -> pa.Array:
    kind = values.type
    if pa.types.is_struct(kind):
        return _joined([*map(_encoded, values.flatten())]) if kind.num_fields else _NOTHING
    if pa.types.is_union(kind):
        # DuckDB exports sparse unions, whose other members are NULL.
        return _joined([_encoded(values.field(number)) for number in range(kind.num_fields)])
    if pa.types.is_fixed_size_list(kind):
        values = values.cast(pa.list_(kind.value_field))
    elements = _joined([_encoded(values.values)])
    offsets = values.offsets.cast(pa.int64())
    return pc.binary_join(pa.LargeListArray.from_arrays(offsets, elements), _NOTHING)
