"""Streams a query result as JSON or CSV, formatting values the same way as `alder sql`."""

from typing import Final

import orjson
import pyarrow as pa

from alder.client.results import ResultInfo
from alder.conversion.json_rows import csv_header
from alder.conversion.json_type import marked, with_schema
from alder.v1 import query_pb2
from alder_server.gateways.http.errors import JSON
from alder_server.gateways.pieces import Pieces
from alder_server.gateways.row_text import describe_columns, joined, lines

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
        self._rows_max = rows_max
        self._pieces = Pieces()
        self._schema: pa.Schema | None = None
        self._rows = 0

    def write(self, response: query_pb2.ExecuteResponse) -> bytes:
        """Converts the next message of a query's response stream to JSON or CSV text.

        Raises AlderError(UNSUPPORTED) if a value can't be written as text.
        """
        table = self._pieces.add(response.arrow, response.HasField("trailer"))
        if table is None:
            return b""
        parts = []
        if self._schema is None:
            self._schema = pa.schema(map(marked, table.schema))
            parts.append(self._head(self._schema))
        wanted = table if self._rows_max is None else table[: self._rows_max - self._rows]
        for batch in filter(len, wanted.to_batches()):
            parts.append(self._text(with_schema(batch, self._schema)))
            self._rows += batch.num_rows
        if self._form == "json" and response.HasField("trailer"):
            parts.append(b'\n],"info":%s}\n' % orjson.dumps(_info(response.trailer)))
        return b"".join(parts)

    def _head(self, schema: pa.Schema) -> bytes:
        if self._form == "json":
            return b'{"columns":%s,"rows":[' % orjson.dumps(describe_columns(schema))
        return f"{csv_header(schema.names)}\n".encode() if self._form == "csv" else b""

    def _text(self, batch: pa.RecordBatch) -> bytes:
        rows = lines(batch, self._form)
        if self._form == "json":
            return (b",\n" if self._rows else b"\n") + joined(rows, b",\n")
        return joined(rows, b"\n") + b"\n"


def _info(trailer: query_pb2.ExecuteTrailer) -> dict[str, object]:
    info = ResultInfo.from_proto(trailer)
    return {
        "query_id": info.query_id,
        "rows": info.rows,
        "rows_scanned": sum(read.rows_scanned for read in info.collections),
        "elapsed_s": round(info.plan_s + info.scatter_s + info.finish_s, 6),
        "positions": str(info.token),
        "now_us": trailer.now_us or None,
        "stale_s": info.stale_s,
        "warnings": list(info.warnings),
        "quarantined": info.quarantined,
        "shards_missing": [
            {"collection": read.collection, "shard": one.shard, "reason": one.reason}
            for read in info.collections
            for one in read.shards_missing
        ],
    }
