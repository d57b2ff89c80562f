"""Reads a stripe of ORC that has a time outside the years 1677 to 2262, such as 9999-12-31.

pyarrow reads ORC times only as nanoseconds, and rejects such a stripe. The rejected columns are
read by pyorc, in microseconds. pyorc reads value by value, so it is used only for these columns.
"""

from typing import Any, BinaryIO, Final
from zoneinfo import ZoneInfo

import pyarrow as pa
import pyorc
from pyarrow import orc
from pyorc.converters import DateConverter, TimestampConverter

_ROWS_AT_ONCE: Final = 65_536


class _Microseconds(TimestampConverter):
    @staticmethod
    def from_orc(seconds: int, nanoseconds: int, timezone: object) -> int:  # type: ignore[override]
        """Returns integer microseconds, because a datetime can't exceed the year 9999."""
        return seconds * 1_000_000 + nanoseconds // 1_000


class _Days(DateConverter):
    @staticmethod
    def from_orc(days: int) -> int:  # type: ignore[override]
        """Returns the number, because a date can't precede the year 1."""
        return days


def read_far_stripe(file: BinaryIO, stripes: orc.ORCFile, index: int) -> pa.RecordBatch:
    """Reads one stripe, with pyorc where pyarrow fails. Raises pa.ArrowException and OSError."""
    columns = []
    for place, field in enumerate(stripes.schema):
        try:
            columns.append(stripes.read_stripe(index, [field.name]).column(0))
        except pa.ArrowInvalid:
            columns.append(read_column(file, index, place, field.type))
    return pa.record_batch(columns, names=stripes.schema.names)


def read_column(
    file: BinaryIO, index: int, place: int, kind: pa.DataType, zone: str = "UTC"
) -> pa.Array:
    """Reads a stripe's column in microseconds. Its local times become instants of ``zone``."""
    pieces, kind = [], _in_microseconds(kind)
    converters: dict[pyorc.TypeKind, Any] = {
        pyorc.TypeKind.TIMESTAMP: _Microseconds,
        pyorc.TypeKind.DATE: _Days,
    }
    try:
        reader = pyorc.Reader(
            file, column_indices=[place], timezone=ZoneInfo(zone), converters=converters
        )
        stripe = reader.read_stripe(index)
        while rows := stripe.read(_ROWS_AT_ONCE):
            pieces.append(pa.array([value for (value,) in rows], kind))
    except (pyorc.ORCError, OverflowError, RuntimeError, TypeError, ValueError, KeyError) as error:
        raise pa.ArrowInvalid(f"column {place + 1} is not valid ORC: {error}") from error
    return pa.concat_arrays(pieces)


def writer_zone(file: BinaryIO, index: int) -> str:
    """The time zone in which a stripe was written."""
    try:
        return pyorc.Reader(file).read_stripe(index).writer_timezone or "UTC"
    except (pyorc.ORCError, RuntimeError, ValueError) as error:
        raise pa.ArrowInvalid(f"the stripe's footer is not valid ORC: {error}") from error


def _in_microseconds(kind: pa.DataType) -> pa.DataType:
    if pa.types.is_timestamp(kind):
        return pa.timestamp("us", kind.tz)
    if pa.types.is_struct(kind):
        return pa.struct([field.with_type(_in_microseconds(field.type)) for field in kind])
    if pa.types.is_map(kind):
        return pa.map_(_in_microseconds(kind.key_type), _in_microseconds(kind.item_type))
    if pa.types.is_list(kind):
        return pa.list_(_in_microseconds(kind.value_type))
    return kind
