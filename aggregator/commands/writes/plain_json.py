"""Converts common values of INSERT to the JSON that the general path would store, without DuckDB.

Each rule accepts only values whose conversion is exact and gives no warning. For any other value it
raises :class:`NotPlain`, and the general path decides. A differential test compares the two.
"""

import datetime
import math
import re
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

import orjson

from aggregator.commands.writes import literals
from aggregator.commands.writes.columns import Target
from alder.catalog import sql_types
from alder.catalog.sql_types import SqlType
from alder.v1.query_pb2 import Parameter

INSTANT: Final = "INSTANT"
_EPOCH: Final = datetime.datetime(1970, 1, 1)
_YEARS: Final = range(1700, 2200)
"""All conversions agree on these years, also those to nanoseconds and to other calendars."""
_INTEGER: Final = re.compile(r"0|-?[1-9][0-9]{0,18}")
_NUMBER: Final = re.compile(r"(-?)(0|[1-9][0-9]{0,37})(?:\.([0-9]{1,38}))?")
_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d", re.ASCII)
_TIMESTAMP: Final = re.compile(
    r"\d{4}-\d\d-\d\d[ T]([01]\d|2[0-3]):\d\d:\d\d(\.\d{1,6})?(Z|[+-](0\d|1[0-4])(:[0-5]\d)?)?",
    re.ASCII,
)
_UUID: Final = re.compile(r"[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")
_RARE_CONTROL: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f]")
"""JSON writers escape these characters in different ways."""
_INTEGER_BITS: Final = {"TINYINT": 8, "SMALLINT": 16, "INTEGER": 32, "BIGINT": 64}
_BOOLEANS: Final = {"true": "true", "t": "true", "false": "false", "f": "false"}
_TIMESTAMPTZ: Final = "TIMESTAMP WITH TIME ZONE"
_SYNONYMS: Final = {
    "TEXT": "VARCHAR",
    "INT": "INTEGER",
    "TIMESTAMPTZ": _TIMESTAMPTZ,
    "TIMESTAMP WITHOUT TIME ZONE": "TIMESTAMP",
}


class NotPlain(Exception):
    """Only the general path can tell what a statement stores, or why it fails."""


class Value(NamedTuple):
    """A literal or a parameter.

    ``kind`` is that of a literal, or INSTANT, DATE, DECIMAL or LIST. The ``text`` of an instant or
    a date is its number of microseconds since 1970.
    """

    kind: str
    text: str
    elements: tuple[Value, ...] = ()


class Json(NamedTuple):
    """The JSON text of a value, and its field type; that is empty for lists and objects."""

    text: str
    tag: str


NULL: Final = Json("null", "null")


def value_of(parameter: Parameter) -> Value:
    """Reads a parameter. Raises NotPlain."""
    match parameter.WhichOneof("value"):
        case "timestamp_us_value":
            return Value(INSTANT, str(parameter.timestamp_us_value))
        case "date_value":
            return Value("DATE", str(parameter.date_value * 86_400_000_000))
        case "decimal_value":
            return Value("DECIMAL", parameter.decimal_value)
        case "list_value":
            return Value("LIST", "", tuple(map(value_of, parameter.list_value.elements)))
    kind, text = literals.scalar_of(parameter)
    _require(kind and "\0" not in text)
    return Value(kind, text)


def to_json(value: Value, cast: str, target: Target, zone: str) -> Json:
    """The JSON that a field stores for a value with an optional cast. Raises NotPlain."""
    declared = target.sql_type * target.is_declared
    if cast == "NUMERIC" and value.kind in {"DECIMAL", "NULL"}:
        cast = ""  # The PostgreSQL port adds it to parameters.
    cast = _SYNONYMS.get(cast, cast)
    _require(not cast or (cast in _CASTS and _are_alike(cast, declared or cast)))
    if value.kind == "NULL":
        return NULL
    if cast:
        _require(value.kind in _CASTS[cast] and not (cast == "TIMESTAMP" and zone))
        # This cast drops an offset, whereas a column of the type applies it.
        _require(cast != "TIMESTAMP" or value.kind == INSTANT or not _offset_of(value.text))
    if not declared and target.sql.innermost.is_decimal:
        _require(value.kind not in {"INTEGER", "NUMERIC", "DECIMAL", "LIST"})
    result = _converted(value, cast or declared, zone) if cast or declared else _as_written(value)
    return _converted(value, declared, zone) if cast and declared not in {"", cast} else result


def _are_alike(cast: str, declared: str) -> bool:
    if cast in _INTEGER_BITS and declared in _INTEGER_BITS:
        return True
    return cast == declared or {cast, declared} == {"TIMESTAMP", _TIMESTAMPTZ}


def _as_written(value: Value) -> Json:
    kind, text, elements = value
    match kind:
        case "STRING":
            return Json(orjson.dumps(text).decode(), "string")
        case "INTEGER" | "DECIMAL":
            return _integer(value, 64)
        case "NUMERIC":
            number = float(text)
            _require(math.isfinite(number) and literals.is_float(text) and not _is_minus_zero(text))
            return Json(repr(number), "float")
        case "BOOLEAN":
            return Json(text.lower(), "bool")
        case "INSTANT":
            return _timestamp(value, "")
        case "DATE":
            return _date(value, "")
        case "LIST":
            _require(all(one.kind in {"STRING", "INTEGER", "NUMERIC"} for one in elements))
            return _list([*map(_as_written, elements)])
    raise NotPlain


