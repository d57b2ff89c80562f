"""Writes query results as JSON lines, JSON, CSV, Arrow, Parquet or a table.

DuckDB converts whole batches to JSON and CSV, with one expression per column. This is much faster
than Python code for each row, and large results need little memory. No digit of a number is lost.
JSON columns stay unchanged, but in CSV and tables a single text loses its quotes. Times are written
in ISO 8601 (UTC) and bytes in base64. In JSON, which has no NaN and no infinity, these become null.
"""

import os
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import IO, Final

import duckdb
import pyarrow as pa
import pyarrow.parquet
from rich.table import Table
from rich.text import Text

from alder.cli.errors import CommandError
from alder.cli.options import console
from alder.client.conversion.json_rows import (
    column_names,
    csv_header,
    csv_row,
    json_object,
    plain_text,
)
from alder.client.values import plain_type
from alder.runtime import duckdb_engine
from alder.runtime.logs.lines import printable

FORMATS: Final = ("table", "csv", "jsonl", "json", "arrow", "parquet")
BINARY_FORMATS: Final = ("arrow", "parquet")
TABLE_ROWS_MAX: Final = 1000
_NUMBERS: Final = (pa.types.is_integer, pa.types.is_floating, pa.types.is_decimal)
_INTERRUPTED: Final = "Query interrupted"
"""What DuckDB raises as a RuntimeError after Ctrl-C, if it does not raise InterruptException."""


def write(form: str, schema: pa.Schema, batches: Iterable[pa.RecordBatch], sink: IO[bytes]) -> None:
    """Writes a result to ``sink`` in one of :data:`FORMATS` except ``table``."""
    try:
        _WRITERS[form](schema, batches, sink)
    except (pa.ArrowNotImplementedError, pa.ArrowInvalid) as error:
        raise CommandError(f"the result can't be written as {form}: {error}") from error


@contextmanager
def text_engine() -> Iterator[duckdb.DuckDBPyConnection]:
    """The DuckDB that evaluates :func:`json_text` and :func:`plain_text`."""
    try:
        with duckdb_engine.connect(os.cpu_count() or 1) as engine:
            yield engine
    except duckdb.InterruptException as error:
        raise KeyboardInterrupt from error
    except duckdb.Error as error:
        raise CommandError(f"a value can't be written as text: {error}") from error
    except RuntimeError as error:
        if str(error) != _INTERRUPTED:
            raise
        raise KeyboardInterrupt from error


def _renamed(batch: pa.RecordBatch) -> pa.Table:
    return pa.table(batch.columns, names=column_names(batch.schema))


def _lines(batches: Iterable[pa.RecordBatch], expression: str) -> Iterator[pa.ChunkedArray]:
    """One text per row, batch by batch."""
    with text_engine() as engine:
        for batch in batches:
            if batch.num_rows:
                engine.register("batch", _renamed(batch))
                lines = engine.sql(f"SELECT {expression} AS line FROM batch").to_arrow_table()
                engine.unregister("batch")
                yield lines.column(0)


def _write_jsonl(schema: pa.Schema, batches: Iterable[pa.RecordBatch], sink: IO[bytes]) -> None:
    for lines in _lines(batches, json_object(schema, column_names(schema))):
        sink.write(("\n".join(lines.to_pylist()) + "\n").encode())


def _write_json(schema: pa.Schema, batches: Iterable[pa.RecordBatch], sink: IO[bytes]) -> None:
    before = "[\n"
    for lines in _lines(batches, json_object(schema, column_names(schema))):
        sink.write((before + ",\n".join(lines.to_pylist())).encode())
        before = ",\n"
    sink.write(b"[]\n" if before == "[\n" else b"\n]\n")


def _write_csv(schema: pa.Schema, batches: Iterable[pa.RecordBatch], sink: IO[bytes]) -> None:
    sink.write((csv_header(schema.names) + "\n").encode())
    for lines in _lines(batches, csv_row(schema, column_names(schema))):
        sink.write(("\n".join(lines.to_pylist()) + "\n").encode())


def _write_arrow(schema: pa.Schema, batches: Iterable[pa.RecordBatch], sink: IO[bytes]) -> None:
    with pa.ipc.new_stream(sink, schema) as writer:
        for batch in batches:
            writer.write_batch(batch)


def _write_parquet(schema: pa.Schema, batches: Iterable[pa.RecordBatch], sink: IO[bytes]) -> None:
    with pyarrow.parquet.ParquetWriter(sink, schema) as writer:
        for batch in batches:
            writer.write_batch(batch)


_WRITERS: Final[dict[str, Callable[[pa.Schema, Iterable[pa.RecordBatch], IO[bytes]], None]]] = {
    "jsonl": _write_jsonl,
    "json": _write_json,
    "csv": _write_csv,
    "arrow": _write_arrow,
    "parquet": _write_parquet,
}


def print_result(schema: pa.Schema, batches: Iterable[pa.RecordBatch]) -> None:
    """A table on stdout of the first :data:`TABLE_ROWS_MAX` rows; reads all batches."""
    table = Table(header_style="bold", show_edge=True)
    for field in schema:
        right = any(test(plain_type(field.type)) for test in _NUMBERS)
        table.add_column(
            Text(printable(field.name)), justify="right" if right else "left", overflow="fold"
        )
    texts = [
        plain_text(kind, column)
        for kind, column in zip(schema.types, column_names(schema), strict=True)
    ]
    total = shown = 0
    with text_engine() as engine:
        for batch in batches:
            total += batch.num_rows
            wanted = batch.slice(0, TABLE_ROWS_MAX - shown)
            if wanted.num_rows:
                engine.register("batch", _renamed(wanted))
                for row in engine.sql(f"SELECT {', '.join(texts)} FROM batch").fetchall():
                    table.add_row(*map(_cell, row))
                shown += wanted.num_rows
    console().print(table)
    if shown < total:
        print(
            f"(the first {shown:,} of {total:,} rows; --format csv or jsonl gives all)",
            file=sys.stderr,
        )


def _cell(text: str | None) -> Text:
    return Text("NULL", style="dim") if text is None else Text(printable(text))
