"""Encodes the few rows of a plain result value by value.

The bytes equal those from :mod:`alder_server.gateways.postgres.values.rows`, whose kernels cost
more to start than this takes. That module also gets the rare values that have no writer here.
"""

import struct
from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any, Final

from alder.conversion.plain_rows import PlainRows, PlainSchema, date_of, datetime_of
from alder_server.gateways.postgres.types import EPOCH_DAYS, EPOCH_US, Oid, oid_of_field
from alder_server.gateways.postgres.values.rows import data_rows, description, each_format

type Writer = Callable[[Any], bytes]
_INT4: Final = struct.Struct(">i").pack
_INT8: Final = struct.Struct(">q").pack
_ROW_HEAD: Final = struct.Struct(">cih").pack
_NULL: Final = _INT4(-1)


class _RareValue(Exception):
    """Only the kernels can write this value."""


def _rare(value: object) -> bytes:
    raise _RareValue


def _float_text(value: float) -> bytes:
    if value and not 1e-4 <= abs(value) < 1e10:  # Python and Arrow would choose other notations.
        raise _RareValue
    return repr(value).removesuffix(".0").encode()


def _timestamp_text(microseconds: int) -> bytes:
    time = datetime_of(microseconds)
    return (str(time).rstrip("0") if time.microsecond else str(time)).encode()


_DIGITS: Final = b"%d".__mod__
_WRITERS: Final[Mapping[int, tuple[Writer, Writer]]] = {
    Oid.BOOL: ((b"f", b"t").__getitem__, (b"\0", b"\1").__getitem__),
    Oid.INT2: (_DIGITS, struct.Struct(">h").pack),
    Oid.INT4: (_DIGITS, _INT4),
    Oid.INT8: (_DIGITS, _INT8),
    Oid.NUMERIC: (_DIGITS, _rare),
    Oid.FLOAT4: (_rare, struct.Struct(">f").pack),
    Oid.FLOAT8: (_float_text, struct.Struct(">d").pack),
    Oid.TEXT: (str.encode, str.encode),
    Oid.UUID: (str.encode, lambda text: bytes.fromhex(text.replace("-", ""))),
    Oid.JSON: (str.encode, str.encode),
    Oid.JSONB: (str.encode, lambda text: b"\1" + text.encode()),
    Oid.DATE: (lambda days: str(date_of(days)).encode(), lambda days: _INT4(days - EPOCH_DAYS)),
    Oid.TIMESTAMP: (_timestamp_text, lambda microseconds: _INT8(microseconds - EPOCH_US)),
}
"""For each type, the writer of the text format and that of the binary format."""


@lru_cache(maxsize=256)
def plain_description(schema: PlainSchema, formats: tuple[int, ...]) -> bytes:
    """The encoded RowDescription message."""
    return description(schema.arrow, formats).to_wire()


def plain_data_rows(formats: tuple[int, ...], rows: PlainRows) -> bytes | memoryview:
    """Encodes one DataRow message per row."""
    try:
        columns = [
            [
                _NULL if value is None else _INT4(len(data := write(value))) + data
                for value in column
            ]
            for column, write in zip(rows.columns, _writers(rows.schema, formats), strict=True)
        ]
    except _RareValue:
        return data_rows(formats, rows.to_batch())
    count, bodies = len(columns), map(b"".join, zip(*columns, strict=True))
    return b"".join([_ROW_HEAD(b"D", len(body) + 6, count) + body for body in bodies])


@lru_cache(maxsize=256)
def _writers(schema: PlainSchema, formats: tuple[int, ...]) -> list[Writer]:
    fields = schema.arrow
    return [
        _WRITERS.get(oid_of_field(field), (_rare, _rare))[code]
        for field, code in zip(fields, each_format(formats, len(fields)), strict=True)
    ]
