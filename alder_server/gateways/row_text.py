"""Formats result rows as JSON or CSV for HTTP and gRPC, with the same values as `alder sql`."""

from functools import cache
from typing import Final, NamedTuple

import duckdb
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.common_errors import unsupported
from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder.conversion.json_rows import column_names, csv_row, json_object
from alder.conversion.json_type import marked, with_schema
from alder.conversion.values import unique_names
from alder.sql import duckdb_engine
from alder_server.gateways import small_batches

Columns = list[dict[str, str]]
"""The ``name`` and the SQL ``type`` of each column."""
_REMOVED: Final = pa.scalar("removed")


class Changes(NamedTuple):
    """A part of a subscription's batch, with each row as a JSON object."""

    columns: Columns
    removed: list[bytes]
    added: list[bytes]


def describe_columns(schema: pa.Schema) -> Columns:
    """The names and SQL types of a result's columns."""
    return [
        {"name": name, "type": field.metadata[SQL_TYPE_KEY].decode()}
        for name, field in zip(unique_names(schema.names), schema, strict=True)
    ]


def json_objects(rows: pa.Table) -> list[bytes]:
    """Each row of a result as a JSON object. Raises AlderError(UNSUPPORTED)."""
    schema = pa.schema(map(marked, rows.schema))
    if (few := small_batches.json_rows(rows, schema)) is not None:
        return list(map(orjson.dumps, few))
    objects: list[bytes] = []
    for batch in filter(len, rows.combine_chunks().to_batches()):
        objects += lines(with_schema(batch, schema), "json").to_numpy(zero_copy_only=False).tolist()
    return objects


def json_changes(table: pa.Table) -> Changes:
    """Formats rows whose last column is ``_change``. Raises AlderError(UNSUPPORTED)."""
    last = table.num_columns - 1
    rows = table.remove_column(last)
    removed = pc.equal(table.column(last), _REMOVED).combine_chunks().true_count
    objects = json_objects(rows)
    return Changes(describe_columns(rows.schema), objects[:removed], objects[removed:])


@cache
def _engine() -> duckdb.DuckDBPyConnection:
    return duckdb_engine.connect()


def lines(batch: pa.RecordBatch, form: str) -> pa.Array:
    """Each row as a line of CSV or as a JSON object. Raises AlderError(UNSUPPORTED)."""
    row = (csv_row if form == "csv" else json_object)(batch.schema, column_names(batch.schema))
    table = pa.table(batch.columns, names=column_names(batch.schema))
    try:
        with _engine().cursor() as cursor:
            cursor.register("batch", table)
            [rows] = cursor.sql(f"SELECT {row} FROM batch").to_arrow_table().columns
    except duckdb.Error as error:
        _engine.cache_clear()  # After an internal error, DuckDB refuses all further queries.
        raise unsupported(
            f"a value can't be written as text ({error}); ask for Arrow, with format=arrow over "
            "HTTP or the service Query over gRPC"
        ) from error
    return rows.combine_chunks().cast(pa.binary())


def joined(rows: pa.Array, between: bytes) -> bytes:
    """Concatenates the result of :func:`lines`."""
    one_list = pa.ListArray.from_arrays([0, len(rows)], rows)
    return bytes(pc.binary_join(one_list, between)[0].as_py())
