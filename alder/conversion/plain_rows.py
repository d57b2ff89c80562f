"""Sends a small result as plain values, because Arrow's fixed costs exceed those of a few rows.

``ExecuteResponse`` in ``query.proto`` describes the format. Only types whose values Python holds
exactly are sent this way, so the receiver can restore the Arrow data.
"""

import math
import struct
from array import array
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from functools import lru_cache
from itertools import accumulate
from typing import Any, Final

import numpy as np
import orjson
import pyarrow as pa

from alder.conversion.arrow_ipc import to_bytes
from alder.conversion.json_type import is_json, marked
from alder.conversion.values import HUGEINT, TIMESTAMP, Row, json_value
from alder.v1.query_pb2 import ExecuteResponse

VALUES_MAX: Final = 1_000
_SCHEMA_BYTES_MAX: Final = 16 << 10
"""Schemas are cached, and the name of a column can be as long as a statement."""
_EPOCH: Final = datetime(1970, 1, 1)
_EPOCH_ORDINAL: Final = _EPOCH.toordinal()
_MICROSECOND: Final = timedelta(microseconds=1)
_DOUBLE: Final = struct.Struct(">d")
_ARRAY_CODES: Final[Mapping[pa.DataType, str]] = {
    pa.int8(): "b", pa.int16(): "h", pa.int32(): "i", pa.int64(): "q",
    pa.uint8(): "B", pa.uint16(): "H", pa.uint32(): "I", pa.uint64(): "Q",
    pa.float32(): "f", pa.float64(): "d", pa.date32(): "i", TIMESTAMP: "q",
}  # fmt: skip
_PLAIN_TYPES: Final = {*_ARRAY_CODES, HUGEINT, pa.string(), pa.bool_(), pa.null()}
Convert = Callable[[Any], Any]


def datetime_of(microseconds: int) -> datetime:
    """The value of a timestamp. Raises OverflowError outside the years 1 to 9999."""
    return _EPOCH + _MICROSECOND * microseconds


def date_of(days: int) -> date:
    """The value of a date. Raises ValueError or OverflowError outside the years 1 to 9999."""
    return date.fromordinal(_EPOCH_ORDINAL + days)


_TIMES: Final[Mapping[pa.DataType, tuple[pa.DataType, Convert]]] = {
    TIMESTAMP: (pa.int64(), datetime_of),
    pa.date32(): (pa.int32(), date_of),
}


class PlainSchema:
    """What is the same for all results with one schema. Other caches may use it as their key."""

    def __init__(self, arrow: pa.Schema) -> None:
        self.arrow = arrow
        kinds = list(enumerate(arrow.types))
        self.is_plain = bool(kinds) and all(kind in _PLAIN_TYPES for _, kind in kinds)
        self.floats = [index for index, kind in kinds if pa.types.is_floating(kind)]
        self.times = {index: _TIMES[kind] for index, kind in kinds if kind in _TIMES}
        self.converters = {index: convert for index, (_, convert) in self.times.items()}
        for index, field in enumerate(arrow):
            if is_json(marked(field).type):
                self.converters[index] = json_value


@lru_cache(maxsize=256)
def _read_schema(data: bytes) -> PlainSchema:
    return PlainSchema(pa.ipc.read_schema(pa.py_buffer(data)))


def whole_response(table: pa.Table, may_be_plain: bool) -> ExecuteResponse:
    """Puts a small table into one message: as plain values if possible, or else as Arrow."""
    if may_be_plain and table.num_rows * table.num_columns <= VALUES_MAX:
        schema = table.schema.serialize().to_pybytes()
        if len(schema) <= _SCHEMA_BYTES_MAX and (columns := _encode(table, _read_schema(schema))):
            return ExecuteResponse(plain_schema=schema, plain_columns=columns)
    return ExecuteResponse(arrow=to_bytes(table))


