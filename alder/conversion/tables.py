"""Converts data frames and Arrow tables to JSON documents, one document per row.

DuckDB converts whole batches at once, with the same SQL expressions that format the rows of files
and of query results. Only pandas columns of Python objects are converted value by value.
"""

from collections.abc import Iterable, Iterator
from typing import Any, Final, Protocol

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.arrow_take import decode_dictionary
from alder.catalog.arrow_types import fraction_text, has_maps, is_wide_fraction, map_entries
from alder.conversion import json_rows, json_values
from alder.conversion.json_type import JSON
from alder.conversion.loaded import loaded
from alder.conversion.sent_types import BASE64, types_of
from alder.dbapi_errors import DataError, invalid_argument
from alder.errors import Reason

ROWS_MAX: Final = 50_000
BYTES_MAX: Final = 32 << 20
"""The maximum number of rows and of bytes to convert at once. This limits memory use."""
_OBJECTS: Final = ("string", "bytes", "date", "time")
"""The results of pandas' ``infer_dtype`` for which Arrow can convert an object column directly."""


class Table(Protocol):
    """An object that exports rows to Arrow, such as a data frame, an Arrow table or a cursor."""

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        """The rows as an Arrow C stream."""
        ...


def batches_of(value: Any) -> Iterator[pa.RecordBatch] | None:
    """Returns a data frame or an Arrow table as Arrow batches; None for any other kind of value.

    Raises ProgrammingError if a column name is repeated or is not a string.
    """
    if _is(value, "pandas", "DataFrame"):
        _check_names(value.columns)
        if len(value) and not len(value.columns):
            raise invalid_argument(
                "the data frame has only an index; call reset_index() to make it a column"
            )
        return _of_pandas(value)
    if _is(value, "pandas", "Series") or not hasattr(value, "__arrow_c_stream__"):
        return None
    if _is(value, "polars", "DataFrame"):
        check_exportable(value.columns)
        value = _for_arrow(value)
    try:
        reader = _reader(value)
    except pa.ArrowInvalid:  # a single column, such as a Series of Polars
        return None
    _check_names(reader.schema.names)
    return _pieces(reader)


def check_exportable(names: Iterable[str]) -> None:
    """Raises ProgrammingError for a column name that Arrow's C interface would cut at a NUL."""
    for name in names:
        if "\0" in name:
            raise invalid_argument(
                f"the column name {name!r} contains a NUL character, which an Arrow C stream "
                "can't carry; rename the column, or use a pyarrow table"
            )


def _reader(value: Any) -> pa.RecordBatchReader:
    """Reads pyarrow's own objects directly, because the C interface cuts names at a NUL."""
    if isinstance(value, pa.RecordBatchReader):
        return value
    if isinstance(value, pa.RecordBatch):
        return pa.RecordBatchReader.from_batches(value.schema, [value])
    if isinstance(value, pa.Table):
        return value.to_reader()
    return pa.RecordBatchReader.from_stream(value)


def _is(value: object, module: str, name: str) -> bool:
    kind = loaded(module, name)
    return kind is not None and isinstance(value, kind)


def documents_of(
    batches: Iterable[pa.RecordBatch], database: Any = None, intervals: bool = True
) -> Iterator[tuple[pa.Array, str | None]]:
    """Converts batches of rows to JSON documents.

    Yields pairs. The first item is an Arrow binary array with one document per row. The second item
    declares the column types that JSON can't express, such as dates. Raises DataError for a value
    that JSON can't hold. ``database`` is a DuckDB connection, which saves opening one. Without the
    flag ``intervals``, intervals are not declared, and so are stored as strings.
    """
    # Most programs that import this module never need DuckDB, which takes long to import.
    import duckdb

    from alder.sql import duckdb_engine

    try:
        with database.cursor() if database else duckdb_engine.client_connection() as engine:
            for batch in batches:
                columns = [_writable(_without_repeated_keys(column)) for column in batch.columns]
                types = [column.type for column in columns]
                schema = pa.schema(list(zip(batch.schema.names, types, strict=True)))
                names = json_rows.column_names(schema)
                engine.register("batch", pa.table(columns, names=names))
                document = json_rows.json_object(schema, names, stored=True)
                texts = engine.sql(f"SELECT {document} FROM batch").to_arrow_table()
                types_lacking = types_of(batch.schema.names, batch.columns, BASE64, intervals)
                for chunk in texts.column(0).cast(pa.binary()).chunks:
                    yield chunk, types_lacking
    except duckdb.Error as error:
        reason = str(error).splitlines()[0]
        raise DataError(Reason.WRONG_TYPE, f"a row can't be written as JSON: {reason}") from error


def _check_names(names: Iterable[object]) -> None:
    seen = set()
    for name in names:
        if not isinstance(name, str):
            raise invalid_argument(f"the column name {name!r} is not a string; rename the column")
        if name in seen:
            raise invalid_argument(f"two columns are called {name!r}; rename one")
        seen.add(name)


