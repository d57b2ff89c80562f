"""Streams a query result as JSON or CSV, formatting values the same way as `alder sql`."""

import asyncio
from functools import lru_cache
from typing import Final

import orjson
import pyarrow as pa

from alder.client.results import token_of
from alder.conversion.json_rows import csv_header
from alder.conversion.json_type import marked, with_schema
from alder.conversion.plain_rows import PlainRows, PlainSchema
from alder.v1 import query_pb2
from alder_server.gateways.http.errors import JSON
from alder_server.gateways.pieces import Pieces
from alder_server.gateways.row_text import describe_columns, joined, lines
from alder_server.gateways.small_batches import plain_lines

MEDIA_TYPES: Final = {
    "json": JSON,
    "jsonl": "application/x-ndjson",
    "csv": "text/csv; charset=utf-8",
    "arrow": "application/vnd.apache.arrow.stream",
}


class TextWriter:
    """Writes one result as ``json``, ``jsonl`` or ``csv``, limited to ``rows_max`` rows if set."""

    def __init__(self, form: str, rows_max: int | None) -> None:
        self._form = form
        self._separator = b",\n" if form == "json" else b"\n"
        self._rows_max = rows_max
        self._pieces = Pieces()
        self._schema: pa.Schema | None = None
        self._rows = 0

    async def write(self, response: query_pb2.ExecuteResponse) -> bytes:
        """Converts the next message of a query's response stream to JSON or CSV text.

        Raises AlderError(UNSUPPORTED) if a value can't be written as text.
        """
        if response.plain_columns:
            text = await self._write_plain(PlainRows.from_response(response))
        else:
            text = await asyncio.to_thread(self._write_arrow, response)
        if self._form == "json" and response.HasField("trailer"):
            text += b'\n],"info":%s}\n' % orjson.dumps(_info(response.trailer))
        return text

    async def _write_plain(self, plain: PlainRows) -> bytes:
        wanted = plain if self._rows_max is None else plain.slice(0, self._rows_max)
        if self._form == "csv" or (rows := plain_lines(wanted)) is None:
            return await asyncio.to_thread(
                self._write_table, pa.Table.from_batches([plain.to_batch()])
            )
        head = _plain_head(self._form, plain.schema)
        return head + self._framed(self._separator.join(rows)) if rows else head

    def _write_arrow(self, response: query_pb2.ExecuteResponse) -> bytes:
        table = self._pieces.add(response.arrow, response.HasField("trailer"))
        return b"" if table is None else self._write_table(table)

    def _write_table(self, table: pa.Table) -> bytes:
        parts = []
        if self._schema is None:
            self._schema = pa.schema(map(marked, table.schema))
            parts.append(_head(self._form, self._schema))
        wanted = table if self._rows_max is None else table[: self._rows_max - self._rows]
        for batch in filter(len, wanted.to_batches()):
            rows = lines(with_schema(batch, self._schema), self._form)
            parts.append(self._framed(joined(rows, self._separator)))
            self._rows += batch.num_rows
        return b"".join(parts)

    def _framed(self, rows: bytes) -> bytes:
        if self._form == "json":
            return (b",\n" if self._rows else b"\n") + rows
        return rows + b"\n"


def _head(form: str, schema: pa.Schema) -> bytes:
    if form == "json":
        return b'{"columns":%s,"rows":[' % orjson.dumps(describe_columns(schema))
    return f"{csv_header(schema.names)}\n".encode() if form == "csv" else b""


@lru_cache(maxsize=256)
def _plain_head(form: str, schema: PlainSchema) -> bytes:
    return _head(form, schema.arrow)


def _info(trailer: query_pb2.ExecuteTrailer) -> dict[str, object]:
    """Reads the trailer directly, because a whole ``ResultInfo`` costs more than a few rows."""
    return {
        "query_id": trailer.query_id,
        "rows": trailer.rows,
        "rows_scanned": sum(scan.rows_scanned for one in trailer.collections for scan in one.scans),
        "elapsed_s": (trailer.plan_us + trailer.scatter_us + trailer.finish_us) / 1e6,
        "positions": str(token_of(trailer)),
        "now_us": trailer.now_us or None,
        "stale_s": trailer.stale_us * 1e-6,
        "warnings": list(trailer.warnings),
        "quarantined": dict(sorted(trailer.quarantined.items())),
        "shards_missing": [
            {"collection": read.collection, "shard": one.shard, "reason": one.reason}
            for read in trailer.collections
            for one in read.shards_missing
        ],
    }