def _encode(table: pa.Table, schema: PlainSchema) -> bytes | None:
    if not schema.is_plain:
        return None
    try:
        columns = [
            _numbers(column, *schema.times[index]) if index in schema.times else column.to_pylist()
            for index, column in enumerate(table.columns)
        ]
    except (OverflowError, ValueError):  # A year that Python lacks, or a string that isn't UTF-8.
        return None
    for index in schema.floats:
        columns[index] = [
            value if value is None or math.isfinite(value) else _DOUBLE.pack(value).hex()
            for value in columns[index]
        ]
    try:
        return orjson.dumps(columns, default=int)  # A HUGEINT is a Decimal here.
    except orjson.JSONEncodeError:  # It needs more than 64 bits.
        return None


def _numbers(times: pa.ChunkedArray, kind: pa.DataType, convert: Convert) -> list[int | None]:
    """Raises the error of ``convert`` if the receiver could not convert a value."""
    numbers = [number for chunk in times.chunks for number in chunk.view(kind).to_pylist()]
    for extreme in min, max:
        convert(extreme(filter(None, numbers), default=0))
    return numbers


@dataclass(slots=True)
class PlainRows:
    """The rows of a plain result, as a list for each column. Times are still numbers."""

    schema: PlainSchema
    columns: list[list[Any]]

    @classmethod
    def from_response(cls, response: ExecuteResponse) -> "PlainRows":
        """Decodes a response that has ``plain_columns``."""
        schema, columns = _read_schema(response.plain_schema), orjson.loads(response.plain_columns)
        for index in schema.floats:
            columns[index] = [
                _DOUBLE.unpack(bytes.fromhex(value))[0] if type(value) is str else value
                for value in columns[index]
            ]
        return cls(schema, columns)

    @property
    def num_rows(self) -> int:
        """Named as in Arrow, like :meth:`slice`, so that callers can treat both alike."""
        return len(self.columns[0])

    def slice(self, offset: int, length: int = VALUES_MAX) -> "PlainRows":
        """At most ``length`` rows, from the index ``offset``."""
        return PlainRows(self.schema, [column[offset : offset + length] for column in self.columns])

    def convert(self, converters: Mapping[int, Convert]) -> Iterator[Row]:
        """The rows, after a conversion of some columns by their index. NULL stays None."""
        columns = self.columns.copy()
        for index, convert in converters.items():
            columns[index] = [None if value is None else convert(value) for value in columns[index]]
        return zip(*columns, strict=True)

    def rows(self) -> Iterator[Row]:
        """The same values as :func:`alder.conversion.values.rows` returns for the Arrow data."""
        return self.convert(self.schema.converters)

    def to_batch(self) -> pa.RecordBatch:
        """Restores the Arrow data."""
        schema = self.schema.arrow
        return pa.RecordBatch.from_arrays(
            list(map(_array, self.columns, schema.types)), schema=schema
        )


def _array(values: Sequence[Any], kind: pa.DataType) -> pa.Array:
    """``pa.array`` would import pandas, which takes longer than most queries."""
    if kind == pa.null():
        return pa.nulls(len(values))
    buffers: list[Any]
    if kind == pa.string():
        texts = [(value or "").encode() for value in values]
        buffers = [array("i", accumulate(map(len, texts), initial=0)), b"".join(texts)]
    elif kind == HUGEINT:
        buffers = [b"".join((value or 0).to_bytes(16, "little", signed=True) for value in values)]
    elif kind == pa.bool_():
        buffers = [_bitmap(list(map(bool, values)))]
    else:
        buffers = [array(_ARRAY_CODES[kind], [0 if value is None else value for value in values])]
    is_valid = [value is not None for value in values]
    validity = None if all(is_valid) else pa.py_buffer(_bitmap(is_valid))
    return pa.Array.from_buffers(kind, len(values), [validity, *map(pa.py_buffer, buffers)])


def _bitmap(flags: list[bool]) -> bytes:
    return np.packbits(np.array(flags, bool), bitorder="little").tobytes()
