"""A replacement for Arrow's ``take`` whose memory follows the size of its result.

For each index, even a null one, Arrow reserves the mean size of the strings that it takes from.
Spreading one string of 1 MB over 50,000 rows of nulls thus asks for 50 GB, and so does decoding a
small dictionary with one long term. Use :func:`take_rows` wherever there may be more indexes than
values. A selection or a permutation needs no such care.
"""

from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

_HARMLESS_BYTES: Final = 8 << 20
"""Arrow may reserve this much, or twice the size of the input or of the result."""
_OFFSET_TYPES: Final = {
    pa.string(): np.int32,
    pa.binary(): np.int32,
    pa.large_string(): np.int64,
    pa.large_binary(): np.int64,
}


def take_rows(values: pa.Array, indexes: pa.Array | NDArray[np.integer[Any]]) -> pa.Array:
    """Returns ``values.take(indexes)``, without reserving much more memory than it has."""
    if len(indexes) <= 2 * len(values) or not len(values):
        return values.take(indexes)
    kind = values.type
    if isinstance(values, pa.ExtensionArray):
        return pa.ExtensionArray.from_storage(kind, take_rows(values.storage, indexes))
    if isinstance(values, pa.ListArray | pa.LargeListArray):
        return _take_lists(values, indexes)
    if isinstance(values, pa.StructArray) and kind.num_fields:
        members = [take_rows(values.field(at), indexes) for at in range(kind.num_fields)]
        is_null = values.is_null().take(indexes).fill_null(True)
        return pa.StructArray.from_arrays(members, fields=list(kind), mask=is_null)
    mean_bytes = values.get_total_buffer_size() // len(values)
    if mean_bytes * len(indexes) > _HARMLESS_BYTES and kind in _OFFSET_TYPES:
        result_bytes = pc.sum(pc.binary_length(values).take(indexes), min_count=0).as_py()
        if mean_bytes * len(indexes) > 2 * result_bytes:
            values = _pad_strings(values, len(indexes))
    return values.take(indexes)


def take_table_rows(table: pa.Table, indexes: pa.Array) -> pa.Table:
    """Applies :func:`take_rows` to each column of a table."""
    if len(indexes) <= 2 * len(table) or not table.num_columns:
        return table.take(indexes)
    columns = [take_rows(column.combine_chunks(), indexes) for column in table.columns]
    return pa.Table.from_arrays(columns, schema=table.schema)


def decode_dictionary(column: pa.DictionaryArray) -> pa.Array:
    """Replaces ``dictionary_decode`` and casts of dictionaries, which both call ``take``."""
    return take_rows(column.dictionary, column.indices)


def _pad_strings(values: pa.Array, count: int) -> pa.Array:
    """Appends nulls up to ``count`` values, to lower the mean size. The bytes are not copied."""
    _, offsets, data = values.buffers()
    own = np.frombuffer(offsets, _OFFSET_TYPES[values.type], values.offset + len(values) + 1)
    added = (0, count - len(values))
    valid = np.packbits(np.pad(np.asarray(values.is_valid()), added), bitorder="little")
    buffers = [pa.py_buffer(valid), pa.py_buffer(np.pad(own[values.offset :], added, "edge")), data]
    return pa.Array.from_buffers(values.type, count, buffers)


def _take_lists(lists: pa.Array, indexes: pa.Array | NDArray[np.integer[Any]]) -> pa.Array:
    """Takes lists (or maps) of element numbers first, and then the elements with these numbers."""
    of_numbers = pa.large_list if pa.types.is_large_list(lists.type) else pa.list_
    numbers = pa.array(np.arange(len(lists.values)))
    chosen = pa.Array.from_buffers(
        of_numbers(numbers.type), len(lists), lists.buffers()[:2], -1, lists.offset, [numbers]
    ).take(indexes)
    elements = take_rows(lists.values, chosen.values)
    return pa.Array.from_buffers(lists.type, len(chosen), chosen.buffers()[:2], children=[elements])
