"""Converts common values of INSERT to the JSON that the general path would store, without DuckDB.

Each rule converts many values of one kind at once, and accepts only values whose conversion is
exact and gives no warning. For any other value it raises :class:`NotPlain`, and the general path
decides. A differential test compares the two.
"""

import datetime
import math
import re
from collections.abc import Callable, Mapping, Sequence
from json.encoder import encode_basestring
from typing import Final, NamedTuple

import orjson

from aggregator.commands.writes import literals
from aggregator.commands.writes.columns import Target
from alder.catalog import sql_types
from alder.catalog.sql_types import SqlType
from alder.v1.query_pb2 import Parameter

INSTANT: Final = "INSTANT"
_EPOCH: Final = datetime.datetime(1970, 1, 1)
_MICROSECOND: Final = datetime.timedelta(microseconds=1)
_YEARS: Final = range(1700, 2200)
"""All conversions agree on these years, also those to nanoseconds and to other calendars."""
_INTEGER: Final = re.compile(r"0|-?[1-9][0-9]{0,18}")
_NUMBER: Final = re.compile(r"-?(?:0|[1-9][0-9]{0,37})(?:\.[0-9]{1,38})?")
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


class Values(NamedTuple):
    """Literals or parameters of one kind: that of a literal, or INSTANT, DATE, DECIMAL or LIST.

    The text of an instant or a date is its number of microseconds since 1970. A list is always
    alone, has an empty text, and has one value in each of its ``elements``.
    """

    kind: str
    texts: Sequence[str]
    elements: tuple[Values, ...] = ()


class Json(NamedTuple):
    """The JSON texts of values, and their field type; that is empty for lists and objects."""

    texts: Sequence[str]
    tag: str


NULL_TAG: Final = "null"


def value_of(parameter: Parameter) -> Values:
    """Reads a parameter. Raises NotPlain."""
    match parameter.WhichOneof("value"):
        case "timestamp_us_value":
            return Values(INSTANT, [str(parameter.timestamp_us_value)])
        case "date_value":
            return Values("DATE", [str(parameter.date_value * 86_400_000_000)])
        case "decimal_value":
            return Values("DECIMAL", [parameter.decimal_value])
        case "list_value":
            return Values("LIST", [""], tuple(map(value_of, parameter.list_value.elements)))
    kind, text = literals.scalar_of(parameter)
    _require(kind)
    return Values(kind, [text])


def to_json(values: Values, cast: str, target: Target, zone: str) -> Json:
    """The JSON that a field stores for values with an optional cast. Raises NotPlain."""
    declared, kind = target.sql_type if target.is_declared else "", values.kind
    if cast == "NUMERIC" and kind in {"DECIMAL", "NULL"}:
        cast = ""  # The PostgreSQL port adds it to parameters.
    cast = _SYNONYMS.get(cast, cast)
    _require(not cast or (cast in _CASTS and _are_alike(cast, declared or cast)))
    if kind == "NULL":
        return Json(["null"] * len(values.texts), NULL_TAG)
    if cast:
        _require(kind in _CASTS[cast] and not (cast == "TIMESTAMP" and zone))
        # This cast drops an offset, whereas a column of the type applies it.
        _require(cast != "TIMESTAMP" or kind == INSTANT or not any(map(_offset_of, values.texts)))
    if not declared and target.sql.innermost.is_decimal:
        _require(kind not in {"INTEGER", "NUMERIC", "DECIMAL", "LIST"})
    result = _converted(values, cast or declared, zone) if cast or declared else _as_written(values)
    return _converted(values, declared, zone) if cast and declared not in {"", cast} else result


def _are_alike(cast: str, declared: str) -> bool:
    if cast in _INTEGER_BITS and declared in _INTEGER_BITS:
        return True
    return cast == declared or {cast, declared} == {"TIMESTAMP", _TIMESTAMPTZ}


def _as_written(values: Values) -> Json:
    kind, texts, elements = values
    match kind:
        case "STRING":
            _require("\0" not in "".join(texts))
            return Json(list(map(encode_basestring, texts)), "string")
        case "INTEGER" | "DECIMAL":
            return _integer(values, 64)
        case "NUMERIC":
            numbers = list(map(float, texts))
            _require(all(map(math.isfinite, numbers)))
            shortest = list(map(repr, numbers))
            _require("-0.0" not in shortest)
            _require(shortest == texts or all(map(literals.is_float, texts)))
            return Json(shortest, "float")
        case "BOOLEAN":
            return Json(list(map(str.lower, texts)), "bool")
        case "INSTANT":
            return _timestamp(values, "")
        case "DATE":
            return _date(values, "")
        case "LIST":
            _require(all(one.kind in {"STRING", "INTEGER", "NUMERIC"} for one in elements))
            return _list([*map(_as_written, elements)])
    raise NotPlain


