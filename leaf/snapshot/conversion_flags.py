"""Finds out how stored values convert to a declared type (:mod:`alder_common.sql.declared_types`).

The first query after each push does this for the new rows, so few values must take little time.
"""

import pyarrow as pa

from alder.catalog import sql_types
from alder.catalog.field_types import EMPTY_LIST, single_sql_type
from alder.catalog.sql_types import SqlType
from alder_common.arrays.buffers import single_array
from alder_common.sql.declared_types import CONVERTED, flags_sql, is_time
from alder_common.sql.spellings import ANY, Spellings, has_layout, spellings_of, utc_layout_of
from leaf.indexes.text import evaluated


def conversion_flags(tag: str, values: pa.Array | pa.ChunkedArray, target: SqlType) -> Spellings:
    """The flags of values of a stored type."""
    source = sql_types.JSON if tag in {"json", EMPTY_LIST} else single_sql_type(tag)
    # DuckDB takes 60 ms to plan the SQL for times of any spelling.
    spellings = spellings_of(values) if tag == "string" and is_time(target) else ANY
    if (layout := utc_layout_of(spellings)) and target.is_timestamp and not target.has_nanoseconds:
        strings = single_array(values).cast(pa.string()).drop_null()
        if has_layout(strings, layout).all():
            return frozenset({CONVERTED})
    flags = evaluated(flags_sql(source, target, "t", spellings), values)
    return frozenset(filter(None, flags[0].as_py()))
