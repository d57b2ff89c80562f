"""Builds semi-join filters: the keys of gathered tables, sent with the fragment of another one."""

from collections.abc import Sequence
from typing import Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.arrow_take import decode_dictionary
from alder.conversion.arrow_ipc import to_bytes
from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import single_array

TERMS_MAX: Final = 1000
"""The maximum number of semi-join filter values that are looked up individually in indexes."""
_LISTED: Final = frozenset({"VARCHAR", "BIGINT"})
_RANGED: Final = frozenset({"BIGINT", "DATE", "TIMESTAMP"})


def keys_of(column: pa.ChunkedArray) -> pa.Array:
    """The distinct non-NULL values of a column."""
    plain = _plain(column)
    if plain.type != pa.int64():
        return plain.unique().drop_null()
    # Sorting with vector instructions is several times faster than Arrow's hash table.
    numbers = np.sort(np.asarray(plain.drop_null()))
    return pa.array(np.delete(numbers, np.flatnonzero(numbers[1:] == numbers[:-1])))


def is_among(column: pa.Array | pa.ChunkedArray, values: pa.Array) -> pa.Array | pa.ChunkedArray:
    """For each value of a column, whether it is one of ``values``. NULL equals NULL."""
    plain = _plain(column)
    return pc.is_in(plain, values.cast(plain.type))


def _plain(column: pa.Array | pa.ChunkedArray) -> pa.Array | pa.ChunkedArray:
    return (
        decode_dictionary(single_array(column)) if pa.types.is_dictionary(column.type) else column
    )


def common(keys: Sequence[pa.Array]) -> pa.Array:
    """The keys that are in all of the arrays, in ascending order.

    The order makes equal filters equal as bytes, by which leaves find cached partials.
    """
    fewest, *others = sorted(keys, key=len)
    if not pa.types.is_floating(fewest.type):  # Arrow tells 0.0 from -0.0, and SQL does not.
        for other in others:
            fewest = fewest.filter(is_among(fewest, other))
    return pa.array(np.sort(fewest)) if fewest.type == pa.int64() else fewest.sort()


def add_filter(fragment: leaf_pb2.Fragment, column: str, keys: pa.Array) -> None:
    """Adds ascending keys to a fragment as a semi-join filter, and as index terms if possible."""
    [binding] = [one for one in fragment.columns if one.name == column]
    table = pa.table({"k": keys})
    fragment.key_filters.add(column=column, sql_type=binding.sql_type, keys=to_bytes(table))
    fragment.terms_exact = False
    if binding.overflow or not len(keys):
        return
    if binding.sql_type in _LISTED and len(keys) <= TERMS_MAX:
        fragment.terms.add(path=binding.path, operator="in", values_json=_in_json(keys))
    elif binding.sql_type in _RANGED:
        ends = _in_json(keys.take([0, len(keys) - 1]))
        for operator, end in zip((">=", "<="), ends, strict=False):
            fragment.terms.add(path=binding.path, operator=operator, values_json=[end])


def _in_json(keys: pa.Array) -> list[str]:
    """The values of terms for keys; none if a time has no year from 1 to 9999, as infinity."""
    try:
        values = keys.to_pylist()
    except OverflowError, ValueError:
        return []
    if pa.types.is_integer(keys.type):
        return list(map(str, values))
    is_time = pa.types.is_temporal(keys.type)
    return [orjson.dumps(str(value) if is_time else value).decode() for value in values]
