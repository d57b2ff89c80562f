"""``COPY (SUBSCRIBE ...) TO STDOUT``: each batch as its rows, and then a row with its position."""

from contextlib import aclosing
from dataclasses import dataclass
from functools import lru_cache
from typing import Final, NamedTuple

import pyarrow as pa

from alder.v1.query_pb2 import SubscribeRequest
from alder_server.gateways.backend import Backend
from alder_server.gateways.postgres.copying.options import Options
from alder_server.gateways.postgres.copying.outgoing import Writer, row_messages, text_message
from alder_server.gateways.postgres.dialects import postgres_schema
from alder_server.gateways.postgres.errors import PgError, State
from alder_server.gateways.postgres.types import oid_of_field
from alder_server.gateways.postgres.wire import Wire
from alder_server.gateways.subscribing import small_send_buffers

_POSITION: Final = "_position"


class _Rows(NamedTuple):
    """A part of a batch. ``oids`` is empty unless the format depends on the types."""

    names: list[str]
    oids: list[int]
    messages: bytes

    @property
    def size_bytes(self) -> int:
        return len(self.messages)


@dataclass(frozen=True, slots=True)
class _Encoder:
    options: Options
    is_postgres: bool

    def __call__(self, table: pa.Table) -> _Rows:
        table = table.append_column(_POSITION, pa.nulls(table.num_rows, pa.string()))
        if self.is_postgres:
            table = pa.Table.from_arrays(table.columns, schema=postgres_schema(table.schema))
        oids = list(map(oid_of_field, table.schema)) if self.options.format == "binary" else []
        batches = filter(len, table.combine_chunks().to_batches())
        messages = b"".join(row_messages(one, self.options) for one in batches)
        return _Rows(table.column_names, oids, messages)


async def send_changes(
    wire: Wire, backend: Backend, request: SubscribeRequest, options: Options, is_postgres: bool
) -> None:
    """Sends batches until the statement is cancelled or fails. Raises AlderError and PgError."""
    writer, columns, position = Writer(options), None, ""
    responses = backend.query.subscribe(request, None)
    parts = backend.batches.encoded(responses, _Encoder(options, is_postgres))
    with wire.streaming(), small_send_buffers(wire.transport):
        async with aclosing(parts):
            async for rows, response in parts:
                if columns is None:
                    columns = rows.names, rows.oids
                    await wire.send_encoded(writer.begin(rows.names))
                if columns != (rows.names, rows.oids):
                    raise PgError(
                        State.NOT_SUPPORTED,
                        "the query's columns have changed, which COPY can't express; subscribe "
                        "again, and name and cast the columns to keep them fixed",
                    )
                data = rows.messages
                if response.position and (
                    data or response.snapshot or response.position != position
                ):
                    data += _last_row(
                        options, len(rows.names), response.snapshot, response.position
                    )
                position = response.position
                if data:
                    await wire.send_encoded(writer.with_header(data))
                    await wire.drain()


@lru_cache(maxsize=256)
def _last_row(options: Options, columns: int, is_snapshot: bool, position: str) -> bytes:
    values = [*[None] * (columns - 2), "snapshot" if is_snapshot else "progress", position]
    return text_message(values, options)
