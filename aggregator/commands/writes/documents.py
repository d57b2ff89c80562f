"""Converts the rows of a statement to documents, and refuses values that they would change."""

from collections.abc import Iterator
from functools import cache
from typing import Final

import duckdb
import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from aggregator.commands.writes.literals import is_float
from alder.catalog import paths
from alder.catalog.model import Collection
from alder.client import documents
from alder.client.conversion import json_type, tables
from alder.client.conversion.times import innermost
from alder.common_errors import invalid, over_limit
from alder.errors import AlderError, Reason
from alder.runtime import duckdb_engine

_LONG_FRACTION: Final = r"^-?[0-9.]{17,}$"
_DIGITS_MAX: Final = 38
_FLOAT_DIGITS: Final = 15


def batches(rows: pa.Table) -> Iterator[documents.Batch]:
    """Yields a document for each row, in batches that fit one message. Raises AlderError."""
    if rows.column_names == ["_doc"]:
        texts = (text for chunk in rows[0].drop_null().chunks for text in chunk.to_pylist())
        yield from map(whole, documents.batches(texts))
        return
    for column, types in as_documents(rows):
        if len(set(types)) == 1:
            yield from map(whole, documents.batches_of_rows(column, types[0] or None))
        else:
            pairs = zip(column.cast(pa.string()).to_pylist(), types, strict=True)
            typed = (documents.TypedDocument(text, own) if own else text for text, own in pairs)
            yield from map(whole, documents.batches(typed))


def as_documents(rows: pa.Table) -> Iterator[tuple[pa.Array, list[str]]]:
    """Yields the JSON of the rows in batches, and for each row the types that it does not show."""
    try:
        for batch in tables.batches_of(rows) or ():
            _refuse_nan(batch)
            begin = 0
            for texts, declared in tables.documents_of([batch], _database()):
                yield texts, _with_long_decimals(batch.slice(begin, len(texts)), declared or "")
                begin += len(texts)
    except AlderError:
        _database.cache_clear()  # After an internal error, DuckDB refuses all further queries.
        raise


@cache
def _database() -> duckdb.DuckDBPyConnection:
    return duckdb_engine.connect()


def _refuse_nan(batch: pa.RecordBatch) -> None:
    for name, column in zip(batch.schema.names, batch.columns, strict=True):
        for values in innermost(column):
            if pa.types.is_floating(values.type) and pc.is_nan(values).true_count:
                message = f"the column {name!r} holds NaN, which JSON can't represent; use NULL"
                raise AlderError(Reason.WRONG_TYPE, message)


def _with_long_decimals(batch: pa.RecordBatch, declared: str) -> list[str]:
    """Also declares the numbers of JSON columns that a float would round."""
    types = [declared] * batch.num_rows
    for name, column in zip(batch.schema.names, batch.columns, strict=True):
        if not json_type.is_json(column.type):
            continue
        texts = column.storage
        is_long = pc.and_(
            pc.match_substring_regex(texts, _LONG_FRACTION), pc.match_substring(texts, ".")
        )
        for row in np.flatnonzero(np.asarray(is_long.fill_null(False))).tolist():
            if is_float(text := texts[row].as_py()):
                continue
            before, _, after = text.lstrip("-0").partition(".")
            if len(before) + len(after) > _DIGITS_MAX:
                message = f"a number in {name} has more than {_DIGITS_MAX} digits; round it"
                raise AlderError(Reason.OUT_OF_RANGE, message)
            own = {paths.join([name]): f"decimal({_DIGITS_MAX},{len(after)})"}
            types[row] = orjson.dumps(orjson.loads(types[row] or "{}") | own).decode()
    return types


def whole(batch: documents.Batch) -> documents.Batch:
    """Raises AlderError(LIMIT) for a batch with a document that was cut off."""
    if any(batch.original_sizes):
        raise over_limit(f"a row has more than {documents.DOCUMENT_BYTES_MAX >> 20} MiB")
    return batch


def check_required(collection: Collection, rows: pa.Table, are_whole: bool = True) -> None:
    """Refuses rows that break a NOT NULL, or lack their key or version."""
    if rows.column_names == ["_doc"]:
        return
    settings = collection.settings
    required = [one.name for one in settings.columns if one.required]
    if not (settings.transform_sql or settings.envelope):
        needed = collection.key_path, settings.version_path
        required += [one for one in needed if one.isidentifier() and one[0] != "_"]
    for name in required if rows.num_rows else ():
        if rows[name].null_count if name in rows.column_names else are_whole:
            raise invalid(f"every row of {collection.name} needs a value for {name}")


def merge_warnings(collection: Collection, rows: pa.Table) -> list[str]:
    """Warns of the columns whose values a collection with merge patches can't keep."""
    if not (collection.settings.merge and rows.num_rows):
        return []
    warnings = []
    for name, column in zip(rows.column_names, rows.columns, strict=True):
        values = (one for chunk in column.chunks for one in innermost(chunk))
        if any(map(_needs_its_type, values)):
            warnings.append(
                f"{collection.name} has merge patches, which keep only JSON's types, so {name} is "
                "stored as a string or a float"
            )
    return warnings


def _needs_its_type(values: pa.Array) -> bool:
    if pa.types.is_decimal(values.type) and values.type.scale:
        digits = pc.replace_substring_regex(values.cast(pa.string()), r"^[-0.]+|\.|0+$", "")
        return (pc.max(pc.binary_length(digits)).as_py() or 0) > _FLOAT_DIGITS
    is_typed = pa.types.is_binary(values.type) or pa.types.is_interval(values.type)
    return bool(is_typed and values.null_count < len(values))
