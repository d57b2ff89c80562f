"""Converts Kafka Connect and Debezium values to readable values, according to their schema.

JSON has no dates, times or decimals, so a converter writes them as numbers or in base64 and
declares the logical type in the schema
(https://debezium.io/documentation/reference/stable/connectors/postgresql.html, "Data type
mappings"). This module converts them to ISO 8601 strings and to exact numbers, and declares their
types. A value that does not match its schema is left unchanged.
"""

import base64
import binascii
from collections.abc import Callable, Iterator, Mapping, Sequence
from decimal import Decimal
from functools import lru_cache
from typing import Any, Final, TypeGuard

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.arrow_take import take_rows
from alder.catalog.paths import child, json_pointer
from alder.conversion.sent_types import is_declarable
from alder_common.records.change_events import INTEGER_PLACEHOLDER
from tailer.decode.engine import Engine, sql_text

Schema = Mapping[str, Any]
_NUMBER: Final = "try_cast(v AS BIGINT)"
_DATE: Final = f"make_date({_NUMBER}::INTEGER)"
_MILLISECONDS: Final = f"make_timestamp_ms({_NUMBER})"
_MICROSECONDS: Final = f"make_timestamp({_NUMBER})"
_NANOSECONDS: Final = f"make_timestamp_ns({_NUMBER})"
_UNCHANGED: Final = "NULL"
_ZONED: Final = '"io.debezium.time.ZonedTimestamp"'
_MAY_BE_INFINITE: Final = "alder.MayBeInfinite"
"""Replaces the name of ZonedTimestamp in the few records in which this type needs converting."""
_EMBEDDED_JSON: Final = "io.debezium.data.Json"
DECLARED: Final = "alder.declared"
"""The member of a schema that has the type of values which need no conversion."""
MAP_VALUES: Final = "alder.values"
"""The member of an Avro map's schema that describes its values."""
_DAY_MS: Final = 86_400_000
_DEPTH_MAX: Final = 100
_SCALE_MAX: Final = 1 << 17
"""The largest scale that a decimal may have. No database uses a larger one.

Without this limit, a few bytes of input could expand to gigabytes of digits.
"""


def _clock(moment: str, per_ms: int) -> str:
    """Returns SQL that converts a number to a time of day.

    MySQL stores durations in the same column type. A number outside one day gives NULL.
    """
    return f"IF({_NUMBER} BETWEEN 0 AND {_DAY_MS * per_ms - 1}, ({moment})::TIME, NULL)"


