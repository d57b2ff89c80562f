"""The type objects and constructors of DB-API 2.0."""

import datetime
import time
from collections.abc import Callable
from typing import Final

import pyarrow as pa

from alder.conversion.values import plain_type


class TypeObject:
    """A DB-API 2.0 type object, which compares equal to all Arrow types of one kind.

    For example, ``cursor.description[0][1] == NUMBER`` is true if the first column is numeric.
    """

    def __init__(self, name: str, covers: Callable[[pa.DataType], bool]) -> None:
        self._name = name
        self._covers = covers

    def __eq__(self, other: object) -> bool:
        if isinstance(other, pa.DataType):
            return bool(self._covers(plain_type(other)))
        return self is other

    def __hash__(self) -> int:
        return hash(self._name)

    def __repr__(self) -> str:
        return self._name


def _is_text(data_type: pa.DataType) -> bool:
    if pa.types.is_dictionary(data_type):
        data_type = data_type.value_type
    return bool(pa.types.is_string(data_type) or pa.types.is_large_string(data_type))


def _is_binary(data_type: pa.DataType) -> bool:
    kinds = (pa.types.is_binary, pa.types.is_large_binary, pa.types.is_fixed_size_binary)
    return any(kind(data_type) for kind in kinds)


def _is_number(data_type: pa.DataType) -> bool:
    kinds = (
        pa.types.is_integer,
        pa.types.is_floating,
        pa.types.is_decimal,
        pa.types.is_boolean,
    )
    return any(kind(data_type) for kind in kinds)


STRING: Final = TypeObject("STRING", _is_text)
BINARY: Final = TypeObject("BINARY", _is_binary)
NUMBER: Final = TypeObject("NUMBER", _is_number)
DATETIME: Final = TypeObject("DATETIME", pa.types.is_temporal)
ROWID: Final = TypeObject("ROWID", lambda _: False)

Date = datetime.date
Time = datetime.time
Timestamp = datetime.datetime
Binary = bytes


def DateFromTicks(ticks: float) -> datetime.date:
    """Converts a Unix timestamp in seconds to a local date."""
    return datetime.date(*time.localtime(ticks)[:3])


def TimeFromTicks(ticks: float) -> datetime.time:
    """Converts a Unix timestamp in seconds to a local time of day."""
    return datetime.time(*time.localtime(ticks)[3:6])


def TimestampFromTicks(ticks: float) -> datetime.datetime:
    """Converts a Unix timestamp in seconds to a local date and time."""
    return datetime.datetime(*time.localtime(ticks)[:6])
