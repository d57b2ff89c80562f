"""Encodes Python values as JSON.

Types that JSON lacks are written in a form that SQL can read. Times and UUIDs become strings, and a
Decimal becomes a number with all its digits. Bytes are written in base64, and a duration as
``hours:minutes:seconds``. The missing values of pandas become null. A value that JSON can't hold
exactly is refused, so no value changes silently. Only infinities are written as the bare words
``Infinity`` and ``-Infinity``, which Alder reads as floats.
"""

import base64
import dataclasses
import datetime
import enum
import json
import math
import uuid
from collections.abc import Iterable, Iterator, Mapping
from decimal import Decimal
from typing import Any, ClassVar, Final, Protocol, TypeGuard

import numpy as np
import orjson

from alder.catalog import paths
from alder.conversion.missing import is_missing
from alder.dbapi_errors import DataError
from alder.errors import Reason

_HARMLESS: Final = frozenset({str, int, bool, type(None), datetime.datetime, datetime.date})
_DIGITS_MAX: Final = 38
_NUMBERS: Final = "biuf"
"""The dtype kinds of numpy booleans and numbers, which orjson serializes correctly.

Times are excluded, because orjson would write NaT as a date in 1970.
"""


class Record(Protocol):
    """An instance of a dataclass."""

    __dataclass_fields__: ClassVar[dict[str, dataclasses.Field[Any]]]


def encode(value: object) -> bytes:
    """Serializes a Python value as JSON. A mapping or a dataclass becomes a JSON object.

    Raises DataError for NaN, keys that aren't strings, values without a JSON form,
    and circular references.
    """
    try:
        text = orjson.dumps(value, default=_plain)
    except TypeError:
        return _encoded_exactly(value)
    # orjson silently writes NaN and infinities as null.
    if b"null" in text and not _is_finite(value):
        return _encoded_exactly(value)
    return text


def encode_document(document: object) -> tuple[bytes, str | None]:
    """Like :func:`encode`, but also declares the types of Decimals that a float would round."""
    try:
        text = orjson.dumps(document, default=_plain_unless_long)
    except TypeError:
        text = encode(document)
        types = dict(_long_decimals("", document))
        return text, orjson.dumps(types).decode() if types else None
    if b"null" in text and not _is_finite(document):
        text = _encoded_exactly(document)
    return text, None


def _plain_unless_long(value: object) -> object:
    if _is_long_decimal(value):
        raise TypeError
    return _plain(value)


def _is_long_decimal(value: object) -> TypeGuard[Decimal]:
    if not isinstance(value, Decimal) or not value.is_finite():
        return False
    is_fraction = 0 < _scale(value) <= _DIGITS_MAX and len(value.as_tuple().digits) <= _DIGITS_MAX
    return is_fraction and Decimal(repr(float(value))) != value


def _scale(value: Decimal) -> int:
    return -int(value.as_tuple().exponent)


def _long_decimals(path: str, value: object) -> Iterator[tuple[str, str]]:
    """Yields paths with their tags, as in :mod:`alder.conversion.sent_types`."""
    if is_record(value):
        value = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if _is_long_decimal(value):
        yield path, f"decimal({_DIGITS_MAX},{_scale(value)})"
    elif isinstance(value, Mapping):
        for key, member in value.items():
            yield from _long_decimals(paths.child(path, key), member)
    elif isinstance(value, list | tuple) and any(any(_long_decimals(path, one)) for one in value):
        scales = [_scale(one) for one in value if isinstance(one, Decimal) and one.is_finite()]
        is_flat = len(scales) == sum(one is not None for one in value)
        yield (
            path,
            f"list<decimal({_DIGITS_MAX},{min(max(scales), _DIGITS_MAX)})>" if is_flat else "json",
        )


def is_record(value: object) -> TypeGuard[Record]:
    """True for an instance of a dataclass."""
    return dataclasses.is_dataclass(value) and not isinstance(value, type)