def _converted(values: Values, sql_type: str, zone: str) -> Json:
    if rule := _RULES.get(sql_type):
        return rule(values, zone)
    if bits := _INTEGER_BITS.get(sql_type):
        return _integer(values, bits)
    if (sql := SqlType(sql_type)).precision:
        return _decimal(values, sql.precision, sql.scale)
    element = sql.element or sql_types.UNKNOWN
    _require(element == sql_types.VARCHAR or element in _INTEGER_BITS)
    kind = "STRING" if element == "VARCHAR" else "INTEGER"
    _require(values.elements and all(one.kind == kind for one in values.elements))
    return _list([_converted(one, element, zone) for one in values.elements])


def _list(elements: list[Json]) -> Json:
    tags = {one.tag for one in elements} or {NULL_TAG}
    text = "[" + ",".join(one.texts[0] for one in elements) + "]"
    return Json([text], f"list<{tags.pop()}>" if len(tags) == 1 else "")


def _integer(values: Values, bits: int) -> Json:
    _require(values.kind in {"INTEGER", "DECIMAL", "STRING"} and _all_match(_INTEGER, values))
    _require(max(map(abs, map(int, values.texts))) < 1 << (bits - 1))
    return Json(values.texts, "int")


def _floats(values: Values) -> list[str]:
    """The shortest text of the nearest float to each number."""
    _require(values.kind in {"INTEGER", "NUMERIC", "DECIMAL", "STRING"})
    _require(_all_match(_NUMBER, values))
    texts = list(map(repr, map(float, values.texts)))
    _require("-0.0" not in texts)
    return texts


def _double(values: Values, zone: str) -> Json:
    texts = _floats(values)
    _require("e" not in "".join(texts))  # DuckDB writes exponents in another form.
    return Json(texts, "float")


def _decimal(values: Values, precision: int, scale: int) -> Json:
    def with_scale(text: str) -> str:
        whole, _, fraction = text.partition(".")
        fraction = fraction.rstrip("0")
        _require(len(fraction) <= scale and len(whole.lstrip("-")) <= precision - scale)
        return f"{whole}.{fraction.ljust(scale, '0')}".removesuffix(".")

    _floats(values)  # Only for its checks.
    return Json(list(map(with_scale, values.texts)), f"decimal({precision},{scale})")


def _string(values: Values, zone: str) -> Json:
    _require(values.kind in {"STRING", "INTEGER"})
    _require(not _RARE_CONTROL.search("".join(values.texts)))
    return Json(list(map(encode_basestring, values.texts)), "string")


def _boolean(values: Values, zone: str) -> Json:
    texts = list(map(str.lower, values.texts))
    _require(values.kind in {"BOOLEAN", "STRING"} and _BOOLEANS.keys() >= set(texts))
    return Json([_BOOLEANS[text] for text in texts], "bool")


def _uuid(values: Values, zone: str) -> Json:
    _require(values.kind == "STRING" and _all_match(_UUID, values))
    return Json([f'"{text.lower()}"' for text in values.texts], "string")


def _container(values: Values, zone: str) -> Json:
    """An object or a list in JSON text. A single number or a long one may need a declared type."""
    _require(values.kind == "STRING")
    for text in values.texts:
        _require(text[:1] in {"{", "["} and "\\u0000" not in text)
        _require(not re.search(literals.LONG_DIGITS, text))
        try:
            orjson.loads(text)
        except orjson.JSONDecodeError:
            raise NotPlain from None
    return Json([text.replace("\n", " ").replace("\r", " ") for text in values.texts], "")


def _date(values: Values, zone: str) -> Json:
    _require(values.kind == "DATE" or (values.kind == "STRING" and _all_match(_DATE, values)))
    return Json([f'"{moment.date()}"' for moment in _in_utc(values)], "date")


def _timestamp(values: Values, zone: str) -> Json:
    if values.kind != INSTANT:
        _require(values.kind == "STRING" and _all_match(_TIMESTAMP, values))
        # Only DuckDB knows its rules for a zone, and how it reads a skipped or repeated hour.
        _require(not zone or all(map(_offset_of, values.texts)))
    texts = (moment.isoformat(timespec="microseconds") for moment in _in_utc(values))
    return Json([f'"{text.rstrip("0").removesuffix(".")}Z"' for text in texts], "timestamp")


def _all_match(pattern: re.Pattern[str], values: Values) -> bool:
    return all(map(pattern.fullmatch, values.texts))


def _offset_of(text: str) -> str:
    found = _TIMESTAMP.fullmatch(text)
    return (found and found[3]) or ""


def _in_utc(values: Values) -> list[datetime.datetime]:
    try:
        if values.kind == "STRING":
            moments = [
                given.replace(tzinfo=None) - offset
                if (offset := given.utcoffset()) is not None
                else given
                for given in map(datetime.datetime.fromisoformat, values.texts)
            ]
        else:
            moments = [_EPOCH + _MICROSECOND * int(text) for text in values.texts]
    except ValueError, OverflowError:
        raise NotPlain from None
    _require(min(moments).year in _YEARS and max(moments).year in _YEARS)
    return moments


def _require(condition: object) -> None:
    if not condition:
        raise NotPlain


_RULES: Final[Mapping[str, Callable[[Values, str], Json]]] = {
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
