"""Adds up small partials in Arrow, which takes a tenth of the time that DuckDB needs to plan it."""

from collections.abc import Mapping
from typing import Final

import pyarrow as pa

ROWS_MAX: Final = 4_096


def added(kept: pa.Table, new: pa.Table, reducers: Mapping[str, str]) -> pa.Table:
    """Merges two tables of partials. Columns without a reducer are the group keys."""
    if not new.num_rows:
        return kept
    both = pa.concat_tables([kept.select(new.column_names).cast(new.schema), new])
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
