"""Converts the values of an ORC file that has the legacy calendar, as Spark and Hive write it.

pyarrow ignores the calendar in the file's footer (https://orc.apache.org/specification/ORCv1/).
"""

import io
import zlib
from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial
from typing import Any, BinaryIO, Final

import cramjam
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet
from pyarrow import orc

from tailer.sources.files.compressions import lz4_block
from tailer.sources.files.typed.legacy_calendar import (
    FIRST_ZONED_S,
    LegacyCalendar,
    has_old_values,
    leaves,
    map_leaves,
    standard_offset_s,
)

_CALENDAR: Final = LegacyCalendar(dates=True, instants=True, wall_times=True)
_UTC: Final = {"UTC", "Etc/UTC", "GMT"}
_CALENDAR_FIELD: Final = 11
_PROLEPTIC: Final = 2
_DECOMPRESS: Final[dict[str, Callable[[bytes], bytes]]] = {
    "ZLIB": lambda chunk: zlib.decompress(chunk, -zlib.MAX_WBITS),
    "SNAPPY": lambda chunk: bytes(cramjam.snappy.decompress_raw(chunk)),
    "ZSTD": lambda chunk: bytes(cramjam.zstd.decompress(chunk)),
    "LZ4": lz4_block,
}


def rebase_stripe(
    batch: pa.RecordBatch, file: BinaryIO, stripes: orc.ORCFile, index: int
) -> pa.RecordBatch:
    """Converts a stripe's values to the Gregorian calendar. Raises pa.ArrowInvalid and OSError."""
    # Iceberg's values are always Gregorian, whatever the footer says.
    if stripes.writer != "ORC_JAVA" or any(
        b"iceberg.id" in (f.metadata or ()) for f in batch.schema
    ):
        return batch
    is_old = [any(map(has_old_values, leaves(column))) for column in batch.columns]
    if not any(is_old) or _is_proleptic(file, stripes):
        return batch
    from tailer.sources.files.typed.orc_far_times import read_column, writer_zone  # Rarely needed.

    zone = writer_zone(file, index)
    for place in np.flatnonzero(is_old).tolist():
        column = batch.column(place)
        if zone not in _UTC and any(map(_is_wall_time, leaves(column))):
            instants = leaves(read_column(file, index, place, column.type, zone))
            column = map_leaves(column, partial(_as_written, iter(instants), zone))
        batch = batch.set_column(place, batch.field(place), map_leaves(column, _CALENDAR.rebase))
    return batch


def _is_wall_time(values: pa.Array) -> bool:
    return bool(pa.types.is_timestamp(values.type) and not values.type.tz)


def _as_written(all_instants: Iterator[pa.Array], zone: str, values: pa.Array) -> pa.Array:
    """Corrects local times before 1900, for which the reader has other offsets than the writer."""
    instants = next(all_instants)
    if not _is_wall_time(values):
        return values
    is_old = pc.less(instants.view(pa.int64()), FIRST_ZONED_S * 10**6)
    shift = pc.subtract(
        pc.add(instants, timedelta(seconds=standard_offset_s(zone))),
        pc.floor_temporal(values, unit="microsecond").cast(instants.type),
    )
    return pc.if_else(is_old, pc.add(values, shift).cast(values.type), values)


def _is_proleptic(file: BinaryIO, stripes: orc.ORCFile) -> bool:
    """The Java library used the legacy calendar before it began to name the calendar."""
    file.seek(-1 - stripes.file_postscript_length - stripes.file_footer_length, io.SEEK_END)
    footer = file.read(stripes.file_footer_length)
    if stripes.compression != "UNCOMPRESSED":
        footer = _decompress(footer, stripes.compression)
    fields: Any = UnknownFieldSet(Empty.FromString(footer))
    return any((one.field_number, one.data) == (_CALENDAR_FIELD, _PROLEPTIC) for one in fields)


def _decompress(data: bytes, compression: str) -> bytes:
    if compression not in _DECOMPRESS:
        raise pa.ArrowInvalid(f"with {compression}, the calendar of dates before 1900 is unknown")
    chunks, stream = [], io.BytesIO(data)
    while header := stream.read(3):
        size, is_original = divmod(int.from_bytes(header, "little"), 2)
        chunk = stream.read(size)
        chunks.append(chunk if is_original else _DECOMPRESS[compression](chunk))
    return b"".join(chunks)
