"""Reads the version of each document as a number, from the collection's version path.

Integers are used as they are. A string is converted to a number of the same order.
The number depends only on the value.
"""

from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.field_types import column_name
from alder.catalog.paths import json_pointer, split
from tailer.decode.engine import Engine, sql_text
from tailer.rows.text_versions import ordered_versions

NUMBER_MIN: Final = -(1 << 63) + 1
"""The smallest version that a document may have."""


def version_numbers(path: str, columns: pa.Table, docs: pa.Array, engine: Engine) -> pa.Array:
    """The version of each document (int64), null if it has none."""
    name = column_name("int", path)
    if name in columns.column_names:
        numbers = columns.column(name).combine_chunks()
    else:
        numbers = pa.nulls(len(docs), pa.int64())
    missing = pc.is_null(numbers)
    if missing.true_count:
        found = numbers_in(json_pointer(split(path)), docs.filter(missing), engine)
        numbers = pc.replace_with_mask(numbers, missing, found)
    return _in_range(numbers)


def numbers_in(pointer: str, docs: pa.Array, engine: Engine) -> pa.Array:
    """Reads the version number (int64) from raw JSON documents; null where there is none."""
    at = sql_text(pointer)
    value = f"(v::JSON ->> {at})"
    kind = f"json_type(v::JSON, {at})"
    numbers, texts = engine.project(
        [
            f"IF({kind} IN ('BIGINT', 'UBIGINT'), try_cast({value} AS BIGINT), NULL)",
            f"IF({kind} = 'VARCHAR', {value}, NULL)",
        ],
        docs,
    )
    if texts.null_count < len(texts):
        numbers = pc.coalesce(numbers, ordered_versions(texts.cast(pa.string()), engine))
    return _in_range(numbers)


def _in_range(numbers: pa.Array) -> pa.Array:
    return pc.if_else(pc.greater_equal(numbers, NUMBER_MIN), numbers, None)
