"""Decodes single values that clients send, in PostgreSQL's text or binary format.

Some values are returned as text, for DuckDB to parse later: intervals, UUIDs, JSON, and any date or
timestamp that Python can't represent.
"""

import datetime
import re
import struct
import uuid
from collections.abc import Callable, Mapping
from decimal import Decimal
from functools import lru_cache, partial
from typing import Any, Final

from alder.conversion.parameters import Value
from alder_common.sql.postgres_dialect import array_elements
from alder_server.gateways.postgres.errors import PgError, State
from alder_server.gateways.postgres.types import ELEMENTS, Oid
from alder_server.gateways.postgres.values.binary import NEGATIVE

_EPOCH: Final = datetime.datetime(2000, 1, 1)
_TRUTHS: Final = dict.fromkeys(("t", "true", "y", "yes", "on", "1"), True) | dict.fromkeys(
    ("f", "false", "n", "no", "off", "0"), False
)
_NOT_FINITE: Final = {0xC000: "nan", 0xD000: "inf", 0xF000: "-inf"}
_OCTAL: Final = re.compile(rb"\\([0-3][0-7]{2}|\\)")
_ZONE_OF_DATE: Final = re.compile(r"(?<=^\d{4}-\d\d-\d\d) [+-][\d:]+$")
_END_OF_DAY: Final = re.compile(r"(?<=^\d{4}-\d\d-\d\d)[T ]24:00.*")
"""Python reads this time as the next day, but PostgreSQL keeps the date."""
HAS_OFFSET: Final = re.compile(r"\d[T ]\d[\d:.,]* ?[-+Zz]")
"""Occurs in the text of a timestamp that is an instant, and not a local time."""
_NAMES: Final[Mapping[int, str]] = {oid: oid.name.lower() for oid in Oid}


MALFORMED: Final = ValueError, LookupError, ArithmeticError, struct.error
Reader = Callable[[bytes], Value]
"""Decodes a value that is not NULL. Raises one of :data:`MALFORMED`."""


@lru_cache(maxsize=256)
def reader_of(oid: int, binary: bool) -> Reader:
    """The function that decodes the values of a type in one format."""
    if binary:
        return _BINARY_READERS.get(oid) or partial(_from_binary, oid=oid)
    if oid in ELEMENTS or oid in _TEXT_READERS:
        return lambda data: _from_text(data.decode(), oid)
    return bytes.decode


def read(data: bytes | None, oid: int, binary: bool) -> Value:
    """Decodes one value of the type ``oid``. Raises PgError if the data is malformed."""
    if data is None:
        return None
    try:
        return reader_of(oid, binary)(data)
    except MALFORMED as error:
        name = "one-dimensional array" if oid in ELEMENTS else _NAMES.get(oid, f"type {oid}")
        shown = "a binary value" if binary else repr(data[:80].decode(errors="replace"))
        message = f"{shown} is not a valid {name}"
        if isinstance(error, UnicodeDecodeError):
            message += ": it is not valid UTF-8; send text as UTF-8, without unpaired surrogates"
        raise PgError(State.INVALID_BINARY if binary else State.INVALID_TEXT, message) from error


def _from_text(text: str, oid: int) -> Value:
    if oid in ELEMENTS:
        return [
            None if one is None else _from_text(one, ELEMENTS[oid]) for one in array_elements(text)
        ]
    return _TEXT_READERS.get(oid, str)(text)


def _text_bytes(text: str) -> bytes:
    if text.startswith("\\x"):
        return bytes.fromhex(text[2:])
    return _OCTAL.sub(lambda m: m[1] if m[1] == b"\\" else bytes([int(m[1], 8)]), text.encode())


def _text_decimal(text: str) -> Decimal | float:
    value = Decimal(text)
    return value if value.is_finite() else float(value)


def _text_moment(part: Callable[[datetime.datetime], Value], text: str) -> Value:
    try:
        return part(datetime.datetime.fromisoformat(_ZONE_OF_DATE.sub("", text)))
    except ValueError:
        return text


def _text_time(text: str) -> datetime.time:
    if text.removeprefix("T").startswith("24"):
        raise ValueError("Python would read the end of the day as its start")
    return datetime.time.fromisoformat(text).replace(tzinfo=None)


def _in_utc(moment: datetime.datetime) -> datetime.datetime:
    return moment.astimezone(datetime.UTC).replace(tzinfo=None) if moment.tzinfo else moment


