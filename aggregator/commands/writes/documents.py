"""Converts the rows of a statement to documents, and refuses values that they would change."""

from collections.abc import Iterator
from functools import cache
from itertools import starmap

import duckdb
import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from aggregator.commands.writes.json_types import MEMBER_TYPES, long_fraction_types
from aggregator.commands.writes.literals import LONG_DIGITS
from alder.catalog import paths
from alder.catalog.model import Collection
from alder.common_errors import invalid, over_limit
from alder.conversion import documents, json_type, tables
from alder.conversion.times import innermost
from alder.errors import AlderError, Reason
from alder.sql import duckdb_engine
from alder_common.engine.spill_files import batches_of, note_read
from alder_common.records.lengths import check_lengths


def batches(rows: pa.Table) -> Iterator[documents.Batch]:
    """Yields a document for each row, in batches that fit one message. Raises AlderError.

    Of several columns with one name, at most one has a value in each row.
    """
    if _are_documents(rows):
        yield from map(whole, documents.batches(_document_texts(rows)))
        return
    if len(set(rows.column_names)) < rows.num_columns:
        yield from map(whole, documents.batches(_joined(rows)))
        return
    for column, types in as_documents(rows):
        if len(set(types)) == 1:
            yield from map(whole, documents.batches_of_rows(column, types[0] or None))
        else:
            pairs = zip(column.cast(pa.string()).to_pylist(), types, strict=True)
            yield from map(whole, documents.batches(starmap(typed, pairs)))


def _are_documents(rows: pa.Table) -> bool:
    return set(rows.column_names) == {"_doc"}


def _document_texts(rows: pa.Table) -> Iterator[str]:
    for batch in batches_of(rows):
        try:
            texts = pc.coalesce(*(one.cast(pa.string()) for one in batch.columns)).drop_null()
        except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
            raise invalid("a value of _doc must be JSON or its text; use to_json(...)") from error
        yield from texts.to_pylist()


def typed(text: str, types: str) -> documents.Document:
    """A document with its declaration, which may be empty."""
    return documents.TypedDocument(text, types) if types not in {"", "{}"} else text


def _joined(rows: pa.Table) -> Iterator[documents.Document]:
    """Converts each column by itself. Only a VALUES list needs that, so the rows are few."""
    members: list[dict[str, tuple[str, str]]] = [{} for _ in range(rows.num_rows)]
    for at, name in enumerate(rows.column_names):
        own = (
            pair
            for texts, types in as_documents(rows.select([at]))
            for pair in zip(texts.cast(pa.string()).to_pylist(), types, strict=True)
        )
        for row, (text, types), is_valid in zip(
            members, own, rows[at].is_valid().to_pylist(), strict=True
        ):
            if is_valid or name not in row:
                row[name] = text[1:-1], types[1:-1] * is_valid
    for row in members:
        text, types = (",".join(filter(None, one)) for one in zip(*row.values(), strict=True))
        yield typed(f"{{{text}}}", f"{{{types}}}")


def as_documents(rows: pa.Table) -> Iterator[tuple[pa.Array, list[str]]]:
    """Yields the JSON of the rows in batches, and for each row the types that it does not show."""
    try:
        for batch in tables.batches_of(rows) or ():
            _refuse_nan(batch)
            _refuse_lost_types(batch)
            begin = 0
            for texts, declared in tables.documents_of([batch], _database()):
                yield texts, _with_json_types(batch.slice(begin, len(texts)), declared or "")
                begin += len(texts)
            note_read(batch.nbytes)
    except AlderError:
        _database.cache_clear()  # After an internal error, DuckDB refuses all further queries.
        raise


@cache
def _database() -> duckdb.DuckDBPyConnection:
    return duckdb_engine.connect()


