"""Writes query results as JSON lines, JSON, CSV, Arrow, Parquet or a spreadsheet.

DuckDB converts one whole batch at a time to JSON or CSV. This is much faster than Python code for
each row, and the whole result never has to fit into memory. Numbers keep all their digits. JSON
columns stay unchanged, but in CSV and tables a JSON string loses its quotes. Times are written in
ISO 8601 (UTC) and bytes in base64. In JSON, NaN and infinities are strings.
"""

import re
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import chain
from typing import IO, Final

import duckdb
import pyarrow as pa

from alder.cli.errors import CommandError
from alder.conversion.json_rows import (
    column_names,
    csv_header,
    csv_row,
    json_object,
    plain_text,
)
from alder.sql import duckdb_engine

_LINES_AT_ONCE: Final = 10_000
_CONTROLS: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")
"""The control characters other than tab and newline."""


def write(form: str, schema: pa.Schema, batches: Iterable[pa.RecordBatch], sink: IO[bytes]) -> None:
    """Writes a result to ``sink`` in any format except ``table``."""
    try:
        _WRITERS[form](schema, batches, sink)
    except (pa.ArrowNotImplementedError, pa.ArrowInvalid) as error:
        raise CommandError(
            f"the result can't be written as {form}: {error}; "
            "cast the column to VARCHAR, or choose another --format"
        ) from error


@contextmanager
def text_engine() -> Iterator[duckdb.DuckDBPyConnection]:
    """Opens a DuckDB connection for formatting values. DuckDB errors become CommandError."""
    try:
        with duckdb_engine.client_connection() as engine:
            yield engine
    except duckdb.Error as error:
        raise CommandError(f"a value can't be written as text: {error}") from error


def evaluated(
    engine: duckdb.DuckDBPyConnection, batch: pa.RecordBatch, expressions: Iterable[str]
) -> duckdb.DuckDBPyRelation:
    """Evaluates SQL expressions over a batch. The expressions refer to columns as c0, c1, ..."""
    engine.register("batch", pa.table(batch.columns, names=column_names(batch.schema)))
    return engine.sql(f"SELECT {', '.join(expressions)} FROM batch")


def _lines(batches: Iterable[pa.RecordBatch], expression: str) -> Iterator[pa.ChunkedArray]:
    """Formats each row as a line with an SQL expression. Yields the lines batch by batch."""
    with text_engine() as engine:
        for batch in batches:
            if batch.num_rows:
                yield evaluated(engine, batch, [f"{expression} AS line"]).to_arrow_table().column(0)


def write_text(text: str, sink: IO[bytes]) -> None:
    """Escapes control characters for a terminal, which would obey them. Files get exact values."""
    if sink.isatty():
        text = _CONTROLS.sub(lambda found: f"\\u{ord(found[0]):04x}", text)
    sink.write(text.encode())


def print_lines(lines: duckdb.DuckDBPyRelation) -> None:
    """Prints a column of strings at once, also if stdout is a pipe."""
    for batch in filter(len, lines.to_arrow_table().to_batches(_LINES_AT_ONCE)):
        write_text("\n".join(batch.column(0).to_pylist()) + "\n", sys.stdout.buffer)
    sys.stdout.buffer.flush()


def _write_jsonl(schema: pa.Schema, batches: Iterable[pa.RecordBatch], sink: IO[bytes]) -> None:
    for lines in _lines(batches, json_object(schema, column_names(schema))):
        write_text("\n".join(lines.to_pylist()) + "\n", sink)


def _write_json(schema: pa.Schema, batches: Iterable[pa.RecordBatch], sink: IO[bytes]) -> None:
    before = "[\n"
    for lines in _lines(batches, json_object(schema, column_names(schema))):
        write_text(before + ",\n".join(lines.to_pylist()), sink)
        before = ",\n"
    sink.write(b"[]\n" if before == "[\n" else b"\n]\n")


def _write_csv(schema: pa.Schema, batches: Iterable[pa.RecordBatch], sink: IO[bytes]) -> None:
    write_text(csv_header(schema.names) + "\n", sink)
    for lines in _lines(batches, csv_row(schema, column_names(schema))):
        write_text("\n".join(lines.to_pylist()) + "\n", sink)


def _write_arrow(schema: pa.Schema, batches: Iterable[pa.RecordBatch], sink: IO[bytes]) -> None:
    with pa.ipc.new_stream(sink, schema) as writer:
        for batch in batches:
            writer.write_batch(batch)


def _write_parquet(schema: pa.Schema, batches: Iterable[pa.RecordBatch], sink: IO[bytes]) -> None:
    import pyarrow.parquet

    with pyarrow.parquet.ParquetWriter(sink, schema) as writer:
        for batch in batches:
            writer.write_batch(batch)


def _write_xlsx(schema: pa.Schema, batches: Iterable[pa.RecordBatch], sink: IO[bytes]) -> None:
    from alder.cli.results.spreadsheet import within_limits, write_sheet

    texts = list(map(plain_text, schema.types, column_names(schema)))
    with text_engine() as engine:
        parts = (evaluated(engine, one, texts).fetchall() for one in within_limits(schema, batches))
        write_sheet(schema, chain.from_iterable(parts), sink)


_WRITERS: Final[dict[str, Callable[[pa.Schema, Iterable[pa.RecordBatch], IO[bytes]], None]]] = {
    "jsonl": _write_jsonl,
    "json": _write_json,
    "csv": _write_csv,
    "arrow": _write_arrow,
    "parquet": _write_parquet,
    "xlsx": _write_xlsx,
}