def _converted(value: Value, sql_type: str, zone: str) -> Json:
    if rule := _RULES.get(sql_type):
        return rule(value, zone)
    if bits := _INTEGER_BITS.get(sql_type):
        return _integer(value, bits)
    if (sql := SqlType(sql_type)).precision:
        return _decimal(value, sql.precision, sql.scale)
    element = sql.element or sql_types.UNKNOWN
    _require(element == sql_types.VARCHAR or element in _INTEGER_BITS)
    kind = "STRING" if element == "VARCHAR" else "INTEGER"
    _require(value.elements and all(one.kind == kind for one in value.elements))
    return _list([_converted(one, element, zone) for one in value.elements])


def _list(elements: list[Json]) -> Json:
    tags = {one.tag for one in elements} or {"null"}
    text = "[" + ",".join(one.text for one in elements) + "]"
    return Json(text, f"list<{tags.pop()}>" if len(tags) == 1 else "")


def _integer(value: Value, bits: int) -> Json:
    _require(value.kind in {"INTEGER", "DECIMAL", "STRING"} and _INTEGER.fullmatch(value.text))
    _require(abs(int(value.text)) < 1 << (bits - 1))
    return Json(value.text, "int")


def _number(value: Value) -> re.Match[str]:
    number = _NUMBER.fullmatch(value.text)
    if number is None or value.kind not in {"INTEGER", "NUMERIC", "DECIMAL", "STRING"}:
        raise NotPlain
    _require(not _is_minus_zero(value.text))
    return number


def _is_minus_zero(text: str) -> bool:
    return text[0] == "-" and not float(text)


def _double(value: Value, zone: str) -> Json:
    text = repr(float(_number(value)[0]))
    _require("e" not in text)  # DuckDB writes exponents in another form.
    return Json(text, "float")


def _decimal(value: Value, precision: int, scale: int) -> Json:
    sign, whole, fraction = _number(value).groups("")
    fraction = fraction.rstrip("0")
    _require(len(fraction) <= scale and len(whole) <= precision - scale)
    text = f"{sign}{whole}.{fraction.ljust(scale, '0')}".removesuffix(".")
    return Json(text, f"decimal({precision},{scale})")


def _string(value: Value, zone: str) -> Json:
    _require(value.kind in {"STRING", "INTEGER"} and not _RARE_CONTROL.search(value.text))
    return Json(orjson.dumps(value.text).decode(), "string")


def _boolean(value: Value, zone: str) -> Json:
    text = value.text.lower()
    _require(value.kind in {"BOOLEAN", "STRING"} and text in _BOOLEANS)
    return Json(_BOOLEANS[text], "bool")


def _uuid(value: Value, zone: str) -> Json:
    _require(value.kind == "STRING" and _UUID.fullmatch(value.text))
    return Json(f'"{value.text.lower()}"', "string")


def _container(value: Value, zone: str) -> Json:
    """An object or a list in JSON text. A single number or a long one may need a declared type."""
    _require(not re.search(literals.LONG_DIGITS, value.text))
    _require(value.kind == "STRING" and value.text[:1] in {"{", "["})
    _require("\\u0000" not in value.text)
    try:
        orjson.loads(value.text)
    except orjson.JSONDecodeError:
        raise NotPlain from None
    return Json(value.text.replace("\n", " ").replace("\r", " "), "")


def _date(value: Value, zone: str) -> Json:
    _require(value.kind == "DATE" or (value.kind == "STRING" and _DATE.fullmatch(value.text)))
    return Json(f'"{_in_utc(value).date()}"', "date")


def _timestamp(value: Value, zone: str) -> Json:
    if value.kind != INSTANT:
        _require(value.kind == "STRING" and _TIMESTAMP.fullmatch(value.text))
        # Only DuckDB knows its rules for a zone, and how it reads a skipped or repeated hour.
        _require(not zone or _offset_of(value.text))
    text = _in_utc(value).isoformat(timespec="microseconds").rstrip("0").removesuffix(".")
    return Json(f'"{text}Z"', "timestamp")


def _offset_of(text: str) -> str:
    found = _TIMESTAMP.fullmatch(text)
    return (found and found[3]) or ""


def _in_utc(value: Value) -> datetime.datetime:
    try:
        if value.kind == "STRING":
            given = datetime.datetime.fromisoformat(value.text)
            moment = given.replace(tzinfo=None) - (given.utcoffset() or datetime.timedelta())
        else:
            moment = _EPOCH + datetime.timedelta(microseconds=int(value.text))
    except ValueError, OverflowError:
        raise NotPlain from None
    _require(moment.year in _YEARS)
    return moment


def _require(condition: object) -> None:
    if not condition:
        raise NotPlain


_RULES: Final[Mapping[str, Callable[[Value, str], Json]]] = {
    "VARCHAR": _string,
    "DOUBLE": _double,
    "BOOLEAN": _boolean,
    "UUID": _uuid,
    "JSON": _container,
    "DATE": _date,
    "TIMESTAMP": _timestamp,
    _TIMESTAMPTZ: _timestamp,
}
_CASTS: Final[Mapping[str, set[str]]] = {
    **{name: {"STRING"} for name in ("VARCHAR", "UUID", "JSON")},
    **{name: {"INTEGER"} for name in ("SMALLINT", "INTEGER", "BIGINT")},
    **{name: {INSTANT, "STRING"} for name in ("TIMESTAMP", _TIMESTAMPTZ)},
    "BOOLEAN": {"BOOLEAN"},
    "DATE": {"DATE", "STRING"},
}
"""The kinds of values that may have each cast."""
