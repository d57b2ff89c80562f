"""Validates the input tables that are sent with a fragment and prepares them for DuckDB.

A fragment's SQL may join the shard's rows with these tables, or filter the rows by them. The input
tables are part of the cache key of the fragment's partials, so a cached partial is reused only for
the same input tables.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from alder.catalog.field_types import quote
from alder.common_errors import invalid, over_limit
from alder.conversion.arrow_ipc import from_bytes
from alder.v1 import leaf_pb2
from leaf.engine.duckdb_pool import ROWS, EngineInput
from leaf.engine.projection import TABLE, engine_names

_KEY: Final = "k"


def engine_inputs(fragment: leaf_pb2.Fragment, bytes_max: int) -> tuple[EngineInput, ...]:
    """Converts a fragment's input tables and its key filters to tables for DuckDB, in that order.

    A key filter is the list of values for a semi-join. Raises AlderError: LIMIT if the tables
    together exceed ``bytes_max``, INVALID_ARGUMENT for a duplicate table name or for declared
    columns that do not match the data, CORRUPT if the data is not an Arrow IPC stream.
    """
    made: list[EngineInput] = []
    taken = {ROWS, TABLE}
    left_bytes = bytes_max
    for entry in (*fragment.inputs, *map(_keys, enumerate(fragment.key_filters))):
        left_bytes -= len(entry.rows)
        if left_bytes < 0:
            raise over_limit(
                f"the query needs to send more than {bytes_max >> 20} MiB of input tables to the "
                "leaves; filter more or read fewer columns"
            )
        rows = from_bytes(entry.rows)
        names = [column.name for column in entry.columns]
        if entry.name in taken or rows.column_names != names or not names:
            raise invalid(
                f"the fragment's input table {entry.name!r} has a duplicate name or the wrong "
                "columns"
            )
        taken.add(entry.name)
        renamed = rows.rename_columns(engine_names(len(names)))
        made.append(EngineInput(entry.name, renamed, typed_columns(entry.columns)))
    return tuple(made)


def typed_columns(columns: Sequence[leaf_pb2.InputColumn]) -> str:
    """The select list that restores the names and SQL types of an Arrow table's columns."""
    return ", ".join(
        f"CAST({own} AS {column.sql_type}) AS {quote(column.name)}"
        if column.sql_type
        else f"{own} AS {quote(column.name)}"
        for own, column in zip(engine_names(len(columns)), columns, strict=True)
    )


def filtered_sql(projection_sql: str, filters: Iterable[leaf_pb2.KeyFilter]) -> str:
    """Wraps ``projection_sql`` in a query with an ``IN`` condition for each semi-join filter."""
    conditions = [
        f"{quote(entry.column)} IN (SELECT {_KEY} FROM {quote(_keys_name(number))})"
        for number, entry in enumerate(filters)
    ]
    if not conditions:
        return projection_sql
    return f"SELECT * FROM ({projection_sql}) WHERE {' AND '.join(conditions)}"


def _keys(numbered: tuple[int, leaf_pb2.KeyFilter]) -> leaf_pb2.InputTable:
    number, entry = numbered
    column = leaf_pb2.InputColumn(name=_KEY, sql_type=entry.sql_type)
    return leaf_pb2.InputTable(name=_keys_name(number), columns=[column], rows=entry.keys)


def _keys_name(number: int) -> str:
    return f"keys:{number}"
