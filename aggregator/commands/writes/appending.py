"""Appends the rows of a statement to a collection's log, as a client would."""

import asyncio
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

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
from alder.client.conversion import json_type
from alder.common_errors import invalid, over_limit
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2, query_pb2

WRITTEN: Final[Columns] = [("rows", "BIGINT"), ("position", "VARCHAR")]
_WAIT_SHARE: Final = 0.8
"""How much of its remaining time a statement waits for its rows to become visible."""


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
    """Appends a document for each row, to one partition so that they stay in order."""
    if rows.column_names == ["_doc"]:
        texts = (text for chunk in rows[0].drop_null().chunks for text in chunk.to_pylist())
        batches = documents.batches(texts)
    else:
        _check_required(collection, rows)
        batches = documents.batches(rows)
    target, position, stored = documents.Target(collection.name, None), PositionVector(), 0
    try:
        while batch := await asyncio.to_thread(next, batches, None):
            if any(batch.original_sizes):
                raise over_limit(f"a row has more than {documents.DOCUMENT_BYTES_MAX >> 20} MiB")
            token = (await append(run, server, documents.message(target, batch))).token
            target = replace(target, partition=token.positions[0].partition)
            position, stored = PositionVector.from_proto(token), stored + len(batch.values)
    except AlderError as error:
        if not stored and error.reason not in {Reason.UNAVAILABLE, Reason.DEADLINE}:
            raise
        raise AlderError(
            error.reason,
            f"{error.message}; at least {stored} of {rows.num_rows} rows were stored, so check "
            "before you repeat the statement",
            rows_stored=str(stored),
        ) from error
    return await written(run, server, collection.name, stored, position)


def _check_required(collection: Collection, rows: pa.Table) -> None:
    """Refuses rows that would only go to quarantine, or that break a NOT NULL."""
    settings = collection.settings
    required = [one.name for one in settings.columns if one.required]
    if not (settings.transform_sql or settings.envelope):
        paths = collection.key_path, settings.version_path
        required += [one for one in paths if one.isidentifier() and one[0] != "_"]
    for name in required if rows.num_rows else ():
        if name not in rows.column_names or rows[name].null_count:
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