_TIMES: Final = {
    "io.debezium.time.Date": _DATE,
    "io.debezium.time.Time": _clock(_MILLISECONDS, 1),
    "io.debezium.time.MicroTime": _clock(_MICROSECONDS, 1_000),
    "io.debezium.time.NanoTime": _clock(_NANOSECONDS, 1_000_000),
    "io.debezium.time.Timestamp": _MILLISECONDS,
    "io.debezium.time.MicroTimestamp": _MICROSECONDS,
    "io.debezium.time.NanoTimestamp": _NANOSECONDS,
    "org.apache.kafka.connect.data.Date": _DATE,
    "org.apache.kafka.connect.data.Time": _clock(_MILLISECONDS, 1),
    "org.apache.kafka.connect.data.Timestamp": _MILLISECONDS,
    _MAY_BE_INFINITE: _UNCHANGED,
}
_TAGS: Final[Mapping[object, str]] = {
    "io.debezium.time.Date": "date",
    "io.debezium.time.Time": "time",
    "io.debezium.time.MicroTime": "time",
    "io.debezium.time.NanoTime": "time",
    "io.debezium.time.Timestamp": "timestamp",
    "io.debezium.time.MicroTimestamp": "timestamp",
    "io.debezium.time.NanoTimestamp": "timestamp_ns",
    "io.debezium.time.ZonedTimestamp": "timestamp",
    "org.apache.kafka.connect.data.Date": "date",
    "org.apache.kafka.connect.data.Time": "time",
    "org.apache.kafka.connect.data.Timestamp": "timestamp",
}
_LAST: Final = 9_223_372_036_825_200_000
_FIRST: Final = -9_223_372_036_832_400_000
_LAST_TIME: Final = '"9999-12-31 23:59:59.999999"'
_FIRST_TIME: Final = '"0001-01-01 00:00:00"'
_INFINITIES: Final[Mapping[str, Mapping[object, str]]] = {
    _DATE: {
        **dict.fromkeys(
            (2_146_033_979, -2_147_472_692, -622_191_234, -622_191_233), '"9999-12-31"'
        ),
        **dict.fromkeys((-2_147_472_691, -625_821_272, -625_821_271), '"0001-01-01"'),
    },
    _MILLISECONDS: {
        **dict.fromkeys((_LAST, _LAST // 1_000), _LAST_TIME),
        **dict.fromkeys((_FIRST, _FIRST // 1_000), _FIRST_TIME),
    },
    _MICROSECONDS: {_LAST: _LAST_TIME, _FIRST: _FIRST_TIME},
    _NANOSECONDS: {
        **dict.fromkeys((_LAST, (1 << 63) - 1), _LAST_TIME),
        **dict.fromkeys((_FIRST, -(1 << 63)), _FIRST_TIME),
    },
    _UNCHANGED: {
        '"infinity"': '"9999-12-31T23:59:59.999999Z"',
        '"-infinity"': '"0001-01-01T00:00:00Z"',
    },
}
"""Maps what Debezium writes for PostgreSQL's infinite times to the last or first ISO 8601 time.

Unlike the word "infinity", these are times in SQL. Debezium's numbers differ between releases, and
between snapshots and changes. Most dates have overflowed 32 bits, so their sign means nothing.
"""
_DIGITS: Final = 38
_ANY_SCALE: Final = 9
"""The scale for decimals that have no fixed one. A product of two still has 20 integer digits."""


def convert(values: pa.Array, schema: Schema, engine: Engine) -> pa.Array:
    """Converts JSON values to the logical type that their shared schema declares.

    Nulls stay null.
    """
    name, kind = schema.get("name"), schema.get("type")
    if name in _TIMES:
        texts = engine.map(f"'\"' || TRY({_TIMES[name]})::VARCHAR || '\"'", values)
        if infinities := _INFINITIES.get(_TIMES[name]):
            places = pc.index_in(values, pa.array(map(str, infinities), pa.string()))
            named = pa.array(list(infinities.values())).take(places)
            texts = pc.coalesce(named, texts.cast(pa.string()))
        return pc.coalesce(texts.cast(pa.string()), values)
    if name == _EMBEDDED_JSON:
        content = "IF(json_type(v) = 'VARCHAR', v ->> '$', NULL)"
        embedded = engine.map(f"IF(json_valid({content}), {content}, v)", values)
        return embedded.cast(pa.string())
    if name in _DECIMALS:
        return _decimals(values, schema, _DECIMALS[name])
    if not _has_logical_type(schema):
        return values
    return (_items if kind == "array" else _members)(values, schema, engine)


def convert_by_schemas(
    values: pa.Array, schemas: pa.Array, parse: Callable[[str], Schema], engine: Engine
) -> pa.Array:
    """Converts JSON values to their logical types, using a separate schema for each value.

    Each schema is given as JSON text, and is null for a value without a schema.
    """
    if (is_infinite := pc.match_substring(values, 'infinity"')).true_count:
        renamed = pc.replace_substring(schemas, _ZONED, f'"{_MAY_BE_INFINITE}"')
        schemas = pc.if_else(pc.fill_null(is_infinite, False), renamed, schemas)
    distinct = schemas.dictionary_encode()
    for code, text in enumerate(distinct.dictionary.to_pylist()):
        schema = parse(text)
        if _has_logical_type(schema):
            chosen = pc.fill_null(pc.equal(distinct.indices, code), False)
            converted = convert(values.filter(chosen), schema, engine)
            values = pc.replace_with_mask(values, chosen, converted)
    return values


def types_by_schemas(
    schemas: pa.Array, parse: Callable[[str], Schema], values: pa.Array | None = None
) -> pa.Array | None:
    """Declares the types of each schema's fields (:mod:`alder.conversion.sent_types`).

    Returns None if no schema has any. A decimal's precision is always the highest, so that a field
    keeps its type when its column is widened in the database. Floats are declared only for those of
    ``values`` that may have NaN or an infinity as a string, because declared types cost time.
    """
    types = _declarations(schemas, parse, with_floats=False)
    if values is None or schemas.null_count == len(schemas):
        return types
    has_words = pc.match_substring_regex(values, '"(?:NaN|-?Infinity)"').fill_null(False)
    if not has_words.true_count:
        return types
    own = _declarations(pc.if_else(has_words, schemas, None), parse, with_floats=True)
    return own if types is None else types if own is None else pc.coalesce(own, types)


def _declarations(
    schemas: pa.Array, parse: Callable[[str], Schema], with_floats: bool
) -> pa.Array | None:
    distinct = schemas.dictionary_encode()
    found = [
        {path: tag for path, tag in _tags(parse(text), "") if with_floats or "float" not in tag}
        for text in distinct.dictionary.to_pylist()
    ]
    if not any(found):
        return None
    texts = [orjson.dumps(types).decode() if types else None for types in found]
    return take_rows(pa.array(texts, pa.string()), distinct.indices)


def _tags(schema: object, path: str, depth: int = 0) -> Iterator[tuple[str, str]]:
    if not _is_schema(schema) or depth > _DEPTH_MAX:
        return
    kind, items, fields = schema.get("type"), schema.get("items"), schema.get("fields")
    if path and (tag := _tag(schema)):
        yield path, tag
    elif path and kind == "array" and _is_schema(items) and (tag := _tag(items)):
        yield path, f"list<{tag}>"
    elif kind == "struct" and isinstance(fields, list):
        for field in filter(_is_schema, fields):
            yield from _tags(field, child(path, str(field.get("field"))), depth + 1)
    elif path and kind == "map":
        inside = list(_tags(schema.get(MAP_VALUES), child(path, "*"), depth + 1))
        inside = [entry for entry in inside if "float" not in entry[1]]
        yield from [(path, "json"), *inside] if inside else ()


def _is_schema(schema: object) -> TypeGuard[Schema]:
    return isinstance(schema, dict) and not isinstance(schema.get("name"), list | dict)


def _tag(schema: Schema) -> str:
    declared = schema.get(DECLARED)
    if isinstance(declared, str) and is_declarable(declared):
        return declared
    if schema.get("type") in ("float", "double"):
        return "float"
    return _TAGS.get(schema.get("name")) or _decimal_tag(schema)


def _decimal_tag(schema: Schema) -> str:
    read = _DECIMALS.get(schema.get("name"))
    if read is None:
        return ""
    try:
        scale = _ANY_SCALE if read is _of_any_scale else max(0, read("", schema)[1])
    except TypeError, ValueError, LookupError:
        return ""
    return f"decimal({_DIGITS},{scale})" if scale <= _DIGITS else ""


def decimal_text(unscaled: bytes, scale: int) -> str:
    """Formats a decimal given in big-endian two's complement. Raises ValueError."""
    if abs(scale) > _SCALE_MAX:
        raise ValueError(f"a decimal has the scale {scale}")
    sign, digits, _ = Decimal(int.from_bytes(unscaled, signed=True)).as_tuple()
    return f"{Decimal((sign, digits, -scale)):f}"


@lru_cache(maxsize=64)
def value_schema(text: str) -> Schema:
    """Parses a Connect schema. Returns an empty schema if it is invalid."""
    try:
        schema: Schema = orjson.loads(text)
    except ValueError:
        return {}
    return schema if isinstance(schema, dict) else {}


@lru_cache(maxsize=64)
def row_schema(envelope_schema: str) -> Schema:
    """Extracts the schema of the table row from the schema of a Debezium envelope.

    Returns an empty schema if there is none. MongoDB's documents are strings without a schema.
    """
    fields = value_schema(envelope_schema).get("fields")
    for field in filter(_is_schema, fields if isinstance(fields, list) else []):
        if field.get("field") == "after" and field.get("type") != "string":
            return field
    return {}


def _has_logical_type(schema: object, depth: int = 0) -> bool:
    """True if the schema contains a date, a time, a decimal or JSON that needs conversion."""
    if not _is_schema(schema) or depth > _DEPTH_MAX:
        return False
    if (name := schema.get("name")) in _TIMES or name in _DECIMALS or name == _EMBEDDED_JSON:
        return True
    if schema.get("type") == "array":
        return _has_logical_type(schema.get("items"), depth + 1)
    fields = schema.get("fields")
    return (
        schema.get("type") == "struct"
        and isinstance(fields, list)
        and any(_has_logical_type(field, depth + 1) for field in fields)
    )


def _members(values: pa.Array, schema: Schema, engine: Engine) -> pa.Array:
    """Converts the members of JSON objects to their logical types.

    The order of the members is preserved. A member without a schema is left unchanged.
    """
    schemas = {
        str(field.get("field")): field for field in schema["fields"] if _has_logical_type(field)
    }
    names = engine.map("to_json(json_keys(v))", values).cast(pa.string()).dictionary_encode()
    codes = pc.fill_null(names.indices, -1).to_numpy()
    found = [pa.nulls(0, pa.string())]
    places = [np.flatnonzero(codes < 0)]
    found.append(values.take(pa.array(places[0])))
    for code, text in enumerate(names.dictionary.to_pylist()):
        rows = np.flatnonzero(codes == code)
        chosen = values.take(pa.array(rows))
        keys = orjson.loads(text)
        places.append(rows)
        found.append(_object(chosen, keys, schemas, engine) if keys else chosen)
    order = np.argsort(np.concatenate(places), kind="stable")
    return pa.concat_arrays(found).take(pa.array(order))


def _object(
    values: pa.Array, keys: Sequence[str], schemas: Mapping[str, Schema], engine: Engine
) -> pa.Array:
    pointers = ", ".join(sql_text(json_pointer([key])) for key in keys)
    flat = engine.map(f"json_extract(v, [{pointers}])", values).flatten().cast(pa.string())
    pieces: list[pa.Array | str] = []
    for place, key in enumerate(keys):
        member = flat.take(pa.array(np.arange(place, len(flat), len(keys))))
        if key in schemas:
            member = convert(member, schemas[key], engine)
        pieces += [f"{',' if place else '{'}{orjson.dumps(key).decode()}:", member]
    return pc.binary_join_element_wise(*pieces, "}", "")


def _items(values: pa.Array, schema: Schema, engine: Engine) -> pa.Array:
    lists = engine.map("from_json(IF(json_type(v) = 'ARRAY', v, NULL), '[\"JSON\"]')", values)
    items = pc.fill_null(lists.flatten().cast(pa.string()), "null")
    lengths = pc.fill_null(pc.list_value_length(lists), 0).to_numpy()
    ends = np.concatenate([[0], np.cumsum(lengths)]).astype(np.int32)
    items = convert(items, schema["items"], engine)
    converted = pa.ListArray.from_arrays(pa.array(ends), items)
    texts = pc.binary_join_element_wise("[", pc.binary_join(converted, ","), "]", "")
    # As a list of times, the placeholder of an omitted value would not be recognised.
    texts = pc.if_else(pc.equal(values, INTEGER_PLACEHOLDER), values, texts)
    return pc.if_else(lists.is_valid(), texts, values)


def _decimals(
    values: pa.Array, schema: Schema, read: Callable[[Any, Schema], tuple[str, int]]
) -> pa.Array:
    encoded = values.dictionary_encode()

    def written(text: str) -> str:
        try:
            digits, scale = read(orjson.loads(text), schema)
            return decimal_text(base64.b64decode(digits, validate=True), scale)
        except TypeError, ValueError, LookupError, binascii.Error:
            return text

    texts = pa.array(map(written, encoded.dictionary.to_pylist()), pa.string())
    return take_rows(texts, encoded.indices)


def _of_one_scale(value: Any, schema: Schema) -> tuple[str, int]:
    return value, int(schema["parameters"]["scale"])


def _of_any_scale(value: Any, schema: Schema) -> tuple[str, int]:
    return value["value"], int(value["scale"])


_DECIMALS: Final[Mapping[object, Callable[[Any, Schema], tuple[str, int]]]] = {
    "org.apache.kafka.connect.data.Decimal": _of_one_scale,
    "io.debezium.data.VariableScaleDecimal": _of_any_scale,
}
