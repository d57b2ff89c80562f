"""Turns Avro values into JSON texts.

Numbers and strings stay as they are. Types that JSON lacks become strings: times and dates in
ISO 8601, decimals with all their digits, UUIDs, enumerations by name, bytes in base64, and the
float "NaN". A value of a union is written without its type's name.
"""

import base64
import datetime
import io
from collections.abc import Callable
from decimal import Decimal
from typing import Any

import orjson
from fastavro import parse_schema, schemaless_reader
from fastavro.schema import SchemaParseException
from fastavro.types import Schema

from tailer.decode.connect_schema import connect_schema
from tailer.sources.json_floats import with_floats_named
from tailer.sources.kafka.registry import (
    HEADER_BYTES,
    PayloadDecoder,
    SchemaRegistry,
    SchemaUnknown,
)


def avro_decoder(registry: SchemaRegistry, number: int) -> PayloadDecoder:
    """Returns the function that decodes values of the Avro schema with this id.

    Raises SchemaUnknown, and AlderError(UNAVAILABLE) if the registry does not respond.
    """
    # fastavro keeps referenced types only if the top-level schema is a record, and not if it is a
    # union, such as that of a topic's event types. So the schema is wrapped in a record with one
    # field, which is encoded exactly like the field itself.
    schema = _parsed(registry, number, {}, _as_record)

    def decode(value: bytes) -> bytes:
        stream = io.BytesIO(value)
        stream.seek(HEADER_BYTES)
        try:
            record: Any = schemaless_reader(stream, schema, None)
            text = orjson.dumps(with_floats_named(record["value"]), default=_text)
        except (EOFError, ArithmeticError, LookupError, TypeError, ValueError) as error:
            raise ValueError(f"not a value of Avro schema {number}: {error!r}") from error
        if stream.tell() != len(value):
            raise ValueError(f"not a value of Avro schema {number}: bytes are left over")
        return text

    return decode


def avro_connect_schema(registry: SchemaRegistry, number: int) -> str:
    """Returns the Kafka Connect schema for an Avro schema id, as JSON text.

    Raises the same errors as :func:`avro_decoder`.
    """
    named: dict[str, dict[str, object]] = {}
    return connect_schema(_parsed(registry, number, named), named)


def _parsed(
    registry: SchemaRegistry,
    number: int,
    named: dict[str, dict[str, object]],
    wrap: Callable[[Schema], Schema] = lambda schema: schema,
) -> Schema:
    """Fetches and parses a schema. Adds the referenced types to the dict ``named``."""
    whole = registry.schema(number)
    try:
        for _, one in registry.referenced(whole):
            parse_schema(orjson.loads(one.schema_str or ""), named_schemas=named)
        return parse_schema(wrap(orjson.loads(whole.schema_str or "")), named_schemas=named)
    except (SchemaParseException, ValueError, LookupError, TypeError) as error:
        raise SchemaUnknown(f"schema {number} is no Avro schema: {error!r}") from error


def _as_record(schema: Schema) -> Schema:
    return {"type": "record", "name": "_AlderValue", "fields": [{"name": "value", "type": schema}]}


def _text(value: object) -> str:
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, Decimal):
        return f"{value:f}"
    if isinstance(value, datetime.timedelta):
        return str(value)
    raise TypeError(f"a value of type {type(value).__name__} has no JSON")
