"""Serializes each row of a typed table as a JSON document.

The text depends only on the row's values and the names and types of the columns, never on other
rows (invariant I1).
"""

from collections.abc import Sequence
from json.encoder import encode_basestring

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.arrow_types import plain
from tailer.decode.engine import Engine
from tailer.decode.typed.json_text import is_written_by_engine, json_texts


def documents(table: pa.Table, engine: Engine) -> pa.ChunkedArray:
    """The JSON text of each row (string, no nulls): an object with the columns in order.

    Dates, times and binary values become strings in DuckDB's format. A float that JSON can't
    represent becomes the string "NaN", "Infinity" or "-Infinity".
    """
    if not table.num_columns:
        return pa.chunked_array([pa.array(["{}"] * table.num_rows, pa.string())])
    chunks = []
    for batch in table.to_batches():
        rows = _struct(batch.schema.names, batch.columns)
        # Serializing column by column takes three times as long as serializing whole rows.
        whole = is_written_by_engine(rows.type, engine)
        chunks.append(json_texts(rows, engine) if whole else _joined(rows, engine))
    return pa.chunked_array(chunks, pa.string())


def _joined(rows: pa.StructArray, engine: Engine) -> pa.Array:
    """Serializes rows as JSON column by column, and concatenates the columns' texts.

    This is the fallback for tables that have a type that DuckDB can't serialize.
    """
    pieces: list[pa.Array | pa.Scalar] = []
    for index, name in enumerate(rows.type.names):
        pieces.append(pa.scalar(("," if index else "{") + encode_basestring(name) + ":"))
        pieces.append(json_texts(rows.field(index), engine).fill_null("null"))
    return pc.binary_join_element_wise(*pieces, pa.scalar("}"), "")


def _struct(
    names: Sequence[str], columns: Sequence[pa.Array], absent: pa.Array | None = None
) -> pa.Array:
    return pa.StructArray.from_arrays(
        [plain_throughout(column) for column in columns], names=names, mask=absent
    )


def plain_throughout(column: pa.Array) -> pa.Array:
    """Removes Arrow extension types from a column, including those nested in structs.

    DuckDB would serialize an extension type differently from its underlying type.
    """
    values = plain(column)
    if not pa.types.is_struct(values.type) or not values.type.num_fields:
        return values
    return _struct(values.type.names, values.flatten(), values.is_null())
