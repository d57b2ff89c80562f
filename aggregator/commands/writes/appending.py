"""Appends the rows of a statement to a collection's log, as a client would."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import Final, NamedTuple

import duckdb
import pyarrow as pa

from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.writes import columns
from aggregator.engine.engine import Input
from aggregator.execution.model import Run
from alder.auth.model import UNRESTRICTED
from alder.catalog.field_types import quote
from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector, vectors_text
from alder.client import documents
from alder.client.conversion import json_type, tables
from alder.common_errors import invalid, over_limit
from alder.errors import AlderError, Reason
from alder.runtime import duckdb_engine
from alder.v1 import catalog_pb2, log_pb2, query_pb2

WRITTEN: Final[Columns] = [("rows", "BIGINT"), ("position", "VARCHAR")]
_WAIT_SHARE: Final = 0.8
"""How much of its remaining time a statement waits for its rows to become visible."""


class Part(NamedTuple):
    """One message for the log, and how many rows it writes or deletes.

    Without a partition, it follows the previous part, so that the rows stay in order.
    """

    partition: int | None
    records: bytes
    rows: int


async def converted(
    run: Run, server: Server, rows: pa.Table, names: Sequence[str], types: Mapping[str, str]
) -> pa.Table:
    """The rows with the names and types of their fields. Raises AlderError(WRONG_TYPE)."""
    sources = {f"c{at}": columns.sql_type(one) for at, one in enumerate(rows.schema)}
    items = [
        columns.conversion(source, types.get(name, "")).replace("a0", column)
        for (column, source), name in zip(sources.items(), names, strict=True)
    ]
    if items != list(sources):
        table = Input("inserted", tuple(sources.items()), rows.rename_columns(list(sources)))
        sql = f"SELECT {', '.join(items)} FROM inserted"
        rows = await server.queries.combined(sql, [table], run.zone)
    return with_json_types(rows).rename_columns(names)


def with_json_types(rows: pa.Table) -> pa.Table:
    """Gives the JSON columns of a result Arrow's JSON type, so that they don't pass for strings."""
    schema = pa.schema(map(json_type.marked, rows.schema))
    batches = [json_type.with_schema(one, schema) for one in rows.to_batches()]
    return pa.Table.from_batches(batches, schema)


async def append_rows(run: Run, server: Server, collection: Collection, rows: pa.Table) -> Answer:
    """Appends a document for each row."""
    if rows.column_names == ["_doc"]:
        texts = (text for chunk in rows[0].drop_null().chunks for text in chunk.to_pylist())
        batches = documents.batches(texts)
    else:
        check_required(collection, rows)
        batches = (one for pair in as_documents(rows) for one in documents.batches_of_rows(*pair))
    target = documents.Target(collection.name, None)
    parts = (
        Part(None, documents.message(target, whole(one)).records, len(one.values))
        for one in batches
    )
    return await append_parts(run, server, collection, parts, rows.num_rows)


def as_documents(rows: pa.Table) -> Iterator[tuple[pa.Array, str | None]]:
    """Yields the JSON of the rows in batches, each with the types that it does not show."""
    try:
        yield from tables.documents_of(tables.batches_of(rows) or (), _database())
    except AlderError:
        _database.cache_clear()  # After an internal error, DuckDB refuses all further queries.
        raise


@cache
def _database() -> duckdb.DuckDBPyConnection:
    return duckdb_engine.connect()


def whole(batch: documents.Batch) -> documents.Batch:
    """Raises AlderError(LIMIT) for a batch with a document that was cut off."""
    if any(batch.original_sizes):
        raise over_limit(f"a row has more than {documents.DOCUMENT_BYTES_MAX >> 20} MiB")
    return batch


async def allow_deletions(run: Run, server: Server, collection: Collection) -> None:
    """Prepares a collection for its first deletion record."""
    if not collection.has_deletions:
        request = catalog_pb2.AllowDeletionsRequest(collection=collection.name)
        await server.catalog.allow_deletions(request, timeout_s=server.queries.left_s(run))


async def append_parts(
    run: Run, server: Server, collection: Collection, parts: Iterator[Part], total: int
) -> Answer:
    """Makes the parts on a thread and appends them. ``total`` is the number of all their rows."""
    partition, position, stored = -1, PositionVector(), 0
    try:
        while part := await asyncio.to_thread(next, parts, None):
            partition = partition if part.partition is None else part.partition
            request = log_pb2.AppendRequest(
                topic=collection.name, partition=partition, records=part.records
            )
            token = (await append(run, server, request)).token
            partition, stored = token.positions[0].partition, stored + part.rows
            position = position.merged(PositionVector.from_proto(token))
    except AlderError as error:
        if not stored and error.reason not in {Reason.UNAVAILABLE, Reason.DEADLINE}:
            raise
        raise AlderError(
            error.reason,
            f"{error.message}; at least {stored} of {total} rows were written, so check "
            "before you repeat the statement",
            rows_stored=str(stored),
        ) from error
    return await written(run, server, collection.name, stored, position)


def check_required(collection: Collection, rows: pa.Table, are_whole: bool = True) -> None:
    """Refuses rows that would only go to quarantine, or that break a NOT NULL."""
    settings = collection.settings
    required = [one.name for one in settings.columns if one.required]
    if not (settings.transform_sql or settings.envelope):
        paths = collection.key_path, settings.version_path
        required += [one for one in paths if one.isidentifier() and one[0] != "_"]
    for name in required if rows.num_rows else ():
        if rows[name].null_count if name in rows.column_names else are_whole:
            raise invalid(f"every row of {collection.name} needs a value for {name}")


async def append(
    run: Run, server: Server, request: log_pb2.AppendRequest
) -> log_pb2.AppendResponse:
    """Appends one message with the caller's privileges and quota."""

    async def stream() -> AsyncIterator[log_pb2.AppendRequest]:
        yield request

    return await server.guarded_log.append(stream(), timeout_s=server.queries.left_s(run))


async def written(run: Run, server: Server, name: str, rows: int, at: PositionVector) -> Answer:
    """The result of a write, once the next query on this server is sure to see its rows."""
    answer = Answer.of_rows(WRITTEN, [(rows, vectors_text({name: at}) if rows else None)])
    if not rows or run.request.return_when_stored:
        return answer
    request = query_pb2.ExecuteRequest(sql=f"SELECT 1 FROM {quote(name)}")
    request.min_positions.add(collection=name, positions=at.to_proto())
    deadline_s = time.monotonic() + server.queries.left_s(run) * _WAIT_SHARE
    try:
        probe = Run(run.query_id, request, request.sql, deadline_s, rights=UNRESTRICTED)
        await server.queries.prepare(probe)
    except AlderError:
        # An error would make the client repeat a statement that has succeeded.
        return replace(answer, warnings=["the rows are stored, but queries may not see them yet"])
    return answer