def with_nan_as_text(rows: pa.Table) -> pa.Table:
    """Turns each column of floats with a NaN into text, for a field that is declared as a float."""
    for at, (field, column) in enumerate(zip(rows.schema, rows.columns, strict=True)):
        if pa.types.is_floating(field.type) and pc.any(pc.is_nan(column)).as_py():
            rows = rows.set_column(at, field.name, column.cast(pa.float64()).cast(pa.string()))
    return rows


def _refuse_nan(batch: pa.RecordBatch) -> None:
    for name, column in zip(batch.schema.names, batch.columns, strict=True):
        for values in innermost(column):
            if pa.types.is_floating(values.type) and pc.is_nan(values).true_count:
                message = f"the column {name!r} holds NaN, which JSON can't represent; use NULL"
                raise AlderError(Reason.WRONG_TYPE, message)


def _with_json_types(batch: pa.RecordBatch, declared: str) -> list[str]:
    """Also declares the members of copied objects, and fractions that a float would round."""
    copied = {
        f"{paths.join([field.name])}.{member}": tag
        for field in batch.schema
        for member, tag in orjson.loads((field.metadata or {}).get(MEMBER_TYPES, b"{}")).items()
    }
    if copied:
        declared = orjson.dumps(orjson.loads(declared or "{}") | copied).decode()
    types = [declared] * batch.num_rows
    for name, column in zip(batch.schema.names, batch.columns, strict=True):
        if not json_type.is_json(column.type):
            continue
        is_long = pc.match_substring_regex(column.storage, LONG_DIGITS)
        for row in np.flatnonzero(np.asarray(is_long.fill_null(False))).tolist():
            if own := long_fraction_types(column.storage[row].as_py(), paths.join([name]), copied):
                types[row] = orjson.dumps(orjson.loads(types[row] or "{}") | own).decode()
    return types


def whole(batch: documents.Batch) -> documents.Batch:
    """Raises AlderError(LIMIT) for a batch with a document that was cut off."""
    if any(batch.original_sizes):
        raise over_limit(f"a row has more than {documents.DOCUMENT_BYTES_MAX >> 20} MiB")
    return batch


def check_required(collection: Collection, rows: pa.Table, are_whole: bool = True) -> None:
    """Refuses rows that break a NOT NULL or a length, or lack their key or version."""
    if _are_documents(rows):
        return
    check_lengths(collection.settings.columns, rows)
    required = [one.name for one in collection.settings.columns if one.required]
    required += collection.required_fields
    for name in required if rows.num_rows else ():
        own = [rows[at] for at in rows.schema.get_all_field_indices(name)]
        if sum(len(one) - one.null_count for one in own) < len(rows) if own else are_whole:
            raise invalid(f"every row of {collection.name} needs a value for {name}")


def _refuse_lost_types(batch: pa.RecordBatch) -> None:
    """Refuses values that would become strings: a list of objects or lists is plain JSON."""
    for name, column in zip(batch.schema.names, batch.columns, strict=True):
        for values in _stored_as_json(column):
            if _lacks_json_type(values):
                raise AlderError(
                    Reason.WRONG_TYPE,
                    f"nothing was written, because a list of objects or lists has only JSON's "
                    f"types, and {name} has a date, a time, bytes or an infinity in one; cast "
                    "those values to VARCHAR, or write to_json(...) around the list",
                )


def _lacks_json_type(values: pa.Array) -> bool:
    if pa.types.is_floating(values.type):
        return bool(pc.is_inf(values).true_count)
    is_typed = pa.types.is_temporal(values.type) or values.type == pa.binary()
    return bool(is_typed and values.null_count < len(values))


def _stored_as_json(values: pa.Array) -> Iterator[pa.Array]:
    """Yields the scalars that have no path of their own, and so can't be declared."""
    if pa.types.is_struct(values.type):
        for member in values.flatten():
            yield from _stored_as_json(member)
    elif pa.types.is_map(values.type):
        yield from _stored_as_json(values.items)
    elif pa.types.is_nested(values.type) and pa.types.is_nested(values.type.field(0).type):
        yield from innermost(values)
