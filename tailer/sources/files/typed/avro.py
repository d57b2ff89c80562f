"""Reads Avro object container files, which can only be read sequentially from the start.

Values keep their types (see ``avro_schema``). Some schemas have no Arrow type: those with unions of
several types, those with UUIDs or durations, and recursive ones. The rows of such a file are
converted to JSON documents instead, in which each value has its own type. In those documents,
bytes, decimals and NaN are strings; the types of times and decimals are declared beside them.
"""

import decimal
import struct
import zlib
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import partial
from typing import IO, Final, cast

import fastavro
import orjson
import pyarrow as pa

from tailer.decode.connect_schema import avro_types_schema
from tailer.sources.files.storage import StoredFile
from tailer.sources.files.streams import ByteStream
from tailer.sources.files.typed.avro_far_times import read_far_block
from tailer.sources.files.typed.avro_schema import UntypedError, row_type
from tailer.sources.files.typed.legacy_calendar import calendar_of, rebase_batch
from tailer.sources.files.typed.typed_files import DescribedTexts, Records, Run
from tailer.sources.json_floats import with_floats_named
from tailer.sources.model import ReadLimits

_DAMAGE: Final = (
    ArithmeticError,
    EOFError,
    LookupError,
    TypeError,
    ValueError,
    decimal.DecimalException,
    struct.error,
    zlib.error,
    fastavro.schema.SchemaParseException,
    fastavro.schema.UnknownType,
)
"""The exceptions that fastavro raises for invalid data."""


def avro_runs(file: StoredFile, limits: ReadLimits) -> Iterator[Run]:
    """Yields the whole Avro file as a single :class:`Run`, which is read block by block.

    Values in the legacy calendar of Spark and Hive are converted.
    """
    yield Run(None, partial(_read, file))


def _read(file: StoredFile) -> Iterator[Records | DescribedTexts]:
    with ByteStream(file) as stream:
        try:
            blocks = fastavro.block_reader(cast("IO[bytes]", stream), return_record_name=False)
            schema = blocks.writer_schema
            kind = _row_type(schema)
            described = avro_types_schema(schema) if kind is None else ""
            calendar = replace(calendar_of(blocks.metadata), wall_times=False)
            text = blocks.metadata["avro.schema"]
            for block in blocks:
                if calendar and kind is None:
                    rows = read_far_block(block, text, calendar)
                else:
                    rows = _rows(block, text)
                records = _records(rows, kind)
                if calendar and kind is not None:
                    records = rebase_batch(records, calendar.rebase)
                yield DescribedTexts(records, described) if described else records
        except _DAMAGE as error:
            why = stream.broken or f"{type(error).__name__}: {error}"
            raise pa.ArrowInvalid(f"not valid Avro: {why}") from error
        if stream.broken:
            raise pa.ArrowInvalid(stream.broken)


def _rows(block: Iterable[object], schema_text: str) -> list[object]:
    try:
        return list(block)
    except OverflowError, ValueError:
        return read_far_block(block, schema_text)


def _row_type(schema: object) -> pa.StructType | None:
    try:
        return row_type(schema)
    except UntypedError:
        return None


def _records(rows: list[object], kind: pa.StructType | None) -> Records:
    if kind is None:
        return pa.array([_json(row) for row in rows], pa.binary())
    return pa.RecordBatch.from_struct_array(pa.array(rows, kind))


def _json(row: object) -> bytes:
    text = orjson.dumps(row, default=_text)
    if b"null" in text:
        return orjson.dumps(with_floats_named(row), default=_text)
    return text


def _text(value: object) -> str:
    """Converts a value that JSON has no type for to a string.

    Bytes become one character per byte, as in Avro's own JSON encoding.
    """
    if isinstance(value, bytes):
        return value.decode("latin-1")
    return f"{value:f}" if isinstance(value, decimal.Decimal) else str(value)
