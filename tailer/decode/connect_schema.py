"""Translates an Avro schema into the JSON form of a Kafka Connect schema.

Avro has no type for many database columns. Connect's converter stores their logical type in
``connect.name`` (https://docs.confluent.io/platform/current/schema-registry/connect.html).
"""

from collections.abc import Mapping
from typing import Any, Final

import orjson

from tailer.decode.connect_values import DECLARED, MAP_VALUES

_TAGS: Final[Mapping[object, str]] = {
    "date": "date",
    "time-millis": "time",
    "time-micros": "time",
    "timestamp-millis": "timestamp",
    "timestamp-micros": "timestamp",
    "local-timestamp-millis": "timestamp",
    "local-timestamp-micros": "timestamp",
}


def connect_schema(schema: object, named: Mapping[str, object]) -> str:
    """Translates a parsed Avro schema to a Kafka Connect schema, as JSON text.

    ``named`` has the named types that the schema refers to. The result is empty if the schema has
    no logical types.
    """
    text = orjson.dumps(_described(schema, dict(named), frozenset())).decode()
    return text if '"name":' in text or DECLARED in text else ""


def avro_types_schema(schema: object) -> str:
    """Like :func:`connect_schema`, but with only Avro's own logical types.

    It declares types and converts nothing.
    """
    text = connect_schema(schema, {})
    return text.replace('"name":', '"connect.name":') if DECLARED in text else ""


def _described(schema: object, named: dict[str, object], inside: frozenset[str]) -> dict[str, Any]:
    """Translates one Avro type to its Kafka Connect form.

    Record definitions are added to ``named``. ``inside`` has the names of the enclosing records, to
    stop recursion.
    """
    match schema:
        case str() if schema in named and schema not in inside:
            return _described(named[schema], named, inside)
        case list():
            others = [branch for branch in schema if branch != "null"]
            return _described(others[0], named, inside) if len(others) == 1 else {}
        case {"type": "record", "name": str(name), "fields": list(fields)}:
            named[name] = schema
            members = [
                {"field": field["name"], **_described(field["type"], named, inside | {name})}
                for field in fields
            ]
            return {"type": "struct", "fields": members, **_named(schema)}
        case {"type": "array", "items": items}:
            return {"type": "array", "items": _described(items, named, inside), **_named(schema)}
        case {"type": "map", "values": values}:
            # Records that are defined in a map are not converted where they are used outside.
            items = _described(values, dict(named), inside)
            return {"type": "map", MAP_VALUES: items, **_named(schema)}
        case {"type": str(kind)}:
            return {"type": kind, **_named(schema)}
    return {}


def _named(schema: object) -> dict[str, object]:
    """Returns the Connect logical type of an Avro type, as ``{"name": ...}``; empty if it has none.

    The Avro reader converts Avro's own logical types itself, so those only get their type tag.
    """
    match schema:
        case {"logicalType": "decimal", **rest}:
            return {DECLARED: f"decimal(38,{rest.get('scale', 0)})"}
        case {"logicalType": str(logical)} if logical in _TAGS:
            return {DECLARED: _TAGS[logical]}
        case {"logicalType": _}:
            return {}
        case {"connect.name": str(name)}:
            return {"name": name}
    return {}
