"""Adds up small partials in Arrow, which takes a tenth of the time that DuckDB needs to plan it."""

from collections.abc import Mapping
from typing import Final

import pyarrow as pa

from alder.v1 import leaf_pb2

ROWS_MAX: Final = 4_096
_REDUCERS: Final = {"count": "sum", "count_star": "sum", "sum": "sum", "min": "min", "max": "max"}
_WIDE_INTEGER: Final = pa.decimal128(38, 0)
_EQUAL_BY_BYTES: Final = (pa.int64(), pa.string(), pa.bool_(), pa.timestamp("us"), pa.date32())


def added(kept: pa.Table, new: pa.Table, reducers: Mapping[str, str]) -> pa.Table:
    """Merges two tables of partials. Columns without a reducer are the group keys."""
    if not new.num_rows:
        return kept
    return _merged(
        pa.concat_tables([kept.select(new.column_names).cast(new.schema), new]), reducers
    )


def final_groups(partials: pa.Table, aggregation: leaf_pb2.Aggregation) -> pa.Table | None:
    """Merges the partials of several leaves; None unless that gives exactly DuckDB's result."""
    reducers = {one.name: _REDUCERS.get(one.function, "") for one in aggregation.aggregates}
    has_distinct = any(one.distinct for one in aggregation.aggregates)
    if len(partials) > ROWS_MAX or has_distinct or not all(reducers.values()):
        return None
    if {*partials.column_names} != {*reducers, *(one.name for one in aggregation.keys)}:
        return None
    is_sum = {one.name for one in aggregation.aggregates if one.function == "sum"}
    # A sum of floats depends on the order, and one of 64 bits could overflow.
    are_exact = (
        one.type == _WIDE_INTEGER if one.name in is_sum else one.type in _EQUAL_BY_BYTES
        for one in partials.schema
    )
    return _merged(partials, reducers) if all(are_exact) else None


def _merged(both: pa.Table, reducers: Mapping[str, str]) -> pa.Table:
    keys = [name for name in both.column_names if name not in reducers]
    flat = both.flatten()  # The state of an average has a count and a sum.
    states = [name for name in flat.column_names if name not in keys]
    calls = [(name, reducers[name.partition(".")[0]]) for name in states]
    groups = flat.group_by(keys, use_threads=False).aggregate(calls)

    def column(field: pa.Field) -> pa.Array | pa.ChunkedArray:
        if field.name in keys:
            return groups[field.name]
        if not pa.types.is_struct(field.type):
            return groups[f"{field.name}_{reducers[field.name]}"]
        parts = [groups[f"{field.name}.{one.name}_sum"].combine_chunks() for one in field.type]
        return pa.StructArray.from_arrays(parts, type=field.type, mask=parts[0].is_null())

    return pa.Table.from_arrays([*map(column, both.schema)], schema=both.schema)
