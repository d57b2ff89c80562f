"""Reads a stripe of ORC that has a time outside the years 1677 to 2262, such as 9999-12-31.

pyarrow reads ORC times only as nanoseconds, and rejects such a stripe. The rejected columns are
read by pyorc, in microseconds. pyorc reads value by value, so it is used only for these columns.
"""

from typing import BinaryIO, Final

import pyarrow as pa
import pyorc
from pyarrow import orc
from pyorc.converters import TimestampConverter

_ROWS_AT_ONCE: Final = 65_536


class _Microseconds(TimestampConverter):
    @staticmethod
    def from_orc(seconds: int, nanoseconds: int, timezone: object) -> int:  # type: ignore[override]
        """Returns integer microseconds, because a datetime can't exceed the year 9999."""
        return seconds * 1_000_000 + nanoseconds // 1_000


def read_far_stripe(file: BinaryIO, stripes: orc.ORCFile, index: int) -> pa.RecordBatch:
    """Reads one stripe, with pyorc where pyarrow fails. Raises pa.ArrowException and OSError."""
    columns = []
    for place, field in enumerate(stripes.schema):
        try:
            columns.append(stripes.read_stripe(index, [field.name]).column(0))
        except pa.ArrowInvalid:
            columns.append(_column(file, index, place, _in_microseconds(field.type)))
    return pa.record_batch(columns, names=stripes.schema.names)


def _column(file: BinaryIO, index: int, place: int, kind: pa.DataType) -> pa.Array:
    pieces = []
    try:
        reader = pyorc.Reader(
            file, column_indices=[place], converters={pyorc.TypeKind.TIMESTAMP: _Microseconds}
        )
        stripe = reader.read_stripe(index)
        while rows := stripe.read(_ROWS_AT_ONCE):
            pieces.append(pa.array([value for (value,) in rows], kind))
    except (pyorc.ORCError, OverflowError, RuntimeError, TypeError, ValueError) as error:
        raise pa.ArrowInvalid(f"column {place + 1} is not valid ORC: {error}") from error
    return pa.concat_arrays(pieces)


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