def _plain(value: Any) -> object:
    """Converts a value to a type that orjson can serialize. Raises TypeError if there is none."""
    if isinstance(value, np.generic | np.ndarray):
        return _plain_numpy(value)
    if is_missing(value):
        return None
    if isinstance(value, Decimal):
        if value.is_nan():
            raise _nan_error()
        return orjson.Fragment(str(value))
    if isinstance(value, bytes | bytearray | memoryview):
        return base64.b64encode(value).decode()
    if isinstance(value, datetime.datetime | datetime.date | datetime.time):
        return value.isoformat()
    if isinstance(value, datetime.timedelta):
        return _duration(value)
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, tuple):
        return list(value)
    raise TypeError(f"a {type(value).__name__} has no JSON form; convert it to text or a number")


def _plain_numpy(value: Any) -> object:
    kind = value.dtype.kind
    if kind in _NUMBERS:
        if kind == "f" and not np.isfinite(value).all():
            return orjson.Fragment(_written(value.tolist()))
        whole = np.ascontiguousarray(value) if isinstance(value, np.ndarray) else value
        return orjson.Fragment(orjson.dumps(whole, option=orjson.OPT_SERIALIZE_NUMPY))
    if kind == "M":
        texts: Any = np.where(np.isnat(value), None, np.datetime_as_string(value).astype(object))
        return texts.tolist()
    if kind == "m":
        return value.astype("timedelta64[us]").tolist()
    return value.tolist()


def _duration(value: datetime.timedelta) -> str:
    """Formats a duration as DuckDB formats an interval: the hours may exceed 24."""
    seconds, rest = divmod(abs(value), datetime.timedelta(seconds=1))
    minutes, second = divmod(seconds, 60)
    hour, minute = divmod(minutes, 60)
    fraction = f".{rest.microseconds:06}" if rest else ""
    sign = "-" if value < datetime.timedelta() else ""
    return f"{sign}{hour:02}:{minute:02}:{second:02}{fraction}"


def _is_finite(value: object) -> bool:
    """False if a value holds NaN or an infinity."""
    waiting: list[Any] = [value]
    while waiting:
        one = waiting.pop()
        if type(one) in _HARMLESS:
            continue
        if isinstance(one, float):
            if not math.isfinite(one):
                return False
        else:
            waiting.extend(_inside(one))
    return True


def _inside(value: Any) -> Iterable[object]:
    """Returns the direct children of a container, such as a list's items; nothing for a scalar."""
    if isinstance(value, Mapping):
        return value.values()
    if isinstance(value, list | tuple):
        return value
    if isinstance(value, np.ndarray) and value.dtype.kind == "O":
        return value.flat
    if isinstance(value, enum.Enum):
        return (value.value,)
    if is_record(value):
        return [getattr(value, field.name) for field in dataclasses.fields(value)]
    return ()


def _encoded_exactly(value: object) -> bytes:
    """Serializes values that orjson refuses or would write as null.

    Such values are infinities, very large integers, unpaired Unicode surrogates, keys whose type is
    a subclass of str, and deeply nested values.
    """
    try:
        return _written(value).encode("ascii")
    except RecursionError as error:
        raise DataError(
            Reason.LIMIT, "the value is nested too deeply for JSON; flatten it"
        ) from error
    except (TypeError, ValueError) as error:
        raise DataError(
            Reason.WRONG_TYPE, f"the value can't be written as JSON: {error}"
        ) from error


def _written(value: Any) -> str:
    if isinstance(value, Mapping):
        if not all(isinstance(key, str) for key in value):
            raise DataError(Reason.WRONG_TYPE, "a dict key is not a string; use only string keys")
        members = [f"{json.dumps(key)}:{_written(value[key])}" for key in value]
        return "{" + ",".join(members) + "}"
    if isinstance(value, list | tuple):
        return "[" + ",".join([_written(one) for one in value]) + "]"
    if isinstance(value, float) and math.isnan(value):
        raise _nan_error()
    if value is None or isinstance(value, str | int | float):
        return json.dumps(value)
    if isinstance(value, enum.Enum):
        return _written(value.value)
    if is_record(value):
        return _written({one.name: getattr(value, one.name) for one in dataclasses.fields(value)})
    if isinstance(value, uuid.UUID):
        return json.dumps(str(value))
    plain = _plain(value)
    return orjson.dumps(plain).decode() if isinstance(plain, orjson.Fragment) else _written(plain)


def _nan_error() -> DataError:
    return DataError(
        Reason.WRONG_TYPE,
        "the value contains NaN, which JSON can't represent; use None instead, or "
        "pass a data frame directly to append(), which stores NaN as null",
    )