def _from_binary(data: bytes, oid: int) -> Value:
    if oid not in ELEMENTS:
        return _BINARY_READERS[oid](data)
    dimensions = _number("!i", data[:4])
    if dimensions not in (0, 1):
        raise ValueError(dimensions)
    elements, end = sized_values(data, 20, _number("!i", data[12:16])) if dimensions else ([], 12)
    if end != len(data):
        raise ValueError(end)
    return [None if one is None else _from_binary(one, ELEMENTS[oid]) for one in elements]


def sized_values(data: bytes, place: int, count: int) -> tuple[list[bytes | None], int]:
    """Reads ``count`` length-prefixed values from ``data``, starting at the offset ``place``.

    Returns the values and the offset after the last value. Raises struct.error if the data is
    incomplete.
    """
    values: list[bytes | None] = []
    for _ in range(count):
        (length,) = struct.unpack_from("!i", data, place)
        begin, place = place + 4, place + 4 + max(length, 0)
        values.append(None if length < 0 else data[begin:place])
    if place > len(data):
        raise struct.error("the data ends in the middle of the last value")
    return values, place


def _number(layout: str, data: bytes) -> Any:
    return struct.unpack(layout, data)[0]


def _unpacking(layout: str) -> Reader:
    unpack = struct.Struct(layout).unpack
    return lambda data: unpack(data)[0]


def _binary_decimal(data: bytes) -> Decimal | float:
    count, weight, sign, scale = struct.unpack_from("!HhHH", data)
    if sign in _NOT_FINITE:
        return float(_NOT_FINITE[sign])
    digits = "".join(f"{group:04}" for group in struct.unpack(f"!{count}H", data[8:]))
    length = max(4 * (weight + 1) + scale, 0)
    if length > len(digits) + 100:
        raise OverflowError(length)
    return Decimal(f"{'-' * (sign == NEGATIVE)}0{digits.ljust(length, '0')[:length]}e-{scale}")


def _binary_date(data: bytes) -> Value:
    days: int = _number("!i", data)
    return _infinity(days, 31) or _EPOCH.date() + datetime.timedelta(days)


def _binary_timestamp(data: bytes) -> Value:
    us: int = _number("!q", data)
    return _infinity(us, 63) or _EPOCH + datetime.timedelta(microseconds=us)


def _infinity(value: int, bits: int) -> str | None:
    return {(1 << bits) - 1: "infinity", -(1 << bits): "-infinity"}.get(value)


def _binary_interval(data: bytes) -> str:
    us, days, months = struct.unpack("!qii", data)
    return f"{months} months {days} days {us} microseconds"


_TEXT_READERS: Final[Mapping[int, Callable[[str], Value]]] = {
    **dict.fromkeys((Oid.INT2, Oid.INT4, Oid.INT8, Oid.OID), int),
    **dict.fromkeys((Oid.FLOAT4, Oid.FLOAT8), float),
    **dict.fromkeys((Oid.TIMESTAMP, Oid.TIMESTAMPTZ), partial(_text_moment, _in_utc)),
    Oid.BOOL: lambda text: _TRUTHS[text.strip().lower()],
    Oid.NUMERIC: _text_decimal,
    Oid.BYTEA: _text_bytes,
    Oid.DATE: lambda text: _text_moment(datetime.datetime.date, _END_OF_DAY.sub("", text)),
    Oid.TIME: _text_time,
    Oid.INTERVAL: lambda text: text.replace("+", ""),  # DuckDB can't read '-1 days +02:00:00'.
}
_BINARY_READERS: Final[Mapping[int, Callable[[bytes], Value]]] = {
    **dict.fromkeys(
        (Oid.TEXT, Oid.VARCHAR, Oid.BPCHAR, Oid.NAME, Oid.CHAR, Oid.JSON), bytes.decode
    ),
    **dict.fromkeys((Oid.TIMESTAMP, Oid.TIMESTAMPTZ), _binary_timestamp),
    Oid.BOOL: _unpacking("!?"),
    Oid.INT2: _unpacking("!h"),
    Oid.INT4: _unpacking("!i"),
    Oid.INT8: _unpacking("!q"),
    Oid.OID: _unpacking("!I"),
    Oid.FLOAT4: _unpacking("!f"),
    Oid.FLOAT8: _unpacking("!d"),
    Oid.NUMERIC: _binary_decimal,
    Oid.BYTEA: bytes,
    Oid.DATE: _binary_date,
    Oid.TIME: lambda data: (_EPOCH + datetime.timedelta(microseconds=_number("!q", data))).time(),
    Oid.INTERVAL: _binary_interval,
    Oid.UUID: lambda data: str(uuid.UUID(bytes=data)),
    Oid.JSONB: lambda data: data[1:].decode(),
}