def _pieces(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    for batch in batches:
        rows = min(ROWS_MAX, max(1, batch.num_rows * BYTES_MAX // (batch.nbytes or 1)))
        for begin in range(0, batch.num_rows, rows):
            yield batch.slice(begin, rows)


def _for_arrow(frame: Any) -> Any:
    """Casts a Polars frame to types that Arrow supports."""
    import polars

    for name, kind in frame.schema.items():
        if kind == polars.Object:
            raise invalid_argument(
                f"the column {name!r} holds Python objects; convert it to another type"
            )
    return frame.cast({polars.Int128: polars.Decimal(38, 0)})


def _of_pandas(frame: Any) -> Iterator[pa.RecordBatch]:
    names = list(frame.columns)
    for begin in range(0, len(frame), ROWS_MAX):
        part = frame.iloc[begin : begin + ROWS_MAX]
        columns = [_of_series(name, part.iloc[:, at], begin) for at, name in enumerate(names)]
        yield from _pieces([pa.record_batch(columns, names=names)])


def _of_series(name: str, series: Any, begin: int) -> pa.Array:
    """Converts a pandas column to Arrow; missing values become null.

    Arrow's own conversion would change Python objects: it coerces them to a common type, and adds
    the keys of all dicts to every dict. So a column of objects is serialized as JSON value by
    value, unless its inferred type is in :data:`_OBJECTS`. A column with a pandas-specific type is
    also serialized value by value.
    """
    import pandas

    if series.dtype != object or pandas.api.types.infer_dtype(series, skipna=True) in _OBJECTS:
        try:
            column = pa.array(series, from_pandas=True)
        except (pa.ArrowException, TypeError, ValueError):
            return _written(name, series, begin)
        if isinstance(column, pa.ChunkedArray):
            column = column.combine_chunks()
        if not isinstance(column.type, pa.BaseExtensionType):
            return column
    return _written(name, series, begin)


def _written(name: str, series: Any, begin: int) -> pa.Array:
    texts: list[bytes | None] = []
    for value, missing in zip(series, series.isna(), strict=True):
        try:
            texts.append(None if missing else json_values.encode(value))
        except DataError as error:
            place = f"column {name!r}, row {begin + len(texts)}"
            raise DataError(error.reason, f"{place}: {error.message}") from error
    storage = pa.array(texts, pa.binary()).cast(pa.string())
    return pa.ExtensionArray.from_storage(JSON, storage)


def _without_repeated_keys(column: pa.Array) -> pa.Array:
    """Keeps the last value of each key in a map, as in JSON. DuckDB refuses repeated keys."""
    kind = column.type
    if not has_maps(kind):
        return column
    if pa.types.is_struct(kind):
        members = list(map(_without_repeated_keys, column.flatten()))
        return pa.StructArray.from_arrays(
            members, [one.name for one in kind], mask=column.is_null()
        )
    lists = map_entries(column) if pa.types.is_map(kind) else column
    items = _without_repeated_keys(lists.flatten())
    lengths = pc.list_value_length(lists).fill_null(0).to_numpy()
    if pa.types.is_map(kind) and not pa.types.is_nested(kind.key_type):
        rows = np.repeat(np.arange(len(lists)), lengths)
        row_keys = rows << 32 | items.field(0).dictionary_encode().indices.to_numpy()
        firsts = np.unique(row_keys, return_index=True)[1]
        if len(firsts) < len(rows):
            lasts = len(rows) - 1 - np.unique(row_keys[::-1], return_index=True)[1]
            lasts = lasts[np.argsort(firsts)]
            items, lengths = items.take(lasts), np.bincount(rows[lasts], minlength=len(lists))
    # A null offset makes the value of its row null.
    is_null = np.append(np.asarray(column.is_null()), False)
    offsets = pa.array(np.append(0, lengths.cumsum()), pa.int32(), mask=is_null)
    if pa.types.is_map(kind):
        return pa.MapArray.from_arrays(offsets, *items.flatten())
    return pa.ListArray.from_arrays(offsets, items)


def _writable(column: pa.Array) -> pa.Array:
    """Casts a column to a type that DuckDB formats exactly."""
    kind = column.type
    if pa.types.is_dictionary(kind) and not pa.types.is_string(kind.value_type):
        column = decode_dictionary(column)
    elif pa.types.is_fixed_size_list(kind) and pa.types.is_dictionary(kind.value_type):
        # DuckDB would read the dictionary's codes instead of its values.
        column = column.cast(pa.list_(kind.value_type))
    elif pa.types.is_float16(kind):
        column = column.cast(pa.float32())
    elif is_wide_fraction(kind):
        texts = (None if one is None else fraction_text(one) for one in column.to_pylist())
        column = pa.array(texts, pa.string())
    elif pa.types.is_decimal256(kind):
        column = pa.ExtensionArray.from_storage(JSON, column.cast(pa.string()))
    elif pa.types.is_timestamp(kind) and kind.tz is not None and kind.unit == "ns":
        # DuckDB does not support nanoseconds in timestamps with a time zone.
        column = pc.strftime(column.cast(pa.timestamp("ns", "UTC")), "%Y-%m-%dT%H:%M:%SZ")
    return column
