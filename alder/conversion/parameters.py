"""Converts Python values to parameters of a query.

Each value is sent with its type, never as a part of the SQL text, so SQL injection is impossible.
"""

import datetime
import uuid
from collections.abc import Mapping, Sequence
from decimal import Decimal
from types import NoneType
from typing import Any, Final

import numpy as np

from alder.conversion import json_values
from alder.conversion.missing import is_missing
from alder.dbapi_errors import DataError, invalid_argument
from alder.errors import Reason
from alder.v1 import query_pb2

Value = (
    None
    | bool
    | int
    | float
    | str
    | bytes
    | bytearray
    | memoryview
    | datetime.datetime
    | datetime.date
    | datetime.time
    | datetime.timedelta
    | Decimal
    | uuid.UUID
    | np.generic
    | np.ndarray[Any, Any]
    | list[Any]
    | tuple[Any, ...]
    | Mapping[str, Any]
)
Parameters = Sequence[Value] | Mapping[str, Value] | None

_EPOCH: Final = datetime.datetime(1970, 1, 1)
_MICROSECOND: Final = datetime.timedelta(microseconds=1)
_INT64: Final = range(-(1 << 63), 1 << 63)
_DIGITS_MAX: Final = 38
_NUMPY_TYPES: Final = (np.generic, np.ndarray)
_COLUMN_FIELDS: Final[Mapping[type, str]] = {int: "ints", float: "floats", str: "strings"}
_FIRST_SECOND: Final = np.datetime64("0001-01-01", "s")
_LAST_SECOND: Final = np.datetime64("9999-12-31T23:59:59", "s")
_LONGEST: Final = np.timedelta64(_INT64.stop // 1_000_000 - 1, "s")
_TIME: Final = "M"
_DURATION: Final = "m"
"""numpy's dtype kinds for times and durations.

These need special handling, because ``tolist`` turns nanosecond values into plain ints.
"""


def to_proto(parameters: Parameters) -> list[query_pb2.Parameter]:
    """Converts query parameters to protobuf: a sequence for ``?``, or a mapping for ``$name``.

    Raises ProgrammingError or DataError for a value that can't be a parameter.
    """
    if parameters is None:
        return []
    if type(parameters) is list or type(parameters) is tuple:  # The tests below are slow.
        return list(map(_parameter, parameters))
    if isinstance(parameters, Mapping):
        return [_named(name, value) for name, value in parameters.items()]
    if isinstance(parameters, str | bytes) or not isinstance(parameters, Sequence):
        raise invalid_argument(
            "parameters must be a list with a value for each `?`, or a dict for `$name`"
        )
    return [_parameter(value) for value in parameters]


def to_sets(sets: Sequence[Sequence[Value]], names: Sequence[str] = ()) -> query_pb2.ParameterSets:
    """Converts sets of equally many values, with ``names`` for ``$name``. Raises as to_proto."""
    converted = query_pb2.ParameterSets(count=len(sets))
    for index, values in enumerate(zip(*sets, strict=True)):
        column = converted.columns.add(name=names[index] if names else "")
        types = set(map(type, values))
        if NoneType in types:
            column.nulls.extend([at for at, value in enumerate(values) if value is None])
            values = tuple(value for value in values if value is not None)
            types.remove(NoneType)
        if field := _COLUMN_FIELDS.get(types.pop() if len(types) == 1 else object):
            try:
                getattr(column, field).extend(values)
                continue
            except ValueError:  # An integer beyond 64 bits, or a string that is not Unicode.
                column.ClearField(field)
        column.others.extend(map(_parameter, values))
    return converted


def _named(name: str, value: Value) -> query_pb2.Parameter:
    if not isinstance(name, str) or not name:
        raise invalid_argument(f"{name!r} is not a valid parameter name")
    parameter = _parameter(value)
    parameter.name = name
    return parameter


def _parameter(value: object) -> query_pb2.Parameter:
    if isinstance(value, _NUMPY_TYPES):
        value = _from_numpy(value)
    match value:
        case str():
            return _text(value)
        case _ if value is None or is_missing(value):
            return query_pb2.Parameter(null_value=True)
        case bool():
            return query_pb2.Parameter(bool_value=value)
        case int() if value in _INT64:
            return query_pb2.Parameter(int_value=int(value))
        case int() | Decimal():
            return query_pb2.Parameter(decimal_value=_decimal_text(value))
        case float():
            return query_pb2.Parameter(float_value=value)
        case uuid.UUID():
            return query_pb2.Parameter(string_value=str(value))
        case bytes() | bytearray() | memoryview():
            return query_pb2.Parameter(bytes_value=bytes(value))
        case datetime.datetime():
            return query_pb2.Parameter(timestamp_us_value=_microseconds(value))
        case datetime.date():
            return query_pb2.Parameter(date_value=(value - _EPOCH.date()).days)
        case datetime.time() if value.tzinfo is None:
            since_midnight = datetime.datetime.combine(_EPOCH, value) - _EPOCH
            return query_pb2.Parameter(time_us_value=since_midnight // _MICROSECOND)
        case datetime.timedelta():
            if (length_us := value // _MICROSECOND) not in _INT64:
                raise _too_long()
            return query_pb2.Parameter(interval_us_value=length_us)
        case Mapping():
            return query_pb2.Parameter(json_value=json_values.encode(value).decode())
        case list() | tuple():
            elements = query_pb2.ParameterList(elements=map(_parameter, value))
            return query_pb2.Parameter(list_value=elements)
    raise invalid_argument(
        f"a {type(value).__name__} can't be a parameter; pass a number, text, bytes, bool, date, "
        "time, datetime, timedelta, Decimal, UUID, dict, None, or a list of these"
    )


def _too_long() -> DataError:
    return DataError(Reason.OUT_OF_RANGE, "a duration beyond 292,000 years can't be a parameter")


def _microseconds(value: datetime.datetime) -> int:
    if value.tzinfo is not None:
        value = value.astimezone(datetime.UTC).replace(tzinfo=None)
    return (value - _EPOCH) // _MICROSECOND


def _from_numpy(value: np.generic | np.ndarray[Any, Any]) -> object:
    """Converts a numpy value to a Python value.

    A duration without a fixed length is returned unchanged, so that the caller rejects it.
    """
    if value.dtype.kind == _DURATION:
        if np.datetime_data(value.dtype.str)[0] in {"Y", "M", "generic"}:
            return value
        if np.any(abs(value.astype("timedelta64[s]")) > _LONGEST):
            raise _too_long()
        value = value.astype("timedelta64[us]")
    if value.dtype.kind == _TIME:
        seconds = value.astype("datetime64[s]")
        if np.any((seconds < _FIRST_SECOND) | (seconds > _LAST_SECOND)):
            raise DataError(
                Reason.OUT_OF_RANGE, "a time outside the years 1 to 9999 can't be a parameter"
            )
        value = value.astype("datetime64[us]")
    plain: object = value.tolist()
    return plain


def _decimal_text(value: int | Decimal) -> str:
    number = Decimal(value)
    if not number.is_finite():
        raise DataError(
            Reason.OUT_OF_RANGE, f"{number} is not a decimal number; pass it as a float"
        )
    digits, exponent = number.as_tuple().digits, number.adjusted()
    if len(digits) > _DIGITS_MAX or not -_DIGITS_MAX <= exponent < _DIGITS_MAX:
        raise DataError(
            Reason.OUT_OF_RANGE,
            f"a numeric parameter can have at most {_DIGITS_MAX} digits; pass the number as text",
        )
    return format(number, "f")


def _text(value: str) -> query_pb2.Parameter:
    try:
        return query_pb2.Parameter(string_value=value)
    except UnicodeEncodeError as error:
        raise DataError(
            Reason.INVALID_ARGUMENT,
            "a string parameter contains an unpaired Unicode surrogate; remove that character",
        ) from error
